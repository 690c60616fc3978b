"""`proconsul agent`: run an agent on this machine.

`impl.program` has its exit codes, `impl.settings.flags` its flags.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from splitbrain.impl.commands._base import HELP, Command, say
from splitbrain.impl.config import AgentConfig
from splitbrain.impl.program import MACHINE_ERROR, OK, AgentFactory, Failed, Program, explain, program
from splitbrain.impl.server.agent import Agent
from splitbrain.impl.settings.flags import usage
from splitbrain.impl.telemetry import logs


def run(arguments: Sequence[str], make: AgentFactory = Agent) -> int:
    """Returns the exit code. `make` makes the agent: a test may use a broken one."""
    if HELP & set(arguments):
        say(usage())
        return OK
    try:
        made = program(["agent", *arguments], make)
        logs.set_up(made.config.log)
        made.set_log_level = logs.set_level
        made.set_log_level(made.config.log_level)
        with _pid_file(made.config.pid_file), _data_directory(made.config) as directory:
            return _run_on_this_machine(made, directory)
    except Failed as failure:
        return _complain(failure.code, str(failure))
    except OSError as error:
        return _complain(MACHINE_ERROR, explain(error))
    except KeyboardInterrupt:  # before it had started
        return OK


def _run_on_this_machine(made: Program, directory: Path) -> int:
    # Not where a simulator imports this module: it may run where there is neither.
    import uvloop

    from splitbrain.impl.real_ports import SystemDisk, system_ports

    disk = SystemDisk(directory)
    try:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            # What lives once the modules are loaded lives as long as the agent: the collector need not look
            # at it again.
            gc.freeze()
            return runner.run(made(system_ports(disk)))
    finally:
        disk.close()


@contextlib.contextmanager
def _data_directory(config: AgentConfig) -> Iterator[Path]:
    """The configured one, or with -dev one that goes with the agent."""
    if config.data_dir is not None:
        yield config.data_dir
        return
    with tempfile.TemporaryDirectory(prefix="proconsul-") as directory:
        yield Path(directory)


def _complain(code: int, text: str) -> int:
    sys.stderr.write(f"proconsul: {text}\n")
    return code


@contextlib.contextmanager
def _pid_file(path: str) -> Iterator[None]:
    """Others find the process by it, for as long as it runs."""
    if not path:
        yield
        return
    own = f"{os.getpid()}\n"
    Path(path).write_text(own)
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            if Path(path).read_text() == own:  # else the next agent has it already
                Path(path).unlink()


COMMANDS = (Command("agent", "Run an agent", lambda given: run(given.words), typed=True),)
