"""Decides whether the simulator can stand in for real processes, on a machine that cannot run those."""

from __future__ import annotations

import asyncio
from pathlib import Path
from textwrap import shorten

from splitbrain.harness import registry
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.options import RunOptions, WrongOption, resolve
from splitbrain.harness.records.spec import BaseSpec
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.systems import Options, System
from splitbrain.harness.worlds import SetupError, WorldError
from splitbrain.harness.worlds.guarded import open_guarded_directory

_TRIAL_SECONDS = 0.1
"""How long the trial's nodes run, in virtual time. A program opens its sockets and threads at its start."""
_START_SECONDS_MAX = 60.0
_FAILURE_LENGTH_MAX = 120


def require_simulable_options(options: RunOptions) -> None:
    """Raise WrongOption if the options fell back to the simulator, and one of them needs real processes."""
    for subject, is_given in (
        (options.system, is_system_file(options.system)),
        ("--client", options.client),
        ("--assertions", options.assertions),
        ("--speed", options.speed != 1),
    ):
        if is_given:
            forbid_fallback(subject, options)


def forbid_fallback(subject: str, options: RunOptions) -> None:
    """Raise WrongOption if the options fell back to the simulator. `subject` needs real processes."""
    if options.fallback:
        raise _build_refusal(subject, options)


def require_simulable_system(options: RunOptions) -> None:
    """Raise WrongOption if the options fell back to the simulator, and it cannot run the system's program.

    Only the adapter knows that program, so this starts the nodes once in a scratch directory.
    """
    if not options.fallback:
        return
    fields = resolve.build_spec_fields(options)
    spec = BaseSpec(**{name: fields[name] for name in BaseSpec.__struct_fields__ if name in fields})
    system, given = registry.create_system(options.system), spec.build_system_options(fields["nodes"])
    if system.find_setup_problem(given) is not None:  # the caller reports it, in any world
        return
    if (why := _explain_failed_start(system, given)) is not None:
        raise _build_refusal("--agent" if options.agent else options.system, options, why)


def _explain_failed_start(system: System, options: Options) -> str | None:
    """Start the nodes in the simulator, and return why one of them does not run there, or None."""
    from splitbrain.harness.worlds.sim import Sim

    world = Sim(tells=False)

    async def start_nodes(directory: Path) -> str | None:
        cluster = await world.open(options.nodes, directory, 0)
        try:
            async with asyncio.timeout(_START_SECONDS_MAX):
                for step in (system.install, system.start):
                    await asyncio.gather(*(step(cluster, options, node) for node in cluster.nodes))
            await asyncio.sleep(_TRIAL_SECONDS)
            if any(map(cluster.is_process_running, cluster.nodes)):
                return None
            return "every node exits at once"
        finally:
            await cluster.close()

    with open_guarded_directory() as scratch:
        try:
            return world.run(start_nodes(Path(scratch)))
        except (SetupError, WorldError) as error:
            return str(error)
        except Exception as error:  # an adapter may assume that its nodes have real directories
            return describe_exception(error)


def _build_refusal(subject: str, options: RunOptions, failure: str | None = None) -> WrongOption:
    sentences = " ".join(f"{line.rstrip('.')}." for line in options.fallback.splitlines() if line)
    message = f"{subject} needs real processes, and this machine cannot run them: {sentences}"
    if failure is not None:
        # The simulator goes on to advise real processes, which this machine lacks.
        failure = shorten(failure.partition(". ")[0], _FAILURE_LENGTH_MAX, placeholder=" …")
        message += f" (The simulator cannot stand in: {failure})"
    return WrongOption(message)
