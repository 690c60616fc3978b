"""The processor time that a default sweep needs to find a known bug, beside that of version 0.2.0.

`random.Random(0)` drew `BUGS` from the sorted names of the 52 bugs of proconsul in `tests.support.mutants`,
and then `SEEDS`. Do not tune the sweep on them.
"""

from __future__ import annotations

import os
import resource
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.targets.comparison import (
    CHECKOUT,
    Comparison,
    MeasurementFailed,
    Setup,
    export_commit,
)
from benchmarks.targets.warm_up import warm_up
from splitbrain.harness.store import EXIT_CODES, FAILED

BUGS = (
    "KeepsConflictingEntries",
    "ServesStaleReadOnlyTransactions",
    "KeepsOlderRegistration",
    "AcknowledgesBeforeSync",
    "DeletesReleasedKeysWithSession",
    "NeverExpiresTtlChecks",
    "LowersIndexOnLastDeregistration",
    "KeepsLocksOfDestroyedSession",
    "ForgetsBootstrapPromise",
    "ListsFailedNodesAsHealthy",
)
SEEDS = (384452587, 626401695, 957413342)
MISS_SECONDS = 120.0

_RELEASE = "2eba0c2"
_SWEEP = """
import itertools, signal, sys
from splitbrain.harness.cli import main
from splitbrain.harness.simulation.sweep import _assign_seeds

seed, seconds, *options = sys.argv[1:]
# The signal has no handler, because the simulator would take its exit for that of a node.
signal.setitimer(signal.ITIMER_PROF, float(seconds))
counter = itertools.count(int(seed))
sys.modules[_assign_seeds.__module__]._assign_seeds = lambda names, _: dict.fromkeys(names, counter)
print(main(["sweep", "--budget=60min", "--fail-fast", "--jobs=1", *options]))
"""
"""Sweeps from a given first seed, and prints the exit code. Unlike a default sweep, `--seeds` would give all
workloads the same seeds."""
_WORKLOADS = ("register", "set", "session", "append", "wr")


def compare_sweeps(
    setup: Setup, bugs: Sequence[str] = BUGS, seeds: Sequence[int] = SEEDS
) -> Iterator[Comparison]:
    """Yield a row for each bug and seed, and then their sum, which decides the target."""
    trees = CHECKOUT, export_commit(_RELEASE, setup.scratch)
    for tree in trees:
        warm_up(tree, _WORKLOADS)
    pairs = []
    for seed in seeds:
        for bug in bugs:
            ours, theirs = (_measure_search(tree, bug, seed, setup.scratch) for tree in trees)
            pairs.append((ours, theirs))
            yield Comparison(f"a sweep finds {bug}, from seed {seed}", "s", ours, theirs, _RELEASE, 2)
    now, before = zip(*pairs, strict=True)
    misses = f"{now.count(MISS_SECONDS)} misses against {before.count(MISS_SECONDS)}"
    yield Comparison(f"all {len(pairs)} sweeps, with {misses}", "s", sum(now), sum(before), _RELEASE, 2)


def _measure_search(tree: Path, bug: str, seed: int, scratch: Path) -> float:
    """Return the processor seconds of a sweep until it finds the bug, or `MISS_SECONDS`."""
    options = f"--bug={bug}", f"--failures={scratch / 'failures'}"
    command = sys.executable, "-c", _SWEEP, str(seed), str(MISS_SECONDS), *options
    environment = os.environ | {"PYTHONPATH": str(tree), "TMPDIR": str(scratch)}
    began = _read_child_seconds()
    done = subprocess.run(command, cwd=tree, env=environment, capture_output=True, text=True)
    seconds = _read_child_seconds() - began
    if done.returncode == -signal.SIGPROF:
        return MISS_SECONDS
    *lines, code = done.stdout.strip().split("\n")
    if done.returncode or int(code) not in EXIT_CODES.values():
        raise MeasurementFailed(f"a sweep with --bug={bug} in {tree}: {done.stderr.strip()[-1000:]}")
    # The reader can then check that the failure is a symptom of the bug.
    failure = next((line for line in lines if ", seed " in line), done.stderr)
    print(f"{'now' if tree == CHECKOUT else _RELEASE}: {failure[:160]}", file=sys.stderr)
    is_found = int(code) in {EXIT_CODES[outcome] for outcome in FAILED}
    return min(seconds, MISS_SECONDS) if is_found else MISS_SECONDS


def _read_child_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
