"""Measure how many default runs on real processes it takes to find each known bug.

    python -m benchmarks.real_mutants [--names A,B] [--runs 3] [--output store/mutants.md]

Prints one row per mutant that network, process, power or disk faults can expose. Each run is `splitbrain test
--workload=... --nemesis=...` in the `netns` world, with defaults except for the number of nodes. Runs repeat
until one fails with a key that `MUTANTS` expects of the bug. Other failures and failed set-ups do not count.
As a control, the same runs must be valid on unmodified proconsul.

Without --names, the table replaces its section of the output document. Run this in the repository's root, on
an idle machine. It takes about an hour.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.records.failure_kinds import CRASH, DIVERGED, LOST_WRITE, STALE_READ, get_kind
from splitbrain.harness.store.signatures import list_keys
from tests.support.mutants import catalogue
from tests.support.mutants.document import ON_REAL_PROCESSES, write_section

HEAD = """Here the same agents run as real processes (`netns`), under the faults of that world. All settings
are defaults, except the number of nodes where given. *Runs* is the number of runs needed, up to three.
On unmodified proconsul the same runs found {control}.

Written by `python -m benchmarks.real_mutants`.
"""


NODES = 5
"""The number of nodes in a default run."""


@dataclass(frozen=True, slots=True)
class Mutant:
    """A known bug, with the options of the runs that should find it."""

    number: int
    name: str
    workload: str
    nemesis: str
    expected: tuple[str, ...]
    """The failure keys that show the bug. A kind, such as `transactions`, stands for all of its keys."""
    nodes: int = NODES

    @property
    def bug(self) -> str:
        return catalogue.Mutant(self.number, self.name, self.workload, self.nemesis, ()).bug


@dataclass(frozen=True, slots=True)
class Run:
    """The result of one run."""

    outcome: store.Outcome
    keys: tuple[str, ...] = ()

    def shows(self, mutant: Mutant) -> bool:
        """Return whether the run has failed in a way that is expected of the mutant."""
        return self.outcome in store.FAILED and any(
            key in mutant.expected or get_kind(key) in mutant.expected for key in self.keys
        )

    def __str__(self) -> str:
        return f"{self.outcome}: {', '.join(self.keys)}" if self.keys else self.outcome


@dataclass(frozen=True, slots=True)
class Search:
    """The runs of one mutant, up to the first that shows its bug."""

    mutant: Mutant
    runs: tuple[Run, ...]

    @property
    def is_found(self) -> bool:
        return any(one.shows(self.mutant) for one in self.runs)


LOSS = (LOST_WRITE, DIVERGED)
DAMAGE = (*LOSS, CRASH)
"""An agent exits when it notices that its log or one of its files is damaged."""
WRONG_UPDATE = ("lost-update", "stale-update", "linearizable")

MUTANTS = (
    Mutant(1, "RepliesToVotesBeforeSync", "set", "crash-point:voters", LOSS, nodes=3),
    Mutant(4, "SkipsLogFreshness", "set", "partition,kill", LOSS),
    Mutant(16, "AcknowledgesBeforeSync", "set", "power:all,disk:all", LOSS),
    Mutant(17, "CountsOwnUnsyncedEntries", "set", "crash-point:writers", LOSS, nodes=3),
    Mutant(18, "KeepsConflictingEntries", "set", "partition", DAMAGE),
    Mutant(20, "IgnoresPreviousTerm", "set", "partition", DAMAGE),
    Mutant(22, "AdvancesMatchIndexOnSend", "set", "partition", DAMAGE),
    Mutant(24, "AppliesBeforeCommit", "register", "partition", (*LOSS, STALE_READ, *WRONG_UPDATE)),
    Mutant(44, "ReadsWithoutQuorum", "register", "partition", (STALE_READ,)),
    Mutant(44, "ReadsWithoutQuorumRound", "register", "pause", (STALE_READ,)),
    Mutant(51, "ServesStaleReadOnlyTransactions", "append", "partition", ("transactions",)),
    Mutant(52, "ChecksCasWhenProposed", "register", "partition", WRONG_UPDATE),
    Mutant(52, "ChecksTransactionsWhenProposed", "append", "partition", ("transactions",)),
    Mutant(
        57, "RegistersWatchAfterRead", "watch", "partition", ("watch:missed-wake-up", "watch:late-wake-up")
    ),
    Mutant(61, "AppliesTransactionsInPart", "append", "partition", ("transactions",)),
    Mutant(62, "AppliesNondeterministically", "register", "partition", (DIVERGED,)),
    Mutant(
        79,
        "IgnoresLogChecksums",
        "tests.support.mutants.long_set:LongSet",
        "broken-disk:rotten,kill:all",
        DAMAGE,
    ),
    Mutant(81, "SkipsDirectorySync", "set", "crash-point:writers", DAMAGE, nodes=3),
    Mutant(82, "RenamesBeforeSyncing", "set", "power:all", DAMAGE),
    Mutant(85, "IgnoresDiskFullErrors", "set", "broken-disk:all,power:all", DAMAGE),
    Mutant(0, "NeverSyncs", "set", "power:all", DAMAGE),
    Mutant(0, "NeverRefutes", "gossip", "partition", ("gossip",)),
    Mutant(0, "AcknowledgesBeforeReplication", "set", "partition", LOSS),
)


def run(workload: str, nemesis: str, nodes: int, mutant: str | None, seed: int) -> Run:
    """Perform one run, on unmodified proconsul if `mutant` is None."""
    with tempfile.TemporaryDirectory() as results:
        command = [
            sys.executable,
            "-m",
            "splitbrain.harness.cli",
            "test",
            f"--workload={workload}",
            f"--nemesis={nemesis}",
            f"--nodes={nodes}",
        ]
        command += [f"--seed={seed}", f"--store={results}", "-q"]
        if mutant is not None:
            command.append(f"--bug={mutant}")
        subprocess.run(command, capture_output=True, check=False)
        judged = store.read_results((Path(results) / "latest").resolve())
    return Run(judged.outcome, tuple(list_keys(judged)))


def search(mutant: Mutant, runs: int) -> Search:
    """Repeat runs until one shows the mutant's bug, at most `runs` times."""
    results = []
    for seed in range(1, runs + 1):
        result = run(mutant.workload, mutant.nemesis, mutant.nodes, mutant.name, seed)
        results.append(result)
        if result.shows(mutant):
            break
    return Search(mutant, tuple(results))


def format_row(result: Search) -> str:
    mutant = result.mutant
    options = [mutant.workload, mutant.nemesis]
    if mutant.nodes != NODES:
        options.append(f"{mutant.nodes} nodes")
    columns = [
        str(mutant.number or ""),
        f"`{mutant.name}`: {mutant.bug}",
        ", ".join(options),
        str(len(result.runs)) if result.is_found else f"not in {len(result.runs)}",
        "; ".join(map(str, result.runs)),
    ]
    return f"| {' | '.join(columns)} |"


def control(mutants: Sequence[Mutant], runs: int) -> list[str]:
    """Run the mutants' tests on unmodified proconsul, and return the runs that were not valid."""
    kinds = sorted({(mutant.workload, mutant.nemesis, mutant.nodes) for mutant in mutants})
    found = []
    for workload, nemesis, nodes in kinds:
        for seed in range(1, runs + 1):
            result = run(workload, nemesis, nodes, None, seed)
            print(f"control: {workload}, {nemesis}, seed {seed}: {result}", flush=True)
            if result.outcome != "valid":
                found.append(f"{workload}, {nemesis}, seed {seed}: {result}")
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--names", help="only these, comma-separated")
    parser.add_argument("--runs", type=int, default=3, help="at most so many each")
    parser.add_argument("--output", type=Path, default=Path("store/mutants.md"))
    options = parser.parse_args()
    names = options.names.split(",") if options.names else [mutant.name for mutant in MUTANTS]
    if unknown := set(names) - {mutant.name for mutant in MUTANTS}:
        parser.error(f"no such mutants: {', '.join(sorted(unknown))}")
    rows = ["| | The bug | Workload, faults | Runs | Results |", "|---|---|---|---|---|"]
    searches = []
    for mutant in (one for one in MUTANTS if one.name in names):
        searches.append(search(mutant, options.runs))
        rows.append(format_row(searches[-1]))
        print(rows[-1], flush=True)
    found = sum(one.is_found for one in searches)
    print(f"found {found} of {len(searches)}", flush=True)
    if options.names:
        return 1 if found < len(searches) else 0
    alarms = control(MUTANTS, options.runs)
    head = HEAD.format(control="; ".join(alarms) or "nothing")
    write_section(options.output, ON_REAL_PROCESSES, f"{head}\n" + "\n".join(rows))
    return 1 if alarms or found < len(searches) else 0


if __name__ == "__main__":
    sys.exit(main())
