"""Decides which of a hunt's trials record crash images, and with which workload and faults.

Rules
-----
1. These trials get a share of all trials' time. It follows the part of their places that is new.
2. Each workload that is made to detect lost writes gets one, and so do the others if those are few. Then the
   workloads with the most places get more, on one node and on the smallest cluster: an image of few nodes is
   cheap, and no peer repairs what a lone server loses.
3. They have restarts, elections and maintenance, whose writes a quiet run lacks.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import replace
from random import Random
from statistics import fmean

from splitbrain.harness import assembly
from splitbrain.harness.faults.kinds import KILL, MAINTENANCE, PARTITION
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.plan import FaultPlan, PlannedFault, Trigger
from splitbrain.harness.faults.plan_text import format_plan
from splitbrain.harness.hunt.space import TrialSpace, fill_in_options
from splitbrain.harness.store.night import EntryRecord, ImageStatistics, NightRecord
from splitbrain.harness.test import get_traits
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from splitbrain.harness.worlds.catalogue import get_world_traits

SHARE_MIN, SHARE_MAX = 0.05, 0.4
BUDGET_SECONDS_MIN = 180.0

_MAIN_SECONDS = 15.0
_CHECK_SECONDS_MIN, _CHECK_SECONDS_MAX = 30, 60
"""A trial's checks get at most a tenth of the budget, within these bounds."""
_USUAL_SECONDS, _IMAGE_TRIAL_SECONDS = 30.0, 70.0
"""The assumed lengths of trials that have not ended."""
_FIRST_TRIALS = 2
"""These show whether the system starts at all."""
_RECENT_TRIALS = 3
_WORKLOADS_MIN = 3
_REFUSALS_MAX = 3
_TRIALS_PER_RECORDING = 3
"""Among the running trials. A recording is admitted while it is cheap, and its checks come later."""
_UNCHECKED = ImageStatistics(novelty=0.3)
"""What a trial counts as if its recorded run did not pass."""


class ImageShare:
    """The part of one hunt that goes to crash images."""

    def __init__(self, space: TrialSpace, record: NightRecord) -> None:
        self._space, self._record = space, record
        self._applies = (
            "nemesis" not in space.given.given and get_world_traits(space.given.world).has_processes
        )
        self._offered = -1
        self.refusals: list[str] = []
        """Why the draws since the last recording trial have failed."""

    def explain_absence(self) -> dict[str, str]:
        """Return the entry for `HuntRecord.left_out`, if later trials can have no images."""
        space, given, results = self._space, self._space.given, self._list_results()
        is_futile = len(results) >= _RECENT_TRIALS and all(one.obstacle for one in results)
        reasons = {
            "it needs --world=netns and access to /dev/fuse": DISK_JOURNAL not in space.capabilities,
            "`survives` does not cover a kill of all nodes": space.unkillable,
            "it cannot have the hunt's --speed, --moment or --upgrade-to": (
                given.speed not in (None, 1) or given.moment or given.upgrade_to
            ),
            f"it needs --budget={BUDGET_SECONDS_MIN / 60:g}min": self._record.budget_seconds
            < BUDGET_SECONDS_MIN,
            **dict.fromkeys(self.refusals[_REFUSALS_MAX:], True),
            **({results[-1].obstacle: True} if is_futile else {}),
        }
        why = next((why for why, holds in reasons.items() if holds), None)
        return {CRASH_IMAGES.name: why} if why and self._applies else {}

    def compute_share(self) -> float:
        novelty = fmean([one.novelty for one in self._list_results()[-_RECENT_TRIALS:]] or [1.0])
        return SHARE_MIN + (SHARE_MAX - SHARE_MIN) * novelty

    def take_turn(self) -> bool:
        """Return whether the next trial should record. If that one does not fit the budget, another may."""
        entries = self._record.entries
        if (
            not self._applies
            or len(entries) < max(_FIRST_TRIALS, self._offered + 1)
            or self.explain_absence()
        ):
            return False
        running = [CRASH_IMAGES.name in one.plan_names for one in entries if one.state == "running"]
        if _TRIALS_PER_RECORDING * sum(running) > len(running):
            return False
        self._offered = len(entries)
        own = sum(map(_estimate_seconds, self.list_trials())) + _IMAGE_TRIAL_SECONDS / 2
        return own <= self.compute_share() * (sum(map(_estimate_seconds, entries)) + _IMAGE_TRIAL_SECONDS / 2)

    def narrow(self, space: TrialSpace, random: Random) -> TrialSpace:
        """Return the space of the next recording trial, in which only settings and clients are left open."""
        workload, nodes = self._choose_workload_and_size(space, random)
        seconds = space.given.time_limit or _MAIN_SECONDS
        every = round(min(space.fault_seconds, seconds / 2), 1)
        restart = PlannedFault(KILL.name, ("one",), every=every, duration=every / 2)
        failover = restart
        if space.has_leader and (nodes or space.given.nodes) != 1:
            down = round(min(space.fault_seconds, seconds / 3), 1)
            failover = PlannedFault(
                KILL.name, ("leader",), trigger=Trigger(start=down / 2), every=2 * down, duration=down
            )
        choices = [
            [failover],
            [restart, PlannedFault(MAINTENANCE.name, every=every / 2, duration=every / 8, is_optional=True)],
            [
                PlannedFault(PARTITION.name, ("one",), every=2 * every, duration=every, is_optional=True),
                failover,
            ],
            [],  # a frequent bug that any restart shows would fail the recording itself
        ]
        # Failed images take up much of a trial's time, so the same faults deserve another recording.
        turn = sum(nodes in (None, _get_size(one)) and not one.failed_image for one in self.list_trials())
        faults = choices[turn % len(choices)]
        checks = min(max(self._record.budget_seconds // 10, _CHECK_SECONDS_MIN), _CHECK_SECONDS_MAX)
        plan = FaultPlan(
            tuple(one for one in faults if one.kind in space.kinds[nodes]),
            images=PlannedFault(CRASH_IMAGES.name, duration=checks, is_optional=True),
        )
        rate = None if space.is_described else max(space.rates, default=assembly.find_workload(workload).rate)
        given = fill_in_options(space.given, nemesis=format_plan(plan), time_limit=seconds, rate=rate)
        return replace(
            space, given=given, workloads=[workload], nodes=[nodes], highest_speed=1, read_modes={}
        )

    def _choose_workload_and_size(self, space: TrialSpace, random: Random) -> tuple[str, int | None]:
        traits = {name: get_traits(assembly.find_workload(name)) for name in space.workloads}
        names = [
            name for name, one in traits.items() if "lost write" in one.detects and not one.needs_true_clocks
        ]
        sizes = sorted({*space.nodes}, key=lambda count: count or 0)[: 1 + (1 in space.nodes)]
        trials = _drop_first_unchecked_trials(self.list_trials())
        if len(names) < _WORKLOADS_MIN and {one.workload for one in trials}.issuperset(names):
            names = [name for name, one in traits.items() if not one.needs_true_clocks]
        places: Counter[str] = Counter()
        for entry in trials:
            found = (run.trial.images.places for run in entry.runs if run.trial and run.trial.images)
            places[entry.workload] = max(places[entry.workload], 1, *found)
        unknown = max(places.values(), default=1)

        def compute_worth(pair: tuple[str, int | None]) -> tuple[float, int, float]:
            name, size = pair
            alike = [one.workload for one in trials if _get_size(one) == size or not sizes[1:]]
            count = math.inf if name not in places else places[name] if places[name] > 1 else unknown
            return count / (1 + alike.count(name)) ** 2, -len(alike), random.random() - sizes.index(size)

        return max(((name, size) for name in names or traits for size in sizes), key=compute_worth)

    def list_trials(self) -> list[EntryRecord]:
        return [entry for entry in self._record.entries if CRASH_IMAGES.name in entry.plan_names]

    def _list_results(self) -> list[ImageStatistics]:
        trials = (run.trial for entry in self.list_trials() for run in entry.trial_runs[:1])
        return [trial.images or _UNCHECKED for trial in trials if trial]


def _get_size(entry: EntryRecord) -> int | None:
    return next((int(one.partition("=")[2]) for one in entry.options if one.startswith("--nodes=")), None)


def _estimate_seconds(entry: EntryRecord) -> float:
    seconds = sum(run.seconds or 0 for run in entry.runs)
    if CRASH_IMAGES.name in entry.plan_names:  # the time beyond this goes to reruns and to waits for a hang
        return min(seconds or _IMAGE_TRIAL_SECONDS, _USUAL_SECONDS + _CHECK_SECONDS_MAX)
    return seconds or _USUAL_SECONDS


def _drop_first_unchecked_trials(trials: list[EntryRecord]) -> list[EntryRecord]:
    """Give a workload its turn back once, if its recorded run has failed. The hunt knows that failure now."""
    unchecked = (
        one
        for one in reversed(trials)
        if any(run.trial and not run.trial.images for run in one.trial_runs[:1])
    )
    first = {one.workload: one for one in unchecked}
    return [one for one in trials if first.get(one.workload) is not one]
