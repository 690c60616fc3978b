"""Draws the trials that record crash images. Each has the least recorded subject, workload and size.

Rules
-----
1. Maintenance comes first, until each operation has been recorded. It begins once there is data, and with
   the workloads that remove data, because those give it work. Only an application's first "backlog" precedes
   it, because that trial is long (`harness.campaigns.hunt.backlogs`).
2. The subject "places" repeats the route to the most places that no recording has reached.
3. The sizes are one node and the smallest cluster: an image of few nodes is cheap, and no peer repairs what a
   lone server loses.

A recording may outlast its duration for its untried places, unless the user's `--nemesis` has the `duration`.
If that option has `crash-images`, the hunt runs one trial for each core. Each failed image of a trial gets
its own run, and all but the first have the `role` "image" in night.json. An unconfirmed image makes the hunt
`unknown`, but does not stop it.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import replace
from random import Random

from msgspec import structs

from splitbrain.harness import assembly
from splitbrain.harness.campaigns.hunt.backlogs import list_outages, plan_outage
from splitbrain.harness.campaigns.hunt.draw import (
    CRASH_SETTINGS_CHANCE,
    Settings,
    draw_in_space,
    fix_trial,
    follow_route,
)
from splitbrain.harness.campaigns.hunt.experience import FUTILE_TRIALS, TrialStatistics, count_tries
from splitbrain.harness.campaigns.hunt.places import AIMED, PlaceSearch
from splitbrain.harness.campaigns.hunt.space import TrialSpace, fill_in_options
from splitbrain.harness.campaigns.night.plan import PlanError, Trial
from splitbrain.harness.crash_images.recording import is_undone_by_restart
from splitbrain.harness.faults.kinds import KILL, MAINTENANCE, PARTITION, get_fault_kind
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.plan import FaultPlan, NemesisError, PlannedFault
from splitbrain.harness.faults.plan_files import load_plan
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.options import WrongOption
from splitbrain.harness.store import FAILED
from splitbrain.harness.store.night import EntryRecord, NightRecord
from splitbrain.harness.store.places import Route
from splitbrain.harness.store.trial_records import ImageStatistics
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from splitbrain.harness.worlds.catalogue import get_world_traits

BUDGET_SECONDS_MIN = 180.0

_MAIN_SECONDS = 15.0
_CHECK_SECONDS_MAX = 60
"""A trial's checks also get at most a sixth of the budget."""
_BACKLOG_CHECK_SECONDS = 90
"""Such a recording is costly, and no other has its states."""
_BACKLOG = "backlog"
_SUBJECTS = {_BACKLOG: 4, MAINTENANCE.name: 3, "failover": 2, AIMED: 3, "catch-up": 1, "quiet": 0.7}
"""Their weights. A quiet run is for a frequent bug that any restart shows, and that fails the other runs."""
_CLIENTS_MIN = 3
_ROUNDS = 4
"""A recording of maintenance has so many rounds, each with up to as many operations."""


class ImageShare:
    """The part of one hunt that goes to crash images."""

    def __init__(self, space: TrialSpace, record: NightRecord) -> None:
        self._space, self._record = space, record
        self._applies = not space.has_own_faults and get_world_traits(space.given.world).has_processes
        self.is_everything = space.has_own_faults and bool(load_plan(space.given.nemesis).images)
        """Whether the user's own faults record every trial."""
        self._outages = list_outages(space)
        self._followed: list[Route] = []
        self._backlog_turns = sum(_BACKLOG in entry.plan_names for entry in self.list_trials())
        """The backlogs that were drawn. Near the end of the budget, there is no time to run them."""
        self.refusals: list[str] = []
        """Why the draws since the last recording trial have failed."""

    def explain_absence(self) -> dict[str, str]:
        """Return the entry for `HuntRecord.left_out`, if later trials can have no images."""
        space, given, results = self._space, self._space.given, self._list_results()
        has_only_obstacles = all(one.obstacle and not one.thorough for one in results)
        is_futile = len(results) >= FUTILE_TRIALS and has_only_obstacles and not self._lacks_backlog()
        obstacles = "; ".join(dict.fromkeys(one.obstacle for one in results))
        others = ", or only --nemesis asks for its images" if space.third_party else ""
        reasons = {
            "it needs --world=netns and access to /dev/fuse": DISK_JOURNAL not in space.capabilities,
            f"`survives` does not cover a kill of any node{others}": not space.may_kill_callers,
            "it cannot have the hunt's --speed, --moment or --upgrade-to": (
                given.speed not in (None, 1) or given.moment or given.upgrade_to
            ),
            f"it needs --budget={BUDGET_SECONDS_MIN / 60:g}min": self._record.budget_seconds
            < BUDGET_SECONDS_MIN,
            **dict.fromkeys(self.refusals[FUTILE_TRIALS:], True),
            obstacles: is_futile,
        }
        why = next(filter(reasons.get, reasons), None)
        return {CRASH_IMAGES.name: why} if why and self._applies else {}

    def _lacks_backlog(self) -> bool:
        """Return whether a service has had no outage. Its callers may write files only then."""
        return self._backlog_turns < len({outage.nodes for outage in self._outages})

    def may_record(self, *, has_files: bool | None = None) -> bool:
        """Return whether a recording may begin. `has_files` says whether any trial has left a file."""
        has_places = any(one.places for one in self._list_results())
        may_have_files = has_files is not False or has_places or self._lacks_backlog()
        return self._applies and may_have_files and not self.explain_absence()

    def draw_trial(
        self,
        places: PlaceSearch | None,
        space: TrialSpace,
        seed: int,
        settings: Settings,
        experience: TrialStatistics,
    ) -> Trial | None:
        """Draw the next recording, or return None if it cannot run."""
        random = Random(f"{seed}/images")
        routes = (places and places.list_unrecorded_routes(space)) or ()
        route = next((route for route in routes if route not in self._followed and _can_record(route)), None)
        subject = self._choose_subject(space, has_route=route is not None)
        checks = min(self._record.budget_seconds // 6, _CHECK_SECONDS_MAX)
        images = PlannedFault(CRASH_IMAGES.name, duration=checks, is_optional=True)
        try:
            if route and subject == AIMED:
                self._followed.append(route)
                plan = FaultPlan(_list_recordable_faults(route), images=images)
                space = follow_route(
                    fix_trial(space, route.workload, route.nodes, plan, route.seconds), route
                )
            elif subject == _BACKLOG:
                space = self._fix_backlog(space, images, random)
            else:
                space = self._fix_subject(space, subject, images, random)
            # Most settings lower a threshold, and so add writes that a short run would lack.
            settings = "all" if random.random() < CRASH_SETTINGS_CHANCE else settings
            trial = draw_in_space(self._make_cheap(space), seed, settings, experience)
        except (PlanError, WrongOption, NemesisError) as error:
            self.refusals.append(f"no trial can record them: {error}")
            return None
        self.refusals.clear()
        trial.entry.plan_names = [CRASH_IMAGES.name, subject]
        return trial

    def _make_cheap(self, space: TrialSpace) -> TrialSpace:
        """Return the space at normal speed with few clients. Each repeats the final reads in every check."""
        fewest = max(_CLIENTS_MIN, space.nodes[0] or len(space.services))
        clients = fill_in_options(self._space.given, concurrency=fewest).concurrency
        given = replace(space.given, concurrency=clients, given=space.given.given | {"concurrency"})
        return replace(space, given=given, highest_speed=1, read_modes={})

    def _choose_subject(self, space: TrialSpace, *, has_route: bool) -> str:
        operations = self._count_operations(space)
        counts = Counter(entry.plan_names[-1] for entry in self.list_trials())
        counts[_BACKLOG] = self._backlog_turns
        is_possible = {
            _BACKLOG: self._outages,
            MAINTENANCE.name: operations and not self.refusals,
            AIMED: has_route,
        }
        is_due = {
            _BACKLOG: not self._backlog_turns,
            MAINTENANCE.name: min(operations.values(), default=1) < 0.5,  # a miss gets a second chance
        }
        subjects = [name for name in _SUBJECTS if is_possible.get(name, True)]
        in_turn = min(subjects, key=lambda name: (counts[name] + 0.5) / _SUBJECTS[name])
        return next(filter(is_due.get, subjects), in_turn)

    def _count_operations(self, space: TrialSpace) -> dict[str, float]:
        """Return how often each operation has been recorded. A run without images counts for little."""
        counts = dict.fromkeys(space.list_operations(_list_sizes(space)[-1]), 0.0)
        for entry in self.list_trials():
            tries = count_tries(entry)
            for name in counts:
                counts[name] += min(tries.get(f"{MAINTENANCE.name}:{name}", 0), tries[CRASH_IMAGES.name])
        return counts

    def _fix_backlog(self, space: TrialSpace, images: PlannedFault, random: Random) -> TrialSpace:
        outage = self._outages[self._backlog_turns % len(self._outages)]
        self._backlog_turns += 1
        fault, seconds = plan_outage(outage, space, self._record.budget_seconds)
        workload = self._choose_workload(space, _BACKLOG, random)
        plan = FaultPlan((fault,), images=structs.replace(images, duration=_BACKLOG_CHECK_SECONDS))
        return fix_trial(space, workload, space.largest, plan, seconds)

    def _fix_subject(
        self, space: TrialSpace, subject: str, images: PlannedFault, random: Random
    ) -> TrialSpace:
        counts = self._count_operations(space) if subject == MAINTENANCE.name else {}
        operations = sorted(counts, key=counts.__getitem__)[:_ROUNDS]
        workload = self._choose_workload(space, subject, random)
        sizes = [size for size in _list_sizes(space) if {*operations} <= {*space.list_operations(size)}]
        alike = (entry for entry in self.list_trials() if entry.plan_names[-1] == subject)
        if subject == "failover":  # the first maintenance has had the smallest size
            sizes.reverse()
        nodes = sizes[-1] if subject == "catch-up" else min(sizes, key=[*map(_get_size, alike)].count)
        seconds = space.given.time_limit or _MAIN_SECONDS
        victim = "leader" if space.has_leader and (nodes or space.given.nodes) != 1 else "one"
        down = min(space.fault_seconds or 1.0, seconds / 3)
        failover = _repeat(KILL.name, victim, down / 2, 2 * down, down)
        faults = {
            MAINTENANCE.name: _plan_maintenance(operations, seconds),
            "failover": [failover],
            "catch-up": [_repeat(PARTITION.name, "one", down / 4, seconds, 1.5 * down), failover],
        }.get(subject, [])
        plan = FaultPlan(tuple(fault for fault in faults if fault.kind in space.kinds[nodes]), images=images)
        return fix_trial(space, workload, nodes, plan, seconds)

    def _choose_workload(self, space: TrialSpace, subject: str, random: Random) -> str:
        """Return the least recorded workload. One that has shown more places deserves more recordings."""
        counts, places = Counter(entry.workload for entry in self.list_trials()), dict[str, int]()
        for entry, found in self._list_results_by_trial():
            places[entry.workload] = max(places.get(entry.workload, 1), found.places)
        most = max(places.values(), default=1)
        # Most images of a workload that fails without faults would only repeat that failure.
        failing = {
            entry.workload
            for entry in self._record.entries
            if any(run.role == "control" and run.outcome in FAILED for run in entry.runs)
        }

        def compute_rank(name: str) -> tuple[bool, bool, float, float]:
            traits = assembly.find_workload(name)
            weight = math.sqrt(places.get(name, most)) * (4 if "lost write" in traits.detects else 1)
            if subject == MAINTENANCE.name and traits.removes_data:
                weight *= 6 if traits.writes_steadily else 3
            return name in failing, traits.needs_true_clocks, (counts[name] + 0.5) / weight, random.random()

        return min(space.workloads, key=compute_rank)

    def list_trials(self) -> list[EntryRecord]:
        return [entry for entry in self._record.entries if CRASH_IMAGES.name in entry.plan_names]

    def _list_results(self) -> list[ImageStatistics]:
        return [found for _, found in self._list_results_by_trial()]

    def _list_results_by_trial(self) -> list[tuple[EntryRecord, ImageStatistics]]:
        runs = ((entry, run) for entry in self.list_trials() for run in entry.trial_runs[:1])
        return [(entry, (run.trial and run.trial.images) or ImageStatistics()) for entry, run in runs]


def _get_size(entry: EntryRecord) -> int | None:
    return next((int(one.partition("=")[2]) for one in entry.options if one.startswith("--nodes=")), None)


def _list_sizes(space: TrialSpace) -> list[int | None]:
    return sorted({*space.nodes}, key=lambda count: count or 0)[: 2 if 1 in space.nodes else 1]


def _repeat(kind: str, word: str, start: float, every: float, duration: float) -> PlannedFault:
    times = f"start=~{start:.3f} every={every:.3f} duration={duration:.3f}"
    return parse_plan(f"{kind}:{word}[{times} optional=true]").faults[0]


def _plan_maintenance(operations: list[str], seconds: float) -> list[PlannedFault]:
    """Return rounds of the operations after a round of only writes, and a restart before the last two."""
    every = seconds / (_ROUNDS + 1)
    step = every / _ROUNDS
    faults = [
        _repeat(MAINTENANCE.name, name, every + position * step, every, step / 2)
        for position, name in enumerate(operations)
    ]
    return [*faults, _repeat(KILL.name, "one", seconds - 2 * every - step / 2, seconds, step / 4)]


def _list_recordable_faults(route: Route) -> tuple[PlannedFault, ...]:
    faults = parse_plan(route.plan).faults
    return tuple(fault for fault in faults if is_undone_by_restart(get_fault_kind(fault.kind)))


def _can_record(route: Route) -> bool:
    """Return whether a route keeps its operators' actions, and some fault, in a recording."""
    faults = _list_recordable_faults(route)
    lost = {*parse_plan(route.plan).faults}.difference(faults)
    return bool(faults) and not any(get_fault_kind(fault.kind).operator_action for fault in lost)
