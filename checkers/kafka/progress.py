"""The requirement that a consumer group catches up on every log after the last heal.

A poll succeeds without messages even if no broker runs, so the outcomes of operations do not show this.
Messages are compared by value, because a log that was truncated uses its offsets again.

A group that stays stuck on a log for 70 s makes the outcome `no liveness`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.checkers._common.values import make_hashable
from splitbrain.checkers.evidence.requirement import Collector, Finding, ObservedRun, Progress, Requirement
from splitbrain.harness.history import Op
from splitbrain.harness.support.terminal import pluralize

_POLLS_PER_MEMBER = 20
"""Only one member has a log. After this many polls for each, it has almost certainly had its turn."""


@dataclass(frozen=True)
class GroupCatchesUp(Requirement):
    """The requirement that the group consumes, from each log, a message that was sent after the last heal."""

    keys: Sequence[str]
    members: int
    grace_seconds: float = 0.0

    def create_collector(self, progress: Progress) -> Collector:
        return _Group(self.keys)

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        if run.heal_ns is None:  # `OperationsRecover` reports that
            return
        group, bound = _Group(self.keys), run.recovery_seconds + self.grace_seconds
        for began_ns, op in run.iter_completed():
            group.record(op, is_recent=began_ns >= run.heal_ns)
        for key, log in group.logs.items():
            since_ns = max(run.heal_ns, log.waiting.time if log.waiting else 0)
            polls = [time for time in group.poll_times if time > since_ns]
            if log.waiting and len(polls) >= _POLLS_PER_MEMBER * self.members:
                seconds = (polls[-1] - since_ns) / 1e9
                if seconds > bound:
                    sentence = (
                        f"The group consumed no new message of log {key} "
                        f"in {pluralize(len(polls), 'poll')} and "
                        f"{seconds:.1f} s{run.after_heal} ({run.describe_bound(self.grace_seconds)})."
                    )
                    yield Finding("unrecovered", "not-recovered", sentence, True, log.waiting)
                    return
        for key, log in group.logs.items():
            if not log.has_caught_up:
                sentence = (
                    f"The group consumed none of the {len(log.recent):,} messages sent to log {key}"
                    if log.recent
                    else f"No send to log {key} succeeded"
                )
                yield Finding("missing", "recovery", f"{sentence}{run.after_heal}.", needs_recovery=True)
                return
        yield Finding("tested", "recovery", f"The group caught up on every log{run.after_heal}.")


@dataclass(slots=True)
class _Log:
    consumed: set[Any] = field(default_factory=set)
    recent: set[Any] = field(default_factory=set)
    """The messages that were sent after the last heal."""
    waiting: Op | None = None
    """The first send of an unconsumed message since the group last made progress."""

    @property
    def has_caught_up(self) -> bool:
        return not self.recent.isdisjoint(self.consumed)


class _Group:
    """What the committed operations show of the group's progress."""

    def __init__(self, keys: Sequence[str]) -> None:
        self.logs = {key: _Log() for key in keys}
        self.poll_times: list[int] = []

    def record(self, completion: Op, is_recent: bool = True) -> None:
        if completion.f in ("poll", "txn"):
            self.poll_times.append(completion.time)
        is_done = completion.type == "ok" and completion.f in ("send", "poll", "txn")
        for step in completion.value if is_done and completion.value[-1][0] != "abort" else ():
            if step[0] == "poll":
                for key, log in self.logs.items():
                    if new := {make_hashable(one) for _, one in step[1].get(key, ())} - log.consumed:
                        log.consumed |= new
                        log.waiting = None
                continue
            log, message = self.logs[step[1]], step[2][1]
            if is_recent:
                log.recent.add(message)
            if log.waiting is None and message not in log.consumed:
                log.waiting = completion

    def is_complete(self) -> bool:
        return all(log.has_caught_up for log in self.logs.values())
