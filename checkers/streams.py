"""A stream that clients publish to, and read to its end from several nodes.

    publish, flush   [message, ...] -> {"acknowledged": [[offset, message], ...]}
    read             -> {"first": bool, "last": bool, "records": [[offset, message], ...]}, or null if the
                     system reports that the stream does not exist

Messages are unique numbers or strings. An offset is null if the system reports none. A publish may also
report acknowledgements of earlier publishes. A *scan* is one process's reads from a `first` to a `last`.

Verifies
    that none of these happens:
    - vanished: messages were acknowledged, and in the end the stream does not exist;
    - lost: a message is in no scan, although it was acknowledged before a complete scan began;
    - divergent: a scan lacks such a message that another one has, or two scans differ at an offset;
    - misplaced: an offset was acknowledged for one message, and holds or was acknowledged for another;
    - unexpected: a scan has a message that no client had sent;
    - duplicated: a scan has a message twice (unless `may_duplicate`);
    - reordered: offsets decrease in a scan, or a message precedes one that was acknowledged before it was
      sent.
    `PublisherRecoveryChecker` verifies that no flush found its connection stalled.
Does not verify
    that offsets are dense, or the order of messages that were in flight together. The verdict is unknown if
    no scan is complete.
Crashed operations
    A message without an acknowledgement may be stored or not. If reads consume messages, a crashed read may
    have taken any, and missing messages make the verdict unknown. The order is not checked then, because the
    system may deliver that read's messages again after later ones.
Algorithm and source
    Set differences, as in Jepsen's analysis of NATS (https://jepsen.io/analyses/nats-2.12.1), and one sweep
    over each scan for the order.
Complexity
    O(n) for n records in all operations.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from splitbrain.checkers._common import describe
from splitbrain.harness.history import History, Op
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import CONTROLLED, Evidence, Validity, Verdict

_PUBLISHES = ("publish", "flush")
_EXAMPLES_MAX = 100


@dataclass(frozen=True, slots=True)
class StreamContentsChecker:
    """Checks that the stream has every acknowledged message, once and in order.

    It reports the first anomaly of each type.
    """

    may_duplicate: bool = False
    is_consumed: bool = False
    """Whether a read removes the messages, so that all reads together are one scan."""

    @property
    def name(self) -> str:
        return "stream"

    def check(self, history: History) -> Verdict:
        stream = _StreamHistory(history, self.is_consumed)
        found: dict[str, dict[Any, _Anomaly]] = {kind: {} for kind in _KINDS}
        for anomaly in stream.find_anomalies():
            found[anomaly.kind].setdefault(anomaly.message, anomaly)
        if self.may_duplicate:
            del found["duplicated"]
        evidence = [_anomalies_to_evidence(list(some.values())) for some in found.values() if some]
        count, complete = len(stream.acknowledged), [scan for scan in stream.scans if scan.is_complete]
        doubts: list[Evidence] = []
        if not complete:
            reason = f"No client read the stream to its end, so {count:,} messages may be lost or not."
            doubts.append(Evidence(kind="not-read", summary=reason))
        if stream.is_in_doubt and any(stream.find_missing_messages()):
            reason = "Messages are missing, but a read of unknown outcome may have consumed them."
            doubts.append(Evidence(kind="may-be-lost", summary=reason))
        valid: Validity = "unknown"
        if evidence:
            valid, summary = "invalid", evidence[0].summary
        elif not count:
            summary = "There is nothing to check: no message was acknowledged."
        elif doubts:
            summary = doubts[0].summary
        else:
            nodes = ", ".join(sorted({str(scan.begin.node) for scan in complete}))
            valid = "valid"
            summary = f"{count:,} messages were acknowledged, and reads to the end on {nodes} missed none."
        details = {"acknowledged": count, **{kind: len(some) for kind, some in found.items() if some}}
        return Verdict(
            checker=self.name, valid=valid, summary=summary, evidence=evidence, doubts=doubts, details=details
        )


@dataclass(frozen=True, slots=True)
class PublisherRecoveryChecker:
    """Checks that the publishers' open connections work again after the faults have healed.

    A connection that stays stalled, while a new connection works, is a liveness violation.
    """

    @property
    def name(self) -> str:
        return "publishers"

    def check(self, history: History) -> Verdict:
        evidence = [
            Evidence(
                kind="stalled",
                summary=(
                    f"Stalled publisher: after the recovery, an open connection to {end.node} got no "
                    f"acknowledgement for {end.value['stalled']:g} s, while a new connection got one at once."
                ),
                operations=[begin.index, end.index],
                details={"kind": "stalled", "node": end.node},
            )
            for begin, end in history.pairs()
            if begin.f == "flush" and end is not None and end.type == "ok" and "stalled" in end.value
        ]
        return Verdict(
            checker=self.name,
            valid="invalid" if evidence else "valid",
            outcome="liveness",
            summary=evidence[0].summary if evidence else "No connection was found stalled.",
            evidence=evidence[:5],
            details={CONTROLLED: True} if evidence else {},
        )


_KINDS = ("vanished", "lost", "divergent", "misplaced", "unexpected", "duplicated", "reordered")
"""An earlier kind can explain a later one."""


class _Anomaly(NamedTuple):
    kind: str
    message: Any
    text: str
    events: tuple[Op, ...]


class _ObservedMessage(NamedTuple):
    offset: int | None
    message: Any
    event: Op
    """The completion that reported it."""

    def __str__(self) -> str:
        verb = "read" if self.event.f == "read" else "acknowledged"
        place = "" if self.offset is None else f" at offset {self.offset}"
        return f"message {self.message} was {verb}{place} {_describe_node_and_time(self.event)}"


@dataclass(slots=True)
class _StreamScan:
    begin: Op
    end: Op
    records: list[_ObservedMessage] = field(default_factory=list)
    by_message: dict[Any, _ObservedMessage] = field(default_factory=dict)
    """The first record of each message."""

    @property
    def is_complete(self) -> bool:
        return bool(self.end.value["last"])

    def __str__(self) -> str:
        return f"the read that began {_describe_node_and_time(self.begin)}"

    def add_fetched_records(self, end: Op) -> None:
        self.end = end
        for offset, message in end.value["records"]:
            self.records.append(_ObservedMessage(offset, message, end))
            self.by_message.setdefault(message, self.records[-1])


class _StreamHistory:
    """The messages that a history's clients sent to a stream, had acknowledged, and read back."""

    def __init__(self, history: History, is_consumed: bool) -> None:
        self.sent: dict[Any, Op] = {}
        self.acknowledged: dict[Any, _ObservedMessage] = {}
        self.scans: list[_StreamScan] = []
        self.absences: list[tuple[Op, Op]] = []
        """The reads that found no stream."""
        self.is_in_doubt = False
        current: dict[Any, _StreamScan] = {}
        for begin, end in history.pairs():
            if begin.f in _PUBLISHES and (end is None or end.type != "fail"):
                self.sent.update(dict.fromkeys(begin.value, begin))
            if end is None or end.type != "ok":
                self.is_in_doubt |= is_consumed and begin.f == "read" and (end is None or end.type == "info")
            elif begin.f in _PUBLISHES:
                for offset, message in end.value["acknowledged"]:
                    self.acknowledged.setdefault(message, _ObservedMessage(offset, message, end))
            elif begin.f == "read" and end.value is None:
                self.absences.append((begin, end))
            elif begin.f == "read":
                reader = None if is_consumed else begin.process
                if reader not in current or (end.value["first"] and not is_consumed):
                    current[reader] = _StreamScan(begin, end)
                    self.scans.append(current[reader])
                current[reader].add_fetched_records(end)

    def find_anomalies(self) -> Iterator[_Anomaly]:
        yield from self._find_vanished_stream()
        if not self.is_in_doubt:
            yield from self.find_missing_messages()
        yield from self._find_offset_conflicts()
        for scan in self.scans:
            yield from self._find_unsent_and_duplicated_messages(scan)
            if not self.is_in_doubt:
                yield from self._find_reordering(scan)

    def _find_vanished_stream(self) -> Iterator[_Anomaly]:
        if not self.absences or not self.acknowledged:
            return
        begin, end = self.absences[-1]
        last = max(self.acknowledged.values(), key=lambda record: record.event.index)
        if max([last.event.index, *(scan.end.index for scan in self.scans)]) < begin.index:
            text = (
                f"the stream does not exist {_describe_node_and_time(end)}, "
                f"but {len(self.acknowledged):,} messages were "
                f"acknowledged, the last {_describe_node_and_time(last.event)}"
            )
            yield _Anomaly("vanished", None, text, (last.event, begin, end))

    def find_missing_messages(self) -> Iterator[_Anomaly]:
        for scan in self.scans:
            for message, record in self.acknowledged.items() if scan.is_complete else ():
                if message in scan.by_message or record.event.index > scan.begin.index:
                    continue
                text = f"{record}, but {scan} reached the end without it"
                events = (record.event, scan.begin, scan.end)
                if other := next((one for one in self.scans if message in one.by_message), None):
                    yield _Anomaly("divergent", message, f"{text}; {other} has it", (*events, other.end))
                else:
                    yield _Anomaly("lost", message, text, events)

    def _find_offset_conflicts(self) -> Iterator[_Anomaly]:
        read: dict[int, _ObservedMessage] = {}
        for record in (record for scan in self.scans for record in scan.records):
            if record.offset is not None:
                yield from _find_message_mismatch("divergent", read.setdefault(record.offset, record), record)
        for scan in self.scans:
            offsets = {record.offset for record in scan.records if record.offset is not None}
            end = max(offsets, default=-1)
            for offset, record in read.items():
                if offset < end and offset not in offsets:
                    text = f"{record}, but {scan} skipped that offset"
                    yield _Anomaly("divergent", record.message, text, (record.event, scan.begin, scan.end))
        for record in self.acknowledged.values():
            if record.offset is not None:
                yield from _find_message_mismatch("misplaced", record, read.setdefault(record.offset, record))

    def _find_unsent_and_duplicated_messages(self, scan: _StreamScan) -> Iterator[_Anomaly]:
        for record in scan.records:
            message, event = record.message, record.event
            if self.sent.get(message, event).index >= event.index:
                yield _Anomaly("unexpected", message, f"{record}, but no client had sent it", (event,))
            if (first := scan.by_message[message]) is not record:
                text = f"{first}, and the same read has it again"
                text += "" if record.offset is None else f" at offset {record.offset}"
                yield _Anomaly("duplicated", message, text, (first.event, event))

    def _find_reordering(self, scan: _StreamScan) -> Iterator[_Anomaly]:
        newest: tuple[Op, _ObservedMessage] | None = None  # of the records so far, the one that was sent last
        previous: _ObservedMessage | None = None
        for record in scan.by_message.values():
            if previous and record.offset is not None and record.offset <= (previous.offset or 0):
                text = f"{previous}, and then {record}"
                yield _Anomaly("reordered", record.message, text, (previous.event, record.event))
            previous = record
            acknowledged, sent = self.acknowledged.get(record.message), self.sent.get(record.message)
            if newest and acknowledged and acknowledged.event.index < newest[0].index:
                text = f"{acknowledged} before message {newest[1].message} was sent, but follows it in {scan}"
                events = (acknowledged.event, newest[0], record.event)
                yield _Anomaly("reordered", record.message, text, events)
            if sent and (newest is None or sent.index > newest[0].index):
                newest = sent, record


def _find_message_mismatch(kind: str, one: _ObservedMessage, other: _ObservedMessage) -> Iterator[_Anomaly]:
    if one.message != other.message:
        yield _Anomaly(kind, one.message, f"{one}, but {other}", (one.event, other.event))


def _describe_node_and_time(event: Op) -> str:
    return f"on {event.node} at {event.time / 1e9:.3f} s"


def _build_affected_event_details(anomalies: Sequence[_Anomaly]) -> dict[str, Any]:
    """Return the `Evidence.details` that locate `anomalies` in the history, as event indices.

    All anomalies must be of one kind. For most kinds, "affected" lists the responses that were wrong.

    For lost messages, "affected" lists their acknowledgements. "missed" is then the completion of a read that
    lacks the lost message which was acknowledged first.
    """
    if anomalies[0].kind == "lost":
        first = min(anomalies, key=lambda one: one.events[0].index)
        return {
            "affected": sorted({one.events[0].index for one in anomalies}),
            "missed": first.events[-1].index,
        }
    # The third event, if there is one, ends the read that lacks the message.
    return {"affected": sorted({one.events[:3][-1].index for one in anomalies})}


def _anomalies_to_evidence(anomalies: Sequence[_Anomaly]) -> Evidence:
    first = anomalies[0]
    more = f" ({pluralize(len(anomalies) - 1, 'more message')} likewise)" if len(anomalies) > 1 else ""
    return Evidence(
        kind=describe.slugify(first.kind),
        summary=f"{first.kind.capitalize()}: {first.text}{more}.",
        operations=sorted({event.index for event in first.events}),
        details={
            "kind": first.kind,
            "messages": [one.message for one in anomalies[:_EXAMPLES_MAX]],
            **_build_affected_event_details(anomalies),
        },
    )
