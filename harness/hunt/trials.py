"""Decides what a hunt does next: the least tried.

A *goal* is something that a hunt must try: a kind of fault, a maintenance operation, a named plan, crash
images, durability, availability, requests, or the other learned places. Each has a `Pace`, and the next trial
serves the goal that is furthest behind its pace. All places share one goal, so that thousands of them cannot
crowd out a named plan.

Rules
-----
1. A trial counts for every goal that it serves, whichever it was drawn for (`experience.count_tries`). The
   counts come from the hunt's record, so a resumed hunt goes on where it was.
2. A goal loses its turn if its trial cannot be drawn, does not fit the budget, or would repeat an open
   failure (`harness.hunt.open_failures`).
3. A goal slows down while its trials only repeat known failures, or once its places have been tried.
4. The first trial has no drawn setting, and the search's next one has all. So a system that does not start
   and a search space that it rejects show at once, and can be told apart (`harness.hunt.obstacles`).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import NamedTuple

from splitbrain.harness.faults.kinds import REQUEST, get_fault_kind
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.hunt.absences import ABSENCES, draw_absence_trial, list_absence_plans
from splitbrain.harness.hunt.draw import HIGH_LOAD_SECONDS as HIGH_LOAD_SECONDS
from splitbrain.harness.hunt.draw import TIME_LIMIT_SECONDS as TIME_LIMIT_SECONDS
from splitbrain.harness.hunt.draw import Settings as Settings
from splitbrain.harness.hunt.draw import draw_in_space
from splitbrain.harness.hunt.draw import pool_faults as pool_faults
from splitbrain.harness.hunt.durability import OLD_WRITES, draw_durability_trial, list_late_faults
from splitbrain.harness.hunt.experience import TrialStatistics, count_tries
from splitbrain.harness.hunt.images import ImageShare
from splitbrain.harness.hunt.obstacles import find_trial_with_all_settings
from splitbrain.harness.hunt.open_failures import OpenFailureShare
from splitbrain.harness.hunt.places import AIMED, PlaceSearch
from splitbrain.harness.hunt.requests import REQUESTS, draw_request_trial, has_fresh_requests
from splitbrain.harness.hunt.space import TrialSpace, is_basic
from splitbrain.harness.night.plan import Trial
from splitbrain.harness.store.night import EntryRecord, NightRecord
from splitbrain.harness.worlds.catalogue import get_world_traits
from splitbrain.nemesis.sampler import PlanSampler


class Pace(NamedTuple):
    """When a goal is due. The unit is about one trial."""

    first: float
    every: float
    faults_per_trial: int = 1
    """How many goals with this pace can share a trial."""


_URGENT = Pace(-1, 0)
_REQUESTS = Pace(0, 1)
_BASIC_FAULT = Pace(0.5, 10, faults_per_trial=2)
_DURABILITY = Pace(0.75, 6)
"""It comes early, while the budget has room for a long trial. The longer that is, the rarer."""
_ABSENCES = Pace(0.4, 3)
"""Once each kind of fault has had its long trial, this goal is stale."""
_IMAGES = Pace(1.5, 3.5)
_POWER_CUT = Pace(2.5, 30)
_NAMED_PLANS = Pace(3, 1.8)
"""The pace of all named plans together. Each gets a part by its weight."""
_PLACES = Pace(5, 3.5)
_OPERATION = Pace(6, 50, faults_per_trial=3)
_MISSED_OPERATION = Pace(6, 4)
"""A system may refuse an operation under one workload, or beside other operations."""
_OTHER_FAULT = Pace(8, 50, faults_per_trial=3)

_MISSED_TRIES_MAX = 1.5
_STALE_SLOWDOWN = 8
_PLAN_PHASES = (0.0, 0.6)
"""A named plan is first due within this part of its period, so that short hunts differ from each other."""
_EXPERIENCE_TRIALS = 1000
"""How many of the latest trials influence a draw."""


class Goal(NamedTuple):
    """Something that a hunt must try. `name` is a key of `TrialStatistics.tries`."""

    name: str
    pace: Pace
    draw: Callable[[TrialSpace, int, Settings, TrialStatistics], Trial | None]
    is_fresh: bool = True

    def compute_due_time(self, experience: TrialStatistics) -> float:
        every = self.pace.every if self.is_fresh else _STALE_SLOWDOWN * self.pace.every
        tries = experience.tries[self.name] / experience.compute_novelty_weight(self.name)
        return self.pace.first + tries * every


def generate_trials(
    space: TrialSpace,
    record: NightRecord,
    places: PlaceSearch | None = None,
    images: ImageShare | None = None,
) -> Iterator[Trial]:
    """Yield random trials for a hunt until it reaches its trial limit, if it has one. Raises PlanError.

    Each draw increments `record.hunt.drawn`.
    """
    hunt = record.hunt
    assert hunt is not None
    open_failures, offered_workloads = OpenFailureShare(record), set[str]()
    lost_turns: list[tuple[int, str]] = []
    while hunt.trials_max is None or len(record.entries) < hunt.trials_max:
        number, experience = len(record.entries), collect_experience(record)
        lost_turns = [turn for turn in lost_turns if turn[0] >= number - _EXPERIENCE_TRIALS]
        for _, name in lost_turns:
            experience.tries[name] += 1
        experience.workloads |= offered_workloads
        usable = open_failures.narrow(space.narrow(experience))
        seed = Random(f"{hunt.seed}/trial/{hunt.drawn}").getrandbits(31)
        hunt.drawn += 1
        settings = _choose_settings(space, record)
        goals = _list_fault_goals(usable, experience, hunt.seed)
        if places and places.aims_at_requests and not experience.has_only_missed(REQUEST.name):
            is_fresh = has_fresh_requests(usable, places, record)
            goals.append(Goal(REQUESTS, _REQUESTS, partial(draw_request_trial, places, record), is_fresh))
        if places and settings == "some":
            goals.append(Goal(AIMED, _PLACES, places.draw_trial, places.has_fresh_places()))
        if images and settings == "some" and images.may_record(has_files=experience.has_files):
            # One that has lost its turn, as for lack of time, must leave room for other trials.
            is_due = images.is_urgent() or images.is_overdue()
            is_urgent = is_due and (number, CRASH_IMAGES.name) not in lost_turns
            pace = _URGENT if is_urgent else _IMAGES
            goals.append(Goal(CRASH_IMAGES.name, pace, partial(images.draw_trial, places)))
        if late_faults := list_late_faults(usable):
            length = max(TIME_LIMIT_SECONDS, *(late.seconds for late in late_faults)) / TIME_LIMIT_SECONDS
            pace = _DURABILITY._replace(every=_DURABILITY.every * length)
            goals.append(Goal(OLD_WRITES, pace, draw_durability_trial))
        if settings != "all" and (plans := list_absence_plans(usable)):
            is_fresh = experience.trials_by_plan[ABSENCES] < len(plans)
            goals.append(Goal(ABSENCES, _ABSENCES, draw_absence_trial, is_fresh))
        goal = min(goals, key=lambda goal: goal.compute_due_time(experience))
        if trial := goal.draw(usable, seed, settings, experience):
            offered_workloads.add(trial.entry.workload)
            if admitted := open_failures.admit(trial):
                yield admitted
        if not any(goal.name in count_tries(entry) for entry in record.entries[number:] if not entry.cell):
            lost_turns.append((number, goal.name))


def _choose_settings(space: TrialSpace, record: NightRecord) -> Settings:
    if not record.entries:
        return "none"
    is_needless = record.entries[0].cell is not None and not space.settings
    return "some" if is_needless or find_trial_with_all_settings(record) else "all"


def _list_fault_goals(space: TrialSpace, experience: TrialStatistics, hunt_seed: int) -> list[Goal]:
    """Return a goal for each named plan, kind of fault and operation, or one for the user's own faults."""
    if "nemesis" in space.given.given:
        return [Goal("", _NAMED_PLANS._replace(first=_BASIC_FAULT.first), draw_in_space)]
    sizes: defaultdict[str, list[int | None]] = defaultdict(list)
    for nodes, count in Counter(space.nodes).items():
        sampler = PlanSampler(space.build_fault_space(nodes, space.given, experience), Random(0))
        for name in sampler.list_tickets() or ["none"]:
            sizes[name] += [nodes] * count
    goals = []
    for name, tickets in sizes.items():
        every = _NAMED_PLANS.every * sum(map(len, sizes.values())) / len(tickets)
        first = _NAMED_PLANS.first + every * Random(f"{hunt_seed}/{name}").uniform(*_PLAN_PHASES)
        goals.append(Goal(name, Pace(first, every), partial(_draw_named_plan, name, tickets)))
    paces = {label: _choose_pace(space, label) for nodes in space.nodes for label in space.list_faults(nodes)}
    tries = experience.tries
    for label in paces.keys() - experience.fully_tried:
        if paces[label] == _OPERATION and 0 < tries[label] < _MISSED_TRIES_MAX:
            paces[label] = _MISSED_OPERATION
    queue = sorted(paces, key=lambda label: (tries[label], Random(f"{hunt_seed}/{label}").random()))
    for label in queue:
        alike = (other for other in queue if paces[other] == paces[label] and tries[other] < tries[label] + 1)
        labels = [*dict.fromkeys([label, *alike])][: paces[label].faults_per_trial]
        goals.append(Goal(label, paces[label], partial(_draw_faults, labels)))
    return goals


def _choose_pace(space: TrialSpace, label: str) -> Pace:
    kind, _, operation = label.partition(":")
    if operation:
        return _OPERATION
    # The simulator's trials are many, and most have several kinds.
    if get_world_traits(space.given.world).is_simulated or not get_fault_kind(kind).isolates_nodes:
        return _OTHER_FAULT
    return _BASIC_FAULT if is_basic(kind) else _POWER_CUT


def _draw_named_plan(
    name: str,
    sizes: Sequence[int | None],
    space: TrialSpace,
    seed: int,
    settings: Settings,
    experience: TrialStatistics,
) -> Trial:
    draw_plan = partial(PlanSampler.draw, name=name, may_vary=experience.was_drawn(name))
    return draw_in_space(replace(space, nodes=sizes), seed, settings, experience, draw_plan)


def _draw_faults(
    labels: Sequence[str], space: TrialSpace, seed: int, settings: Settings, experience: TrialStatistics
) -> Trial:
    sizes = [nodes for nodes in space.nodes if {*labels} <= {*space.list_faults(nodes)}] or space.nodes
    draw_plan = partial(PlanSampler.draw_with, labels=labels)
    return draw_in_space(replace(space, nodes=sizes), seed, settings, experience, draw_plan)


def collect_experience(record: NightRecord) -> TrialStatistics:
    return TrialStatistics(record.entries[-_EXPERIENCE_TRIALS:])


def draw_trials(
    space: TrialSpace, record: NightRecord, places: PlaceSearch | None = None
) -> Iterator[EntryRecord]:
    """Yield the entries of `generate_trials`."""
    return (trial.entry for trial in generate_trials(space, record, places))


def draw_aimed_trial(
    space: TrialSpace, seed: int, places: PlaceSearch, experience: TrialStatistics
) -> EntryRecord | None:
    """Draw a trial with faults at the learned places whose turn it is, or return None if none can run."""
    trial = places.draw_trial(space, seed, "some", experience)
    return None if trial is None else trial.entry


def draw_trial(
    space: TrialSpace,
    seed: int,
    settings: Settings = "some",
    experience: TrialStatistics | None = None,
    style_quantile: float | None = None,
    plan_name: str | None = None,
) -> EntryRecord:
    """Choose a random workload, faults and settings for one trial of a hunt, based on `seed`.

    `style_quantile` selects the named plan to try first (`PlanSampler.draw`), and `plan_name` the only one.
    Raises PlanError if no runnable trial fits the user's options.
    """
    return draw_in_space(
        space,
        seed,
        settings,
        experience,
        lambda sampler: sampler.draw_named(plan_name) if plan_name else sampler.draw(style_quantile),
    ).entry
