"""Reads the operations of an application, and the results of its checks, from a history."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal, NamedTuple

import msgspec

from splitbrain.checkers._common.falling_counts import Reading
from splitbrain.harness.faults.timeline import Fault, list_injected_faults
from splitbrain.harness.history import History, Op

STOP_LOAD = "stop-load"
TRICKLE = "trickle"
"""The function of an operation in overtime, or in the probe for a page limit. No check is about it."""
ON_REPLICA = "@"
"""Separates a check's name from a replica's in the key of a `check`. No check has it in its name."""
LATEST = 5
"""One of this many last operations must be listed, to show that the workers got to the end."""
_NEAR_FAULT_NS = 1_000_000_000
_EFFECT_BY_RESULT = {"declined": "fail", "partly declined": "info"}


def get_check_name(key: object) -> str:
    return str(key).partition(ON_REPLICA)[0]


def get_replica(key: object) -> str:
    """Return the replica that a `check` must go to, or "" if any node may answer."""
    return str(key).partition(ON_REPLICA)[2]


def format_count(items: Sequence[object], noun: str) -> str:
    return f"1 {noun}" if len(items) == 1 else f"{len(items):,} {noun}s"


class Query(msgspec.Struct, frozen=True, omit_defaults=True):
    """The argument of a `check`. It has all that the checker needs, because a run does not store its file."""

    expect: Literal["nothing", "exactly once", "at least once", "at most once", "any number", "growth"]
    operations: list[str]
    within: float
    checks: list[str]
    """The keys of all checks, so that one that never began is noticed."""
    writes: list[str] = []
    """The operations that should have an effect."""
    grouped: list[str] = []
    """The operations that keep getting new resources, and so are never sold out for long."""
    within_origin: str = ""
    """Where `within` comes from, such as "the default of `recovery`"."""
    phase: Literal["early", "final", "overtime"] = "final"
    """An early check comes before the recovery, and so need not hold."""
    deleting: list[str] = []
    """All operations that get the ID of an earlier one."""
    gone: list[str] = []
    """Those of them that take the ID out of this listing."""
    skew: float = 0.0
    """The seconds by which the nodes' clocks can delay work. The run has waited so much longer."""
    is_deciding: bool = False
    """Whether the run has spent `within` on a watch, so that an unchanged result is final at once."""

    def describe_within(self) -> str:
        allowance = f"plus {self.skew:g} s of clock skew" if self.skew else ""
        return ", ".join(filter(None, (f"{self.within:g} s", self.within_origin, allowance)))


class Result(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of a `check`."""

    ids: list[list[int]]
    """The IDs in each row, sorted. Rows without one are kept only if the check must return nothing."""
    examples: list[str] = []
    """The first rows of a check that must return nothing."""
    size: int = 0
    """The number of a listing's rows, including those that `ids` leaves out."""
    count: int | float | None = None
    """The number that a check with `grows` returned."""
    overdue: list[int] = []
    """The acknowledged IDs of the set-up that were not listed within the bound, before any fault."""

    @property
    def rows(self) -> int:
        return max(self.size, len(self.ids))

    def collect_ids(self) -> set[int]:
        return set[int]().union(*self.ids)

    def is_same(self, other: Result) -> bool:
        """Return whether no progress shows. Rows without IDs, such as a backlog's length, have only text."""
        is_text_same = any(self.ids) or self.examples == other.examples
        return (self.ids, self.count) == (other.ids, other.count) and is_text_same


class Poll(NamedTuple):
    """A successful `check`."""

    invoke: Op
    completion: Op
    query: Query
    result: Result

    @property
    def name(self) -> str:
        return get_check_name(self.invoke.key)

    @property
    def replica(self) -> str:
        return get_replica(self.invoke.key)


class Polls(msgspec.Struct, frozen=True):
    """The latest result for each key of a check, and when any result last changed."""

    latest: dict[str, Poll] = {}
    changed_ns: int = 0

    def add(self, invoke: Op, completion: Op) -> Polls:
        """Return the state after one more `check`, or after a `submit`, which may change any result."""
        if invoke.f in ("submit", STOP_LOAD, TRICKLE):
            return Polls(self.latest, completion.time)
        if completion.type != "ok":
            return self
        name, result = str(invoke.key), msgspec.convert(completion.value, Result)
        is_same = name in self.latest and self.latest[name].result.is_same(result)
        poll = Poll(invoke, completion, msgspec.convert(invoke.value, Query), result)
        return Polls(self.latest | {name: poll}, self.changed_ns if is_same else completion.time)

    def group_by_check(self) -> dict[str, list[Poll]]:
        """Return the latest results of each check: one, or one for each replica that has answered."""
        groups: dict[str, list[Poll]] = {}
        for poll in self.latest.values():
            groups.setdefault(poll.name, []).append(poll)
        return groups

    def is_final(self, name: str) -> bool:
        if (poll := self.latest.get(name)) is None:
            return False
        return poll.invoke.time >= self.changed_ns + (
            0 if poll.query.is_deciding else poll.query.within * 1e9
        )


class Submission(NamedTuple):
    invoke: Op
    end: Op
    """The completion, or the invocation if there is none."""

    @property
    def effect(self) -> str:
        """The type of the completion, unless the application declined the operation."""
        return _EFFECT_BY_RESULT.get(str(self.end.value), self.end.type)


class _Load(msgspec.Struct, frozen=True):
    """How often the script of `load` was started, and how often it exited with a status other than 0."""

    runs: int
    failed: int

    def describe(self) -> str:
        return (
            f"The load ran {format_count(range(self.runs), 'time')} and failed {self.failed:,}. "
            "Its requests were not counted; see nodes/load.log."
        )


class Run:
    """The submissions and checks of a history. Raises `msgspec.ValidationError`."""

    def __init__(self, history: History) -> None:
        self.history = history
        self.submissions: list[Submission] = []
        self.deleting: Sequence[str] = ()
        self.polls = Polls()
        self.last_attempts: dict[str, Op | None] = {}
        self.before_last_submit: Mapping[str, Poll] = {}
        """The results from before the operations that must make the counts grow, or before the watch."""
        self.load: _Load | None = None
        self.timely: Polls | None = None
        """The results from before the overtime, if there was one."""
        self.trickle: list[Submission] = []
        self.results: dict[str, list[Poll]] = {}
        """Every result of each check, from all replicas and phases."""
        self.overdue: dict[str, Poll] = {}
        self.readings: dict[str, list[Reading]] = {}
        self._acknowledged = 0
        for invoke, completion in history.pairs():
            if invoke.f in ("submit", STOP_LOAD):
                if invoke.f == "submit":
                    msgspec.convert(invoke.value, int)
                    self.submissions.append(sent := Submission(invoke, completion or invoke))
                    self._acknowledged += sent.effect == "ok"
                elif completion is not None and completion.type == "ok":
                    self.load = msgspec.convert(completion.value, _Load | None)
                if self.last_attempts:
                    self.before_last_submit = self.polls.latest
                    self.polls = self.polls.add(invoke, completion or invoke)
            elif invoke.f == "check":
                self._add_check(invoke, completion)
            elif invoke.f == TRICKLE:
                self.trickle.append(Submission(invoke, completion or invoke))
                if not self._is_probing():
                    self.polls = self.polls.add(invoke, completion or invoke)
        self._creations: dict[int, Submission] = {}
        self.deletions: dict[int, Submission] = {}
        """The deletions that were not refused, by ID."""
        for sent in self.submissions:
            if sent.invoke.key not in self.deleting:
                self._creations[sent.invoke.value] = sent
            elif sent.effect != "fail":
                self.deletions[sent.invoke.value] = sent

    def _is_probing(self) -> bool:
        """Return whether a probe has begun. It may flush a stuck batch, so the results before it count."""
        return bool(self.trickle) and self.timely is None

    def _add_check(self, invoke: Op, completion: Op | None) -> None:
        name, query = str(invoke.key), msgspec.convert(invoke.value, Query)
        self.deleting = query.deleting
        if completion is not None and completion.type == "ok":
            result = msgspec.convert(completion.value, Result)
            poll = Poll(invoke, completion, query, result)
            self.results.setdefault(poll.name, []).append(poll)
            if result.overdue:
                self.overdue[name] = poll
            if result.count is not None and query.phase != "overtime" and not self._is_probing():
                node = get_replica(name) or invoke.node
                reading = Reading(completion.time, node, result.count, self._acknowledged)
                self.readings.setdefault(get_check_name(name), []).append(reading)
        if query.phase == "overtime" and self.timely is None:
            self.timely = self.polls
        if query.phase != "early" and not self._is_probing():
            self.last_attempts = dict.fromkeys(query.checks) | self.last_attempts | {name: completion}
            self.polls = self.polls.add(invoke, completion or invoke)

    def select(self, query: Query) -> Mapping[int, Submission]:
        """Return the submissions that a check is about, by ID."""
        if not query.operations:
            return self._creations
        return {sent.invoke.value: sent for sent in self.submissions if sent.invoke.key in query.operations}

    def select_deletions(self, query: Query) -> Mapping[int, Submission]:
        """Return the deletions that may have taken an ID out of a check's listing, by ID."""
        return {key: sent for key, sent in self.deletions.items() if sent.invoke.key in query.gone}

    def is_certain_deletion(self, deletion: Submission) -> bool:
        """Return whether the ID must be gone. In a replay, its creation may fail or be late."""
        creation = self._creations.get(deletion.invoke.value)
        if creation is None or creation.end.index > deletion.invoke.index:
            return False
        return creation.effect == deletion.effect == "ok"

    def list_living_ids(self, query: Query) -> list[int]:
        """Return the acknowledged IDs of a listing that no operation can have deleted, the oldest first."""
        deleted = self.select_deletions(query)
        return [key for key, sent in self.select(query).items() if sent.effect == "ok" and key not in deleted]

    def list_unlisted_ids(self, poll: Poll) -> list[int]:
        """Return the living IDs that a result lacks. A check that is no listing lacks none."""
        if poll.query.expect in ("nothing", "growth"):
            return []
        listed = poll.result.collect_ids()
        return [key for key in self.list_living_ids(poll.query) if key not in listed]

    def list_faults_between(self, earlier: Submission, later: Submission) -> Sequence[Fault]:
        """Return the faults that were active at about any time from one request to another.

        A fault lasts until its errors have ended, because a restart takes time.
        """
        begin_ns, end_ns = earlier.invoke.time - _NEAR_FAULT_NS, later.end.time + _NEAR_FAULT_NS
        failures_ns = (one.invoke.time for one in reversed(self.submissions) if one.end.type != "ok")
        for failed_ns in failures_ns:
            if begin_ns <= failed_ns <= earlier.invoke.time:
                begin_ns = failed_ns - _NEAR_FAULT_NS
        return [
            fault
            for fault in list_injected_faults(self.history)
            if (fault.start.begun.time if fault.start else fault.begin_ns) < end_ns
            if begin_ns < (fault.stop.effect_ns if fault.stop else fault.end_ns)
        ]
