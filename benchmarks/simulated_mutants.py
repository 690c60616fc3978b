"""Measure how many seeds the simulator needs to find each known bug in a whole agent, and how far it shrinks.

    python -m benchmarks.simulated_mutants [--names A,B] [--seeds 200] [--runs 150] [--output FILE]
    python -m benchmarks.simulated_mutants --blind [--names A,B | --checkout] [--limit 300] [--seed 1]

Prints one row per mutant in `tests/support/mutants/catalogue.py`: the seeds and the CPU time until it was
found, the check that found it, and the size of its scenario after shrinking for `--runs` runs. Mutants in
`KEPT` get the full budget of `splitbrain shrink`. Their scenarios are written to
`tests/support/mutants/found/`, where tests replay them.

Without --names, the table replaces its section of the output document. Run this in the repository's root.

`--blind` measures the night's simulated order instead (`blind_search`), on the 24 bugs of `blind_bugs`. With
`--checkout` it runs without `--bug`, for a regression that is patched into the sources.
"""

from __future__ import annotations

import argparse
import shlex
import sys
from pathlib import Path
from time import process_time
from typing import NamedTuple

from benchmarks.blind_bugs import BUGS, NEEDS_REAL_PROCESSES
from benchmarks.blind_search import measure
from splitbrain.harness.campaigns.night.simulated_order import GATE_SEED
from splitbrain.harness.campaigns.shrinking.shrink import RUNS_MAX, shrink
from splitbrain.harness.reading.index.claims import READDRESS
from splitbrain.harness.scenarios.scenario import encode
from splitbrain.harness.simulation.seeds import SeedResult
from splitbrain.harness.simulation.sweep import run_seed
from tests.support.mutants.catalogue import KEPT, MISSED, MUTANTS, Mutant
from tests.support.mutants.document import IN_WHOLE_AGENTS, write_section

FOUND = Path("tests/support/mutants/found")

HEAD = """Here the same bugs run in the simulator in complete agents, with shell, disk, network and clients. A
run is about fifteen seconds of a workload under faults. Either a core invariant or a history checker finds
the bug. Bugs without a number are additions to the numbered list.

- *Seeds* is the number of seeds tried, starting at 0, until one found the bug. *Time* is processor time.
- *Shrunk to* is the result of `splitbrain shrink` in at most {runs} runs. Bugs 4, 15 and 16 were shrunk for
  longer; their scenarios are in `tests/support/mutants/found/`.

Written by `python -m benchmarks.simulated_mutants`.
"""


def short(mutant: Mutant) -> str:
    """Return the mutant's name without its module prefix."""
    return mutant.name.rpartition(":")[2]


class Search(NamedTuple):
    """The result of trying seeds on one mutant."""

    found: SeedResult | None
    """The first run with a failure that the catalogue expects of the mutant."""
    seeds: int
    cpu_seconds: float


def search(mutant: Mutant, seeds: int) -> Search:
    """Try seeds until one shows the mutant's bug."""
    plan, began = mutant.plan(), process_time()
    for seed in range(seeds):
        run = run_seed(plan, mutant.workload, seed)
        if run.failure is not None and run.failure.startswith(mutant.finds):
            return Search(run, seed + 1, process_time() - began)
    return Search(None, seeds, process_time() - began)


def row(mutant: Mutant, result: Search, runs: int) -> str:
    """Shrink the mutant's failure, and return its table row. Save the scenario if it is in `KEPT`."""
    found, tried, seconds = result
    name = short(mutant)
    columns = [str(mutant.number or ""), f"`{name}`: {mutant.bug}", f"{mutant.workload}, {mutant.nemesis}"]
    if found is None or found.scenario is None:
        columns += [f"not in {tried}", f"{seconds:.0f} s", "", ""]
    else:
        small = shrink(found.scenario, runs_max=RUNS_MAX if name in KEPT else runs)
        columns += [str(tried), f"{seconds:.1f} s", f"{found.failure}", small.describe_size()]
        if name in KEPT:
            FOUND.mkdir(exist_ok=True)
            (FOUND / f"{name}.json").write_bytes(encode(small))
    return f"| {' | '.join(columns)} |"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--names", help="only these, comma-separated")
    parser.add_argument("--seeds", type=int, help="at most so many (default: each mutant's own)")
    parser.add_argument("--runs", type=int, default=150, help="to shrink what was found")
    parser.add_argument("--output", type=Path, default=Path("store/mutants.md"))
    parser.add_argument("--blind", action="store_true", help="run the night's order, without any hint")
    parser.add_argument("--checkout", action="store_true", help="with --blind: plant no bug")
    parser.add_argument("--limit", type=float, default=300, help="with --blind: processor seconds for a bug")
    parser.add_argument("--seed", type=int, default=GATE_SEED, help="with --blind: the night's seed")
    parser.add_argument("--progress", type=Path, default=Path("store/blind"), help="where --blind saves it")
    options = parser.parse_args()
    if options.blind:
        bugs = [""] if options.checkout else options.names.split(",") if options.names else BUGS
        missed = measure(bugs, options.seed, options.limit, options.progress)
        if bugs is BUGS:
            command = shlex.join([*READDRESS.arguments, f"--bug={NEEDS_REAL_PROCESSES}"])
            print(f"Counted apart, on real processes: splitbrain test {command}")
        return 1 if missed else 0
    names = set(options.names.split(",")) if options.names else {mutant.name for mutant in MUTANTS}
    chosen = [mutant for mutant in MUTANTS if not names.isdisjoint((mutant.name, short(mutant)))]
    unknown = names.difference(*((mutant.name, short(mutant)) for mutant in chosen))
    if unknown:
        parser.error(f"no such mutants: {', '.join(sorted(unknown))}")
    rows = [
        "| | The bug | Workload, faults | Seeds | Time | Found by | Shrunk to |",
        "|---|---|---|---|---|---|---|",
    ]
    searches = []
    for mutant in sorted(chosen, key=lambda one: (one.number == 0, one.number)):
        searches.append(search(mutant, options.seeds or mutant.seeds))
        rows.append(row(mutant, searches[-1], options.runs))
        print(rows[-1], flush=True)
    if not options.names:
        table = "\n".join([*rows, "", MISSED])
        write_section(options.output, IN_WHOLE_AGENTS, f"{HEAD.format(runs=options.runs)}\n{table}")
    return 1 if any(one.found is None for one in searches) else 0


if __name__ == "__main__":
    sys.exit(main())
