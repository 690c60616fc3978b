"""Append-only logs whose messages have offsets, as Kafka's partitions.

Verifies
    for each key, from `send` (a unique message; result [offset, message]), `poll` and `drain` (result
    {"from": offset, "records": [[offset, message], ...]}) and `resume` (result: the committed offset):
    an offset has one message, and a message has one offset; a polled message was sent; offsets grow within a
    poll, and from one send of a client to its next; a poll skips no message; the committed offset is not
    beyond all polled messages; and a drain finds each message that was acknowledged or polled before it.
Does not verify
    that offsets are dense, that a poll is fresh, or that a commit is kept: a message may come again.
    The verdict is unknown if an acknowledged message was neither polled nor looked for by a drain.
Crashed operations
    A crashed send may have happened. Its message counts from the first poll that shows it.
Algorithm and source
    The version orders of Jepsen's `jepsen.tests.kafka`, without its transactions.
Complexity
    O(n log n) for n records in all operations.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import pairwise
from typing import Any, NamedTuple

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.describe import format_value_shortened
from splitbrain.checkers._common.values import from_hashable, make_hashable
from splitbrain.harness.history import History, Op
from splitbrain.harness.verdict import UNACKNOWLEDGED, Evidence, Validity, Verdict


class Offsets:
    """Checker of append-only logs whose messages have offsets, such as Kafka's partitions.

    It finds lost, duplicated, skipped and reordered messages, and shows the first example of each anomaly.
    """

    name = "offsets"

    def check(self, history: History) -> Verdict:
        pairs: defaultdict[Any, list[tuple[Op, Op | None]]] = defaultdict(list)
        for begun, ended in history.pairs():
            pairs[begun.key].append((begun, ended))
        absent = set(history.absent_results.tolist())
        logs = [_LogHistory(of_key, absent) for of_key in pairs.values()]
        anomalies = sorted(
            (one for log in logs for one in log.find_anomalies()), key=lambda one: one.last_event_index
        )
        counts = Counter(one.kind for one in anomalies)
        evidence = [next(one for one in anomalies if one.kind == kind).to_evidence() for kind in counts]
        for loss in (found for found in evidence if found.kind == "lost-message"):
            witnesses = (one.operations[0].ended for one in anomalies if one.kind == "lost message")
            loss.details["sends"] = sorted(ended.index for ended in witnesses if ended.f == "send")
            if not loss.details["sends"]:
                loss.details[UNACKNOWLEDGED] = True
        sent, unread = sum(len(log.sends) for log in logs), sum(log.count_unread_messages() for log in logs)
        doubts: list[Evidence] = []
        if unread:
            reason = f"{unread} of {sent} messages were not polled, and no client read their log to its end."
            doubts.append(Evidence(kind="not-read", summary=reason))
        valid: Validity = "unknown"
        if evidence:
            valid, summary = "invalid", evidence[0].summary
        elif not sent:
            summary = "There is nothing to judge: no send was acknowledged."
        elif doubts:
            summary = doubts[0].summary
        else:
            valid, summary = (
                "valid",
                f"All {sent} messages were polled at their offsets, and none was skipped.",
            )
        details = {"acknowledged": sent, **counts}
        return Verdict(
            checker=self.name, valid=valid, summary=summary, evidence=evidence, doubts=doubts, details=details
        )


class _SuccessfulOperation(NamedTuple):
    """An operation that succeeded."""

    begun: Op
    ended: Op

    def __str__(self) -> str:
        node = f" on {self.begun.node}" if self.begun.node else ""
        time = describe.format_op_time(self.ended)
        return f"the {self.begun.f} of process {self.begun.process}{node} at {time}"

    @property
    def start(self) -> int:
        """The offset from which a poll read. It does not matter for an empty result."""
        return 0 if self.ended.value is None else int(self.ended.value["from"])

    def list_records(self) -> list[_LogRecord]:
        value = self.ended.value
        shown = [value] if self.begun.f == "send" else () if value is None else value["records"]
        return [_LogRecord(offset, make_hashable(message), self) for offset, message in shown]


class _LogRecord(NamedTuple):
    offset: int
    message: Any
    witness: _SuccessfulOperation

    def __str__(self) -> str:
        message = format_value_shortened(from_hashable(self.message))
        return f"{self.witness} has message {message} at offset {self.offset}"


class _Anomaly(NamedTuple):
    kind: str
    text: str
    operations: tuple[_SuccessfulOperation, ...]

    @property
    def last_event_index(self) -> int:
        return max(one.ended.index for one in self.operations)

    def to_evidence(self) -> Evidence:
        key = self.operations[0].begun.key
        return Evidence(
            kind=describe.slugify(self.kind),
            summary=f"{self.kind.capitalize()} in log {key}: {self.text}.",
            operations=sorted({event.index for one in self.operations for event in one}),
            key=key,
            details={"kind": self.kind},
        )


def _build_conflict_anomaly(kind: str, one: _LogRecord, other: _LogRecord) -> _Anomaly:
    return _Anomaly(kind, f"{one}, but {other}", (one.witness, other.witness))


class _LogHistory:
    """The sends and polls of one log, with methods that find its anomalies."""

    def __init__(self, pairs: list[tuple[Op, Op | None]], absent_results: set[int]) -> None:
        self.first_blind_poll = min(
            (begun.index for begun, ended in pairs if ended and ended.index in absent_results),
            default=math.inf,
        )
        """The first event from which a client may have polled messages that the history does not show."""
        done = [
            _SuccessfulOperation(begun, ended)
            for begun, ended in pairs
            if ended is not None and ended.type == "ok"
        ]
        self.done = sorted(done, key=lambda one: one.ended.index)
        self.offered = {
            make_hashable(begun.value): begun.index
            for begun, ended in pairs
            if begun.f == "send" and (ended is None or ended.type != "fail")
        }
        self.sends = [one.list_records()[0] for one in self.done if one.begun.f == "send"]
        self.polls = [(one, one.list_records()) for one in self.done if one.begun.f in ("poll", "drain")]
        self.polled = [record for _, records in self.polls for record in records]
        self.at = {record.offset: record for record in reversed(self.sends + self.polled)}

    def find_anomalies(self) -> Iterator[_Anomaly]:
        for find in (
            self._find_offset_conflicts,
            self._find_nonmonotonic_offsets,
            self._find_skipped_messages,
            self._find_premature_offset_commits,
            self._find_lost_messages,
        ):
            yield from find()

    def count_unread_messages(self) -> int:
        drained = max((one.begun.index for one, _ in self.polls if one.begun.f == "drain"), default=-1)
        late = {one.message for one in self.sends if one.witness.ended.index > drained}
        return len(late - {one.message for one in self.polled})

    def _find_offset_conflicts(self) -> Iterator[_Anomaly]:
        first: dict[Any, _LogRecord] = {}
        seen: set[tuple[int, Any]] = set()
        for record in self.sends + self.polled:
            ended = record.witness.ended.index
            if self.offered.get(record.message, ended) >= ended:
                text = f"{record}, which no client had sent, or whose send failed"
                yield _Anomaly("unexpected message", text, (record.witness,))
            if record[:2] in seen:
                continue
            seen.add(record[:2])
            if (other := self.at[record.offset]).message != record.message:
                yield _build_conflict_anomaly("inconsistent offset", other, record)
            if (other := first.setdefault(record.message, record)).offset != record.offset:
                yield _build_conflict_anomaly("duplicate", other, record)

    def _find_nonmonotonic_offsets(self) -> Iterator[_Anomaly]:
        last: dict[int | str, _LogRecord] = {}
        for send in self.sends:
            process = send.witness.begun.process
            if process in last and send.offset < last[process].offset:
                yield _build_conflict_anomaly("nonmonotonic send", last[process], send)
            last[process] = send
        for poll, records in self.polls:
            start, offsets = poll.start, [record.offset for record in records]
            if any(later <= earlier for earlier, later in pairwise([start - 1, *offsets])):
                text = (
                    f"{poll} asked from offset {start}, and got the offsets {format_value_shortened(offsets)}"
                )
                yield _Anomaly("nonmonotonic poll", text, (poll,))

    def _find_skipped_messages(self) -> Iterator[_Anomaly]:
        known = sorted(self.at)
        for poll, records in self.polls:
            start, shown = poll.start, {record.offset for record in records}
            end = max(shown, default=-1)
            for place in range(bisect_left(known, start), bisect_right(known, end)):
                if known[place] not in shown:
                    missed = self.at[known[place]]
                    text = f"{missed}, but {poll} went from offset {start} to {end} without it"
                    yield _Anomaly("skipped message", text, (missed.witness, poll))
                    break

    def _find_premature_offset_commits(self) -> Iterator[_Anomaly]:
        known, polled = sorted(self.at), -1
        for one in self.done:
            if one.begun.f == "poll":
                polled = max([polled, *(record.offset for record in one.list_records())])
            elif one.ended.index > self.first_blind_poll:
                return
            elif one.begun.f == "resume" and one.ended.value is not None:
                place = bisect_right(known, polled)
                if place < len(known) and known[place] < one.ended.value:
                    missed = self.at[known[place]]
                    text = f"{missed}; no client had polled it, but {one} went on at offset {one.ended.value}"
                    yield _Anomaly("early commit", text, (missed.witness, one))

    def _find_lost_messages(self) -> Iterator[_Anomaly]:
        known: dict[Any, _LogRecord] = {}
        for record in sorted(self.sends + self.polled, key=lambda one: one.witness.ended.index):
            known.setdefault(record.message, record)
        for drain, records in self.polls:
            if drain.begun.f != "drain":
                continue
            found = {record.message for record in records}
            for record in list(known.values()):
                if record.message not in found and record.witness.ended.index < drain.begun.index:
                    del known[record.message]  # it counts once
                    text = f"{record}, but {drain} read the whole log without it"
                    yield _Anomaly("lost message", text, (record.witness, drain))
