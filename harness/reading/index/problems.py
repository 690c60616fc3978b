"""Decides which of a hunt's failures are one problem. Every summary, and `splitbrain keep`, use the result.

Rules
-----
1. Failures are never merged unless they are all new, or match the same kept failure. The latter always are.
2. Failures that occur only together are one problem. A crash names its own defect, so one shared run is too
   little to merge it.
3. Crash images are one problem if they interrupt one sequence of writes: they have the same key at the same
   file, or the same kind of crash just before or after the same change.
4. The most severe failure of a problem gives it its name, and the others are its variants.
5. Red problems come before open ones, and lost data before anything else.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import product
from typing import NamedTuple

import msgspec

from splitbrain.harness.faults.places import PlaceName
from splitbrain.harness.reading.index.failures import FailureGroup, build_failure_groups
from splitbrain.harness.records.failure_kinds import CRASH, get_kind, get_rank
from splitbrain.harness.records.standings import Standing, Status
from splitbrain.harness.store import FAILED
from splitbrain.harness.store.night import EntryRecord, NightRecord, RunRecord


def list_problems(record: NightRecord) -> list[FailureGroup]:
    """Return a group for each problem that a hunt has found, the most urgent first."""
    trials: defaultdict[tuple[Status, str], dict[str, list[EntryRecord]]] = defaultdict(dict)
    for entry in record.entries:
        for cause, trial in _iter_causes(entry):
            trials[cause.status, cause.name].setdefault(cause.key, []).append(trial)
    problems = [problem for alike in trials.values() for problem in _merge(build_failure_groups(alike))]
    return sorted(
        problems, key=lambda group: (*rank_problem(group.standing.status, group.keys), -group.trial_count)
    )


def find_problem(record: NightRecord, folder: str, key: str = "") -> FailureGroup | None:
    """Return the most urgent problem that a hunt's run shows, or the one with `key`.

    `folder` is the run's directory, relative to the store.
    """
    problems = [
        problem
        for problem in list_problems(record)
        if any(run.folder == folder for run in problem.list_runs()) and (not key or key in problem.keys)
    ]
    return min(problems, key=lambda problem: problem.name != key, default=None)


def rank_problem(status: Status, keys: Iterable[str]) -> tuple[bool, int]:
    """Return the sort key of a problem (rule 5)."""
    return status == "open", min(map(get_rank, keys))


def list_cause_standings(causes: Sequence[str], standings: Sequence[Standing]) -> list[Standing]:
    """Return the standings of a run's causes, and of each key that no cause can stand for (rule 1)."""
    by_key = {standing.key: standing for standing in standings}
    listed = [by_key.get(key, Standing(key=key)) for key in causes]
    for standing in standings:
        if all((cause.status, cause.name) != (standing.status, standing.name) for cause in listed):
            listed.append(standing)
    return listed


def _iter_causes(entry: EntryRecord) -> Iterator[tuple[Standing, EntryRecord]]:
    """Yield each cause with its trial. A later run stands for a trial if no earlier one has its standing."""
    listed: set[tuple[Status, str]] = set()
    for trial in entry.split_by_image():
        for cause in (cause for run in trial.trial_runs[:1] for cause in _list_run_causes(run)):
            listed.add((cause.status, cause.name))
            yield cause, trial
    for run in entry.runs:
        for cause in [cause for cause in _list_run_causes(run) if (cause.status, cause.name) not in listed]:
            listed.add((cause.status, cause.name))
            runs = [msgspec.structs.replace(run, role="trial")]
            yield cause, msgspec.structs.replace(entry, runs=runs, outcome=run.outcome)


def _list_run_causes(run: RunRecord) -> list[Standing]:
    if run.trial is None or run.outcome not in FAILED:
        return []
    return list_cause_standings(run.trial.causes, run.standings)


def _merge(groups: Sequence[FailureGroup]) -> Iterator[FailureGroup]:
    """Yield the problems among groups that have the same standing."""
    rest = sorted(groups, key=lambda group: (get_rank(group.name), bool(group.sign)))
    while rest:
        members = [rest.pop(0)]
        for member in members:  # the list grows, so that a chain of neighboring writes is followed
            members += [group for group in rest if _is_same_problem(member, group)]
            rest = [group for group in rest if all(group is not merged for merged in members)]
        yield replace(members[0], variants=members[1:])


def _is_same_problem(first: FailureGroup, second: FailureGroup) -> bool:
    return bool(first.standing.name) or _are_inseparable(first, second) or _share_writes(first, second)


def _are_inseparable(first: FailureGroup, second: FailureGroup) -> bool:
    first_runs, second_runs = (
        {id(run.trial) for run in group.list_runs() if run.trial and group.name in run.trial.symptoms}
        for group in (first, second)
    )
    has_crash = CRASH in (get_kind(first.name), get_kind(second.name))
    return first_runs == second_runs and (len(first_runs) > 1 or not has_crash)


class _Place(NamedTuple):
    """The parts of an `ImageStatistics.place`, such as "kill:create meta, then write meta"."""

    crash: str
    changes: set[str]
    files: set[str]


def _list_places(group: FailureGroup) -> list[_Place]:
    places = []
    for image in filter(None, (trial.failed_image for trial in group.trials)):
        crash, text, _ = PlaceName.parse(image.place)
        changes = [change.partition(", ")[0] for change in text.split(", then ")]  # without any remark
        if len(changes) > 1:
            places.append(_Place(crash, {*changes}, {change.partition(" ")[2] for change in changes}))
    return places


def _share_writes(first: FailureGroup, second: FailureGroup) -> bool:
    pairs = product(_list_places(first), _list_places(second))
    if first.name == second.name:
        return any(left.files & right.files for left, right in pairs)
    # A failure that ordinary faults cause too is not explained by these writes.
    has_only_images = all(trial.failed_image for trial in (*first.trials, *second.trials))
    return has_only_images and any(
        left.crash == right.crash and left.changes & right.changes for left, right in pairs
    )
