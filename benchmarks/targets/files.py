"""The time and memory of `splitbrain check` as a whole command, from a file to its verdict.

The groups `files` and `files-large` check a million and ten million register operations on 1,000 keys, as
JSON lines, CSV and EDN. Most of the time goes into reading the file.
"""

from __future__ import annotations

import os
import sys
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.targets.comparison import CHECKOUT, Comparison, Setup, export_commit, run_command, run_python

FORMATS = {
    "operations.jsonl": "JSON lines of operations",
    "events.jsonl": "JSON lines of events",
    "operations.csv": "CSV",
    "events.edn": "EDN",
}
_RELEASE = "2eba0c2"
"""The first release that reads all of these formats."""
_OPERATIONS = 1_000_000
_CHECK = "from splitbrain.harness.cli import main; raise SystemExit(main())"
_COMPILE = {"SPLITBRAIN_INTERPRETER_SECONDS": "-inf"}
"""The environment of a check that fills the cache before it ends."""
_MEASURE = """
import resource, subprocess, sys, time
began = time.perf_counter()
subprocess.run(sys.argv[1:], check=True)
print(time.perf_counter() - began, resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss * 1024 / 1e9)
"""


class _Cost(NamedTuple):
    seconds: float
    gigabytes: float


def compare_with_porcupine(setup: Setup) -> Iterator[Comparison]:
    """Compare each format with a Go program, which always reads the plain JSON lines of operations."""
    program = setup.scratch / "porcupine"
    run_command(
        ["go", "build", "-buildvcs=false", "-o", str(program), "./from_file"],
        CHECKOUT / "benchmarks/porcupine",
    )
    peer = partial(_measure, CHECKOUT, str(program), str(_generate(setup, "plain") / "operations.jsonl"))
    for content, detail in (("plain", ""), ("varied", ", with string keys, faults and errors")):
        checks = [partial(_check, CHECKOUT, _generate(setup, content) / name) for name in FORMATS]
        checks[0]()  # compiles
        theirs, *costs = _alternate(setup, peer, *checks)
        for title, ours in zip(FORMATS.values(), costs, strict=True):
            yield Comparison(
                f"a million operations, {title}{detail}", "s", ours.seconds, theirs.seconds, "Porcupine", 2.5
            )
            yield Comparison("its memory", "GB", ours.gigabytes, 0.6, "the limit", 1)


def compare_transactions(setup: Setup) -> Iterator[Comparison]:
    directory = _generate(setup, "transactions", _OPERATIONS // 10)
    trees = CHECKOUT, export_commit(_RELEASE, setup.scratch)
    for tree in trees:
        _check(tree, directory / "events.jsonl", "--model=list-append", **_COMPILE)
    for name, title in FORMATS.items():
        checks = [partial(_check, tree, directory / name, "--model=list-append") for tree in trees]
        ours, theirs = _alternate(setup, *checks)
        yield Comparison(f"100,000 transactions, {title}", "s", ours.seconds, theirs.seconds, _RELEASE, 2)


def compare_fresh_machines(setup: Setup) -> Iterator[Comparison]:
    def check(tree: Path, path: Path) -> _Cost:
        return _check(tree, path, NUMBA_CACHE_DIR=tempfile.mkdtemp(dir=setup.scratch))

    directory = _generate(setup, "plain", _OPERATIONS // 10)
    trees = CHECKOUT, export_commit(_RELEASE, setup.scratch)
    for tree in trees:
        run_python(tree, "-m", "compileall", "-q", "splitbrain/harness", "splitbrain/checkers")  # as pip does
    for name, title in FORMATS.items():
        ours, theirs = _alternate(setup, *(partial(check, tree, directory / name) for tree in trees))
        work = f"100,000 operations without compiled code, {title}"
        yield Comparison(work, "s", ours.seconds, theirs.seconds, _RELEASE, 3)


def compare_sizes(setup: Setup) -> Iterator[Comparison]:
    directories = _generate(setup, "plain", 10 * _OPERATIONS), _generate(setup, "plain")
    _check(CHECKOUT, directories[1] / "events.jsonl")  # compiles
    for name, title in FORMATS.items():
        large, small = _alternate(setup, *(partial(_check, CHECKOUT, one / name) for one in directories))
        yield Comparison(
            f"ten million operations, {title}",
            "s",
            large.seconds,
            12 * small.seconds,
            "12 times a million",
            1,
        )
        yield Comparison("its memory", "GB", large.gigabytes, 5, "the limit", 1)


def _generate(setup: Setup, content: str, count: int = _OPERATIONS) -> Path:
    """Return a directory with a file of each format."""
    directory = setup.scratch / f"{content}-{count}"
    if not directory.exists():
        directory.mkdir()
        run_python(CHECKOUT, "-m", "benchmarks.targets.history_files", str(directory), content, str(count))
        os.sync()  # writing back would slow down the first measurement
    return directory


def _check(tree: Path, path: Path, *options: str, **environment: str) -> _Cost:
    return _measure(tree, sys.executable, "-c", _CHECK, "check", *options, str(path), **environment)


def _measure(tree: Path, *command: str, **environment: str) -> _Cost:
    return _Cost(
        *map(float, run_python(tree, "-c", _MEASURE, *command, environment=environment).split()[-2:])
    )


def _alternate(setup: Setup, *measures: Callable[[], _Cost]) -> list[_Cost]:
    """Run the measurements in turn, and return the median time and the peak memory of each."""
    rounds = [[measure() for measure in measures] for _ in range(setup.rounds)]
    return [
        _Cost(median(one.seconds for one in costs), max(one.gigabytes for one in costs))
        for costs in zip(*rounds, strict=True)
    ]
