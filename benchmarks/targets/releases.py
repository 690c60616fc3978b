"""The comparisons with an earlier release."""

from __future__ import annotations

import json
import re
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from benchmarks import elle
from benchmarks.targets.comparison import CHECKOUT, Comparison, Setup, run_python
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History

_PACKAGES = ("checkers", "harness", "impl", "nemesis", "workloads")
_REGISTER_HISTORY = """\
{:index 0 :type :invoke :process 0 :f :write :value 1}
{:index 1 :type :ok :process 0 :f :write :value 1}
{:index 2 :type :invoke :process 1 :f :cas :value [1 2]}
{:index 3 :type :ok :process 1 :f :cas :value [1 2]}
{:index 4 :type :invoke :process 0 :f :read :value nil}
{:index 5 :type :ok :process 0 :f :read :value 2}
"""
_APPEND_HISTORY = """\
{:index 0 :type :invoke :process 0 :f :txn :value [[:append 1 1]]}
{:index 1 :type :ok :process 0 :f :txn :value [[:append 1 1]]}
{:index 2 :type :invoke :process 1 :f :txn :value [[:r 1 nil] [:append 1 2]]}
{:index 3 :type :ok :process 1 :f :txn :value [[:r 1 [1]] [:append 1 2]]}
{:index 4 :type :invoke :process 0 :f :txn :value [[:r 1 nil]]}
{:index 5 :type :ok :process 0 :f :txn :value [[:r 1 [1 2]]]}
"""


class _FirstRun(NamedTuple):
    seconds: float
    first_verdict_seconds: float
    faults: int


def compare_first_run(setup: Setup) -> Iterator[Comparison]:
    """Compare the README's command without any compiled kernel, as on a fresh machine."""
    ours, theirs = (_measure_first_run(tree, setup.scratch) for tree in (CHECKOUT, setup.baseline))
    name = setup.baseline_name
    work = f"the README's run, without compiled code ({ours.faults} faults; {name}: {theirs.faults})"
    yield Comparison(work, "s", ours.seconds, theirs.seconds, name, 141 / 60)
    yield Comparison(
        "its first verdict", "s", ours.first_verdict_seconds, theirs.first_verdict_seconds, name, 51 / 20
    )


def _measure_first_run(tree: Path, scratch: Path) -> _FirstRun:
    directory = Path(tempfile.mkdtemp(dir=scratch))
    store = directory / "store"
    arguments = ("-m", "pytest", "harness/", "--nemesis=partition", f"--store={store}")
    run_python(tree, "-m", "compileall", "-q", *(f"splitbrain/{name}" for name in _PACKAGES))  # as pip does
    began = time.time()
    run_python(tree, *arguments, environment={"NUMBA_CACHE_DIR": str(directory / "cache")})
    seconds = time.time() - began
    verdicts = {path.resolve() for path in store.glob("*/*/verdicts.json")}
    faults = sum(len(list_injected_faults(History.read(one.with_name("history.jsonl")))) for one in verdicts)
    return _FirstRun(seconds, min(path.stat().st_mtime for path in verdicts) - began, faults)


def compare_small_checks(setup: Setup) -> Iterator[Comparison]:
    """Compare the whole time of the two commands that check a file, on six events."""
    for work, module, words, history in (
        ("splitbrain check", "harness.cli", ["check"], _REGISTER_HISTORY),
        ("elle-py", "checkers.elle.cli", ["--model", "list-append"], _APPEND_HISTORY),
    ):
        path = setup.scratch / "six.edn"
        path.write_text(history)
        program = f"from splitbrain.{module} import main; raise SystemExit(main())"
        measure = partial(_time_python, arguments=["-c", program, *words, str(path)])
        measure(CHECKOUT), measure(setup.baseline)  # fill the caches
        yield Comparison(f"`{work}` on six events", "s", *setup.alternate(measure), setup.baseline_name, 4.0)


def _time_python(tree: Path, arguments: list[str]) -> float:
    began = time.perf_counter()
    run_python(tree, *arguments)
    return time.perf_counter() - began


def compare_simulator(setup: Setup) -> Iterator[Comparison]:
    def measure(tree: Path) -> float:
        output = run_python(tree, "-m", "benchmarks.simulator", "--seeds=0:3")
        return float(re.findall(r"([\d.]+) virtual s/s", output)[0])

    yield Comparison("the simulator", "virtual s/s", *setup.alternate(measure), setup.baseline_name, 110 / 28)


def compare_run_loop(setup: Setup) -> Iterator[Comparison]:
    def measure(tree: Path) -> float:
        return float(json.loads(run_python(tree, "benchmarks/run_loop.py", "50000"))["operations_per_second"])

    work = "operations driven and recorded"
    yield Comparison(work, "ops/s", *setup.alternate(measure), setup.baseline_name, 70 / 34)


def compare_register_analysis(setup: Setup) -> Iterator[Comparison]:
    """Compare the analysis of 100,000 rw-register transactions, of which 1% crash."""
    path = setup.scratch / "registers.jsonl"
    program = (
        "import pathlib, sys; from benchmarks.elle import measure; "
        "print(measure(pathlib.Path(sys.argv[1]), 'rw-register')['analyse'])"
    )
    for kind, target in (("valid", 1.1 / 0.3), ("invalid", 0.5 / 0.3)):
        events = elle.generate(
            100_000, workload="rw-register", crash_rate=0.01, bad=kind == "invalid", seed=7
        )
        elle.write_json_lines(events, path)
        seconds = setup.alternate(lambda tree: float(run_python(tree, "-c", program, str(path))))
        yield Comparison(
            f"rw-register, 100,000 transactions, {kind}", "s", *seconds, setup.baseline_name, target
        )
