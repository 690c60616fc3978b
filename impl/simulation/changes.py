"""Remembers which lines have changed the state of Raft and gossip cores.

An invariant across servers is noticed long after the step that has broken it, and often on another server.
The last changes of the state that it is about lead back to that step.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import count, islice
from typing import Any, NamedTuple, TypeVar, cast

from splitbrain.impl.gossip import Gossip
from splitbrain.impl.raft import Entry, Raft
from splitbrain.impl.raft.progress import Progress
from splitbrain.impl.simulation.places import Line, Violation, is_agents_code, iter_frames
from splitbrain.impl.simulation.shell.hooks import observe_before

Core = TypeVar("Core", Raft, Gossip)

_CHANGES_MAX = 20_000
_CALLERS = 3
"""The lines that a change remembers. The innermost is often a helper that many handlers share."""
_FIELDS = ("role", "term", "vote", "commit_index", "configuration")
_ELECTION = ("role", "vote")
_REPLICATION = ("commit_index", "match_index", "log")
_STATE_OF_RULES: Mapping[str, Sequence[str]] = {
    "Election Safety": _ELECTION,
    "Election Quorum": _ELECTION,
    "One Vote": ("vote", "term"),
    "Stable Vote": ("vote", "term"),
    "Answered Terms Stay": ("term",),
    "Leader Append-Only": ("log",),
    "Log Matching": ("log",),
    "Leader Completeness": (*_ELECTION, "commit_index"),
    "State Machine Safety": _REPLICATION,
    "Acknowledged Entries Stay": ("match_index", "log"),
    "Monotonic Commit": ("commit_index",),
    "Commit Quorum": ("commit_index", "match_index"),
    "Leaders Commit": ("commit_index", "match_index"),
    "Followers Catch Up": _REPLICATION,
    "Commits Are Applied": ("commit_index",),
    "Latest Configuration": ("configuration", "log"),
    "Leader Lease": (*_ELECTION, "lease_ns"),
    "Lease Quorum": ("role", "lease_ns"),
    "Lease Reads": ("role", "commit_index"),
    "Linearizable Read": ("role", "commit_index"),
    "Read Quorum": ("role", "commit_index"),
    "Isolated Leaders Step Down": ("role", "lease_ns"),
    "Followers Campaign": ("role", "term"),
    "Proposals End": ("role", "term"),
    "Duties Follow Leadership": ("role",),
}
"""The state of the Raft core that each rule is about. A rule of gossip is about the updates."""


class _Change(NamedTuple):
    number: int
    at: float
    server: str
    state: str
    """The field, "log" or "updates"."""
    value: Any
    text: str
    """A template for `value`."""
    lines: Sequence[Line]


class ChangeLog:
    """The latest changes of the cores of one cluster. `now` returns the simulated time, if that is known."""

    def __init__(self, now: Callable[[], float] | None) -> None:
        self._has_clock = now is not None
        self._now = now or (lambda: 0.0)
        self._numbers = count()
        self._changes: deque[_Change] = deque(maxlen=_CHANGES_MAX)

    def record(self, server: str, state: str, text: str, value: Any) -> None:
        frames = (frame for frame in iter_frames() if is_agents_code(frame.f_code))
        lines = [Line(frame.f_code, frame.f_lineno) for frame in islice(frames, _CALLERS)]
        self._changes.append(_Change(next(self._numbers), self._now(), server, state, value, text, lines))

    def instrument(self, core: type[Core]) -> type[Core]:
        """Return a subclass of a Raft or gossip class that records its changes here."""
        mixin = _RecordingRaft if issubclass(core, Raft) else _RecordingGossip
        return cast(type[Core], type(core.__name__, (mixin, core), {"_change_log": self}))

    def describe_causes(self, violation: Violation, servers: Sequence[str]) -> list[dict[str, Any]]:
        """Return the last change of each state that the rule is about on these servers, the latest first.

        If several servers have taken the same path through the code, the last one stands for all.
        """
        states = _STATE_OF_RULES.get(violation.name, ("updates",) if _is_about_gossip(violation) else ())
        index = getattr(violation, "index", None)
        last: dict[tuple[str, str], _Change] = {}
        for change in self._iter_concerned(states, servers):
            known = last.get((change.server, change.state))
            # The commit of the entry in question says more than any later one.
            if known is None or index is None or known.state != "commit_index" or known.value < index:
                last[change.server, change.state] = change
        by_lines = {(one.state, *one.lines): one for one in sorted(last.values(), key=lambda one: one.number)}
        latest_first = sorted(by_lines.values(), key=lambda one: -one.number)
        return [self._describe(change) for change in latest_first]

    def _iter_concerned(self, states: Sequence[str], servers: Sequence[str]) -> Iterator[_Change]:
        for change in self._changes:
            is_vote_for_them = change.state == "vote" and change.value in servers
            if change.state in states and (change.server in servers or is_vote_for_them) and change.lines:
                yield change

    def _describe(self, change: _Change) -> dict[str, Any]:
        return {
            "seconds_before": round(self._now() - change.at, 3) if self._has_clock else None,
            "node": change.server,
            "text": change.text.format(change.value),
            "stack": [line.describe() for line in change.lines],
        }


def _is_about_gossip(violation: Violation) -> bool:
    return hasattr(violation, "member") or any(
        "gossip" in line.describe()["file"] for line in violation.stack
    )


class _RecordedField:
    """A descriptor that records assignments. Without `__get__`, a read finds the instance's own value."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._text = f"set {name} to {{0.value}}" if name == "role" else f"set {name} to {{}}"

    def __set__(self, core: _RecordingRaft, value: Any) -> None:
        if vars(core).get(self._name, value) != value:
            core._change_log.record(core.id, self._name, self._text, value)
        vars(core)[self._name] = value


class _RecordingRaft(Raft):
    _change_log: ChangeLog

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        record = partial(self._change_log.record, self.id, "log")

        def record_entries(entries: Sequence[Entry]) -> None:
            if entries:
                record("appended up to entry {0.index} of term {0.term}", entries[-1])

        observe_before(self.log, "append", lambda entry: record_entries([entry]))
        observe_before(self.log, "extend", record_entries)
        observe_before(self.log, "truncate", partial(record, "dropped its entries from {} on"))
        observe_before(self.log, "reset_to_snapshot", lambda index, *_: record("loaded snapshot {}", index))
        self._recording_progress = _make_recording_progress(self._change_log, self.id)

    def _rebuild_follower_progress(self) -> None:
        super()._rebuild_follower_progress()
        for progress in self.progress.values():
            progress.__class__ = self._recording_progress


for _field in _FIELDS:
    setattr(_RecordingRaft, _field, _RecordedField(_field))


def _make_recording_progress(log: ChangeLog, leader: str) -> type[Progress]:
    def make_property(name: str, text: str) -> property:
        slot = getattr(Progress, name)

        def assign(progress: Progress, value: int) -> None:
            if slot.__get__(progress) != value:
                log.record(leader, name, text, (progress.id, value))
            slot.__set__(progress, value)

        return property(slot.__get__, assign)

    members = {
        "__slots__": (),
        "match_index": make_property("match_index", "set match_index of {0[0]} to {0[1]}"),
        "lease_ns": make_property("lease_ns", "extended the lease that {0[0]} grants"),
    }
    return type(Progress.__name__, (Progress,), members)


class _RecordingGossip(Gossip):
    _change_log: ChangeLog

    def _broadcast(self, update: Any) -> None:
        text = f"spread {type(update).__name__} about {{0.node}} at incarnation {{0.incarnation}}"
        self._change_log.record(self.name, "updates", text, update)
        super()._broadcast(update)
