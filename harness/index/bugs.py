"""What is broken, since when, and what is mended: symptoms followed from night to night.

Rules
-----
1. A bug is a symptom of a system (`harness.store.signatures`). What only ever came with a graver one is a
   sign of that, and no bug of its own.
2. It was looked for in every run like one that it ever showed in (the same workload, nemesis, world and
   options) that came to a verdict.
3. Few bugs come every time, so a single quiet run mends nothing. A bug is mended once its silence can
   hardly be chance: so many quiet runs in a row would have had a probability below `CHANCE`, had it gone on
   to come as often as before. How often that is, is estimated from few runs, by Jeffreys' prior: bugs that
   come always, or hardly ever, are more common than those in between. The first time that a bug was seen
   does not count, for without it there would be nothing to ask. So what was seen in four runs of four is
   mended after two quiet ones, and what was seen once in a hundred is not mended for long.
4. If it comes back later, that is said.
5. What only left runs in doubt is no bug, and told in its own night alone; of a cluster that did not come up,
   until one of that system does in that world: somebody had mistyped something.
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

from splitbrain.harness.index.digests import Digest
from splitbrain.harness.index.nights import Night
from splitbrain.harness.store import FAILED as FAILED
from splitbrain.harness.store import KEPT

IntArray: TypeAlias = NDArray[np.int64]

CHANCE = 0.05
LATELY = 30
"""Runs that a bug is followed through one by one."""

Status = Literal["new", "back", "goes on", "mended", "not seen", "not looked for"]
"""new: seen in this night for the first time · back: seen again after it had been mended · goes on: seen
before, too · mended: since this night its silence is no chance · not seen: silent, perhaps by chance · not
looked for: no run of this night could have shown it."""


@dataclass(frozen=True, slots=True)
class Bug:
    """One bug, as it is known at the end of a night."""

    system: str
    symptom: str
    status: Status
    runs: Sequence[Digest]
    """Those of the night that failed of it."""
    signs: Sequence[str]
    """What else was seen in them."""
    first: Digest
    """The first run that showed it, since it was last mended."""
    before: Digest | None
    """The last run that could have shown it before, and did not."""
    last: Digest
    """The last run that showed it."""
    seen: int
    tried: int
    """From the first run that showed it to the last, it was there in so many of so many runs."""
    silent: Digest | None
    """The first run after the last that could have shown it,"""
    quiet: int
    """and how many there were since."""
    chance: float
    """How probable that silence would be, if nothing had changed."""
    lately: Sequence[tuple[Digest, bool]]
    """The last runs that could show it, and whether they did."""
    mended_in: str
    """The night since which it is no chance; "" if it may be one."""

    @property
    def doubt(self) -> bool:
        """Whether it says nothing against the system, but leaves runs in doubt."""
        return self.last.outcome not in FAILED


def bugs(nights: Sequence[Night]) -> list[Bug]:
    """All bugs that are known at the end of the last of these nights: the new ones first, then what goes
    on, what is silent, what is mended; in each the one first that most runs show."""
    runs = [run for night in nights for run in night.runs]
    numbers: dict[tuple[str, ...], int] = {}
    series = np.array([numbers.setdefault(run.series, len(numbers)) for run in runs], np.int64)
    hits: defaultdict[tuple[str, str], list[int]] = defaultdict(list)
    for at, run in enumerate(runs):
        for symptom in run.symptoms:
            hits[run.system, symptom].append(at)
    judged = np.array([run.outcome in KEPT or run.outcome in FAILED for run in runs], np.bool_)
    grave = {(run.system, run.symptoms[0]) for run in runs if run.symptoms}  # rule 1
    found = []
    for system, symptom in grave:
        mine = np.array(hits[system, symptom], np.int64)
        could = judged & np.isin(series, np.unique(series[mine]))  # rule 2
        could[mine] = True
        tries = np.flatnonzero(could)
        bug = _followed(system, symptom, runs, mine, tries, nights[-1])
        failed = any(runs[at].outcome in FAILED for at in mine)
        if failed or not _is_over(bug, runs[mine[-1] + 1 :]):
            found.append(bug)
    return sorted(found, key=_weight)


def _is_over(doubt: Bug, since: Sequence[Digest]) -> bool:
    """Rule 5. `since`: the runs after the last one that was in doubt."""
    if not doubt.runs:
        return True
    last = doubt.last
    return last.outcome == "setup failed" and any(
        (run.system, run.world) == (last.system, last.world) and run.outcome != "setup failed"
        for run in since
    )


_ORDER: Sequence[Status] = ("new", "back", "goes on", "not seen", "not looked for", "mended")


def _weight(bug: Bug) -> tuple[object, ...]:
    newest = -int(bug.mended_in[:8]) if bug.mended_in else 0
    return bug.doubt, _ORDER.index(bug.status), newest, -len(bug.runs), -bug.seen, bug.system, bug.symptom


def _chance(seen: int, tried: int, quiet: int) -> float:
    """How probable so many quiet runs are after a bug was seen in so many of those tried (rule 3)."""
    missed = tried - seen + 0.5
    return math.exp(
        math.lgamma(missed + quiet) - math.lgamma(missed) + math.lgamma(tried) - math.lgamma(tried + quiet)
    )


def _enough(seen: int, tried: int, quiet: int) -> int | None:
    """After how many of the quiet runs it was mended; None if there are not enough of them."""
    if _chance(seen, tried, quiet) >= CHANCE:
        return None
    return bisect_left(range(quiet), True, key=lambda less: _chance(seen, tried, less) < CHANCE)


def _followed(
    system: str, symptom: str, runs: Sequence[Digest], hits: IntArray, tries: IntArray, night: Night
) -> Bug:
    """Follow one through the runs that could have shown it. `hits` and `tries`: their places."""
    shows = np.searchsorted(tries, hits).tolist()  # places among the tries
    begun, seen, again = shows[0], 1, False
    for earlier, later in pairwise(shows):
        if _enough(seen, earlier - begun + 1, later - earlier - 1) is None:
            seen += 1
        else:
            begun, seen, again = later, 1, True
    last, tried = shows[-1], shows[-1] - begun + 1
    quiet = len(tries) - last - 1
    lately = range(max(0, len(tries) - LATELY), len(tries))
    enough = _enough(seen, tried, quiet)
    first_run, last_run = runs[tries[begun]], runs[tries[last]]
    status: Status
    if last_run.night == night.name:
        status = "goes on" if first_run.night != night.name else "back" if again else "new"
    elif enough is not None:
        status = "mended"
    else:
        status = "not seen" if runs[tries[-1]].night == night.name else "not looked for"
    mine = [run for run in night.runs if run.system == system and run.symptoms[:1] == (symptom,)]
    return Bug(
        system=system,
        symptom=symptom,
        status=status,
        runs=mine,
        signs=list(dict.fromkeys(sign for run in mine for sign in run.symptoms[1:])),
        first=first_run,
        before=runs[tries[begun - 1]] if begun else None,
        last=last_run,
        seen=seen,
        tried=tried,
        silent=runs[tries[last + 1]] if quiet else None,
        quiet=quiet,
        chance=_chance(seen, tried, quiet),
        lately=[(runs[tries[at]], at in shows[-LATELY:]) for at in lately],
        mended_in="" if enough is None else runs[tries[last + enough]].night,
    )
