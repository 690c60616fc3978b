"""Kafka-style logs with consumer groups and transactions, read with `read_committed`.

Verifies
    that a polled message was sent, and not by a failed transaction (G1a); that no committed message is lost,
    alone or as a part of its transaction; that no transactions poll each other's messages or their own (G1c);
    that offsets and messages correspond one to one; that a process's sends keep their order; and that a poll,
    or a series of polls after `assign`, skips and repeats nothing. With a `delivery`, also that the group as
    a whole skips no message, and for "exactly-once" that no two committed transactions consume the same one.
Does not verify
    what Kafka does not promise: offsets have gaps, transactions interleave their sends (G0), a poll may show
    only a part of a transaction, and a member of a group may jump in either direction between polls.
    The verdict is unknown if a committed message was not polled, and no read went past it, or if there is a
    `delivery` and the group consumed nothing.
Crashed operations
    A crashed transaction has committed if any of its messages was polled. If none was, not even by a drain
    after the group's last poll, it has consumed nothing. An `ok` poll without a result may have returned any
    message that was sent before it ended, whereas a result of nil is empty.
Algorithm and source
    Sorting, and a topological order of the write-read dependencies. The anomalies are those of Jepsen's
    `jepsen.tests.kafka` and its analysis of Bufstream 0.1.0.
Complexity
    O(n log n) for n sent and polled records, and O(n) for each drain.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

import numpy as np

from splitbrain.checkers._common import describe
from splitbrain.checkers.kafka.records import (
    ASSIGNED_POLL,
    GROUP_POLL,
    SEND,
    Integers,
    MalformedOperation,
    Records,
    rank_pairs,
    read_records,
)
from splitbrain.checkers.offsets import Offsets
from splitbrain.harness.history import FAIL, OK, History
from splitbrain.harness.history.cells import Mask, sort_positions
from splitbrain.harness.history.stored import pause_garbage_collection
from splitbrain.harness.verdict import Evidence, Validity, Verdict

_DELIVERIES = ("at-least-once", "exactly-once")


@dataclass(frozen=True, slots=True)
class KafkaChecker:
    """The checker of Kafka-style logs. It counts each kind of anomaly, and shows one example of it."""

    delivery: str = ""
    """The promise to the one group that all consumers without `assign` form, if there is one."""

    def __post_init__(self) -> None:
        if self.delivery not in ("", *_DELIVERIES):
            raise ValueError(f"the delivery must be {' or '.join(_DELIVERIES)}, not {self.delivery!r}")

    @property
    def name(self) -> str:
        return "kafka"

    @pause_garbage_collection()
    def check(self, history: History) -> Verdict:
        if not self.delivery and any(key is not None for key in history.keys):
            return Offsets().check(history)  # the workload `kafka` has one key in each operation
        try:
            logs = _Logs(history, read_records(history))
        except MalformedOperation as error:
            return Verdict(checker=self.name, valid="unknown", summary=str(error))
        evidence = list(logs.find_anomalies(self.delivery))
        sent, unread = len(logs.committed), int((logs.missed_by[logs.unread] < 0).sum())
        doubts: list[Evidence] = []
        if unread:
            reason = f"{unread} of {sent} messages were not polled, and no client read their log to its end."
            doubts.append(Evidence(kind="not-read", summary=reason))
        valid: Validity = "unknown"
        if evidence:
            valid, summary = "invalid", evidence[0].summary
        elif not sent:
            summary = "There is nothing to judge: no send was committed."
        elif doubts:
            summary = f"{doubts[0].summary} The others show no anomaly."
        elif self.delivery and not len(logs.list_consumed(self.delivery)):
            summary = f"The group consumed no message, so {self.delivery} delivery was not tested."
        else:
            valid, summary = "valid", f"All {sent} committed messages were polled in order, and no others."
            if self.delivery and (blind := logs.records.first_blind_poll) < len(history):
                line = history.get_line_number(blind)
                summary += f" The group may have skipped some after line {line}, whose poll has no result."
        details = {"committed": sent, **{one.details["kind"]: one.details["count"] for one in evidence}}
        return Verdict(
            checker=self.name, valid=valid, summary=summary, evidence=evidence, doubts=doubts, details=details
        )


def _pair_neighbours(rows: Integers, group: Integers) -> tuple[Integers, Integers]:
    """Return the pairs of successive rows within each group. `group` has a number for each of `rows`."""
    order = sort_positions(group)
    is_same = np.diff(group[order]) == 0
    return rows[order[:-1][is_same]], rows[order[1:][is_same]]


def _index_rows(rows: Integers, column: Integers, size: int) -> Integers:
    """Return, for each number below `size`, the last of `rows` that has it in `column`, or -1."""
    index = np.full(size, -1)
    np.maximum.at(index, column[rows], rows)
    return index


class _Logs:
    """What a history shows of the logs. Unless noted, an array lists rows of `Records`."""

    def __init__(self, history: History, records: Records) -> None:
        self.history, self.operations, self.records = history, history.operations, records
        operation, message, outcome = records.operation, records.message, records.outcome
        sends, self.polled = np.flatnonzero(records.source == SEND), np.flatnonzero(records.source != SEND)
        self.message_count = int(message.max(initial=-1)) + 1
        self.send_of = _index_rows(sends, message, self.message_count)
        self.poll_of = _index_rows(self.polled, message, self.message_count)
        for row in sends[self.send_of[message[sends]] != sends][:1]:
            raise MalformedOperation(f"Messages must be unique, but {self._describe(row)}, as did another.")
        self.end = np.where(self.operations.complete < 0, len(history), self.operations.complete)
        """For each operation, its last event."""

        is_read = self.poll_of[message[sends]] >= 0
        self.read_send_of = _index_rows(sends[is_read], operation, len(outcome))
        self.has_committed = (outcome == OK) | ((outcome != FAIL) & (self.read_send_of >= 0))
        self.committed = sends[self.has_committed[operation[sends]]]
        self.unread = self.committed[~is_read[self.committed]]

        send = self.send_of[message]
        self.writer = np.where(send >= 0, operation[send], -1)
        """For each row, the operation that sent its message, or -1."""
        self.placed = np.flatnonzero((records.offset >= 0) & (send >= 0) & self.has_committed[self.writer])
        self.slot = np.full(len(message), -1)
        """For each row, its position among the committed messages with a known offset, log after log."""
        self.slot[self.placed] = rank_pairs(records.key[self.placed], records.offset[self.placed])
        self.row_at = _index_rows(self.placed, self.slot, int(self.slot.max(initial=-1)) + 1)
        self.missed_by = self._find_reads_that_missed()
        is_lost = self.missed_by[send[self.row_at]] >= 0
        self.kept_slots = np.flatnonzero(~is_lost)
        """Every reader skips a lost message, which is no further anomaly."""

    def find_anomalies(self, delivery: str) -> Iterator[Evidence]:
        """Yield one piece of evidence for each kind. Causes come before their usual consequences."""
        yield from self._find_uncommitted_reads()
        yield from self._find_losses()
        yield from self._find_cycle()
        yield from self._find_offset_conflicts()
        yield from self._find_disorder()
        if delivery:
            yield from self._find_group_anomalies(delivery)

    def _find_uncommitted_reads(self) -> Iterator[Evidence]:
        rows, operations = self.polled, self.operations
        writer, reader = self.writer[rows], self.records.operation[rows]
        is_sent = (writer >= 0) & (operations.invoke[writer] < self.end[reader])
        yield from self._report("unexpected", "{}, which no client had sent", rows[~is_sent])
        aborted = rows[is_sent & (self.records.outcome[writer] == FAIL)]
        sends = self.send_of[self.records.message[aborted]]
        yield from self._report("aborted read", "{} and did not commit, but {}", sends, aborted)
        own = rows[writer == reader]
        yield from self._report("precommitted read", "{}, which it had sent itself and not committed", own)

    def _find_losses(self) -> Iterator[Evidence]:
        records, rows, missed_by = self.records, self.committed, self.missed_by
        lost = rows[missed_by[rows] >= 0]
        kept = rows[(missed_by[rows] < 0) & (self.poll_of[records.message[rows]] >= 0)]
        sibling = _index_rows(kept, records.operation, len(self.end))[records.operation[lost]]
        torn, whole = lost[sibling >= 0], lost[sibling < 0]
        shown = self.poll_of[records.message[sibling[sibling >= 0]]]
        text = "{}, but {reader} read past it"
        of_torn = text + ", although {}, from the same transaction"
        yield from self._report("torn transaction", of_torn, torn, shown, readers=missed_by[torn])
        for loss in self._report("lost message", text, whole, readers=missed_by[whole]):
            completions = self.operations.complete[records.operation[whole]]
            loss.details["sends"] = np.unique(completions[completions >= 0]).tolist()
            yield loss

    def _find_reads_that_missed(self) -> Integers:
        """Return, for each row of a committed send, an operation that shows its loss, or -1."""
        records, operations, polled = self.records, self.operations, self.polled
        missed_by = np.full(len(records.key) - len(polled), -1)
        # A member of a group may start after messages that a crashed poll consumed. So its poll shows a
        # loss only by a gap within it, whereas Jepsen's final polls start at the beginning.
        furthest = np.full(len(records.keys), -1)
        assigned = np.flatnonzero(records.source == ASSIGNED_POLL)
        np.maximum.at(furthest, records.key[assigned], self.slot[assigned])
        rows = self.unread[self.slot[self.unread] >= 0]
        rows = rows[self.slot[rows] < furthest[records.key[rows]]]
        # A poll without a result may have had any message that was sent before it ended.
        blind_until = np.full(len(records.keys), -1)
        for poll, keys in records.unrecorded_polls:
            np.maximum.at(blind_until, keys, self.end[poll])
        rows = rows[operations.invoke[records.operation[rows]] > blind_until[records.key[rows]]]
        missed_by[rows] = records.operation[self.row_at[furthest[records.key[rows]]]]

        committed_by = np.where(records.outcome == OK, self.end, len(self.history))
        sent = polled[self.writer[polled] >= 0]
        np.minimum.at(committed_by, self.writer[sent], self.end[records.operation[sent]])
        readers = records.operation[polled]
        for drain, key in records.drains:
            found = polled[slice(*readers.searchsorted([drain, drain + 1]))]
            is_found = np.zeros(self.message_count, bool)
            is_found[records.message[found]] = True
            rows = self.committed[records.key[self.committed] == key]
            is_due = committed_by[records.operation[rows]] < operations.invoke[drain]
            missed_by[rows[is_due & ~is_found[records.message[rows]]]] = drain
        return missed_by

    def _find_cycle(self) -> Iterator[Evidence]:
        rows = self.polled[self.writer[self.polled] >= 0]
        writer, reader = self.writer[rows], self.records.operation[rows]
        # Most edges lead to an operation that began later. The others span all operations on a cycle.
        is_backward, size = reader < writer, len(self.end) + 1
        opened = np.bincount(reader[is_backward], minlength=size)
        is_spanned = np.cumsum(opened - np.bincount(writer[is_backward] + 1, minlength=size)) > 0
        is_candidate = is_spanned[:-1] & (self.read_send_of >= 0)
        chosen = is_candidate[writer] & is_candidate[reader] & (writer != reader)
        pairs = zip(writer[chosen].tolist(), reader[chosen].tolist(), strict=True)
        edges = dict(zip(pairs, rows[chosen].tolist(), strict=True))
        sorter: TopologicalSorter[int] = TopologicalSorter()
        for earlier, later in edges:
            sorter.add(later, earlier)
        try:
            sorter.prepare()
        except CycleError as error:
            cycle = [np.array([edges[pair]]) for pair in pairwise(error.args[1])]
            text = f"each of {len(cycle)} transactions polled a message of the one before it (G1c): "
            yield from self._report("cycle", text + "; ".join(["{}"] * min(4, len(cycle))), *cycle)

    def _find_offset_conflicts(self) -> Iterator[Evidence]:
        rows, message = self.placed, self.records.message
        other = self.row_at[self.slot[rows]]
        differs = message[other] != message[rows]
        yield from self._report("inconsistent offset", "{}, but {}", rows[differs], other[differs])
        other = _index_rows(rows, message, self.message_count)[message[rows]]
        differs = self.slot[other] != self.slot[rows]
        yield from self._report("duplicate", "{}, but {}", rows[differs], other[differs])

    def _find_disorder(self) -> Iterator[Evidence]:
        records, slot = self.records, self.slot
        rows = self.committed[slot[self.committed] >= 0]
        producer = rank_pairs(records.key[rows], self.operations.process[records.operation[rows]])
        first, second = _pair_neighbours(rows, producer)
        goes_back = slot[second] < slot[first]
        yield from self._report("nonmonotonic send", "{}, and then {}", first[goes_back], second[goes_back])
        first, second = _pair_neighbours(self.polled, records.scan[self.polled])
        step = np.where((slot[first] >= 0) & (slot[second] >= 0), slot[second] - slot[first], 1)
        back = np.flatnonzero(step < 1)
        back = back[~self._may_be_seek(first[back], second[back])]
        yield from self._report("nonmonotonic poll", "{}, and then {}", first[back], second[back])
        first, second = first[step > 1], second[step > 1]
        following = self.kept_slots.searchsorted(slot[first] + 1)
        skips = following < self.kept_slots.searchsorted(slot[second])
        first, second, skipped = first[skips], second[skips], self.row_at[self.kept_slots[following[skips]]]
        yield from self._report("skipped message", "{}, and next {}, although {}", first, second, skipped)

    def _may_be_seek(self, first: Integers, second: Integers) -> Mask:
        """Return which pairs of polled rows return to the beginning of their log after an `assign`."""
        records = self.records
        previous = np.append(-1, self.kept_slots)[self.kept_slots.searchsorted(self.slot[second])]
        is_beginning = (previous < 0) | (records.key[self.row_at[previous]] != records.key[second])
        return np.asarray(
            is_beginning & (records.last_assign[records.operation[second]] > records.operation[first])
        )

    def list_consumed(self, delivery: str) -> Integers:
        """Return the polled rows that may have advanced the group's position."""
        records = self.records
        rows: Integers = np.flatnonzero(records.source == GROUP_POLL)
        rows = rows[(self.writer[rows] >= 0) & self.has_committed[self.writer[rows]]]
        if delivery != "exactly-once":
            return rows
        # A crashed transaction may commit late. But if it affected a poll, a later drain has its messages.
        last_poll = self.end[records.operation[rows]].max(initial=-1)
        drained = [key for drain, key in records.drains if self.operations.invoke[drain] > last_poll]
        sends = np.flatnonzero(records.source == SEND)
        is_decided = records.outcome == FAIL
        is_decided[records.operation[sends[np.isin(records.key[sends], drained)]]] = True
        return rows.compress((self.has_committed | ~is_decided)[records.operation[rows]])

    def _find_group_anomalies(self, delivery: str) -> Iterator[Evidence]:
        records, slot, rows = self.records, self.slot, self.list_consumed(delivery)
        poll_at = _index_rows(rows, records.message, self.message_count)[records.message[self.row_at]]
        placed = rows[slot[rows] >= 0]
        poll_at[slot[placed]] = placed  # an inconsistent offset has other messages than that of `row_at`
        certain = rows[self.end[records.operation[rows]] < records.first_blind_poll]
        furthest = np.full(len(records.keys), -1)
        np.maximum.at(furthest, records.key[certain], slot[certain])
        skipped = self.row_at[self.kept_slots[poll_at[self.kept_slots] < 0]]
        skipped = skipped[slot[skipped] < furthest[records.key[skipped]]]
        text = "{}, which no member of the group consumed, although {}"
        yield from self._report("unconsumed message", text, skipped, poll_at[furthest[records.key[skipped]]])
        if delivery == "exactly-once":
            rows = rows[self.has_committed[records.operation[rows]]]
            rows = rows[np.bincount(records.message[rows])[records.message[rows]] > 1]
            twice = _pair_neighbours(rows, records.message[rows])
            yield from self._report("repeated consumption", "{}, and {}, and both committed", *twice)

    def _report(
        self, kind: str, text: str, *columns: Integers, readers: Integers | None = None
    ) -> Iterator[Evidence]:
        """Yield evidence of the first case, if there is one. Each column has the rows for one `{}`."""
        if not len(columns[0]):
            return
        rows = [column[0] for column in columns]
        involved = [*self.records.operation[rows], *([] if readers is None else readers[:1])]
        events = {*self.operations.invoke[involved].tolist(), *self.operations.complete[involved].tolist()}
        text = text.format(*map(self._describe, rows), reader=self._name_operation(involved[-1]))
        count = len(np.unique(self.records.message[columns[0]]))
        yield Evidence(
            kind=describe.slugify(kind),
            summary=f"{kind.capitalize()}: {text}." + f" {count:,} messages are affected." * (count > 1),
            operations=sorted(events - {-1}),
            details={"kind": kind, "count": count},
        )

    def _describe(self, row: int) -> str:
        records = self.records
        verb, preposition = ("sent", "to") if records.source[row] == SEND else ("got", "from")
        offset = f" at offset {records.offset[row]}" if records.offset[row] >= 0 else ""
        return (
            f"{self._name_operation(records.operation[row])} {verb} message "
            f"{describe.format_value_shortened(records.values[row])} {preposition} "
            f"log {records.keys[records.key[row]]}{offset}"
        )

    def _name_operation(self, number: int) -> str:
        op = self.history.ops[event := int(self.operations.invoke[number])]
        return f"the {op.f} of process {op.process} at {describe.format_event_time(self.history, event)}"
