"""Tracks symptoms from night to night, to tell which are new, were seen before, or are fixed.

Rules
-----
1. A bug is a symptom of one system (`harness.store.signatures`). A symptom that only ever accompanied a more
   severe one is a sign of that one, and not a bug of its own.
2. A run could have shown the bug if it has passed, and has the options and the effective faults of a run
   that did show it (`harness.reading.index.conditions`).
3. Few bugs show in every run, so one clean run proves no fix. `harness.reading.kept.proof` says how many do.
   The bug's rate is that in the tests which the clean runs repeat. Clean runs of the night and version that
   showed the bug lower that rate, and prove nothing.
4. A bug that returns after a fix is marked as back. Clean runs between two sightings in one night are no
   fix, because the system did not change.
5. A reason for unknown outcomes is not a bug, and is shown only in its own night. A failed set-up is shown
   only until that system starts in that world, because it is usually a typing mistake.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import pairwise
from typing import Literal, NamedTuple, TypeAlias

import numpy as np
from numpy.typing import NDArray

from splitbrain.harness.reading.index.digests import RunSummary
from splitbrain.harness.reading.index.nights import NightRuns
from splitbrain.harness.reading.kept import proof
from splitbrain.harness.store import FAILED, KEPT

IntArray: TypeAlias = NDArray[np.int64]

CHANCE = proof.FIX_ERROR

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
    last_runs: Sequence[RunSummary]
    """The runs that showed it in the night of `last`."""
    fixed_in: str
    """The night in which the bug was declared fixed, or ""."""
    required: int = 0
    """How many clean runs prove a fix."""
    was_red_before: bool = False
    """Whether the bug is ongoing, and was no open failure when an earlier night last showed it."""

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
    tests = ((*run.comparison_key, run.conditions.options) for run in runs)
    series = np.array([numbers.setdefault(test, len(numbers)) for test in tests], np.int64)
    hits: defaultdict[tuple[str, str], list[int]] = defaultdict(list)
    for at, run in enumerate(runs):
        for symptom in run.symptoms:
            hits[run.system, symptom].append(at)
    # Another failure may have ended a run early, or have hidden the bug.
    passed = np.array([run.outcome in KEPT for run in runs], np.bool_)
    grave = {(run.system, cause) for run in runs for cause in run.list_causes()}  # rule 1
    found = []
    for system, symptom in grave:
        mine = np.array(hits[system, symptom], np.int64)
        could = passed & np.isin(series, np.unique(series[mine]))  # rule 2
        failed_under = {(series[at], runs[at].conditions) for at in mine}
        for at in np.flatnonzero(could).tolist():
            own = (conditions for test, conditions in failed_under if test == series[at])
            could[at] = any(map(runs[at].conditions.covers, own))
        could[mine] = True
        tries = np.flatnonzero(could)
        bug = _build_bug(system, symptom, runs, mine, tries, series[tries], nights[-1])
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
    if last.is_of_pytest:  # another test's start says nothing about this one's
        return False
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


_count_required_runs = lru_cache(maxsize=4096)(proof.count_required_runs)


class _Streak(NamedTuple):
    """The clean runs after a sighting, and the earlier counts with which they are compared."""

    clean: range
    failures: int
    runs: int

    @property
    def required(self) -> int:
        return _count_required_runs(self.failures, self.runs) or 0

    @property
    def proves_fix(self) -> bool:
        # Most streaks are too short even at the observed rate, which is much cheaper than its bound.
        is_short = not self.failures or (1 - self.failures / self.runs) ** len(self.clean) >= CHANCE
        return not is_short and self.required <= len(self.clean)


def _measure_streak(tried: Sequence[RunSummary], tests: IntArray, shows: Sequence[int], end: int) -> _Streak:
    """Apply rule 3 to the sightings at the positions `shows` of `tried`, and to the runs before `end`."""

    def is_same_program(position: int, other: int) -> bool:
        return (tried[position].night, tried[position].version) == (tried[other].night, tried[other].version)

    begin, middle = shows[0], shows[-1] + 1
    while begin and is_same_program(begin - 1, shows[0]):
        begin -= 1
    while middle < end and is_same_program(middle, shows[-1]):
        middle += 1
    if middle == end:
        return _Streak(range(0), len(shows), middle - begin)
    is_repeated = np.isin(tests, tests[middle:end])
    return _Streak(range(middle, end), int(is_repeated[shows].sum()), int(is_repeated[begin:middle].sum()))


def _build_bug(
    system: str,
    symptom: str,
    runs: Sequence[RunSummary],
    hits: IntArray,
    tries: IntArray,
    tests: IntArray,
    night: NightRuns,
) -> Bug:
    """Build the `Bug` for one kind of failure (`symptom`) of one system, with its status after `night`.

    `hits` has the indices, in `runs`, of the runs that showed the symptom. `tries` has the indices of all
    runs that could have shown it, and `tests` a number for the options of each of those.
    """
    shows = np.searchsorted(tries, hits).tolist()  # the positions of the hits within `tries`
    candidates, since_fix = [runs[at] for at in tries], shows[:1]
    for earlier, later in pairwise(shows):
        is_other_night = candidates[earlier].night != candidates[later].night
        if is_other_night and _measure_streak(candidates, tests, since_fix, later).proves_fix:
            since_fix = []
        since_fix.append(later)
    begun, last, again = since_fix[0], shows[-1], since_fix != shows
    streak = _measure_streak(candidates, tests, since_fix, len(tries))
    in_earlier_nights = [candidates[at] for at in since_fix if candidates[at].night != night.name]
    first_run, last_run = runs[tries[begun]], runs[tries[last]]
    status: Status
    if last_run.night == night.name:
        status = "ongoing" if first_run.night != night.name else "back" if again else "new"
    elif streak.proves_fix:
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
        seen=len(since_fix),
        tried=last - begun + 1,
        silent=candidates[streak.clean[0]] if streak.clean else None,
        quiet=len(streak.clean),
        last_runs=[candidates[at] for at in shows if candidates[at].night == last_run.night],
        fixed_in=candidates[streak.clean[streak.required - 1]].night if streak.proves_fix else "",
        required=streak.required,
        was_red_before=status == "ongoing"
        and any(not run.is_open(symptom) for run in in_earlier_nights[-1:]),
    )
