"""Builds the candidates of a search: the reruns of a failed run that have only some of its faults."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from hashlib import blake2b
from itertools import accumulate
from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.harness.campaigns.shrinking import reruns
from splitbrain.harness.campaigns.shrinking.idle_faults import is_dropped, name_step, remove_idle_faults
from splitbrain.harness.campaigns.shrinking.script_runs import ScriptExperiment
from splitbrain.harness.campaigns.shrinking.steps import (
    copy_with_steps,
    get_script,
    select_fault_steps,
    sum_step_delay_seconds,
)
from splitbrain.harness.campaigns.shrinking.suspects import (
    Suspect,
    Suspects,
    list_first_guesses,
    list_subsets,
    rank_suspects,
)
from splitbrain.harness.execution.pool import Rerunnable
from splitbrain.harness.faults.kinds.traps import TrapRecord
from splitbrain.harness.faults.operations import is_fault_start
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.scenarios.fault_script import RecordedStep, ScriptStep, round_seconds
from splitbrain.harness.scenarios.scenario import BrokenScenario, Fault, Scenario, validate

_MAIN_SECONDS_MIN = 8.0
"""The shortest main phase of a script, unless the failed run's was shorter."""
DENSE_SECONDS_MIN, _DENSE_SECONDS_MAX = 12.0, 24.0
"""The bounds of a dense script's main phase. Two runs of it fit into a replay."""
_REST_SECONDS_MIN, _REST_SECONDS_MAX = 0.5, 4.0
"""The bounds of the time without faults that takes the place of those that are left out."""


@dataclass(frozen=True, eq=False)
class Candidate:
    """One way to rerun a failure with some of its faults."""

    experiment: Rerunnable | None
    """None if the run is repeated from its seed."""
    faults: Suspects
    seconds: float
    """The real time that its main phase takes."""
    build: Callable[[Suspects], Candidate | None] = lambda kept: None
    """Returns the failed run's candidate with only some faults, and this one's load, if that can run."""
    idle: frozenset[str] = frozenset()
    """The names of the faults that it no longer waits for, because an earlier rerun has missed them."""
    attempts_max: int | None = None
    """How often it is tried, if not as often as the budget says."""

    @cached_property
    def key(self) -> bytes:
        """Candidates with the same key share their attempts."""
        return blake2b(msgspec.json.encode(self.experiment and self.experiment.spec)).digest()

    @cached_property
    def kinds(self) -> tuple[str, ...]:
        return tuple(sorted(fault.kind for fault in self.faults))

    @property
    def scenario(self) -> Scenario:
        assert isinstance(self.experiment, ScriptExperiment)
        return self.experiment.spec

    def select(self, kept: Suspects) -> Candidate | None:
        """Return a candidate like this one with only some of its `faults`, if that can run."""
        smaller = self.build(kept)
        return smaller.trim(self.idle) if smaller and self.idle else smaller

    def list_smaller(self) -> list[Candidate]:
        """Return the candidates with some of its faults, the most promising first."""
        return [*filter(None, map(self.select, list_subsets(self.faults)))]

    def rebind(self, builder: Builder) -> Candidate:
        """Return the same rerun as a candidate for another failure of its run, which `builder` is for."""
        ranked = tuple(fault for fault in builder.suspects if fault in self.faults)
        build = partial(builder.select, like=self.scenario if self.experiment else None)
        return Candidate(self.experiment, ranked, self.seconds, build, self.idle, self.attempts_max)

    def trim(self, idle: frozenset[str]) -> Candidate | None:
        """Return the candidate without the faults that did not fire, if it has a script that permits that."""
        if not idle or not is_valid(rest := remove_idle_faults(self.scenario, idle)):
            return None
        dropped = {name_step(step) for step in get_script(self.scenario).steps if is_dropped(step, idle)}
        faults = tuple(fault for fault in self.faults if not (fault.names and fault.names <= dropped))
        return Candidate(ScriptExperiment(rest), faults, self.seconds, self.build, self.idle | idle)


def is_valid(scenario: Scenario) -> bool:
    try:
        validate(scenario, Path())
    except BrokenScenario:
        return False
    return True


class ScriptBuilder:
    """The source of a failure's candidates on real processes. They are fault scripts, which loop."""

    def __init__(
        self,
        base: Scenario,
        recorded: Sequence[RecordedStep],
        failure: FailureRecord,
        hit_at: float | None = None,
        is_dense: bool = False,
    ) -> None:
        """`base` and `recorded` come from `extract_script`, and `hit_at` is as in `rank_suspects`.

        A dense script has more rounds, for a rare failure. No rest takes the place of the faults left out.
        """
        self._is_dense = is_dense
        self._base, self._recorded, self._failure = base, recorded, failure
        background = [
            Suspect(~position, step.fault.kind, 0.0, math.inf, is_background=True)
            for position, step in enumerate(get_script(base).background)
        ]
        self.suspects = rank_suspects([*_iter_suspects(recorded), *background], failure, hit_at)
        self.before_failure = tuple(one for one in self.suspects if one.began <= failure.seen)

    def list_first(self) -> list[Candidate]:
        """Return short guesses, mixed with the long scripts that give a rare failure its best chance."""
        before = self.before_failure
        has_fault_before = any(not one.is_background for one in before)
        sets = (before, before, self.suspects) if has_fault_before else (before, self.suspects, before)
        scripts = reruns.list_rerun_scripts(self._base, self._recorded, self._failure)
        long = [*map(self.adopt, scripts, sets)]
        # A failure after the heal may depend on how the main phase ended, which no longer script repeats.
        if self._recorded and self._failure.at >= self._base.time_limit:
            long[1] = Candidate(None, self.suspects, self._base.wall_clock_seconds, self.select)
        short = [*map(self.select, list_first_guesses(before))]
        return [*filter(None, (*short[:2], long[0], *short[2:], *long[1:]))]

    def select(self, kept: Suspects, like: Scenario | None = None) -> Candidate | None:
        """Return the candidate with only the faults `kept`, and with the load of the script `like`."""
        return self.adopt(self.build_scenario(kept, like), kept)

    def adopt(self, script: Scenario, faults: Suspects) -> Candidate | None:
        """Return the candidate of a script that has these `faults`, unless it is invalid."""
        if not is_valid(script):
            return None
        return Candidate(
            ScriptExperiment(script), faults, script.wall_clock_seconds, partial(self.select, like=script)
        )

    def build_scenario(self, kept: Suspects, like: Scenario | None = None) -> Scenario:
        base, positions = self._base, {one.position for one in kept}
        steps = [one.step for one in reruns.bind_leaders_early(self._recorded, positions)]
        timed = sorted((one for one in kept if not one.is_background), key=lambda one: one.position)
        for number, one in enumerate(timed):
            if all(earlier.ended <= one.began for earlier in timed[:number]):
                rest = round_seconds(self._choose_rest_seconds(one, timed))
                steps[one.position] = replace(steps[one.position], after=rest, overlaps=False)
        steps, script = select_fault_steps(steps, positions), get_script(base)
        background = [step for position, step in enumerate(script.background) if ~position in positions]
        one_round = sum_step_delay_seconds(steps)
        seconds = max(_MAIN_SECONDS_MIN * base.speed, math.ceil(1.5 * one_round))
        if self._is_dense:
            seconds = min(max(DENSE_SECONDS_MIN, math.ceil(2.5 * one_round)), _DENSE_SECONDS_MAX * base.speed)
        # Without faults, nothing makes up for a shorter run.
        seconds = min(seconds, base.time_limit) if kept else base.time_limit
        shorter = replace(like or base, script=replace(script, background=background), time_limit=seconds)
        return copy_with_steps(shorter, steps)

    def _choose_rest_seconds(self, fault: Suspect, kept: Sequence[Suspect]) -> float:
        """Return the wait before a fault: as long as the system had to recover from the last one like it."""
        alike = (one for one in self.suspects if one in kept or one.kind == fault.kind)
        step = self._recorded[fault.position].step
        rest = fault.began - max((one.ended for one in alike if one.ended <= fault.began), default=0.0)
        rest = step.after if self._is_dense else rest
        if fault is kept[0]:  # it follows the loop's last fault, whose effect needs time to show
            rest = max(rest, _REST_SECONDS_MIN, self._measure_lag(kept))
        if step.moment:
            return step.after
        rest = min(rest, _REST_SECONDS_MAX * self._base.speed)
        # The wait before a run's only fault replaces no other fault, and may let writes outlive `loses`.
        is_alone = sum(not one.is_background for one in self.suspects) == 1
        return max(rest, fault.began) if is_alone else rest

    def _measure_lag(self, kept: Sequence[Suspect]) -> float:
        """Return how long the failure took to show. A dense script waits only for a prompt one."""
        last = max(one.ended for one in kept)
        is_last = all(one.began <= last for one in self.before_failure)
        is_prompt = is_last and self._failure.at < self._base.time_limit
        return self._failure.at - last if is_prompt or not self._is_dense else 0.0


def adopt_script(script: Scenario) -> Candidate | None:
    """Return the candidate of a script that was not recorded. Its last fault is the first suspect."""
    steps = get_script(script).steps
    times = [*accumulate(step.after + step.delay for step in steps)]
    end = max(times, default=0.0)
    failure = FailureRecord(symptom=get_script(script).symptom, evidence="", at=end, seen=end)
    builder = ScriptBuilder(script, [*map(RecordedStep, times, steps)], failure, is_dense=True)
    return builder.adopt(script, builder.suspects)


class SimulationBuilder:
    """The source of a failure's candidates in the simulator. They keep the failed run's operations and times.

    They list no dropped packets or slow syncs. The simulator draws those again, by the same keys, so that
    they disappear with the fault that caused them.
    """

    def __init__(self, recorded: Scenario, failure: FailureRecord) -> None:
        left_out = recorded.left_out if failure.seen >= recorded.healed else []
        self._base, self._failure = replace(recorded, departures=[], left_out=left_out), failure
        early = [
            Suspect(~one.position, one.kind, is_background=True)
            for one in _iter_suspects(_convert_to_steps(recorded.startup))
        ]
        self.suspects = rank_suspects([*_iter_suspects(_convert_to_steps(recorded.faults)), *early], failure)

    def list_first(self) -> list[Candidate]:
        """Return the run without the faults after its failure, which can hardly pass, and then its seed."""
        before = tuple(one for one in self.suspects if one.began <= self._failure.seen)
        return [self.select(before), Candidate(None, self.suspects, 0.0, self.select)]

    def select(self, kept: Suspects, like: Scenario | None = None) -> Candidate:
        """Return the candidate with only the faults `kept`. All have the same load, so `like` is ignored."""
        return Candidate(ScriptExperiment(self.build_scenario(kept)), kept, 0.0, self.select)

    def build_scenario(self, kept: Suspects) -> Scenario:
        faults = _select_faults(self._base.faults, {one.position for one in kept})
        startup = _select_faults(self._base.startup, {~one.position for one in kept})
        return replace(self._base, faults=faults, startup=startup)


Builder = ScriptBuilder | SimulationBuilder


def _convert_to_steps(faults: Sequence[Fault]) -> list[RecordedStep]:
    return [RecordedStep(one.at + one.wait, ScriptStep(0.0, one.f, one.value, key=one.key)) for one in faults]


def _select_faults(faults: Sequence[Fault], starts: set[int]) -> list[Fault]:
    """Return the starts at the positions `starts`, and the stops of their kinds."""
    kinds = {one.kind for position, one in enumerate(faults) if position in starts}
    return [
        one
        for position, one in enumerate(faults)
        if position in starts or (not is_fault_start(one.f) and one.kind in kinds)
    ]


def _iter_suspects(recorded: Sequence[RecordedStep]) -> Iterator[Suspect]:
    for position, one in enumerate(recorded):
        if is_fault_start(one.step.f):
            fault, record = one.step.fault, one.step.record
            ended = next((later.at for later in recorded[position + 1 :] if later.step.ends(fault)), math.inf)
            action = record.action if isinstance(record, TrapRecord) else None
            names = frozenset([name_step(one.step)])
            yield Suspect(position, fault.kind, one.at, ended, action or "", names=names)
