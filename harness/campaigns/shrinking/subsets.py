"""Builds the reruns of a failed run that have only some of its faults, for each kind of world."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from msgspec.structs import replace

from splitbrain.harness.campaigns.shrinking import candidates, reruns
from splitbrain.harness.campaigns.shrinking.idle_faults import is_dropped, remove_idle_faults
from splitbrain.harness.campaigns.shrinking.narrowing import (
    Suspect,
    Suspects,
    list_first_guesses,
    rank_suspects,
)
from splitbrain.harness.faults.kinds.traps import TrapRecord
from splitbrain.harness.faults.operations import is_fault_start
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.scenarios.fault_script import RecordedStep, ScriptStep, round_seconds
from splitbrain.harness.scenarios.scenario import Fault, Scenario
from splitbrain.harness.store.night import RERUNS

_MAIN_SECONDS_MIN = 8.0
"""The shortest main phase of a script, unless the failed run's was shorter."""
_REST_SECONDS_MIN, _REST_SECONDS_MAX = 0.5, 4.0
"""The bounds of the time without faults that takes the place of those that are left out."""


@dataclass(frozen=True, slots=True)
class Rerun:
    """One way to repeat a failure, as a `harness.confirmation.Candidate`."""

    faults: Suspects = field(compare=False)
    scenario: Scenario | None
    """None if the run is repeated from its seed."""
    attempt: int = 0
    """Tells equal reruns apart."""
    attempts_max: int = field(default=1, compare=False)
    idle: frozenset[str] = field(default=frozenset(), compare=False)
    """The names of the faults that it no longer waits for, because an earlier rerun has missed them."""


class RerunBuilder(Protocol):
    """A source of reruns for one failure."""

    suspects: Suspects

    def list_first_reruns(self) -> list[Rerun]:
        """Return the reruns to try until one fails."""
        ...

    def build_rerun(self, kept: Suspects, failed: Rerun | None = None) -> Rerun:
        """Return a rerun with only the faults `kept`, which are some of those of the rerun `failed`."""
        ...


class ScriptBuilder:
    """A `RerunBuilder` for real processes. Its reruns are fault scripts, which loop."""

    def __init__(
        self, base: Scenario, recorded: Sequence[RecordedStep], failure: FailureRecord, hit_at: float | None
    ) -> None:
        """`base` and `recorded` come from `extract_script`, and `hit_at` is as in `rank_suspects`."""
        self._base, self._recorded, self._failure = base, recorded, failure
        background = [
            Suspect(~position, step.fault.kind, 0.0, math.inf, is_background=True)
            for position, step in enumerate(candidates.get_script(base).background)
        ]
        self.suspects = rank_suspects([*_iter_suspects(recorded), *background], failure, hit_at)

    def list_first_reruns(self) -> list[Rerun]:
        """Return short guesses, mixed with the long scripts that give a rare failure its best chance."""
        before = tuple(one for one in self.suspects if one.began <= self._failure.seen)
        has_fault_before = any(not one.is_background for one in before)
        sets = (before, before, self.suspects) if has_fault_before else (before, self.suspects, before)
        scripts = reruns.list_rerun_scripts(self._base, self._recorded, self._failure)
        long = [*map(Rerun, sets, scripts, range(RERUNS))]
        # A failure after the heal may depend on how the main phase ended, which no longer script repeats.
        if self._recorded and self._failure.at >= self._base.time_limit:
            long[1] = Rerun(self.suspects, None)
        short = [*map(self.build_rerun, list_first_guesses(before))]
        return [*short[:2], long[0], *short[2:], *long[1:]]

    def build_rerun(self, kept: Suspects, failed: Rerun | None = None) -> Rerun:
        base, positions = self._base, {one.position for one in kept}
        steps = [one.step for one in reruns.bind_leaders_early(self._recorded, positions)]
        timed = sorted((one for one in kept if not one.is_background), key=lambda one: one.position)
        for number, one in enumerate(timed):
            if all(earlier.ended <= one.began for earlier in timed[:number]):
                rest = round_seconds(self._choose_rest_seconds(one, timed))
                steps[one.position] = replace(steps[one.position], after=rest, overlaps=False)
        steps, script = candidates.select_fault_steps(steps, positions), candidates.get_script(base)
        background = [step for position, step in enumerate(script.background) if ~position in positions]
        seconds = max(
            _MAIN_SECONDS_MIN * base.speed, math.ceil(1.5 * candidates.sum_step_delay_seconds(steps))
        )
        loaded = failed.scenario if failed and failed.scenario else base
        shorter = replace(
            loaded, script=replace(script, background=background), time_limit=min(seconds, base.time_limit)
        )
        idle = failed.idle if failed else frozenset[str]()
        return Rerun(kept, remove_idle_faults(candidates.copy_with_steps(shorter, steps), idle), idle=idle)

    def build_retry(self, missed: Rerun, idle: frozenset[str]) -> Rerun | None:
        """Return a rerun like `missed` that does not wait for its `idle` faults, unless none is left."""
        kept = tuple(
            fault
            for fault in missed.faults
            if fault.is_background or not is_dropped(self._recorded[fault.position].step, idle)
        )
        if missed.scenario is None or missed.idle or not (idle and kept):
            return None
        return Rerun(kept, remove_idle_faults(missed.scenario, idle), idle=idle)

    def _choose_rest_seconds(self, fault: Suspect, kept: Sequence[Suspect]) -> float:
        """Return the wait before a fault: as long as the system had to recover from the last one like it."""
        alike = (one for one in self.suspects if one in kept or one.kind == fault.kind)
        rest = fault.began - max((one.ended for one in alike if one.ended <= fault.began), default=0.0)
        if fault is kept[0]:  # it follows the loop's last fault, whose effect needs time to show
            rest = max(rest, _REST_SECONDS_MIN, self._failure.at - max(one.ended for one in kept))
        step = self._recorded[fault.position].step
        if step.moment:
            return step.after
        rest = min(rest, _REST_SECONDS_MAX * self._base.speed)
        # The wait before a run's only fault replaces no other fault, and may let writes outlive `loses`.
        is_alone = sum(not one.is_background for one in self.suspects) == 1
        return max(rest, fault.began) if is_alone else rest


class SimulationBuilder:
    """A `RerunBuilder` for the simulator. Its reruns keep the operations and the times of the failed run.

    They list no dropped packets or slow syncs. The simulator draws those again, by the same keys, so that
    they disappear with the fault that caused them.
    """

    def __init__(self, recorded: Scenario, failure: FailureRecord) -> None:
        left_out = recorded.left_out if failure.seen >= recorded.healed else []
        self._base, self._failure = replace(recorded, departures=[], left_out=left_out), failure
        early = [
            Suspect(~one.position, one.kind, 0.0, 0.0, is_background=True)
            for one in _iter_suspects(_convert_to_steps(recorded.startup))
        ]
        self.suspects = rank_suspects([*_iter_suspects(_convert_to_steps(recorded.faults)), *early], failure)

    def list_first_reruns(self) -> list[Rerun]:
        """Return the run without the faults after its failure, which can hardly pass, and then its seed."""
        before = tuple(one for one in self.suspects if one.began <= self._failure.seen)
        return [self.build_rerun(before), Rerun(self.suspects, None)]

    def build_rerun(self, kept: Suspects, failed: Rerun | None = None) -> Rerun:
        faults = _select_faults(self._base.faults, {one.position for one in kept})
        startup = _select_faults(self._base.startup, {~one.position for one in kept})
        return Rerun(kept, replace(self._base, faults=faults, startup=startup))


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
            yield Suspect(position, fault.kind, one.at, ended, action or "")
