"""Reads the operations of an application, and the results of its checks, from a history."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import dropwhile
from typing import Literal, NamedTuple

import msgspec

from splitbrain.checkers._common.falling_counts import Reading
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History, Op

STOP_LOAD = "stop-load"
TRICKLE = "trickle"
"""The function of an operation in overtime. No check is about it."""
ON_REPLICA = "@"
"""Separates a check's name from a replica's in the key of a `check`. No check has it in its name."""
LATEST = 5
"""One of this many last operations must be listed, to show that the workers got to the end."""
_PAGE_SIZES = frozenset({10, 15, 20, 25, 30, 50, 100, 200, 250, 500, 1000, 10_000})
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
    """The number of rows, if a request listed them, or if `is_at_limit`."""
    count: int | float | None = None
    """The number that a check with `grows` returned."""
    overdue: list[int] = []
    """The acknowledged IDs of the set-up that were not listed within the bound, before any fault."""
    is_at_limit: bool = False
    """Whether the check itself names the number of its rows, as `LIMIT 51` does."""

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
        self.before_trickle: Polls | None = None
        """The results from before the first operation of the overtime, or of a test for a page limit."""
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
                self.before_trickle = self.before_trickle or self.polls
                self.polls = self.polls.add(invoke, completion or invoke)
        self._creations: dict[int, Submission] = {}
        self.deletions: dict[int, Submission] = {}
        """The deletions that were not refused, by ID."""
        for sent in self.submissions:
            if sent.invoke.key not in self.deleting:
                self._creations[sent.invoke.value] = sent
            elif sent.effect != "fail":
                self.deletions[sent.invoke.value] = sent

    def _add_check(self, invoke: Op, completion: Op | None) -> None:
        name, query = str(invoke.key), msgspec.convert(invoke.value, Query)
        self.deleting = query.deleting
        is_compared = query.phase == "early" or query.expect == "growth"
        if is_compared and completion is not None and completion.type == "ok":
            result = msgspec.convert(completion.value, Result)
            if result.overdue:
                self.overdue[name] = Poll(invoke, completion, query, result)
            if result.count is not None and query.phase != "overtime":
                node = get_replica(name) or invoke.node
                reading = Reading(completion.time, node, result.count, self._acknowledged)
                self.readings.setdefault(get_check_name(name), []).append(reading)
        if query.phase == "overtime" and self.timely is None:
            self.timely = self.polls
        if query.phase != "early":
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

    def may_be_one_page(self, poll: Poll) -> bool:
        """Return whether a listing seems to be cut off, and the watch does not explain that."""
        if not self._seems_cut_off(poll) or self.find_ids_off_page(poll):
            return False
        return poll.result.is_at_limit or not self._has_gap_at_restart(poll)

    def _seems_cut_off(self, poll: Poll) -> bool:
        """Return whether a listing has the size of a page, and lacks some of the first or last IDs."""
        if not (poll.result.is_at_limit or poll.result.size in _PAGE_SIZES):
            return False
        living = self.list_living_ids(poll.query)
        return bool({*living[:LATEST], *living[-LATEST:]}.difference(*poll.result.ids))

    def find_ids_off_page(self, poll: Poll) -> set[int]:
        """Return the IDs that have no room in a listing, because the watch has filled its only page.

        The listing before the watch must have been complete. A gap that contradicts the page's order is left
        out, and so remains a loss.
        """
        name = str(poll.invoke.key)
        earlier, timely = (
            self.before_last_submit.get(name),
            (self.timely or self.polls).latest.get(name, poll),
        )
        if poll.query.phase == "overtime" != timely.query.phase:  # its operations must not push a gap off
            off_page = self.find_ids_off_page(timely)
            return off_page and off_page.union(*timely.result.ids).difference(*poll.result.ids)
        if earlier is None or not (poll.result.is_at_limit or self._seems_cut_off(poll)):
            return set()
        sent, living = self.select(poll.query), self.list_living_ids(poll.query)
        old = {key for key in living if sent[key].invoke.index < earlier.invoke.index}
        if old.difference(*earlier.result.ids) or len(poll.result.ids) < len(earlier.result.ids):
            return set()
        unlisted = {*living}.difference(*poll.result.ids)
        length = max(LATEST, len(unlisted) // 4)  # a page in random order has no gap this long
        if unlisted.issuperset(living[-length:]):  # the oldest come first
            return unlisted - old
        if unlisted.issuperset(living[:length]):  # the newest come first, but jobs may finish out of order
            off_page = unlisted.intersection(living[: len(unlisted) + len(poll.result.ids) // 10])
            is_clear = off_page == unlisted or not unlisted.isdisjoint(living[-len(poll.result.ids) // 2 :])
            return off_page if is_clear else set()
        has_gap = any(unlisted.issuperset(living[at : at + length]) for at in range(len(living) - length))
        return set() if has_gap else unlisted

    def lacks_older_ids(self, poll: Poll) -> bool:
        """Return whether a listing lacks an ID although it has several newer ones."""
        listed = set[int]().union(*poll.result.ids)
        from_first_gap = dropwhile(listed.__contains__, self.list_living_ids(poll.query))
        return len(listed.intersection(from_first_gap)) >= LATEST

    def _has_gap_at_restart(self, poll: Poll) -> bool:
        """Return whether the unlisted IDs are all those just before a restart, or all those just after one.

        A page would seldom end exactly there.
        """
        sent, living = self.select(poll.query), {*self.list_living_ids(poll.query)}
        missing = living.difference(*poll.result.ids)
        listed, unlisted = [sent[key] for key in living - missing], [sent[key] for key in missing]
        first_ns = min(one.end.time for one in unlisted)
        last_ns = max(one.invoke.time for one in unlisted)
        for fault in list_injected_faults(self.history):
            restarts = fault.kind_definition.kills or fault.kind_definition.restarts != "never"
            if not (restarts and fault.record.has_acted):
                continue
            is_on_one_side = last_ns <= fault.end_ns or first_ns >= fault.begin_ns
            since_ns, until_ns = min(first_ns, fault.end_ns), max(last_ns, fault.begin_ns)
            is_unbroken = not any(since_ns < one.invoke.time and one.end.time < until_ns for one in listed)
            if is_on_one_side and is_unbroken:
                return True
        return False
