"""Measure how many default runs on real processes it takes to find each known bug.

    python -m benchmarks.real_mutants [--names A,B] [--runs 3] [--output store/mutants.md]

Prints one row per mutant that network, process, power or disk faults can expose. Each run is `splitbrain test
--workload=... --nemesis=...` in the `netns` world, with defaults except for the number of nodes. Runs repeat
until one finds the bug. As a control, the same runs must be valid on unmodified proconsul.

Without --names, the table replaces its section of the output document. Run this in the repository's root, on
an idle machine. It takes about half an hour.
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
    nodes: int = NODES

    @property
    def bug(self) -> str:
        return catalogue.Mutant(self.number, self.name, self.workload, self.nemesis, ()).bug


MUTANTS = (
    Mutant(1, "RepliesToVotesBeforeSync", "set", "crash-point:voters", nodes=3),
    Mutant(4, "SkipsLogFreshness", "set", "partition,kill"),
    Mutant(16, "AcknowledgesBeforeSync", "set", "power:all,disk:all"),
    Mutant(17, "CountsOwnUnsyncedEntries", "set", "crash-point:writers", nodes=3),
    Mutant(18, "KeepsConflictingEntries", "set", "partition"),
    Mutant(20, "IgnoresPreviousTerm", "set", "partition"),
    Mutant(22, "AdvancesMatchIndexOnSend", "set", "partition"),
    Mutant(24, "AppliesBeforeCommit", "register", "partition"),
    Mutant(44, "ReadsWithoutQuorum", "register", "partition"),
    Mutant(44, "ReadsWithoutQuorumRound", "register", "pause"),
    Mutant(51, "ServesStaleReadOnlyTransactions", "append", "partition"),
    Mutant(52, "ChecksCasWhenProposed", "register", "partition"),
    Mutant(52, "ChecksTransactionsWhenProposed", "append", "partition"),
    Mutant(57, "RegistersWatchAfterRead", "watch", "partition"),
    Mutant(61, "AppliesTransactionsInPart", "append", "partition"),
    Mutant(62, "AppliesNondeterministically", "register", "partition"),
    Mutant(
        79, "IgnoresLogChecksums", "tests.support.mutants.long_set:LongSet", "broken-disk:rotten,kill:all"
    ),
    Mutant(81, "SkipsDirectorySync", "set", "crash-point:writers", nodes=3),
    Mutant(82, "RenamesBeforeSyncing", "set", "power:all"),
    Mutant(85, "IgnoresDiskFullErrors", "set", "broken-disk:all,power:all"),
    Mutant(0, "NeverSyncs", "set", "power:all"),
    Mutant(0, "NeverRefutes", "gossip", "partition"),
    Mutant(0, "AcknowledgesBeforeReplication", "set", "partition"),
)


def run(workload: str, nemesis: str, nodes: int, mutant: str | None, seed: int) -> str:
    """Perform one run, and return its outcome with the names of the checkers that failed."""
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
    by = [verdict.checker for verdict in judged.verdicts if verdict.valid == "invalid"]
    return f"{judged.outcome}: {', '.join(by)}" if by else judged.outcome


def row(mutant: Mutant, runs: int) -> str:
    """Repeat runs until one finds the mutant, at most `runs` times, and return its table row."""
    few = f", {mutant.nodes} nodes" * (mutant.nodes != NODES)
    columns = [
        str(mutant.number or ""),
        f"`{mutant.name}`: {mutant.bug}",
        f"{mutant.workload}, {mutant.nemesis}{few}",
    ]
    for seed in range(1, runs + 1):
        found = run(mutant.workload, mutant.nemesis, mutant.nodes, mutant.name, seed)
        if found.startswith(("invalid", "crashed", "no liveness", "setup failed")):
            return f"| {' | '.join([*columns, str(seed), found])} |"
    return f"| {' | '.join([*columns, f'not in {runs}', ''])} |"


def control(mutants: Sequence[Mutant], runs: int) -> list[str]:
    """Run the mutants' tests on unmodified proconsul, and return the runs that were not valid."""
    kinds = sorted({(mutant.workload, mutant.nemesis, mutant.nodes) for mutant in mutants})
    found = []
    for workload, nemesis, nodes in kinds:
        for seed in range(1, runs + 1):
            outcome = run(workload, nemesis, nodes, None, seed)
            print(f"control: {workload}, {nemesis}, seed {seed}: {outcome}", flush=True)
            if outcome != "valid":
                found.append(f"{workload}, {nemesis}, seed {seed}: {outcome}")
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
    rows = ["| | The bug | Workload, faults | Runs | Found by |", "|---|---|---|---|---|"]
    for mutant in (one for one in MUTANTS if one.name in names):
        rows.append(row(mutant, options.runs))
        print(rows[-1], flush=True)
    if options.names:
        return 0
    alarms = control(MUTANTS, options.runs)
    head = HEAD.format(control="; ".join(alarms) or "nothing")
    write_section(options.output, ON_REAL_PROCESSES, f"{head}\n" + "\n".join(rows))
    return 1 if alarms or any("not in" in one for one in rows) else 0


if __name__ == "__main__":
    sys.exit(main())
