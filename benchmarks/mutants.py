"""Measure how quickly each known bug is found in the bare protocol cores, and write store/mutants.md.

    python -m benchmarks.mutants [--seeds 300] [--only NAME ...] [--output store/mutants.md]

Each bug runs with `--seeds` seeds under its fault profile (its "ground"). Scripted scenarios ("drills")
barely depend on the seed, and get ten. The search continues after the first hit, because the hit rate says
more than the first seed does. Times are CPU times. As a control, the unmodified cores run with the same
profiles and seeds.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.support.mutants.document import IN_WHOLE_AGENTS, ON_REAL_PROCESSES, find_section, write_section
from tests.support.mutants.grounds import Ground, System
from tests.support.mutants.hunting import DRILLS, EQUIVALENT, MISSING, MUTANTS, HuntResult, Mutant, hunt

DRILL_SEEDS = 10

HEAD = """# Known bugs, and how soon they are found

These bugs test splitbrain itself. Each is a deliberate override of a few lines of proconsul, under
`impl/bugs/`. A check must find the bug, and the same search must find nothing in unmodified proconsul. The
numbers identify kinds of bug throughout the project.

The first tables cover **bare cores**, which run under faults in virtual time, without processes or a shell.
Every invariant is checked at every step (`impl/simulation/raft/invariants.py`,
`impl/simulation/gossip/invariants.py`).

- *Ground* is the set of faults (`grounds.py`). A *drill* is a fixed situation that tests one
  step of the protocol, so its seeds give nearly the same result.
- *First* is the first seed that finds the bug, counting from 0, and the processor time to get there.
- *Seeds* is how many of the seeds find it.

Written by `python -m benchmarks.mutants`.
"""


def row(mutant: Mutant, catch: HuntResult) -> str:
    kinds = ", ".join(f"{kind} {count}" for kind, count in catch.kinds.most_common())
    first = "not found" if catch.first_seed is None else f"{catch.first_seed}, {catch.first_seconds:.1f} s"
    density = f"{catch.kinds.total()} of {catch.seeds}"
    number = str(mutant.number or "")
    ground = mutant.ground.__name__.replace("_", " ")
    ground += " (drill)" if mutant.ground in DRILLS else ""
    return f"| {number} | `{mutant.name}`: {mutant.bug} | {ground} | {first} | {density} | {kinds} |"


def table(rows: Sequence[str], columns: str) -> str:
    return "\n".join([columns, "|".join(["", *["---"] * (columns.count("|") - 1), ""]), *rows]) + "\n"


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n\n")[0])
    parser.add_argument("--seeds", type=int, default=300)
    parser.add_argument("--only", nargs="*", default=[], metavar="NAME")
    parser.add_argument("--output", type=Path, default=Path("store/mutants.md"))
    arguments = parser.parse_args()
    chosen = [one for one in MUTANTS if not arguments.only or one.name in arguments.only]
    rows, missed = [], []
    grounds: dict[Ground, int] = {}
    for mutant in sorted(chosen, key=lambda one: (one.number == 0, one.number)):
        count = DRILL_SEEDS if mutant.ground in DRILLS else arguments.seeds
        grounds[mutant.ground] = count
        catch = hunt(mutant.system, mutant.ground, range(count), until=())
        rows.append(row(mutant, catch))
        print(rows[-1], flush=True)
        if not any(catch.kinds[kind] for kind in mutant.caught_by):
            missed.append(mutant.name)
    clean_rows = []
    for ground, count in grounds.items():
        catch = hunt(System(), ground, range(count), until=())
        found = ", ".join(catch.kinds) or "nothing"
        name = ground.__name__.replace("_", " ")
        text = " ".join((ground.__doc__ or "").split("\n\n")[0].split())
        clean_rows.append(f"| {name} | {text} | {count} | {1000 * catch.seconds / count:,.0f} ms | {found} |")
        print(clean_rows[-1], flush=True)
        missed += [f"{name}: {found}"] if catch.kinds else []
    if not arguments.only:
        equivalent = [f"| {number} | {bug} | {reason} |" for number, bug, reason in EQUIVALENT]
        parts = [
            HEAD,
            table(rows, "| | The bug | Ground | First | Seeds | Found by |"),
            "## The grounds, run on the unmodified cores\n",
            table(clean_rows, "| Ground | Situation | Seeds | Per seed | Found |"),
            "## Bugs that proconsul cannot have\n",
            table(equivalent, "| | The bug | Why not |"),
            "## Not covered yet\n",
            table([f"| {number} | {bug} | {why} |" for number, bug, why in MISSING], "| | The bug | Why |"),
        ]
        # Keep the sections that the other benchmarks wrote.
        before = arguments.output.read_text() if arguments.output.exists() else ""
        arguments.output.parent.mkdir(parents=True, exist_ok=True)
        arguments.output.write_text("\n".join(parts))
        for heading in (IN_WHOLE_AGENTS, ON_REAL_PROCESSES):
            if (others := find_section(before, heading)) is not None:
                write_section(arguments.output, heading, others)
    for name in missed:
        print("not as it should be:", name)
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
