"""Repeats faults that missed.

A fault that finds every node down waits until another fault's stop has started some nodes
(`RetryingFaultSchedule`). A kind of fault that has had no effect by the end of the main phase is injected
again, alone, on the healed cluster (`build_package_with_fallback_schedules`; `harness.run.phases` decides
when).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random

import msgspec

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.operations import FaultOperation, is_fault_operation, is_fault_start
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Step, nanoseconds
from splitbrain.harness.generator.core import GeneratorWrapper, fill_in_process_and_time
from splitbrain.harness.history import Op
from splitbrain.harness.test import FallbackFaults, Package
from splitbrain.nemesis.schedule import (
    DurationPreservingSchedule,
    FaultTiming,
    PostponedSchedule,
    compute_delayed_step,
    compute_min_seconds_per_fault,
)

BOOT_SECONDS = 0.5
"""How long a fault waits after nodes were started, so that it hits a process that has begun to work."""

SPARE_TURN_SECONDS = 4.0
"""The length of a spare fault and the quiet after it, unless the system needs longer."""


class RetryingFaultSchedule(GeneratorWrapper, frozen=True):
    """A wrapper around a fault schedule that retries a fault which missed because no node was running.

    After such a miss, the schedule pauses until a node has been restarted. The fault is then repeated, and
    the schedule continues.
    """

    late: int = 0
    """Nanoseconds by which the rest of the schedule is postponed."""
    order: Operation | None = None
    """The latest start that was ordered."""
    missed: bool = False
    """Whether `order` found no running node."""
    due: int | None = None
    """When to repeat `order`; None while no node has been started."""

    def op(self, context: Context) -> Step:
        if not self.missed:
            step = compute_delayed_step(self.source, context, self.late)
            if not isinstance(step, tuple):
                return step
            operation, source = step
            order = operation if is_fault_start(operation.f) else self.order
            return operation, msgspec.structs.replace(self, source=source, order=order)
        assert self.order is not None and self.order.time is not None
        again = (
            PENDING
            if self.due is None
            else fill_in_process_and_time(msgspec.structs.replace(self.order, time=self.due), context)
        )
        if not isinstance(again, Operation):
            return PENDING
        assert again.time is not None
        return again, RetryingFaultSchedule(self.source, self.late + again.time - self.order.time, again)

    def update(self, context: Context, event: Op) -> Generator:
        updated = GeneratorWrapper.update(self, context, event)
        assert isinstance(updated, RetryingFaultSchedule)
        if self.order is None or not is_fault_operation(event.f):
            return updated
        done = FaultOperation.decode(event, event)
        if event.f == self.order.f and done.record.all_down:
            return msgspec.structs.replace(updated, missed=True)
        if self.missed and self.due is None and _has_started_any_node(done):
            return msgspec.structs.replace(updated, due=event.time + nanoseconds(BOOT_SECONDS))
        return updated


def _has_started_any_node(done: FaultOperation) -> bool:
    """Return whether this completed nemesis operation started or restarted any node."""
    return bool(
        done.record.restarted or (done.is_stop and done.kind.stop_starts != "none" and done.record.nodes)
    )


def build_package_with_fallback_schedules(
    make: Callable[[FaultTiming, Random], Package], timing: FaultTiming, stream: str
) -> Package:
    """Call `make` to build a package (a nemesis and its schedule), and add ways to repeat faults that miss.

    - The package's field `spare` gets short fallback schedules. The run uses one if a kind of fault had no
      effect during the main phase.
    - Unless `timing.alone` is set, a fault that finds no running node is retried (`RetryingFaultSchedule`).

    If `timing.duration` is set, a fault that starts late also keeps its length
    (`DurationPreservingSchedule`). The string `stream` seeds the random choices.
    """
    package = make(timing, Random(stream))
    if timing.duration and isinstance(package.generator, list):
        package = replace(package, generator=DurationPreservingSchedule(gen.to_generator(package.generator)))
    seconds = 2.25 * max(
        SPARE_TURN_SECONDS, compute_min_seconds_per_fault(timing.fault_seconds)
    )  # a lead-in and two turns
    spare = FaultTiming(
        seconds,
        timing.fault_seconds,
        targets=timing.targets,
        alone=timing.alone,
        nodes=timing.nodes,
        roles=timing.roles,
    )
    if timing.duration:
        seconds = 2.25 * max(SPARE_TURN_SECONDS, compute_min_seconds_per_fault(timing.duration))
        spare = replace(spare, time_limit=seconds, interval=timing.interval, duration=timing.duration)

    def draw_fallback_schedule(attempt: int, begin_ns: int) -> Generator:
        return PostponedSchedule(
            gen.to_generator(make(spare, Random(f"{stream}/{attempt}")).generator), begin_ns
        )

    return replace(
        package,
        generator=package.generator
        if timing.alone
        else RetryingFaultSchedule(gen.to_generator(package.generator)),
        spare=dict.fromkeys(package.kinds, FallbackFaults(draw_fallback_schedule, seconds)),
    )
