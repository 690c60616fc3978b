"""Draws a trial, a short run with random options, from a seed.

Rules
-----
1. A trial is an ordinary run. Its options and its seed describe it completely.
2. The user's options are never drawn.
3. A trial has a few kinds of fault and a subset of the settings, because some features hide the bugs of
   others (Groce et al., "Swarm Testing", ISSTA 2012).
4. Faults that no system promises to survive (`nemesis.list_unsurvivable_fault_factories`) are not drawn,
   except by `swarm` in the simulator.
5. A trial that could break no promise is drawn again, unless the user's options leave no other.
6. A workload that no trial has had goes first, if it suits the faults. The other choices depend on the
   outcomes of earlier trials (`harness.hunt.experience`).
7. A system file's run measures its capacity, and chooses its rate. A later trial has a drawn rate only if it
   aims at a high load, or if the system is fast enough for the workload's usual rate. The trials of a
   slow system last longer.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator
from random import Random
from typing import Any, Literal

from msgspec.structs import replace

from splitbrain.harness import assembly
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.plan import FaultOption, FaultPlan
from splitbrain.harness.faults.plan_text import format_place, format_plan, parse_plan
from splitbrain.harness.hunt import speed
from splitbrain.harness.hunt.experience import TrialStatistics, list_fault_labels
from splitbrain.harness.hunt.space import TrialSpace, fill_in_options
from splitbrain.harness.night.plan import PlanError, Trial, build_trial
from splitbrain.harness.options import RunOptions, resolve
from splitbrain.harness.run.capacity import compute_needed_seconds
from splitbrain.harness.store.night import read_plan
from splitbrain.harness.store.places import Route
from splitbrain.harness.test import Test, Workload, get_traits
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
_CAPACITY_SHARE = 0.4
"""The share of a measured capacity that a trial may use unless it aims at a high load."""
_HIGH_LOAD_CHANCE = 1 / 8
_CLIENTS_PER_NODE = (1, 2, 4)
_HIGH_CLIENTS_PER_NODE = (4, 8)
_SETTING_CHANCES = (0.25, 0.5, 0.75, 1.0)
"""A trial draws one of them for all its settings, because some work needs several small thresholds."""
_CRASH_SETTINGS_CHANCE = 3 / 4
"""How often a trial that aims at lost writes has all `Setting.crash_values`, and few other settings."""
_LONG_FAULT_CHANCE = 1 / 2
_READ_MODE_CHANCE = 1 / 2
_ATTEMPTS = 50
"""How often a seed draws again after a combination that cannot run."""
_ATTEMPTS_AT_GOAL = 12
"""How many of those attempts keep the faults whose turn it is."""
_ATTEMPTS_WITH_POWER = 8
"""How many of them seek settings under which an untried kind of power cut must be survived."""
_UNPROMISED_MAX = 3
"""How often a seed draws a trial whose violations would all be `allowed`, before it takes the first."""


def find_needed_seconds(experience: TrialStatistics, workload: str) -> float:
    """Return how long a trial must last at the rate that it will choose, or 0 before any measurement."""
    load = experience.loads.get(workload)
    return 0.0 if load is None else compute_needed_seconds(load.capacity)


def force_plan(options: RunOptions, plan: FaultPlan) -> RunOptions:
    """Return the options with this plan, even in place of the user's bare kinds."""
    return dataclasses.replace(options, nemesis=format_plan(plan), given=options.given | {"nemesis"})


def fix_trial(
    space: TrialSpace, workload: str, nodes: int | None, plan: FaultPlan, seconds: float
) -> TrialSpace:
    """Return the space of one trial at the usual rate, in which the settings and clients are left open."""
    rate = None if space.is_described else max(space.rates, default=assembly.find_workload(workload).rate)
    given = force_plan(fill_in_options(space.given, time_limit=_shorten(seconds), rate=rate), plan)
    return dataclasses.replace(space, given=given, workloads=[workload], nodes=[nodes])


def follow_route(space: TrialSpace, route: Route) -> TrialSpace:
    """Return the space in which a trial has the route's workload, size, load and settings."""
    given = fill_in_options(
        space.given,
        nodes=route.nodes,
        concurrency=route.concurrency,
        rate=None if space.is_described else _shorten(route.rate),
        time_limit=_shorten(route.seconds),
        setting=[f"{name}={value}" for name, value in route.settings.items()],
    )
    return dataclasses.replace(
        space, given=given, workloads=[route.workload], nodes=[route.nodes], settings={}, read_modes={}
    )


def _draw_speed(space: TrialSpace, experience: TrialStatistics, rate: float, random: Random) -> int | None:
    if space.highest_speed > 1 and experience.may_speed_up:
        return speed.draw_speed(space.highest_speed, experience.slowdowns, rate, random)
    return None


def draw_in_space(
    space: TrialSpace,
    seed: int,
    settings: Settings,
    experience: TrialStatistics | None = None,
    draw_plan: Callable[[PlanSampler], DrawnPlan] = PlanSampler.draw,
) -> Trial:
    """Draw all that `space` leaves open. Raises PlanError if no runnable trial fits the user's options."""
    random, given = Random(f"{seed}/hunt"), space.given
    experience = experience or TrialStatistics()
    unpromised: list[Trial] = []
    for attempt in range(_ATTEMPTS):
        if attempt == _ATTEMPTS_AT_GOAL:
            draw_plan = PlanSampler.draw
        draw = _TrialDraw(space, experience, random, draw_plan)
        drawn = draw.draw_options(settings)
        entry, options = build_trial(fill_in_options(given, **drawn), draw.workload_name, seed)
        if entry.state != "planned":
            if "nemesis" in given.given and not (space.settings or space.workloads[1:] or space.nodes[1:]):
                break  # another attempt would be refused for the same reason
            continue
        test = assembly.build_test(resolve.build_test_record(options, entry.workload, entry.nemesis))
        if (longer := draw.make_room_for_long_fault(test)) is not None:
            entry, options = build_trial(fill_in_options(given, **drawn | longer), entry.workload, seed)
        entry.plan_names = [*draw.drawn.names]
        if entry.plan_names and has_unsupported_power_cuts(read_plan(entry), test):
            # A kill must take the power cut's place, or the system would get far fewer crashes than others.
            cuts = (kind for kind in read_plan(entry).kinds if get_fault_kind(kind).loses_unsynced)
            if attempt >= _ATTEMPTS_WITH_POWER or all(map(experience.was_drawn, cuts)):
                space = space.copy_without_power_cuts()
            continue
        if test.promise is None or test.promise.given or settings != "some":
            return Trial(entry, options)
        unpromised.append(Trial(entry, options))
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
        experience: TrialStatistics,
        random: Random,
        draw_plan: Callable[[PlanSampler], DrawnPlan],
    ) -> None:
        given = space.given
        self._space, self._given, self._experience, self._random = space, given, experience, random
        self._nodes = random.choice(space.nodes)
        self._sampler = PlanSampler(space.build_fault_space(self._nodes, given, experience), random)
        self.drawn = self._draw_plan(draw_plan)
        self._plan, row = self.drawn.plan, self.drawn.row
        if row.needs_spare_nodes:
            self._nodes = max(space.nodes, key=lambda count: count or 0)
        turn = sum(experience.trials_by_plan[name] for name in self.drawn.names[:1])
        self._aim, self._load = row.aims[turn % len(row.aims)], random.choice(row.loads)
        # A trial without faults can find only races. A high load must not last through long faults.
        is_short = 0 < max(TURNS_MIN, row.turns) * max(self.drawn.intervals) <= TIME_LIMIT_SECONDS
        self._is_high = self._plan.is_empty or (is_short and random.random() < _HIGH_LOAD_CHANCE)
        self._is_high &= self._plan.images is None
        self.workload_name = self._draw_workload()
        self._workload = assembly.find_workload(self.workload_name)

    def draw_options(self, settings: Settings) -> dict[str, Any]:
        """Return values for `fill_in_options`: all of the trial's options but its workload and seed."""
        space, given, plan = self._space, self._given, self._plan
        wants_skew = space.allows_constant_skew and not get_traits(self._workload).needs_true_clocks
        if self.drawn.names and wants_skew and not plan.moment:
            plan = self._plan = self._sampler.add_skew_by_chance(plan)
        # The default time limit has room for a plan that the user has timed.
        seconds = self._draw_time_limit() if self.drawn.names or plan.has_only_options else None
        concurrency, rate = self._draw_load(seconds or TIME_LIMIT_SECONDS)
        load = self._experience.loads.get(self.workload_name)
        drawn = _convert_plan_to_options(plan) | {
            "time_limit": seconds and _shorten(seconds),
            "nodes": self._nodes,
            "concurrency": concurrency,
            "rate": rate and _shorten(rate),
            "op_timeout": load.operation_timeout if load and rate else None,
            "setting": [*self._draw_settings("all" if self.drawn.row.seeks_events else settings)],
        }
        if settings != "some":  # the first two trials show whether the system starts at all
            return drawn
        drawn["speed"] = _draw_speed(
            space, self._experience, given.rate or rate or Workload.rate, self._random
        )
        # An anomaly could pass for an allowed stale read.
        modes = [
            one for one in space.read_modes.get(self.workload_name, ()) if one != "stale" or not self._aim
        ]
        if modes and self._random.random() < _READ_MODE_CHANCE:
            drawn["reads"] = self._random.choice(modes)
        return drawn

    def make_room_for_long_fault(self, test: Test) -> dict[str, Any] | None:
        """Return the options of a timing under which a fault outlasts the workload's bound, or else None.

        A workload that needs more than the usual time tests little without such a fault, and always gets one.
        Any other also finds bugs under brief faults.
        """
        workload, given, plan = self._workload, self._given, self._plan
        is_fixed = given.interval or given.fault_duration or not (self.drawn.names or plan.has_only_options)
        if is_fixed or plan.is_empty or not workload.long_fault_seconds(test.system, test.options):
            return None
        is_brief = not plan.mixture and (self._aim or self._random.random() >= _LONG_FAULT_CHANCE)
        if is_brief and workload.time_limit <= Workload.time_limit:
            return None
        # Without an interval and a duration, the nemesis makes every second fault long enough.
        seconds = max(
            assembly.compute_default_time_limit(workload, test.system, test.options), test.time_limit
        )
        return _convert_plan_to_options(pool_faults(plan)) | {"time_limit": _shorten(seconds)}

    def _draw_plan(self, draw_plan: Callable[[PlanSampler], DrawnPlan]) -> DrawnPlan:
        given, sampler = self._given, self._sampler
        drawn = DrawnPlan(parse_plan(given.nemesis, given.moment))
        if "nemesis" not in given.given:
            moment = drawn.plan.moment
            drawn = sampler.draw_for_moment(moment) if "moment" in given.given else draw_plan(sampler)
            if not (moment or given.interval or given.fault_duration):
                return drawn
            drawn = replace(drawn, plan=pool_faults(replace(drawn.plan, moment=moment)))
        if drawn.plan.is_empty or not drawn.plan.has_only_options:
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
        untried = [name for name in suitable or known if name not in self._experience.workloads]
        weights = {
            name: self._space.shares[name] * weigh(name, labels) / known[name].time_limit
            for name in untried or suitable or known
        }
        has_moment = bool(self._plan.places)
        return self._experience.draw_underused_choice(weights, self._random, has_moment=has_moment)

    def _draw_time_limit(self) -> float:
        own, intervals = self._workload.time_limit, self.drawn.intervals
        least = HIGH_LOAD_SECONDS if self._is_high and not self._space.is_described else TIME_LIMIT_SECONDS
        length = min(_LENGTHS) if self._is_high else self._random.choice(_LENGTHS)
        return max(
            own if own > Workload.time_limit else least,  # such a workload measures something slow
            TURNS_MIN * max(intervals),
            min(self._space.fault_seconds * length, _TURNS_ENOUGH * intervals[0]),
            0 if self._is_high else min(self.drawn.row.turns * intervals[0], _EXTENDED_SECONDS_MAX),
            0 if self._is_high else find_needed_seconds(self._experience, self.workload_name),
        )

    def _draw_load(self, seconds: float) -> tuple[int, float | None]:
        """Return the number of clients, and the rate unless the run chooses it."""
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
        return max(2, clients), self._limit_rate(rate) if self._space.is_described else rate

    def _limit_rate(self, rate: float) -> float | None:
        """Return what a system file can take of a drawn rate, or None if the run should choose its own."""
        if (load := self._experience.loads.get(self.workload_name)) is None:
            return None
        if self._is_high or self._load == "backlog":  # above the capacity, a backlog gives only timeouts
            return min(rate, load.capacity)
        room = _CAPACITY_SHARE * load.capacity
        return min(rate, room) if room >= self._workload.rate else None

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
                word = self._experience.draw_untried_setting(words, self.workload_name, nemesis, random)
                weight = self._experience.compute_setting_weight(word, self.workload_name)
                if weight == 1 or random.random() < weight:
                    yield word.removeprefix("--setting=")


def pool_faults(plan: FaultPlan) -> FaultPlan:
    """Return the plan's faults without their own timing, and with its first trigger as the moment of all."""
    faults = [
        FaultOption(fault.kind, variants=words)
        for fault in plan.faults
        if not (plan.places and CONSTANT in fault.words)  # it would wait for the moment
        for words in [fault.words[i : i + 1] for i in range(len(fault.words) or 1)]
    ]
    return FaultPlan(tuple(faults), plan.mixture, next(iter(plan.places), None))


def _convert_plan_to_options(plan: FaultPlan) -> dict[str, Any]:
    return {
        "nemesis": format_plan(plan),
        "moment": format_place(plan.moment) if plan.moment else None,
        "interval": _shorten(plan.interval) if plan.interval else None,
        "fault_duration": float(f"{plan.duration:.3g}") if plan.interval else None,
    }


def _shorten(number: float) -> float:
    """Round a number, so that the trial's command is readable."""
    return float(f"{number:g}")


def has_unsupported_power_cuts(plan: FaultPlan, test: Test) -> bool:
    """Return whether the trial may have power cuts although the system promises nothing after one."""
    has_cuts = bool(plan.mixture) or any(get_fault_kind(kind).loses_unsynced for kind in plan.kinds)
    return has_cuts and any(
        one.after == "power cut" and one.count == 1 and not one.nodes and not one.recovers
        for one in (test.promise.unless if test.promise else ())
    )
