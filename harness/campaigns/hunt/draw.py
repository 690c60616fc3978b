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
   outcomes of earlier trials (`harness.campaigns.hunt.experience`).
7. A system file's run measures its capacity, and chooses its rate. A later trial has a drawn rate only if it
   aims at a high load, or if the system is fast enough for the workload's usual rate. The trials of a
   slow system last longer.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator
from itertools import product
from random import Random
from typing import Any, Literal

from msgspec.structs import replace

from splitbrain.harness import assembly, spares
from splitbrain.harness.campaigns.hunt import speed
from splitbrain.harness.campaigns.hunt.experience import TrialStatistics, list_fault_labels
from splitbrain.harness.campaigns.hunt.space import TrialSpace, fill_in_options
from splitbrain.harness.campaigns.night.plan import PlanError, Trial, build_trial
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.plan import FaultOption, FaultPlan
from splitbrain.harness.faults.plan_text import format_place, format_plan, parse_plan
from splitbrain.harness.options import RunOptions, resolve
from splitbrain.harness.run.capacity import UTILIZATION, compute_needed_seconds
from splitbrain.harness.store.night import read_plan
from splitbrain.harness.store.places import Route
from splitbrain.harness.test import Test, Workload
from splitbrain.harness.workload_profile import get_profile
from splitbrain.nemesis.offers import CONSTANT
from splitbrain.nemesis.sampler import TURNS_MIN, DrawnPlan, PlanSampler

Settings = Literal["none", "all", "some"]

TIME_LIMIT_SECONDS = 18.0
"""The shortest main phase of a trial. Starting and checking it takes about half as long again."""
HIGH_LOAD_SECONDS = 8.0
"""The shortest main phase of a trial with a high load, which takes the processor time of several others."""

_EXTENDED_SECONDS_MAX = 50.0
"""The longest main phase to which `NamedPlan.turns` extends a trial."""
_RATES = (0.25, 0.25, 0.5, 0.5, 0.5, 1.0, 1.0, 2.0)
"""In units of the workload's own rate. Operations take most of a trial's processor time."""
_HIGH_FACTORS = (4, 8)
"""A high load has so many clients for each node, and so many times the workload's rate."""
RATE_MAX = 1000.0
"""One event loop performs and records all operations, and does not get much further."""
_HIGH_LOAD_CHANCE = 1 / 8
_CLIENTS_PER_NODE = (1, 2, 4)
_SETTING_CHANCES = (0.25, 0.5, 0.75, 1.0)
"""A trial draws one of them for all its settings, because some work needs several small thresholds."""
CRASH_SETTINGS_CHANCE = 3 / 4
"""How often a trial that aims at lost writes has the settings that add most work to the disks."""
_ATTEMPTS = 6
"""How often a seed draws in each of its three rounds (`draw_in_space`)."""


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


def draw_in_space(
    space: TrialSpace,
    seed: int,
    settings: Settings,
    experience: TrialStatistics | None = None,
    draw_plan: Callable[[PlanSampler], DrawnPlan] = PlanSampler.draw,
) -> Trial:
    """Draw all that `space` leaves open. Raises PlanError if no runnable trial fits the user's options.

    Some settings promise nothing, or nothing after a power cut. If the first round finds no others, kills
    take the place of power cuts, and any promise will do. The last round also draws any other plan.
    """
    random, experience, plain = (
        Random(f"{seed}/hunt"),
        experience or TrialStatistics(),
        space.copy_without_power_cuts(),
    )
    rounds = (
        (space, draw_plan, settings == "some"),
        (plain, draw_plan, False),
        (plain, PlanSampler.draw, False),
    )
    for (usable, draw_faults, needs_promise), _ in product(rounds, range(_ATTEMPTS)):
        draw = _TrialDraw(usable, experience, random, draw_faults)
        drawn = draw.draw_options(settings)
        entry, options = build_trial(fill_in_options(space.given, **drawn), draw.workload_name, seed)
        if entry.state != "planned":
            continue
        test = assembly.build_test(resolve.build_test_record(options, entry.workload, entry.nemesis))
        if longer := draw.make_room_for_long_fault(test):
            entry, options = build_trial(fill_in_options(space.given, **drawn | longer), entry.workload, seed)
        entry.plan_names = [*draw.drawn.names]
        is_unpromised = needs_promise and test.promise is not None and not test.promise.given
        if not (is_unpromised or (entry.plan_names and has_unsupported_power_cuts(read_plan(entry), test))):
            return Trial(entry, options)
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
            self._nodes = space.largest
        if self.drawn.names and spares.is_resizing(self._plan):
            self._nodes = space.size_before_growth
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
        wants_skew = space.allows_constant_skew and not self._workload.needs_true_clocks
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
        random, experience = self._random, self._experience
        if space.highest_speed > 1 and experience.may_speed_up:
            real_rate = given.rate or rate or Workload.rate
            drawn["speed"] = speed.draw_speed(space.highest_speed, experience.slowdowns, real_rate, random)
        # An anomaly could pass for an allowed stale read.
        modes = [
            one for one in space.read_modes.get(self.workload_name, ()) if one != "stale" or not self._aim
        ]
        return drawn | {"reads": random.choice((None, *modes))}

    def make_room_for_long_fault(self, test: Test) -> dict[str, Any] | None:
        """Return the options of a timing under which a fault outlasts the workload's bound, or else None.

        A workload that needs more than the usual time tests little without such a fault, and always gets one.
        Any other also finds bugs under brief faults.
        """
        workload, given, plan = self._workload, self._given, self._plan
        is_fixed = given.interval or given.fault_duration or not (self.drawn.names or plan.has_only_options)
        may_be_brief = not plan.mixture and workload.time_limit <= Workload.time_limit
        is_brief = may_be_brief and (self._aim or self._random.getrandbits(1))
        if (
            is_fixed
            or is_brief
            or plan.is_empty
            or not workload.long_fault_seconds(test.system, test.options)
        ):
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
        is_resizing = spares.is_resizing(self._plan)
        # Each of these needs outweighs the later ones.
        fits = {
            name: (
                not is_resizing or get_profile(known[name]).follows_members,
                self._aim in known[name].detects,
                self._load != "backlog" or known[name].writes_steadily,
                name not in self._experience.workloads,
            )
            for name in known
        }
        labels, weigh = list_fault_labels(self._plan), self._experience.compute_workload_weight
        weights = {
            name: self._space.shares[name] * weigh(name, labels) / known[name].time_limit
            for name in known
            if fits[name] == max(fits.values())
        }
        has_moment = bool(self._plan.places)
        return self._experience.draw_underused_choice(weights, self._random, has_moment=has_moment)

    def _draw_time_limit(self) -> float:
        own, intervals = self._workload.time_limit, self.drawn.intervals
        needed = max(
            own * (own > Workload.time_limit),  # such a workload measures something slow
            TURNS_MIN * max(intervals),
        )
        if self._is_high and not self._space.is_described:
            return max(needed, HIGH_LOAD_SECONDS)
        extended = min(self.drawn.row.turns * intervals[0], _EXTENDED_SECONDS_MAX)
        return max(
            needed, TIME_LIMIT_SECONDS, extended, find_needed_seconds(self._experience, self.workload_name)
        )

    def _draw_load(self, seconds: float) -> tuple[int, float | None]:
        """Return the number of clients, and the rate unless the run chooses it."""
        workload, random = self._workload, self._random
        # A trial that is long because of its faults needs no more operations than a short one.
        stretch = max(1, seconds / TIME_LIMIT_SECONDS * (workload.time_limit <= Workload.time_limit))
        high = random.choice(_HIGH_FACTORS), random.choice(_HIGH_FACTORS)
        usual = (
            random.choice(_CLIENTS_PER_NODE),
            max(min(_RATES) / 2, round(random.choice(_RATES) / stretch, 2)),
        )
        least = {"busy": (max(_CLIENTS_PER_NODE), max(_RATES)), "backlog": (max(_HIGH_FACTORS),) * 2}
        # To show a stale read, every node needs a reader and a writer, with requests in flight.
        for_reads = 2 * ("stale read" in workload.detects), self._aim == "stale read"
        needs = high if self._is_high else usual, least.get(self._load, usual), for_reads
        clients, factor = map(max, *needs)
        rate = min(workload.rate * factor, max(RATE_MAX, workload.rate))
        if declared := self._space.rates:
            rate = max(declared) if factor > 1 else random.choice(declared)
        size = (self._nodes or self._given.nodes or 5) * self._given.datacenters
        return max(2, size * int(clients)), self._limit_rate(rate) if self._space.is_described else rate

    def _limit_rate(self, rate: float) -> float | None:
        """Return what a system file can take of a drawn rate, or None if the run should choose its own."""
        load = self._experience.loads.get(self.workload_name)
        if load and (self._is_high or self._load == "backlog"):  # more would give only timeouts
            return min(rate, load.capacity)
        room = load and UTILIZATION * load.capacity
        return min(rate, room) if room and room >= self._workload.rate else None

    def _draw_settings(self, settings: Settings) -> Iterator[str]:
        random, nemesis = self._random, format_plan(self._plan)
        chance = {"none": 0.0, "all": 1.0, "some": random.choice(_SETTING_CHANCES)}[settings]
        is_aimed = (
            settings == "some" and self._aim == "lost write" and random.random() < CRASH_SETTINGS_CHANCE
        )
        preferred = self._space.crash_settings if is_aimed else {}
        for name, values in self._space.settings.items():
            if name in preferred or random.random() < (min(_SETTING_CHANCES) if preferred else chance):
                words = [f"--setting={name}={value}" for value in preferred.get(name, values)]
                word = self._experience.draw_untried_setting(words, self.workload_name, nemesis, random)
                if random.random() < self._experience.compute_setting_weight(word, self.workload_name):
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
        "moment": plan.moment and format_place(plan.moment),
        "interval": plan.interval and _shorten(plan.interval),
        "fault_duration": plan.interval and float(f"{plan.duration:.3g}"),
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
