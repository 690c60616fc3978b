"""Compiles kernels while a run goes on, so that there are fewer to compile when it is judged.

Theory of operation
-------------------
A process of its own, at the lowest priority there is, does short runs in memory and judges them like any
other. What it compiles for that is kept (`harness.kernels.cache`), and is there when the real run is judged.
A workload that it is done with is marked in the same folder, so that this happens once for each state of the
sources.

It only ever saves time. Nobody waits for it: it ends with the run that it is beside, whatever it does then,
and kernels that are still missing are compiled where they are needed, with nobody in the way. It also ends if
whoever began it dies, however that happens: its standard input is closed then.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path

import msgspec

from splitbrain import ROOT
from splitbrain.harness.kernels import cache

_SEARCH = "search"
"""No workload, but what linearizability takes where values repeat. Seldom needed, so it comes last."""


class Ahead:
    """The process, if there is anything for it to do. The kernels of the first workload come first."""

    def __init__(self, workloads: Sequence[str]) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        built_in = [name for name in dict.fromkeys(workloads) if ":" not in name]
        missing = [name for name in [*built_in, _SEARCH] if not _mark(name).exists()]
        if not missing or not cache.keeps():
            return
        path = os.pathsep.join([str(ROOT), *filter(None, sys.path)])
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", "splitbrain.harness.execution.warmup", *missing],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                env=os.environ | {"PYTHONPATH": path},
                start_new_session=True,  # Ctrl-C is not for it
            )
        except OSError:
            pass

    def close(self) -> None:
        """End the process."""
        process, self._process = self._process, None
        if process is None:
            return
        if process.poll() is None:
            _kill_group(process.pid)
        assert process.stdin is not None
        process.stdin.close()
        process.wait()


@contextmanager
def compiling_alone(workload: str) -> Iterator[None]:
    """Let one trial at a time check its history until the workload's kernels are cached.

    Otherwise all trials of a new machine would compile the same kernels side by side.
    """
    is_cached = ":" in workload or _mark(workload).exists() or not cache.keeps()
    with nullcontext() if is_cached else _alone("trials"):
        yield


def _kill_group(leader: int) -> None:
    """End the process, and those that it has begun for its checkers."""
    if hasattr(os, "killpg"):
        os.killpg(leader, signal.SIGKILL)
    else:
        os.kill(leader, signal.SIGTERM)


def _mark(workload: str) -> Path:
    return cache.folder() / f"{workload}.done"


# --- The process ---------------------------------------------------------------------------------------


def _main(workloads: Sequence[str]) -> None:
    threading.Thread(target=_end_with_parent, daemon=True).start()
    if sys.platform == "linux":
        from splitbrain.harness.worlds import linux

        linux.continue_without_parent()  # a process that is stopped does not see that its input is closed
    if hasattr(os, "SCHED_IDLE"):
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    elif hasattr(os, "nice"):
        os.nice(19)
    cache.folder().mkdir(parents=True, exist_ok=True)
    for workload in workloads:
        with _alone(workload):
            if not _mark(workload).exists():
                try:
                    _judge_a_search() if workload == _SEARCH else _judge_a_run(workload)
                finally:  # what did not work now will not work the next time
                    _mark(workload).touch()


def _end_with_parent() -> None:
    """With every process that was started for a checker."""
    os.read(0, 1)
    _kill_group(os.getpid())


@contextmanager
def _alone(workload: str) -> Iterator[None]:
    """Of several such processes, as under pytest-xdist, one works on it, and the next finds its kernels."""
    try:
        import fcntl
    except ImportError:
        yield
        return
    with (cache.folder() / f"{workload}.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def _judge_a_run(workload: str) -> None:
    """One that loses writes: evidence has kernels of its own."""
    from splitbrain.harness import registry, store
    from splitbrain.harness.assembly import checkers_of, test_of
    from splitbrain.harness.history import History
    from splitbrain.harness.run.checking import conclude
    from splitbrain.harness.run.loop import run_in
    from splitbrain.harness.run.progress import Phases
    from splitbrain.harness.simulation.sweep import Plan

    plan = Plan(
        workloads=(workload,),
        nemesis="none",
        system="memory",
        rate=200.0,
        time_limit=0.5,
        extra={"fault": "lose-writes"},
    )
    record = msgspec.structs.replace(plan.record(workload, seed=1), world="memory")
    test = test_of(record)
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        store.write_test(directory, record)
        problems = run_in(test, registry.world(record.world), directory, Phases())
        history = History.read(directory / "history.jsonl", keep=True)
        conclude(directory, history, checkers_of(test), problems)


def _judge_a_search() -> None:
    """Two writes of the same value, and a read that cannot be of both."""
    from splitbrain.harness.assembly import checkers_of, test_of
    from splitbrain.harness.history import History, Op
    from splitbrain.harness.run.checking import judge
    from splitbrain.harness.simulation.sweep import Plan

    steps = [("write", 1, 1), ("write", 1, 1), ("write", 2, 2), ("read", None, 1)]
    ops: list[Op] = []
    for process, (f, asked, answered) in enumerate(steps):
        ops.append(Op(len(ops), len(ops), "invoke", process, f, "x", asked))
        ops.append(Op(len(ops), len(ops), "ok", process, f, "x", answered))
    test = test_of(Plan(workloads=("register",), nemesis="none", system="memory").record("register", seed=1))
    judge(History(ops), checkers_of(test), [])


if __name__ == "__main__":
    _main(sys.argv[1:])
