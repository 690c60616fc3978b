"""Chooses what follows the recovery from an image. `harness.run.continuation` performs it.

Rules
-----
1. The workload's generator goes on from the crash. If it cannot be restored, the recorded run's next
   operations stand in for it, unless they may have depended on responses.
2. A later write can cover a loss, so the latest keys are read first. Where only the final operations can read
   them, and the workload does not show each lost write, some images go to those at once.
3. Some images repeat maintenance operations of the recorded run. One that the crash has interrupted is always
   repeated, as an operator would do. It comes last, when its leftovers differ most from the data.
4. The choices depend only on the point, so that its repeats and reductions make the same ones.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import islice
from operator import eq
from random import Random
from typing import Any

import msgspec

from splitbrain.harness import generator as gen
from splitbrain.harness.crash_images.draws import (
    Draw,
    DrawLog,
    LoggedGenerator,
    cut_draws,
    restore_generator,
)
from splitbrain.harness.crash_images.history import (
    Maintenance,
    checks_timeouts,
    list_first_reads,
    list_interrupted_maintenance,
)
from splitbrain.harness.faults.kinds import MAINTENANCE
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.generator import Operation
from splitbrain.harness.history import History, Op
from splitbrain.harness.test import Test

_UPCOMING_MAX = 200
_MAINTENANCE_SHARE = 0.25
_MAINTENANCE_MAX = 2
_ONLY_READS_SHARE = 1 / 3


class Life(msgspec.Struct, frozen=True, kw_only=True):
    """What an image stores about the time after its recovery."""

    draws: Sequence[Draw] = ()
    upcoming: Sequence[tuple[int, str, Any, int | str | None]] = ()
    """The thread, function, value and key of the recorded run's next operations."""
    maintenance: Sequence[Maintenance] = ()
    earlier: Sequence[Maintenance] = ()
    """For a second crash, the maintenance after the first."""


def choose_life(
    test: Test, history: History, log: DrawLog, time_ns: int, *, is_control: bool, like: Life | None = None
) -> Life | None:
    """Return the life after a crash at this time, or None if the final operations follow the recovery.

    A control only has to show that the workload can go on. `like` is the life of a failure to repeat.
    """
    if checks_timeouts(test) or not test.workload.continues_after_crash:
        return None
    count, random = int(history.time.searchsorted(time_ns, "right")), Random(time_ns)
    interrupted, performed = list_interrupted_maintenance(history, time_ns), _list_maintenance(test, history)
    is_drawn = like is None and not is_control
    may_skip = is_drawn and not interrupted and random.random() < _ONLY_READS_SHARE
    if may_skip and _may_cover_loss(test, history.ops[:count]):
        return None
    others = [work for name, work in performed.items() if all(name != own.name for own in interrupted)]
    if like is not None:
        others = [work for work in like.maintenance if any(work.name == other.name for other in others)]
    elif is_drawn and (interrupted or random.random() < _MAINTENANCE_SHARE):
        others = random.sample(others, min(len(others), _MAINTENANCE_MAX))
    else:
        others = []
    draws = cut_draws(log.draws, count)
    upcoming = islice(_iter_invocations(history, log.draws[len(draws) :]), _UPCOMING_MAX)
    return Life(
        draws=draws,
        upcoming=[(int(op.process) % test.concurrency, op.f, op.value, op.key) for op in upcoming]
        if log.is_plain
        else [],
        maintenance=[*others, *interrupted],
    )


def build_generator(test: Test, events: Sequence[Op], life: Life) -> tuple[LoggedGenerator, Sequence[Op]]:
    """Return the clients' operations after the crash, and the history that they continue."""
    if (restored := restore_generator(test, events, life.draws)) is not None:
        return restored
    operations = (gen.on_threads(partial(eq, call[0]), Operation(*call[1:])) for call in life.upcoming)
    return DrawLog([*life.draws]).follow(gen.phases(*operations)), events


def _list_maintenance(test: Test, history: History) -> dict[str, Maintenance]:
    """Return each operation that the run has performed, with the most nodes that it had at once."""
    records = [fault.record for fault in list_injected_faults(history) if fault.kind == MAINTENANCE.name]
    return {
        record.subject: Maintenance(record.subject, record.nodes)
        for record in sorted(records, key=lambda record: len(record.nodes or ()))
        if record.nodes and record.has_taken_effect
        if record.subject not in test.system.shrinking_operations
    }


def _may_cover_loss(test: Test, events: Sequence[Op]) -> bool:
    if "lost write" in test.workload.detects or list_first_reads(test, events):
        return False
    return test.workload.final_generator(test) is not None


def _iter_invocations(history: History, draws: Sequence[Draw]) -> Iterator[Op]:
    events = (history.ops[draw.event] for draw in draws if draw.event is not None)
    return (event for event in events if event.type == "invoke")
