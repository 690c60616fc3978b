"""Tracks symptoms from night to night, to tell which bugs are new, known or fixed.

Rules
-----
1. A bug is a symptom of one system (`harness.store.signatures`). A symptom that only ever accompanied a more
   severe one is a sign of that one, and not a bug of its own.
2. A run could have shown the bug if it has a verdict, and has the workload, nemesis, world and options of a
   run that did show it.
3. Few bugs show in every run, so one clean run proves no fix. A bug is fixed once its streak of clean runs
   would have a probability below `CHANCE` at its earlier rate. That rate is estimated from few runs, with
   Jeffreys' prior, under which rates near 0 and 1 are the most likely. The first sighting does not count,
   because the bug was selected by it. So a bug seen in four runs of four is fixed after two clean ones, and a
   bug seen once in a hundred needs very many.
4. A bug that returns after a fix is marked as back. Clean runs between two sightings in one night are no
   fix, because the system did not change.
5. A reason for unknown outcomes is not a bug, and is shown only in its own night. A failed set-up is shown
   only until that system starts in that world, because it is usually a typing mistake.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Literal, TypeAlias

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.index.digests import RunSummary
from splitbrain.harness.index.nights import NightRuns
from splitbrain.harness.store import FAILED as FAILED
from splitbrain.harness.store import KEPT

IntArray: TypeAlias = NDArray[np.int64]

CHANCE = 0.05
LATELY = 30
"""How many of the latest runs are listed for each bug."""

Status = Literal["new", "back", "ongoing", "fixed", "not seen", "not looked for"]
"""The state of a bug at the end of a night:

    new             seen for the first time
    back            seen again after a fix
    ongoing         seen in earlier nights too
    fixed           absent for too long to be chance
    not seen        absent, perhaps by chance
    not looked for  no run of this night could have shown it
"""


@dataclass(frozen=True, slots=True)
class Bug:
    """One kind of failure of one system, tracked across nights: its status, and the runs that showed it."""

    system: str
    symptom: str
    status: Status
    runs: Sequence[RunSummary]
    """The night's runs that have this bug as their cause."""
    signs: Sequence[str]
    """The other symptoms of those runs."""
    first: RunSummary
    """The first run that showed the bug since its last fix."""
    before: RunSummary | None
    """The last run before `first` that could have shown the bug."""
    last: RunSummary
    """The last run that showed it."""
    seen: int
    tried: int
    """How many runs from `first` to `last` could have shown the bug. `seen` of them did."""
    silent: RunSummary | None
    """The first run after `last` that could have shown the bug."""
    quiet: int
    """How many runs after `last` could have shown the bug."""
    chance: float
    """The probability of that many clean runs if the bug were still there."""
    lately: Sequence[tuple[RunSummary, bool]]
    """The last runs that could show it, and whether they did."""
    fixed_in: str
    """The night in which the bug was declared fixed, or ""."""

    @property
    def evidence(self) -> str:
        """What the night's first run with the bug has shown of it, or "" if the night has none."""
        return self.runs[0].get_evidence(self.symptom) if self.runs else ""

    @property
    def is_inconclusive(self) -> bool:
        """Whether the runs were inconclusive, for example because their set-up failed.

        Such a `Bug` is not a failure of the tested system.
        """
        return self.last.outcome not in FAILED


def collect_bugs_with_status(nights: Sequence[NightRuns]) -> list[Bug]:
    """Return the bugs that the runs of `nights` showed, each with its status after the last night.

    They are ordered by status (new, ongoing, absent, fixed), and then by how many runs show them.
    """
    runs = [run for night in nights for run in night.runs]
    numbers: dict[tuple[str, ...], int] = {}
    series = np.array([numbers.setdefault(run.comparison_key, len(numbers)) for run in runs], np.int64)
    hits: defaultdict[tuple[str, str], list[int]] = defaultdict(list)
    for at, run in enumerate(runs):
        for symptom in run.symptoms:
            hits[run.system, symptom].append(at)
    judged = np.array([run.outcome in KEPT or run.outcome in FAILED for run in runs], np.bool_)
    grave = {(run.system, cause) for run in runs for cause in run.list_causes()}  # rule 1
    found = []
    for system, symptom in grave:
        mine = np.array(hits[system, symptom], np.int64)
        could = judged & np.isin(series, np.unique(series[mine]))  # rule 2
        could[mine] = True
        tries = np.flatnonzero(could)
        bug = _build_bug(system, symptom, runs, mine, tries, nights[-1])
        failed = any(runs[at].outcome in FAILED for at in mine)
        if failed or not _is_inconclusive_problem_obsolete(bug, runs[mine[-1] + 1 :]):
            found.append(bug)
    return sorted(found, key=_bug_sort_key)


def _is_inconclusive_problem_obsolete(problem: Bug, later_runs: Sequence[RunSummary]) -> bool:
    """Return whether a cause of inconclusive runs, such as a failed set-up, should no longer be listed.

    Any such problem is obsolete if it did not occur in the current night. A set-up failure is also obsolete
    once the same system has started in the same world. `later_runs` has the runs after the problem's last
    occurrence.
    """
    if not problem.runs:
        return True
    last = problem.last
    return last.outcome == "setup failed" and any(
        (run.system, run.world) == (last.system, last.world) and run.outcome != "setup failed"
        for run in later_runs
    )


_ORDER: Sequence[Status] = ("new", "back", "ongoing", "not seen", "not looked for", "fixed")


def _bug_sort_key(bug: Bug) -> tuple[object, ...]:
    newest = -int(bug.fixed_in[:8]) if bug.fixed_in else 0
    return (
        bug.is_inconclusive,
        _ORDER.index(bug.status),
        newest,
        -len(bug.runs),
        -bug.seen,
        bug.system,
        bug.symptom,
    )


def _compute_bug_miss_probability(failures: int, runs: int, later_passes: int) -> float:
    """Return the probability that `later_passes` runs in a row would pass if the bug were still present.

    The bug's failure rate is estimated, with Jeffreys' prior, from `failures` failures in `runs` earlier
    runs.
    """
    missed = runs - failures + 0.5
    return math.exp(
        math.lgamma(missed + later_passes)
        - math.lgamma(missed)
        + math.lgamma(runs)
        - math.lgamma(runs + later_passes)
    )


def _count_passes_to_confirm_fix(failures: int, runs: int, later_passes: int) -> int | None:
    """Return the smallest number of consecutive passing runs that is enough to consider a bug fixed.

    The bug occurred in `failures` of `runs` runs, and then `later_passes` runs passed. Return None if
    `later_passes` runs are not yet enough.
    """
    if _compute_bug_miss_probability(failures, runs, later_passes) >= CHANCE:
        return None
    return bisect_left(
        range(later_passes),
        True,
        key=lambda less: _compute_bug_miss_probability(failures, runs, less) < CHANCE,
    )


def _build_bug(
    system: str, symptom: str, runs: Sequence[RunSummary], hits: IntArray, tries: IntArray, night: NightRuns
) -> Bug:
    """Build the `Bug` for one kind of failure (`symptom`) of one system, with its status after `night`.

    `hits` has the indices, in `runs`, of the runs that showed the symptom. `tries` has the indices of all
    runs that could have shown it.
    """
    shows = np.searchsorted(tries, hits).tolist()  # the positions of the hits within `tries`
    begun, seen, again = shows[0], 1, False
    for earlier, later in pairwise(shows):
        passes = _count_passes_to_confirm_fix(seen, earlier - begun + 1, later - earlier - 1)
        if passes is None or runs[tries[earlier]].night == runs[tries[later]].night:
            seen += 1
        else:
            begun, seen, again = later, 1, True
    last, tried = shows[-1], shows[-1] - begun + 1
    quiet = len(tries) - last - 1
    lately = range(max(0, len(tries) - LATELY), len(tries))
    enough = _count_passes_to_confirm_fix(seen, tried, quiet)
    first_run, last_run = runs[tries[begun]], runs[tries[last]]
    status: Status
    if last_run.night == night.name:
        status = "ongoing" if first_run.night != night.name else "back" if again else "new"
    elif enough is not None:
        status = "fixed"
    else:
        status = "not seen" if runs[tries[-1]].night == night.name else "not looked for"
    mine = [run for run in night.runs if run.system == system and symptom in run.list_causes()]
    return Bug(
        system=system,
        symptom=symptom,
        status=status,
        runs=mine,
        signs=list(
            dict.fromkeys(sign for run in mine for sign in run.symptoms if sign not in run.list_causes())
        ),
        first=first_run,
        before=runs[tries[begun - 1]] if begun else None,
        last=last_run,
        seen=seen,
        tried=tried,
        silent=runs[tries[last + 1]] if quiet else None,
        quiet=quiet,
        chance=_compute_bug_miss_probability(seen, tried, quiet),
        lately=[(runs[tries[at]], at in shows[-LATELY:]) for at in lately],
        fixed_in="" if enough is None else runs[tries[last + enough]].night,
    )
