"""Loads the programs of simulated processes: any asyncio program, as `python -m MODULE` or `python FILE.py`.

An unmodified script
--------------------
The script is executed anew for every process, as `__main__`, up to its `asyncio.run(main)`. The process lives
as long as `main`, whose result is the exit code if it is an integer. Time, randomness, connections and output
are simulated (`sandbox`, `endpoints`, `output`). Rules:

1. The script calls `asyncio.run(...)` once. As in asyncio, the remaining tasks are cancelled and awaited when
   `main` ends. Code after the call does not run, but `finally` clauses around it do.
2. It may read files only before that call. State that must survive a crash needs the disk port.
3. Its imports happen once for all nodes and all runs in the harness's process. Their global variables are
   therefore shared, and random numbers that are drawn during an import are the same for every seed.

A program with ports
--------------------
A module that defines

    def program(arguments: Sequence[str]) -> Program: ...

is not executed as a script. `program` reads the command line and the environment (`os.environ` is the
process's own during the call), and returns a `Program`. Awaiting that with the ports runs the process and
returns its exit code. `program` is called outside the process, so it may read files. The `Program` may also
have a method

    def watch() -> InvariantChecker: ...

which is called once for all programs of that type in a cluster. The `InvariantChecker` checks invariants
after every step of their processes. If it is a `ledger.WriteReporter`, failed operations are also checked for
effects. With `create_log_handler() -> logging.Handler`, a `Program` formats its own log records, and
can ask for those below INFO by the handler's level.
Its attribute `side_files` names files whose syncs have no departures, and trigger no crash point. A
program can thus gain a file without changing what its stored scenarios do to the other files.

`ports` has the attributes of `ProcessInterfaces`. The program uses asyncio for everything else.

For both kinds, an uncaught exception with an integer `code` exits with that code. Any other is a crash.
"""

from __future__ import annotations

import asyncio
import importlib
import importlib.util
import random
import shlex
import sys
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from functools import lru_cache, partial
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any, Protocol, runtime_checkable

from splitbrain.harness.errors import describe_exception
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.sim import coverage
from splitbrain.harness.worlds.sim.clock import Clock
from splitbrain.harness.worlds.sim.disk import ProcessDiskView
from splitbrain.harness.worlds.sim.network import ProcessNetwork
from splitbrain.harness.worlds.sim.process import Process, get_current_process
from splitbrain.harness.worlds.sim.sandbox import AsyncioRunCalled

NOTHING_RUN_EXIT_CODE = 64
"""The exit code of a script that never calls `asyncio.run` (sysexits.h: EX_USAGE)."""


@dataclass(frozen=True, slots=True)
class ProcessInterfaces:
    """A simulated process's interfaces to the outside: its clock, disk, network and random generator."""

    clock: Clock
    """The node's clock: `monotonic_ns()`, `wall_ns()`, `call_at(when_ns, callback)`, `await
    sleep(duration_ns)`."""
    disk: ProcessDiskView
    """The node's disk: `list_file_names()`, `read`, `append`, `truncate`, `remove`, `await sync`,
    `await replace`."""
    network: ProcessNetwork
    """The network, for asyncio protocols: `await listen(factory, address)`, `connect` and
    `open_datagram_endpoint`."""
    random: random.Random


class Program(Protocol):
    """A program that is configured and ready to run as one simulated process."""

    async def __call__(self, ports: Any) -> int:
        """Run the process on the given `ProcessInterfaces`, and return its exit code."""
        ...


class InvariantChecker(Protocol):
    """An invariant checker that inspects a cluster's processes after every step, and raises on a
    violation."""

    def on_process_start(self, node: str, program: Any) -> None:
        """Register a new process on the node. Called before any of its code runs."""
        ...

    def on_process_exit(self, node: str) -> None:
        """Forget the node's process. Called after it has exited, for whatever reason."""
        ...

    def check_invariants_after_step(self, node: str) -> None:
        """Check the invariants after a callback of the node's process. Raise an exception if one is
        violated."""
        ...

    def classify_records(self, node: str, file: str, data: bytes) -> frozenset[str]:
        """Return the types of the records in `data`, which the node is writing to `file`.

        The simulator uses them to trigger the crash points that were set for one type of record (see
        `Cluster.set_crash_point`).
        """
        ...


@runtime_checkable
class ProtocolTraceRecorder(Protocol):
    """An invariant checker (`InvariantChecker`) that can also record a trace of the processes' protocol
    steps."""

    def start_trace(self, now: Callable[[], float]) -> None:
        """Start recording steps. `now` returns the time in seconds."""
        ...

    def get_trace(self) -> Sequence[Mapping[str, Any]]:
        """Return the recorded steps, each with the fields of `harness.store.protocol_trace.ProtocolEvent`."""
        ...


class ScriptProgram:
    """A `Program` that runs an unmodified script which calls `asyncio.run`."""

    def __init__(self, code: CodeType, package: str | None) -> None:
        self._code = code
        self._package = package

    async def __call__(self, ports: ProcessInterfaces) -> int:
        process = get_current_process()
        assert process is not None
        main = self._execute_until_asyncio_run(process)
        if main is None:
            process.log(
                f"{self._code.co_filename} came to its end without asyncio.run(...), by which the sim world "
                "knows what to run: see docs/tutorials/simulation.md\n"
            )
            return NOTHING_RUN_EXIT_CODE
        try:
            code = await main
        finally:
            if process.alive:
                await _cancel_other_tasks()
        return code if isinstance(code, int) else 0

    def _execute_until_asyncio_run(self, process: Process) -> Coroutine[Any, Any, object] | None:
        """Execute the script as `__main__` until it calls `asyncio.run`.

        Returns the coroutine that it passed to that call, or None if the script ended without making the
        call.
        """
        module = ModuleType("__main__")
        module.__file__, module.__package__ = self._code.co_filename, self._package
        outer, sys.modules["__main__"] = sys.modules["__main__"], module
        process.starting = True
        try:
            # `python -m` does not add the module's directory, whose files could shadow the standard library.
            with (
                _add_script_directory_to_path(Path(self._code.co_filename))
                if self._package is None
                else nullcontext()
            ):
                exec(self._code, module.__dict__)
        except AsyncioRunCalled as started:
            return started.main
        finally:
            process.starting = False
            sys.modules["__main__"] = outer
        return None


async def _cancel_other_tasks() -> None:
    """Cancel the process's remaining tasks and wait for them, as `asyncio.run` does after `main`."""
    loop, others = asyncio.get_running_loop(), asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)
    for task in others:
        if not task.cancelled() and (error := task.exception()) is not None:
            message = "unhandled exception during asyncio.run() shutdown"
            loop.call_exception_handler({"message": message, "exception": error, "task": task})


def load_program(argv: Sequence[str]) -> Callable[[], Program]:
    """Return a factory for the program that the command line `argv` would run. Raises SetupError."""
    if len(argv) >= 3 and argv[1] == "-m":
        name, path = _find_module(argv[2])
        package, arguments, module = name.rpartition(".")[0], argv[3:], partial(importlib.import_module, name)
    elif len(argv) >= 2 and argv[1].endswith(".py"):
        path = Path(argv[1]).absolute()
        package, arguments, module = None, argv[2:], partial(_import_file, path)
    else:
        raise SetupError(
            "the sim world starts `python -m MODULE` and `python FILE.py`, and nothing else. "
            f"This command needs --world=netns: {shlex.join(argv)}"
        )
    coverage.add_program(path, package)
    code = coverage.get_instrumented_code(path) or _compile_file(path)
    if "program" in code.co_names:  # the module defines or mentions that name
        try:
            make = getattr(module(), "program", None)
        except Exception as error:
            raise SetupError(f"{path}: {describe_exception(error)}") from error
        if make is not None:
            return partial(make, list(arguments))
    return partial(ScriptProgram, code, package)


def _find_module(name: str) -> tuple[str, Path]:
    """Return the name and file of the module that `python -m name` runs. Imports only its parent packages."""
    try:
        spec = importlib.util.find_spec(name)
        if spec is not None and spec.submodule_search_locations is not None:  # it is a package
            spec = importlib.util.find_spec(f"{name}.__main__")
    except Exception as error:
        if isinstance(error, ModuleNotFoundError) and f"{name}.".startswith(f"{error.name}."):
            spec = None
        else:
            raise SetupError(f"-m {name}: {describe_exception(error)}") from error
    if spec is None or spec.origin is None:
        raise SetupError(f"-m {name}: there is no such module")
    return spec.name, Path(spec.origin)


def _compile_file(path: Path) -> CodeType:
    try:
        return _compile_cached(path, path.stat().st_mtime_ns)
    except OSError as error:
        raise SetupError(f"{path}: {error.strerror}") from error
    except SyntaxError as error:
        raise SetupError(f"{path}: {describe_exception(error)}") from error


@lru_cache(maxsize=64)
def _compile_cached(path: Path, mtime_ns: int) -> CodeType:
    return compile(path.read_bytes(), path, "exec", dont_inherit=True)


def _import_file(path: Path) -> ModuleType:
    name = f"simulated:{path.resolve()}:{path.stat().st_mtime_ns}"
    if name in sys.modules:
        return sys.modules[name]
    spec = importlib.util.spec_from_file_location(name, path)
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    try:
        with _add_script_directory_to_path(path):
            spec.loader.exec_module(module)
    except Exception:
        del sys.modules[name]
        raise
    return module


@contextmanager
def _add_script_directory_to_path(path: Path) -> Iterator[None]:
    """Put the file's directory on `sys.path` during the block, as Python does for a script."""
    directory = str(path.parent)
    sys.path.insert(0, directory)
    try:
        yield
    finally:
        sys.path.remove(directory)
