"""The calls of one connection that await their responses. Parsers report what they find to this ledger."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from splitbrain.harness.worlds.links.wire.ids import MESSAGE_IDS_MAX, FollowedIds, IdScanner
from splitbrain.harness.worlds.links.wire.names import name_statement, name_statement_as_before

REMEMBERED_MAX = 2048
"""The most unanswered requests, streams, and prepared statements of one connection."""
BATCH_CALLS_MAX = 32
_TRANSACTION_ENDS = frozenset({"COMMIT", "END", "ROLLBACK", "ABORT", "EXEC", "DISCARD"})

Trait = Literal["closes", "keeps alive", "cluster", "sentinel"]
"""What a response has shown about its server, and decides which errors that can send."""


@dataclass(slots=True, eq=False)
class WatchedCall:
    """A call in progress. It has the fields of `harness.store.calls.Call`, `number` and `error_code`."""

    request: str
    caller: str = ""
    callee: str = ""
    sent: float = 0.0
    ended: float | None = None
    outcome: str = "unanswered"
    fault: str = ""
    delivered: float | None = None
    request_ids: set[int] = field(default_factory=set)
    response_ids: set[int] = field(default_factory=set)
    number: int = 0
    """Its position among all calls of the run."""
    error: str = ""
    error_code: str = ""
    """The first word of Redis's error response."""

    @property
    def has_response(self) -> bool:
        return self.outcome in ("ok", "error", "answered")

    @property
    def has_ids(self) -> bool:
        return bool(self.request_ids or self.response_ids)


def add_ids(ids: set[int], more: set[int]) -> None:
    """Add to a call's IDs, unless it already has the most that are kept."""
    if len(ids) < MESSAGE_IDS_MAX:
        ids |= more


class UnreadableConnection(ValueError):
    """An error raised by a parser if the rest of the connection is encrypted, or has no more responses."""


class _Batch(NamedTuple):
    """Calls that one response answers."""

    offset: int
    """How many bytes the caller had sent before the packet with the first call."""
    calls: list[WatchedCall]


class PendingCalls:
    """A ledger of calls. Responses come in the order of the requests, except for multiplexed calls."""

    def __init__(self, port: int, followed: FollowedIds) -> None:
        self.port, self.followed = port, followed
        self.request_scanner, self.response_scanner = IdScanner(followed), IdScanner(followed)
        self.statements: dict[bytes, str] = {}
        """The request's name for each prepared statement."""
        self.former_statement_names: dict[str, str] = {}
        """For each name of a statement, what 0.4.0 called the last such statement."""
        self.continued: list[WatchedCall] = []
        """The multiplexed calls whose request body the last packet carried."""
        self.traits = set[Trait]()
        self.queued_commands: dict[str, None] = {}
        """The different commands that the caller has sent in an open transaction of Redis, from MULTI on."""
        self._pending = deque[_Batch](maxlen=REMEMBERED_MAX)
        self._deferred = deque[WatchedCall](maxlen=REMEMBERED_MAX)
        self._multiplexed: dict[WatchedCall, int] = {}
        """The offset of each call, as in `_Batch`."""
        self._transaction = deque[WatchedCall](maxlen=REMEMBERED_MAX)
        self._sent_bytes = self._received_bytes = 0
        self._found: list[WatchedCall] = []

    def list_pending_calls(self) -> list[WatchedCall]:
        ordered = (call for batch in self._pending for call in batch.calls)
        return [*self._deferred, *ordered, *self._multiplexed]

    def is_pending(self, call: WatchedCall) -> bool:
        return call in self.list_pending_calls()

    def forget(self) -> None:
        """Give up on the pending calls."""
        for calls in (self._pending, self._deferred, self._multiplexed, self._transaction):
            calls.clear()
        self.queued_commands.clear()

    def begin(self, request: str, *, shares_response: bool = False) -> None:
        """Begin a call. With `shares_response`, the response to the previous call answers it too."""
        if not (shares_response and self._pending):
            if len(self._pending) == REMEMBERED_MAX:
                raise ValueError("too many requests without a response")
            self._pending.append(_Batch(self._sent_bytes, []))
        if len(calls := self._pending[-1].calls) == BATCH_CALLS_MAX:
            self.extend_request()
            return
        calls.append(call := WatchedCall(request, request_ids=self.request_scanner.found))
        self._found.append(call)
        if request in _TRANSACTION_ENDS:  # it has no data, but decides the effect of the calls that had
            for earlier in self._transaction:
                add_ids(call.request_ids, earlier.request_ids | earlier.response_ids)
            self._transaction.clear()
        else:
            self._transaction.append(call)

    def extend_request(self) -> None:
        """Count the caller's current message as a part of the latest call."""
        if self._pending:
            add_ids(self._pending[-1].calls[-1].request_ids, self.request_scanner.found)

    def leave_transaction(self) -> None:
        """Note that the calls so far answered are in no open transaction."""
        while self._transaction and self._transaction[0].has_response:
            self._transaction.popleft()

    def begin_transaction(self) -> None:
        self._transaction.clear()

    def answer(self, *, is_error: bool = False) -> list[WatchedCall]:
        """End and return the awaited calls."""
        calls = self._pending.popleft().calls if self.get_awaited_request() else []
        self.end_calls(calls, "error" if is_error else "ok", self.response_scanner.found)
        return calls

    def defer(self) -> None:
        """Set the awaited call aside until `answer_deferred`, because the callee has only queued it."""
        if self.get_awaited_request():
            self._deferred += self._pending.popleft().calls

    def answer_deferred(self, *, is_error: bool) -> list[WatchedCall]:
        calls = [*self._deferred]
        self._deferred.clear()
        for call in calls:
            self.end_calls([call], "error" if is_error else "ok", set())
        return calls

    def get_awaited_request(self) -> str:
        """Return the name of the oldest unanswered request, or "" if none has reached the callee."""
        has_arrived = self._pending and self._pending[0].offset < self._received_bytes
        return self._pending[0].calls[0].request if has_arrived else ""

    def begin_multiplexed(self, request: str, ids: set[int]) -> WatchedCall:
        """Begin a call that the parser pairs with its response itself, through `end_calls`."""
        self._found.append(call := WatchedCall(request, request_ids=ids))
        self._multiplexed[call] = self._sent_bytes
        return call

    def has_arrived(self, call: WatchedCall) -> bool:
        """Return whether a multiplexed call has reached the callee."""
        return self._multiplexed.get(call, 0) < self._received_bytes

    def abandon(self, call: WatchedCall) -> None:
        """Stop waiting for the response to a multiplexed call."""
        self._multiplexed.pop(call, None)

    def end_calls(self, calls: Iterable[WatchedCall], outcome: str, ids: set[int]) -> None:
        for call in calls:
            call.outcome, call.response_ids = outcome, ids
            self.abandon(call)
            self._found.append(call)

    def note_push(self, name: str, ids: set[int]) -> None:
        """Note a message of the callee that answers no call, if it has an operation's ID."""
        if ids:
            self._found.append(WatchedCall(name, outcome="pushed", response_ids=ids))

    def name_statement(self, sql: bytes, *, is_mysql: bool = False) -> str:
        name = name_statement(sql, is_mysql=is_mysql)
        if len(self.former_statement_names) < REMEMBERED_MAX:
            self.former_statement_names[name] = name_statement_as_before(sql, is_mysql=is_mysql)
        return name

    def remember_statement(self, handle: bytes, name: str) -> None:
        self.statements[handle] = name
        if len(self.statements) > REMEMBERED_MAX:
            del self.statements[next(iter(self.statements))]
