"""Compiles the checkers' kernels beside a hunt, so that fewer are left for its trials to compile.

Theory of operation
-------------------
A separate process at the lowest priority does short runs in memory and checks them. The kernels that this
compiles are cached (`harness.support.kernels.cache`). A marker file in the cache records each finished
workload, so the work is done once for each state of the sources.

No trial waits for the process. It is killed when the hunt ends, and a trial compiles any kernel that is still
missing. If its parent dies, its standard input closes, and it exits.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.harness.support.import_path import build_worker_environment
from splitbrain.harness.support.kernels import deferred, dispatch, location
from splitbrain.harness.worlds.guarded import open_guarded_directory

if TYPE_CHECKING:
    from splitbrain.harness.store import TestRecord

_SEARCH = "search"
"""The pseudo-workload for the kernels of the linearizability search. They are seldom needed, so it comes
last."""


class CheckerWarmUpProcess:
    """A background process that compiles the Numba functions which the given workloads' checkers need.

    No process is started if all of them are already cached.
    """

    def __init__(self, workloads: Sequence[str]) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        built_in = [name for name in dict.fromkeys(workloads) if ":" not in name]
        missing = [name for name in [*built_in, _SEARCH] if not _get_warm_up_marker_path(name).exists()]
        if not missing or not location.is_cache_writable():
            return
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", __name__, *missing],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                env=build_worker_environment(),
                start_new_session=True,  # keeps Ctrl-C away from it
            )
            deferred.lower_priority(self._process.pid)  # before its slow imports
        except OSError:
            pass

    def is_running(self) -> bool:
        """Return whether the process is still compiling."""
        return self._process is not None and self._process.poll() is None

    def close(self) -> None:
        """Kill the warm-up process."""
        process, self._process = self._process, None
        if process is None:
            return
        if process.poll() is None:
            _kill_process_group(process.pid)
        assert process.stdin is not None
        process.stdin.close()
        process.wait()


@contextmanager
def hold_compilation_lock_if_needed(workload: str) -> Iterator[None]:
    """Hold a lock during the `with` block, unless the workload's Numba functions are already cached.

    Without this lock, parallel trials on a new machine would all compile the same functions.
    """
    is_cached = (
        ":" in workload or _get_warm_up_marker_path(workload).exists() or not location.is_cache_writable()
    )
    with nullcontext() if is_cached else location.hold_compilation_lock("trials"):
        yield


def _kill_process_group(leader: int) -> None:
    """Kill the process `leader`, and its process group where the platform has those."""
    if hasattr(os, "killpg") and hasattr(signal, "SIGKILL"):
        os.killpg(leader, signal.SIGKILL)
    else:
        os.kill(leader, signal.SIGTERM)


def _get_warm_up_marker_path(workload: str) -> Path:
    return location.get_cache_directory() / f"{workload}.done"


# --- The process ---------------------------------------------------------------------------------------


def _main(workloads: Sequence[str]) -> None:
    threading.Thread(target=_exit_when_parent_ends, daemon=True).start()
    if sys.platform == "linux":
        from splitbrain.harness.worlds import linux

        linux.send_sigcont_on_parent_exit()  # a stopped process would not see its input close
    dispatch.disable_interpreter()
    location.get_cache_directory().mkdir(parents=True, exist_ok=True)
    for workload in workloads:
        with location.hold_compilation_lock(workload):
            if not _get_warm_up_marker_path(workload).exists():
                try:
                    _warm_up_linearizability_search() if workload == _SEARCH else _warm_up_workload_checkers(
                        workload
                    )
                finally:  # a failure would only repeat
                    _get_warm_up_marker_path(workload).touch()


def _exit_when_parent_ends() -> None:
    """Kill this process and its children once the parent ends, which closes standard input."""
    os.read(0, 1)
    _kill_process_group(os.getpid())


def _warm_up_workload_checkers(workload: str) -> None:
    """Check a short sample run of the workload, so that its checkers get compiled.

    The sample loses writes on purpose, so that the code that explains an anomaly is compiled too.
    """
    from splitbrain.harness import registry, store
    from splitbrain.harness.assembly import build_test
    from splitbrain.harness.reading.results import write_results_and_report
    from splitbrain.harness.runner import Run, Supervisor, run_and_check

    record = _build_sample_record(workload)
    run = Run(record, build_test(record), registry.create_world(record.world))
    with open_guarded_directory() as name:
        directory = Path(name)
        store.write_test_record(directory, record)
        checked = run_and_check(run, directory, Supervisor(is_one_of_many=False))
        write_results_and_report(directory, checked.results)


def _build_sample_record(workload: str) -> TestRecord:
    from splitbrain.harness.assembly import new_test_record
    from splitbrain.harness.records.spec import Spec, generate_node_names

    return new_test_record(
        Spec(
            system="memory",
            world="memory",
            workload=workload,
            nemesis="none",
            nodes=generate_node_names(5),
            seed=1,
            rate=200.0,
            time_limit=0.5,
            extra={"fault": "lose-writes"},
        )
    )


def _warm_up_linearizability_search() -> None:
    """Compile the linearizability checker's search by checking a tiny history.

    The history writes one value twice, which makes the checker use its search.
    """
    from splitbrain.harness.assembly import build_test
    from splitbrain.harness.checker_assembly import build_checkers
    from splitbrain.harness.history import History, Op
    from splitbrain.harness.run.checking import check_history_and_decide_outcome

    steps = [("write", 1, 1), ("write", 1, 1), ("write", 2, 2), ("read", None, 1)]
    ops: list[Op] = []
    for process, (f, asked, answered) in enumerate(steps):
        ops.append(Op(len(ops), len(ops), "invoke", process, f, "x", asked))
        ops.append(Op(len(ops), len(ops), "ok", process, f, "x", answered))
    test = build_test(_build_sample_record("register"))
    check_history_and_decide_outcome(History(ops), build_checkers(test), [])


if __name__ == "__main__":
    _main(sys.argv[1:])
