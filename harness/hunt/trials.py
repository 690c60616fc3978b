"""Draws a trial, a short run with random options, from a seed.

Rules
-----
1. A trial is an ordinary run. Its options and its seed describe it completely.
2. The user's options are never drawn.
3. A trial has a few kinds of fault and a subset of the settings, because some features hide the bugs of
   others (Groce et al., "Swarm Testing", ISSTA 2012).
4. Faults that no system promises to survive (`nemesis.list_unsurvivable_fault_factories`) are not drawn,
   except by `swarm` in the simulator.
5. The first trial has no drawn setting, and the second has all. So a system that does not start and a
   search space that it rejects show at once, and can be told apart (`harness.hunt.obstacles`).
6. A trial that could break no promise is drawn again, unless the user's options leave no other.
7. Later draws depend on the outcomes of earlier trials (`harness.hunt.experience`).
8. The named plans follow a low-discrepancy sequence, so that even a short hunt gives each its share.
9. Every third trial aims at learned places, once there are any (`harness.hunt.places`).
10. The first trials of an application, and half of the later ones, hit requests (`harness.hunt.requests`).
    The same goes for a system that declares `SearchSpace.client_timeout_seconds`.
"""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from random import Random
from typing import Literal

from msgspec.structs import replace

from splitbrain.harness import assembly
from splitbrain.harness.faults.kinds import REQUEST, get_fault_kind
from splitbrain.harness.faults.plan import FaultPlan, NemesisError, PlannedFault
from splitbrain.harness.faults.plan_text import format_place, format_plan, parse_plan
from splitbrain.harness.hunt import speed
from splitbrain.harness.hunt.experience import TrialStatistics, list_fault_labels
from splitbrain.harness.hunt.places import AIMED, Aim, PlaceSearch
from splitbrain.harness.hunt.requests import (
    REQUESTS,
    build_retry_plan,
    compute_retry_seconds,
    draw_request_plan,
)
from splitbrain.harness.hunt.space import TrialSpace
from splitbrain.harness.index.hunt import read_plan
from splitbrain.harness.night.plan import PlanError, build_entry
from splitbrain.harness.options import RunOptions, WrongOption, parse_run_options, resolve
from splitbrain.harness.store.night import EntryRecord, NightRecord
from splitbrain.harness.test import Test, Workload, get_traits
from splitbrain.nemesis.named_plans import EVENT
from splitbrain.nemesis.sampler import TURNS_MIN, DrawnPlan, PlanSampler
from splitbrain.nemesis.schedule import CONSTANT

Settings = Literal["none", "all", "some"]

TIME_LIMIT_SECONDS = 18.0
"""The shortest main phase of a trial. Starting and checking it takes about half as long again."""
HIGH_LOAD_SECONDS = 8.0
"""The shortest main phase of a trial with a high load, which takes the processor time of several others."""

_EXTENDED_SECONDS_MAX = 50.0
"""The longest main phase to which `NamedPlan.turns` extends a trial."""
_LENGTHS = (2.0, 3.0, 3.0)
"""The main phase of a trial with faults, in units of `System.get_fault_duration_seconds`."""
_TURNS_ENOUGH = 8
"""A trial with so many faults is not extended to one of `_LENGTHS`."""
_RATES = (0.25, 0.25, 0.5, 0.5, 0.5, 1.0, 1.0, 2.0)
"""In units of the workload's own rate. Operations take most of a trial's processor time."""
_LOWEST_RATE = 0.15
_HIGH_RATES = (4.0, 8.0)
_RATE_MAX = 1000.0
"""One event loop performs and records all operations, and does not get much further."""
_HIGH_LOAD_CHANCE = 1 / 8
_CLIENTS_PER_NODE = (1, 2, 4)
_HIGH_CLIENTS_PER_NODE = (4, 8)
_SETTING_CHANCES = (0.25, 0.5, 0.75, 1.0)
"""A trial draws one of them for all its settings, because some work needs several small thresholds."""
_CRASH_SETTINGS_CHANCE = 3 / 4
"""How often a trial that aims at lost writes has all `Setting.crash_values`, and few other settings."""
_LONG_FAULT_CHANCE = 1 / 2
_READ_MODE_CHANCE = 1 / 2
_EXPERIENCE_TRIALS = 1000
"""How many of the latest trials influence a draw."""
_ATTEMPTS = 50
"""How often a seed draws again after a combination that cannot run."""
_ATTEMPTS_IN_STYLE = 5
"""How many of those attempts keep the named plan whose turn it is."""
_UNPROMISED_MAX = 3
"""How often a seed draws a trial whose violations would all be `allowed`, before it takes the first."""
_STYLE_STEP = (5**0.5 - 1) / 2
"""The multiples of the golden ratio, modulo 1, spread evenly however many there are."""
_AIMED_EVERY = 3
_REJECTIONS_MAX = 3
"""How often a trial is drawn again because it is likely to repeat a known failure."""


def draw_trials(
    space: TrialSpace, record: NightRecord, places: PlaceSearch | None = None
) -> Iterator[EntryRecord]:
    """Yield random trials for a hunt until it reaches its trial limit, if it has one. Raises PlanError.

    Each draw increments `record.hunt.drawn`.
    """
    hunt = record.hunt
    assert hunt is not None
    rejections = 0
    while hunt.trials_max is None or len(record.entries) < hunt.trials_max:
        seed = Random(f"{hunt.seed}/trial/{hunt.drawn}").getrandbits(31)
        hunt.drawn += 1
        number, experience = len(record.entries), TrialStatistics(record.entries[-_EXPERIENCE_TRIALS:])
        settings: Settings = "none" if number == 0 else "all" if number == 1 else "some"
        style_quantile = (Random(f"{hunt.seed}/styles").random() + hunt.drawn * _STYLE_STEP) % 1
        entry = None
        has_turn = hunt.drawn % 2 or (space.is_application and hunt.drawn <= 2 * len(space.workloads))
        if (
            places is not None
            and places.aims_at_requests
            and has_turn
            and not experience.is_futile(REQUEST.name)
        ):
            counts = Counter(one.workload for one in record.entries if REQUESTS in one.plan_names)
            workload = min(space.workloads, key=lambda name: (counts[name] + 1) / space.shares[name])
            entry = _draw_request_trial(space, seed, settings, places, workload)
        elif places is not None and settings == "some" and hunt.drawn % _AIMED_EVERY == 0:
            entry = draw_aimed_trial(space, seed, places, experience)
        entry = entry or draw_trial(space, seed, settings, experience, style_quantile)
        if rejections < _REJECTIONS_MAX and Random(seed).random() > experience.compute_trial_weight(entry):
            rejections += 1
        else:
            rejections = 0
            yield entry


def _draw_request_trial(
    space: TrialSpace, seed: int, settings: Settings, places: PlaceSearch, workload: str
) -> EntryRecord:
    random = Random(f"{seed}/requests")
    seconds = parse_run_options(space.fixed, "hunt").time_limit
    rate = max(space.rates, default=assembly.find_workload(workload).rate)
    if timeout := space.client_timeout_seconds:
        seconds = seconds or compute_retry_seconds(timeout)
        plan = build_retry_plan(seconds, timeout)
    else:
        seconds = seconds or TIME_LIMIT_SECONDS
        plan = draw_request_plan(
            seconds, lambda action: places.list_due_requests(workload, action, random), random
        )
    fixed = [f"--time-limit={seconds:g}", f"--rate={rate:g}", *space.fixed, f"--nemesis={format_plan(plan)}"]
    largest = max(space.nodes, key=lambda count: count or 0)  # it has the nodes of all places
    entry = draw_trial(
        dataclasses.replace(space, fixed=fixed, workloads=[workload], nodes=[largest]), seed, settings
    )
    entry.plan_names = [REQUESTS]
    return entry


def draw_aimed_trial(
    space: TrialSpace, seed: int, places: PlaceSearch, experience: TrialStatistics
) -> EntryRecord | None:
    """Draw a trial with faults at the learned places whose turn it is, or return None if none can run."""
    random = Random(f"{seed}/places")
    unpromised: list[EntryRecord] = []  # these can still show crashes, divergence and failures to recover
    for _ in range(_ATTEMPTS_IN_STYLE):
        if (aim := places.choose(space, random)) is None:
            break
        with suppress(PlanError, WrongOption, NemesisError):  # the adapter may have changed since the route
            options = parse_run_options(_list_aimed_options(space, aim, experience, random))
            entry = build_entry(options, aim.route.workload, seed)
            entry.plan_names = [AIMED]
            test = assembly.build_test(resolve.build_test_record(options, entry.workload, entry.nemesis))
            if _has_unsupported_power_cuts(read_plan(entry), test):
                space = space.copy_without_power_cuts()
            elif entry.state == "planned":
                if test.promise is None or test.promise.given:
                    return entry
                unpromised.append(entry)
    return next(iter(unpromised), None)


def _list_aimed_options(
    space: TrialSpace, aim: Aim, experience: TrialStatistics, random: Random
) -> list[str]:
    route, given = aim.route, parse_run_options(space.fixed, "hunt")
    sampler = PlanSampler(space.build_fault_space(route.nodes, given, experience), random)
    return [
        *([f"--nodes={route.nodes}"] if route.nodes else []),
        f"--concurrency={route.concurrency}",
        f"--rate={route.rate:g}",
        f"--time-limit={route.seconds:g}",
        *(f"--setting={name}={value}" for name, value in route.settings.items()),
        *_draw_speed(space, experience, given.rate or route.rate, random),
        *space.fixed,
        f"--nemesis={format_plan(sampler.extend_plan(parse_plan(route.plan), aim.faults))}",
    ]


def _draw_speed(space: TrialSpace, experience: TrialStatistics, rate: float, random: Random) -> Iterator[str]:
    if space.highest_speed > 1 and experience.may_speed_up:
        yield f"--speed={speed.draw_speed(space.highest_speed, experience.slowdowns, rate, random)}"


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
    random, given = Random(f"{seed}/hunt"), parse_run_options(space.fixed, "hunt")
    experience = experience or TrialStatistics()
    unpromised: list[EntryRecord] = []
    for attempt in range(_ATTEMPTS):
        quantile = style_quantile if attempt < _ATTEMPTS_IN_STYLE else None
        draw = _TrialDraw(space, given, experience, random, quantile, plan_name)
        words = draw.draw_options(settings)
        # The user's options come last, so they override the drawn ones.
        options = parse_run_options([*words, *space.fixed])
        entry = build_entry(options, draw.workload_name, seed)
        if entry.state != "planned":
            continue
        test = assembly.build_test(resolve.build_test_record(options, entry.workload, entry.nemesis))
        if (longer := draw.make_room_for_long_fault(words, test)) is not None:
            entry = build_entry(parse_run_options([*longer, *space.fixed]), entry.workload, seed)
        entry.plan_names = [*draw.drawn.names]
        if entry.plan_names and _has_unsupported_power_cuts(read_plan(entry), test):
            # A kill must take the power cut's place, or the system would get far fewer crashes than others.
            space = space.copy_without_power_cuts()
            continue
        if test.promise is None or test.promise.given or settings != "some":
            return entry
        unpromised.append(entry)
        if len(unpromised) == _UNPROMISED_MAX:
            break
    if unpromised:
        return unpromised[0]
    raise PlanError(entry.reason)


class _TrialDraw:
    """One attempt at a trial. Its faults come first, and the other choices suit them."""

    def __init__(
        self,
        space: TrialSpace,
        given: RunOptions,
        experience: TrialStatistics,
        random: Random,
        quantile: float | None,
        plan_name: str | None,
    ) -> None:
        self._space, self._given, self._experience, self._random = space, given, experience, random
        self._nodes = random.choice(space.nodes)
        self._sampler = PlanSampler(space.build_fault_space(self._nodes, given, experience), random)
        self.drawn = self._draw_plan(quantile, plan_name)
        self._plan, row = self.drawn.plan, self.drawn.row
        if row.needs_spare_nodes:
            self._nodes = max(space.nodes, key=lambda count: count or 0)
        turn = sum(experience.trials_by_plan[name] for name in self.drawn.names[:1])
        self._aim, self._load = row.aims[turn % len(row.aims)], random.choice(row.loads)
        # A trial without faults can find only races. A high load must not last through long faults.
        is_short = 0 < max(TURNS_MIN, row.turns) * max(self.drawn.intervals) <= TIME_LIMIT_SECONDS
        self._is_high = self._plan.is_empty or (is_short and random.random() < _HIGH_LOAD_CHANCE)
        self.workload_name = self._draw_workload()
        self._workload = assembly.find_workload(self.workload_name)

    def draw_options(self, settings: Settings) -> list[str]:
        """Return the trial's options, except its workload and its seed."""
        space, given, plan = self._space, self._given, self._plan
        wants_skew = space.allows_constant_skew and not get_traits(self._workload).needs_true_clocks
        if self.drawn.names and wants_skew and not plan.moment:
            plan = self._plan = self._sampler.add_skew_by_chance(plan)
        words = _list_plan_options(plan)
        # The default time limit has room for a plan that the user has timed.
        seconds = self._draw_time_limit() if self.drawn.names or plan.is_pooled else None
        words += [f"--time-limit={seconds:g}"] if seconds else []
        words += [f"--nodes={self._nodes}"] if self._nodes else []
        words += self._draw_load(seconds or TIME_LIMIT_SECONDS)
        words += self._draw_settings("all" if EVENT in self.drawn.names else settings)
        if settings != "some":  # the first two trials show whether the system starts at all
            return words
        rate = given.rate or parse_run_options(words).rate or Workload.rate
        words += _draw_speed(space, self._experience, rate, self._random)
        # An anomaly could pass for an allowed stale read.
        modes = [
            one for one in space.read_modes.get(self.workload_name, ()) if one != "stale" or not self._aim
        ]
        if modes and self._random.random() < _READ_MODE_CHANCE:
            words.append(f"--reads={self._random.choice(modes)}")
        return words

    def make_room_for_long_fault(self, words: Sequence[str], test: Test) -> list[str] | None:
        """Return `words` with a timing under which a fault outlasts the workload's bound, or else None.

        A workload that needs more than the usual time tests little without such a fault, and always gets one.
        Any other also finds bugs under brief faults.
        """
        workload, given, plan = self._workload, self._given, self._plan
        is_fixed = given.interval or given.fault_duration or not (self.drawn.names or plan.is_pooled)
        if is_fixed or plan.is_empty or not workload.long_fault_seconds(test.system, test.options):
            return None
        is_brief = not plan.mixture and (self._aim or self._random.random() >= _LONG_FAULT_CHANCE)
        if is_brief and workload.time_limit <= Workload.time_limit:
            return None
        # Without an interval and a duration, the nemesis makes every second fault long enough.
        seconds = max(
            assembly.compute_default_time_limit(workload, test.system, test.options), test.time_limit
        )
        others = [word for word in words if word not in _list_plan_options(plan)]
        return [*others, *_list_plan_options(pool_faults(plan)), f"--time-limit={seconds:g}"]

    def _draw_plan(self, quantile: float | None, name: str | None) -> DrawnPlan:
        given, sampler = self._given, self._sampler
        drawn = DrawnPlan(parse_plan(given.nemesis, given.moment))
        if "nemesis" not in given.given:
            moment = drawn.plan.moment
            if "moment" in given.given:
                name = "crash-at-action" if moment and moment.event == "action" else "mixture"
            drawn = sampler.draw_named(name) if name else sampler.draw(quantile)
            if not (moment or given.interval or given.fault_duration):
                return drawn
            drawn = replace(drawn, plan=pool_faults(replace(drawn.plan, moment=moment)))
        if drawn.plan.is_empty or not drawn.plan.is_pooled:
            return drawn
        # These faults share one timing, of which the user may have given a part.
        every, duration = sampler.draw_timing(drawn.plan.kinds, drawn.row)
        interval = given.interval or every - duration + (given.fault_duration or duration)
        return replace(
            drawn, plan=replace(drawn.plan, interval=interval, duration=interval * duration / every)
        )

    def _draw_workload(self) -> str:
        """Draw a workload. A long one is drawn less often, so that it gets only its share of the time."""
        known = {name: assembly.find_workload(name) for name in self._space.workloads}
        suitable = [name for name in known if self._aim in get_traits(known[name]).detects]
        if self._load == "backlog":
            suitable = [name for name in suitable if get_traits(known[name]).writes_steadily] or suitable
        labels, weigh = list_fault_labels(self._plan), self._experience.compute_workload_weight
        weights = {
            name: self._space.shares[name] * weigh(name, labels) / known[name].time_limit
            for name in suitable or known
        }
        has_moment = bool(self._plan.places)
        return self._experience.draw_underused_choice(weights, self._random, has_moment=has_moment)

    def _draw_time_limit(self) -> float:
        own, intervals = self._workload.time_limit, self.drawn.intervals
        least = HIGH_LOAD_SECONDS if self._is_high else TIME_LIMIT_SECONDS
        length = min(_LENGTHS) if self._is_high else self._random.choice(_LENGTHS)
        return max(
            own if own > Workload.time_limit else least,  # such a workload measures something slow
            TURNS_MIN * max(intervals),
            min(self._space.fault_seconds * length, _TURNS_ENOUGH * intervals[0]),
            0 if self._is_high else min(self.drawn.row.turns * intervals[0], _EXTENDED_SECONDS_MAX),
        )

    def _draw_load(self, seconds: float) -> Iterator[str]:
        workload, random = self._workload, self._random
        size = (self._nodes or self._given.nodes or 5) * self._given.datacenters
        clients = size * random.choice(_HIGH_CLIENTS_PER_NODE if self._is_high else _CLIENTS_PER_NODE)
        factor = random.choice(_HIGH_RATES if self._is_high else _RATES)
        if workload.time_limit <= Workload.time_limit:
            # A trial that is long because of its faults needs no more operations than a short one.
            factor = max(_LOWEST_RATE, round(factor * min(1, TIME_LIMIT_SECONDS / seconds), 2))
        if self._load == "busy":
            clients, factor = max(clients, size * max(_CLIENTS_PER_NODE)), max(factor, *_RATES)
        if self._load == "backlog":
            clients, factor = size * max(_HIGH_CLIENTS_PER_NODE), max(_HIGH_RATES)
        if self._aim == "stale read":  # every node needs a reader and a writer, with requests in flight
            clients, factor = max(clients, 2 * size), max(factor, 1)
        has_cuts = any(get_fault_kind(kind).cuts for kind in self._plan.kinds)
        if has_cuts and "stale read" in get_traits(workload).detects:
            clients = max(clients, 2 * size)  # or one side of a cut may lack a reader, or the other a writer
        rate = min(workload.rate * factor, max(_RATE_MAX, workload.rate))
        if declared := self._space.rates:
            rate = max(declared) if factor > 1 else random.choice(declared)
        yield f"--concurrency={max(2, clients)}"
        yield f"--rate={rate:g}"

    def _draw_settings(self, settings: Settings) -> Iterator[str]:
        random, nemesis = self._random, format_plan(self._plan)
        chance = {"none": 0.0, "all": 1.0, "some": random.choice(_SETTING_CHANCES)}[settings]
        is_aimed = (
            settings == "some" and self._aim == "lost write" and random.random() < _CRASH_SETTINGS_CHANCE
        )
        preferred = self._space.crash_settings if is_aimed else {}
        for name, values in self._space.settings.items():
            if name in preferred or random.random() < (min(_SETTING_CHANCES) if preferred else chance):
                words = [f"--setting={name}={value}" for value in preferred.get(name, values)]
                yield self._experience.draw_untried_setting(words, self.workload_name, nemesis, random)


def pool_faults(plan: FaultPlan) -> FaultPlan:
    """Return the plan's faults without their own timing, and with its first trigger as the moment of all."""
    faults = [
        PlannedFault(fault.kind, variants=words, is_pooled=True)
        for fault in plan.faults
        if not (plan.places and CONSTANT in fault.words)  # it would wait for the moment
        for words in [fault.words[i : i + 1] for i in range(len(fault.words) or 1)]
    ]
    return FaultPlan(tuple(faults), plan.mixture, next(iter(plan.places), None))


def _list_plan_options(plan: FaultPlan) -> list[str]:
    words = [f"--nemesis={format_plan(plan)}"]
    words += [f"--moment={format_place(plan.moment)}"] if plan.moment else []
    words += (
        [f"--interval={plan.interval:g}", f"--fault-duration={plan.duration:.3g}"] if plan.interval else []
    )
    return words


def _has_unsupported_power_cuts(plan: FaultPlan, test: Test) -> bool:
    """Return whether the trial may have power cuts although the system promises nothing after one."""
    has_cuts = bool(plan.mixture) or any(get_fault_kind(kind).loses_unsynced for kind in plan.kinds)
    return has_cuts and any(
        one.after == "power cut" and one.count == 1 and not one.nodes and not one.recovers
        for one in (test.promise.unless if test.promise else ())
    )
