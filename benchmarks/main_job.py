"""Measure the README's command, `pytest harness/ --nemesis=partition`, on real processes.

    python -m benchmarks.main_job [--checkout DIR] [--bugs A,B]       once with each of twelve known bugs
    python -m benchmarks.main_job --checkout DIR --patches DIR -- -x  once with each patch of a directory
    python -m benchmarks.main_job [--checkout DIR] --repeat 20        on unchanged code
    python -m benchmarks.main_job --repeat 5 --busy 2 [-- OPTION...]  beside busy processes; with more options

Prints one row per command: its seconds, its stored runs' operations and faults, the length of its output,
when it first printed a failure, and its failures.
A bug is caught if a run has failed. An `unknown` run does not count. Unchanged code must exit with 0.

`--checkout` is a clone with a `.venv`, such as that of an earlier release. `--patches` changes it for
the time of a command. To measure how well the command finds unseen mistakes, let a reviewer who does not know
the job write those patches. Run this on an idle machine.
"""

from __future__ import annotations

import argparse
import math
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random

from splitbrain.harness import store
from splitbrain.harness.store.signatures import list_keys

CANDIDATES = (
    "AcceptsStaleTerms",
    "AcknowledgesBeforeReplication",
    "AdvancesMatchIndexOnSend",
    "AnswersWithoutLease",
    "AppliesBeforeCommit",
    "AppliesNondeterministically",
    "AppliesTransactionsInPart",
    "ChecksCasWhenProposed",
    "ChecksTransactionsWhenProposed",
    "CountsModifyIndexPerKey",
    "IgnoresPreviousTerm",
    "KeepsConflictingEntries",
    "LeadsWithoutMajority",
    "NeverRefutes",
    "NoIndirectProbes",
    "ReadsWithoutQuorum",
    "ServesStaleReadOnlyTransactions",
    "SkipsLogFreshness",
    "StopsReconnectingAfterError",
    "TakesDeleteCasForRead",
    "WaitsForEveryVoter",
)
"""The bugs that, by their descriptions, partitions alone can show to clients of the key-value store, of
transactions or of gossip. The others need a crash, a pause, a clock, a disk, a snapshot, a change of members
or delayed messages, or only the tests of a bare core see them."""

BUGS = sorted(Random(119).sample(CANDIDATES, 12))
CAUGHT_MIN = 10

_FAILURE = re.compile(rb" has failed: |test_promises\.py [.sx]*F|\n[.sx]*F[.sxF]* *(\n|\[|$)")
"""A run's own line about its failure, or pytest's mark of a failed test."""


@dataclass(frozen=True)
class Result:
    """What one command has shown."""

    exit_code: int
    seconds: float
    printed_seconds: float
    """When it first printed a failure. Infinite if it never did."""
    runs: dict[str, store.Results]
    words: int
    lines: int

    @property
    def operations(self) -> int:
        return sum(one.operations for one in self.runs.values())

    @property
    def faults(self) -> int:
        verdicts = [verdict for one in self.runs.values() for verdict in one.verdicts]
        return sum(len(one.details.get("faults", ())) for one in verdicts if one.checker == "faults")

    @property
    def has_failed(self) -> bool:
        return any(one.outcome in store.FAILED for one in self.runs.values())

    def format_row(self, name: str) -> str:
        printed = f"{self.printed_seconds:.1f}" if self.has_failed else ""
        outcomes = "; ".join(
            f"{test}: {', '.join(list_keys(one)) or one.outcome}"
            for test, one in self.runs.items()
            if one.outcome != "valid"
        )
        counts = f"{self.operations:,}", self.faults, self.lines, self.words
        cells = name, self.exit_code, f"{self.seconds:.1f}", *counts, printed, outcomes
        return f"| {' | '.join(map(str, cells))} |"


def run(checkout: Path, root: Path, options: Sequence[str]) -> Result:
    """Run the command with the store `root`, and keep its output there."""
    command = [f"{checkout}/.venv/bin/pytest", "harness/", "--nemesis=partition", f"--store={root}", *options]
    began, printed_seconds, output = time.monotonic(), math.inf, b""
    with subprocess.Popen(command, cwd=checkout, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        assert process.stdout is not None
        while chunk := os.read(process.stdout.fileno(), 1 << 16):
            output += chunk
            if _FAILURE.search(output):
                printed_seconds = min(printed_seconds, time.monotonic() - began)
    seconds = time.monotonic() - began
    root.mkdir(parents=True, exist_ok=True)
    (root / "output.txt").write_bytes(output)
    files = sorted(root.glob("*/latest/verdicts.json"))
    runs = {file.parts[-3]: store.read_results(file.parent.resolve()) for file in files}
    return Result(
        process.returncode, seconds, printed_seconds, runs, len(output.split()), output.count(b"\n")
    )


@contextmanager
def apply_patch(checkout: Path, patch: Path | None) -> Iterator[None]:
    if patch is None:
        yield
        return
    subprocess.run(["git", "apply", patch], cwd=checkout, check=True)
    try:
        yield
    finally:
        subprocess.run(["git", "apply", "--reverse", patch], cwd=checkout, check=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--checkout", type=Path, default=Path(__file__).parents[1])
    parser.add_argument("--bugs", default=",".join(BUGS), help="others than the twelve, comma-separated")
    parser.add_argument("--patches", type=Path, help="apply each of its *.patch files instead of a bug")
    parser.add_argument("--repeat", type=int, default=0, help="run unchanged code so many times instead")
    parser.add_argument("--busy", type=int, default=0, help="how many busy processes run beside it")
    parser.add_argument("--store", type=Path, help="keep the runs and their output in this new directory")
    parser.add_argument("options", nargs="*", help="further options of the command")
    given = parser.parse_args()
    plan = {f"unchanged-{number + 1}": list[str]() for number in range(given.repeat)}
    files = sorted(given.patches.glob("*.patch")) if given.patches else []
    patches = {path.stem: path.resolve() for path in files}
    plan = plan or {name: [] for name in patches}
    plan = plan or {bug: [f"--bug={bug}"] for bug in given.bugs.split(",")}
    print("| | exit code | seconds | operations | faults | lines | words | failure printed at | not valid |")
    print("|---|--:|--:|--:|--:|--:|--:|--:|---|")
    results = []
    with ExitStack() as stack:
        root = (given.store or Path(stack.enter_context(tempfile.TemporaryDirectory()))).resolve()
        for _ in range(given.busy):
            stack.callback(stack.enter_context(subprocess.Popen([sys.executable, "-c", "while 1: 0"])).kill)
        for name, options in plan.items():
            with apply_patch(given.checkout, patches.get(name)):
                results.append(run(given.checkout.resolve(), root / name, [*options, *given.options]))
            print(results[-1].format_row(name), flush=True)
    print(f"\nmedian: {statistics.median(one.seconds for one in results):.1f} s")
    if given.repeat:
        passed = sum(not one.exit_code for one in results)
        print(f"passed {passed} of {len(results)}; fewest operations: {min(r.operations for r in results):,}")
        return int(passed < len(results))
    caught = sum(one.has_failed for one in results)
    printed = statistics.median(one.printed_seconds if one.has_failed else math.inf for one in results)
    print(f"caught {caught} of {len(results)}; the median bug's failure was printed at {printed:.1f} s")
    return int(caught * len(BUGS) < CAUGHT_MIN * len(results))


if __name__ == "__main__":
    sys.exit(main())
