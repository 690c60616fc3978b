"""Turns the violations that the zone and version algorithms find into evidence.

Rules
-----
1. A violation has its common name: stale read, lost write, lost update, read of a failed write, read from the
   future, read from nowhere.
2. The evidence has the operations that the summary names, and the writes of the values that they read or
   expected, so that it can be checked by hand. One operation is accused: without it the others are
   linearizable, and the diagram shows their order.
3. A write is called lost if no operation observed its value or any value written after it, and one missed it
   after the recovery from a later fault. `_losses` finds the other losses.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.register_columns import RegisterOperations
from splitbrain.checkers._common.register_kinds import CAS, READ, WRITE
from splitbrain.checkers.linearizability._register_picture import build_register_diagram
from splitbrain.checkers.linearizability._strings import MisplacedAppend
from splitbrain.harness.faults.timeline import is_any_node_away, list_cluster_fault_states
from splitbrain.harness.history import FAIL, History, Op
from splitbrain.harness.verdict import NEVER_SEEN_AGAIN, Evidence

_FOUND_NO_VALUE = "It found no value, although the register had been written."

LINKS_MAX = 20
"""The longest chain of compare-and-sets that evidence includes."""


class ZoneExplainer:
    """Builds the evidence for a register violation that `_zones.check_zones` found on one key.

    Its methods identify an operation by its position in `columns`.
    """

    def __init__(
        self,
        history: History,
        columns: RegisterOperations,
        key: int,
        effective_finish: NDArray[np.int64],
        value_strings: Sequence[str] | None = None,
        writes_are_durable: bool = False,
    ) -> None:
        self.history = history
        self.writes_are_durable = writes_are_durable
        """Whether writes are known to be durable, so that none is reported as lost."""
        self.value_strings = value_strings
        """The text of each value id, or None to take the values from the operations."""
        self.columns = columns
        self.key = key
        self.effective_finish = effective_finish
        self.mine = np.flatnonzero(columns.key == key)
        writers = self.mine[columns.written[self.mine] >= 0]
        self.writers = np.full(columns.values, -1, np.int64)
        """The operation that wrote each value id, or -1."""
        self.failed: list[int] = []
        """The rows of the failed writes that the summary names."""
        self._marks: dict[str, bool] = {}
        self.writers[columns.written[writers]] = writers

    def build_evidence(self, result_code: int, proof_operations: list[int]) -> Evidence:
        from splitbrain.checkers.linearizability import _zones

        at = [operation for operation in proof_operations if operation >= 0 or result_code == _zones.CONFLICT]
        if result_code == _zones.PHANTOM:
            kind, summary, operations = self._explain_unwritten_value(*at)
        elif result_code == _zones.TWO_SUCCESSORS:
            kind, summary, operations = self._explain_lost_update(*at)
        elif result_code == _zones.CYCLE:
            kind, summary, operations = self._explain_cas_cycle(*at)
        elif result_code == _zones.ORDER:
            kind, summary, operations = self._explain_order_violation(*at)
        else:
            kind, summary, operations = self._explain_zone_conflict(*at)
        # If the operation crashed, accuse the one that observed its effect.
        offending_operation = self._find_proof_that_operation_took_effect(operations[0])
        operations = [one for one in operations if one >= 0]
        operations += [self._find_proof_that_operation_took_effect(one) for one in operations]
        operations += self._find_cas_operations_between_values(operations)
        operations += [writer for one in operations for writer in self._find_writer_of_observed_value(one)]
        rows = [int(self.columns.row[one]) for one in dict.fromkeys(operations)]
        name = self.history.keys[self.key]
        where = "" if name is None else f" on key {name}"
        offending_row = int(self.columns.row[offending_operation])
        ordering = self._find_reads_that_order_appends(operations)
        if ordering:
            summary += " The evidence also has the reads that limit the order of the appends."
        named = sorted({*rows, *self.failed, *self.columns.row[ordering].tolist()})
        details = {
            "kind": kind,
            "function": self.history.fs[self.history.operations.f[offending_row]],
            "operations": [describe.describe_operation(self.history, row) for row in named],
            **self._marks,
            **build_register_diagram(
                self.history,
                rows,
                offending_row,
                assumed_legal_cas_rows=self._find_cas_rows_to_assume_legal(operations),
                initial=self.columns.initial.get(self.key),
            ),
        }
        if result_code == _zones.CONFLICT:
            details["blocks"] = [self._zone_to_json(*at[:2]), self._zone_to_json(*at[2:])]
        return Evidence(
            kind=describe.slugify(kind),
            summary=f"{kind}{where}: {summary}",
            operations=describe.list_event_indices(self.history, named),
            accused=int(self.history.operations.invoke[offending_row]),
            key=name,
            details=details,
        )

    def _find_cas_operations_between_values(self, evidence_operations: Sequence[int]) -> list[int]:
        """Return the compare-and-sets that connect the values which `evidence_operations` read or wrote.

        For example, if one operation wrote 1 and another read 3, the result may be cas(1, 2) and cas(2, 3).
        Compare-and-sets that lead from the register's initial value count too. The result is empty if there
        are more than `LINKS_MAX`.
        """
        columns = self.columns
        values = {
            int(value)
            for one in evidence_operations
            for value in (columns.observed[one], columns.written[one])
        } - {-1}
        found: list[int] = []
        for value in values:
            chain: list[int] = []
            while (writer := int(self.writers[value])) >= 0 and columns.kind[writer] == CAS:
                value = int(columns.observed[writer])
                chain.append(writer)
                if value in values or value == self.key:
                    found += chain
                    break
        return found if len(found) <= LINKS_MAX else []

    def _find_reads_that_order_appends(self, evidence_operations: Sequence[int]) -> list[int]:
        """Return the extra reads that are needed to show where each append in the evidence took effect.

        An append records only its suffix, so the evidence needs a read that includes the suffix. If another
        append added the same text, the last read from before the append is included too, to tell the two
        apart. The result is [] for a register that does not hold appended strings.
        """
        if self.value_strings is None:
            return []
        columns = self.columns
        reads = self.mine[columns.kind[self.mine] == READ]
        found: list[int] = []
        for append in sorted({one for one in evidence_operations if columns.kind[one] == CAS}, reverse=True):
            later = reads[
                np.isin(
                    columns.observed[reads], self._list_values_along_cas_chain(int(columns.written[append]))
                )
            ]
            first_later = later[np.argsort(columns.finish[later])[:1]].tolist()
            if self._has_other_write_of_same_string(append):
                earlier = reads[np.isin(columns.observed[reads], self._list_values_before_cas(append))]
                found += first_later + earlier[np.argsort(columns.start[earlier])[-1:]].tolist()
            elif not np.isin(later, [*evidence_operations, *found]).any():
                found += first_later
        return [one for one in found if one not in evidence_operations]

    def _has_other_write_of_same_string(self, operation: int) -> bool:
        """Return whether another operation on the key wrote the same string as `operation`."""
        ops, start = self.history.ops, self.columns.start
        writers = self.mine[(self.columns.written[self.mine] >= 0) & (self.mine != operation)]
        return any(ops[int(start[one])].value == ops[int(start[operation])].value for one in writers)

    def _list_values_before_cas(self, operation: int) -> list[int]:
        """Return the values that the register held before the compare-and-set `operation`, newest first.

        The list starts with the value that `operation` expected, and follows the chain of compare-and-sets
        backwards. For example, after write(1) and cas(1, 2), the result for cas(2, 3) has the ids of 2 and 1.
        """
        values = [int(self.columns.observed[operation])]
        while (writer := self.writers[values[-1]]) >= 0 and self.columns.kind[writer] == CAS:
            values.append(int(self.columns.observed[writer]))
        return values

    def _find_cas_rows_to_assume_legal(self, evidence_operations: Sequence[int]) -> list[int]:
        """Return the compare-and-sets that a diagram of `evidence_operations` must assume to be legal.

        The diagram cannot show where a compare-and-set's expected value came from in two cases:

        - the write of that value is not among `evidence_operations`;
        - the value was written more than once, so it is unknown which write the compare-and-set saw.

        The result has rows of `History.operations`.
        """
        trusted = [
            one
            for one in evidence_operations
            if self.columns.kind[one] == WRITE
            or not set(self._find_writer_of_observed_value(one)) <= set(evidence_operations)
        ]
        rows = [int(self.columns.row[one]) for one in trusted]
        fs = self.history.operations.f
        return [row for row in rows if self.history.fs[fs[row]] == "cas"]

    def _zone_to_json(self, first_finisher: int, last_starter: int) -> dict[str, Any]:
        """Describe a zone as JSON: the time from the end of `first_finisher` to the start of `last_starter`.

        A zone (Gibbons & Korach) belongs to a group of operations: one write, and the reads and
        compare-and-sets that depend on it. `first_finisher` is the operation of the group that completed
        first, or -1 for the initial value. `last_starter` is the one that was invoked last.

        The field "forward" is true if `first_finisher` completed before `last_starter` was invoked. The
        register then certainly held one of the group's values throughout the interval.
        """
        time = self.history.time
        over = int(time[self.effective_finish[first_finisher]]) if first_finisher >= 0 else 0
        begun = int(time[self.columns.start[last_starter]])
        value = (
            self._format_observed_value(last_starter)
            if self.columns.observed[last_starter] >= 0
            else self._format_written_value(last_starter)
        )
        return {
            "value": value,
            "from": min(over, begun),
            "to": max(over, begun),
            "forward": first_finisher < 0
            or bool(self.effective_finish[first_finisher] < self.columns.start[last_starter]),
        }

    def _describe_operation(self, operation: int) -> str:
        text = describe.describe_operation(self.history, int(self.columns.row[operation]))
        witness = self._find_proof_that_operation_took_effect(operation)
        return (
            text
            if witness == operation
            else f"{text}, which took effect because {self._describe_operation(witness)}"
        )

    def _format_observed_value(self, operation: int) -> str:
        """Format the value that the operation read or expected."""
        if self.value_strings is not None:
            return describe.format_value_shortened(self.value_strings[self.columns.observed[operation]])
        return describe.format_value_shortened(
            _get_observed_value(self.history, int(self.columns.row[operation]))
        )

    def _format_written_value(self, operation: int) -> str:
        if self.value_strings is not None:
            return describe.format_value_shortened(self.value_strings[self.columns.written[operation]])
        return describe.format_value_shortened(
            _get_written_value(self.history.ops[int(self.columns.start[operation])])
        )

    # Each method below returns the kind of violation, the summary, and the operations that the summary names,
    # with the accused operation first.

    def _explain_unwritten_value(self, reader: int) -> tuple[str, str, list[int]]:
        operations = self.history.operations
        value = self._format_observed_value(reader)
        fs = [self.history.fs[f] for f in operations.f]
        failed = (operations.key == self.key) & (operations.outcome == FAIL)
        for row in np.flatnonzero(failed & (operations.invoke < self.columns.finish[reader])).tolist():
            op = self.history.ops[int(operations.invoke[row])]
            if (
                fs[row] not in ("read", "get")
                and describe.format_value_shortened(_get_written_value(op)) == value
            ):
                self.failed.append(row)
                text = f"{self._describe_operation(reader)}, a value that only a failed write had attempted: "
                return (
                    "Read of a failed write",
                    text + f"{describe.describe_operation(self.history, row)}.",
                    [reader],
                )
        written = [
            _get_written_value(self.history.ops[int(self.columns.start[one])])
            for one in self.writers[self.writers >= 0]
        ]
        but = (
            ""
            if self.value_strings
            else describe.describe_type_mismatch(
                _get_observed_value(self.history, int(self.columns.row[reader])), written
            )
        )
        return (
            "Read from nowhere",
            f"{self._describe_operation(reader)}, but no client wrote {value}{but}.",
            [reader],
        )

    def _explain_lost_update(self, cas: int, other_cas: int) -> tuple[str, str, list[int]]:
        value = self._format_observed_value(cas)
        summary = (
            f"{self._describe_operation(cas)} and {self._describe_operation(other_cas)}, "
            f"but the register held {value} only once."
        )
        later, earlier = (
            (cas, other_cas)
            if self.effective_finish[cas] > self.effective_finish[other_cas]
            else (other_cas, cas)
        )
        return "Lost update", summary, [later, earlier, *self._find_writer_of_observed_value(cas)]

    def _explain_cas_cycle(self, cas: int) -> tuple[str, str, list[int]]:
        summary = (
            f"{self._describe_operation(cas)}, but {self._format_observed_value(cas)} was "
            f"itself derived from {self._format_written_value(cas)}."
        )
        return "Circular compare-and-sets", summary, [cas, *self._find_writer_of_observed_value(cas)]

    def _explain_order_violation(self, finished_first: int, started_later: int) -> tuple[str, str, list[int]]:
        columns = self.columns
        finished_first = self._find_proof_that_operation_took_effect(finished_first)
        for writer in self._find_writer_of_observed_value(finished_first):
            if (
                columns.start[writer] > columns.finish[finished_first]
            ):  # a simpler violation than the one found
                started_later = writer
        if columns.written[started_later] == columns.observed[finished_first]:
            summary = (
                f"{self._describe_operation(finished_first)} before that value was written: "
                f"{self._describe_operation(started_later)}."
            )
            return "Read from the future", summary, [finished_first, started_later]
        if columns.kind[started_later] == WRITE:
            summary = (
                f"{self._describe_operation(finished_first)}, which derives from a value that was written "
                f"only later: {self._describe_operation(started_later)}."
            )
            return "Read from the future", summary, [finished_first, started_later]
        chain = self._find_first_and_last_cas_between(finished_first, started_later)
        why = f" although {self._format_observed_value(started_later)} had already been replaced"
        if chain and self._format_observed_value(started_later) == describe.format_value_shortened(None):
            why = f": it found no value, although {self._format_written_value(chain[0])} had been written"
        summary = (
            f"{self._describe_operation(started_later)}{why}: "
            f"{' and '.join(map(self._describe_operation, chain))}"
            + ("" if finished_first in chain else f", and {self._describe_operation(finished_first)}")
        )
        return (
            "Stale read",
            summary + ".",
            [started_later, *self._find_writer_of_observed_value(started_later), *chain, finished_first],
        )

    def _find_first_and_last_cas_between(self, later: int, earlier: int) -> list[int]:
        """Return the first and last of the compare-and-sets between the values that two operations observed.

        For example, if the operation `earlier` read 1 and the operation `later` read 4, the result may be
        cas(1, 2) and cas(3, 4).
        """
        columns = self.columns
        found: list[int] = []
        at = later
        if columns.kind[at] != CAS:
            [at] = self._find_writer_of_observed_value(at)
        while columns.kind[at] == CAS:
            found.append(at)
            if columns.observed[at] == columns.observed[earlier]:
                break
            [at] = self._find_writer_of_observed_value(at)
        return list(dict.fromkeys([found[-1], found[0]])) if found else []

    def _explain_zone_conflict(
        self, old_first_finisher: int, old_last_starter: int, new_first_finisher: int, new_last_starter: int
    ) -> tuple[str, str, list[int]]:
        columns = self.columns
        old_first_finisher, new_first_finisher = (
            self._find_proof_that_operation_took_effect(old_first_finisher)
            if old_first_finisher >= 0
            else old_first_finisher,
            self._find_proof_that_operation_took_effect(new_first_finisher),
        )
        new_writer = self._find_write_at_start_of_cas_chain(new_first_finisher)
        last_miss, old_last_starter = (
            old_last_starter,
            self._find_first_stale_read(old_last_starter, new_first_finisher),
        )
        # Prefer the writes themselves where they prove the violation: that gives the simplest summary.
        if columns.finish[new_writer] < columns.start[old_last_starter]:
            new_first_finisher = new_writer
        old = self._format_observed_value(old_last_starter)
        if old_first_finisher >= 0 and columns.finish[old_first_finisher] < columns.start[new_writer]:
            new_last_starter = new_writer
        for old_writer in self._find_writer_of_observed_value(old_last_starter):
            if columns.finish[old_writer] < columns.start[new_last_starter]:
                old_first_finisher = old_writer
        kind = "Stale read"
        note = ""
        if not self._is_any_value_observed(
            self._list_values_along_cas_chain(int(columns.written[new_writer]))
        ):
            if self._has_later_observed_write(new_writer):
                note = f" (no client read {self._format_written_value(new_writer)} before it was overwritten)"
            elif not self.writes_are_durable:
                note = f" (no client ever read {self._format_written_value(new_writer)})"
                if self._follows_recovery(last_miss, new_writer):
                    kind = "Lost write"
                else:
                    self._marks[NEVER_SEEN_AGAIN] = True
        gap = (
            self.history.time[columns.start[old_last_starter]]
            - self.history.time[columns.finish[new_first_finisher]]
        ) / 1e9
        since = f"{describe.format_gap(gap)} before that began, " if gap > 0 else "before that began, "
        summary = (
            f"{self._describe_operation(old_last_starter)}, "
            f"but {since}{self._describe_operation(new_first_finisher)}{note}. "
        )
        if old_first_finisher < 0:
            made = "is" if columns.observed[old_last_starter] == self.key else "derives from"
            is_empty = made == "is" and old == describe.format_value_shortened(None)
            summary += _FOUND_NO_VALUE if is_empty else f"And {old} {made} the initial value."
        else:
            named = columns.observed[old_first_finisher], columns.written[old_first_finisher]
            is_named = columns.observed[old_last_starter] in named
            older = "is the older value" if is_named else "belongs to an older chain of compare-and-sets"
            summary += (
                f"And {describe.name_as_subject(old)} {older}: "
                f"{self._describe_operation(old_first_finisher)}. "
                "That completed "
                f"before {self._describe_operation(new_last_starter)}."
            )
        return (
            kind,
            summary,
            [
                old_last_starter,
                *self._find_writer_of_observed_value(old_last_starter),
                old_first_finisher,
                new_writer,
                new_first_finisher,
                *[new_last_starter] * (old_first_finisher >= 0),
            ],
        )

    def _follows_recovery(self, reader: int, writer: int) -> bool:
        """Return whether a fault began or ended between a write and a read, and no node was away any more."""
        history, written, read = self.history, self.columns.start[writer], int(self.columns.start[reader])
        has_fault = any(written < begun.index < read for begun, _ in history.nemesis)
        return has_fault and not is_any_node_away(list_cluster_fault_states(history), int(history.time[read]))

    def _find_first_stale_read(self, stale_read: int, missed_write: int) -> int:
        """Return the simplest example of a stale read that missed `missed_write`.

        `stale_read` is a read that is known to have missed that write. The candidates are the operations that
        began after `missed_write` completed, but still observed the same value as `stale_read`, or a value
        linked to it by compare-and-sets.

        Return the candidate that observed the oldest value. If several did, return the one that completed
        first. If there is no candidate, return `stale_read`.
        """
        columns = self.columns
        root = columns.observed[stale_read]
        while (writer := self.writers[root]) >= 0 and columns.kind[writer] == CAS:
            root = columns.observed[writer]
        for value in self._list_values_along_cas_chain(int(root)):
            observers = self.mine[columns.observed[self.mine] == value]
            began_late = observers[
                (columns.start[observers] > columns.finish[missed_write])
                & (self.effective_finish[observers] < columns.horizon)
            ]
            if len(began_late):
                return int(began_late[np.argmin(self.effective_finish[began_late])])
        return stale_read

    def _find_proof_that_operation_took_effect(self, operation: int) -> int:
        """Return the operation whose completion proves that `operation` took effect.

        Normally that is `operation` itself. If `operation` crashed, it is the first completed operation that
        observed its value, directly or through other crashed operations.
        """
        if (
            self.columns.finish[operation] == self.effective_finish[operation]
            or self.effective_finish[operation] >= self.columns.horizon
        ):
            return operation
        [witness] = self.mine[self.columns.finish[self.mine] == self.effective_finish[operation]].tolist()
        return int(witness)

    def _has_later_observed_write(self, writer: int) -> bool:
        """Return whether a write that began after the write `writer` completed had its value observed."""
        columns = self.columns
        writes = columns.written[self.mine] >= 0
        later = self.mine[writes & (columns.start[self.mine] > columns.finish[writer])]
        return self._is_any_value_observed(columns.written[later])

    def _is_any_value_observed(self, values: Sequence[int] | NDArray[np.int64]) -> bool:
        """Return whether any operation observed one of these values."""
        observed = self.columns.observed[self.mine]
        wanted = np.zeros(self.columns.values, np.bool_)
        wanted[values] = True
        return bool(wanted[observed[observed >= 0]].any())

    def _find_writer_of_observed_value(self, observer: int) -> list[int]:
        """Return a list with the writer of the value that the operation observed, or [] if it has none."""
        value = self.columns.observed[observer]
        writer = int(self.writers[value]) if value >= 0 else -1
        return [] if writer < 0 else [writer]

    def _find_write_at_start_of_cas_chain(self, operation: int) -> int:
        """Return the plain write from which the value of `operation` derives.

        For example, after write(1) and cas(1, 2), a read of 2 derives from write(1).
        """
        columns = self.columns
        while columns.kind[operation] != WRITE:
            [operation] = self._find_writer_of_observed_value(operation)
        return operation

    def _list_values_along_cas_chain(self, first: int) -> list[int]:
        """Return the value `first`, then the value that a compare-and-set replaced it with, and so on."""
        columns = self.columns
        values = [first]
        cas = self.mine[
            (columns.kind[self.mine] == CAS) & (self.effective_finish[self.mine] < columns.horizon)
        ]
        successor = np.full(columns.values, -1, np.int64)
        successor[columns.observed[cas]] = columns.written[cas]
        while successor[values[-1]] >= 0:
            values.append(int(successor[values[-1]]))
        return values


def build_misplaced_append_evidence(history: History, violation: MisplacedAppend) -> Evidence:
    """Build the evidence for an appended string that was read at more positions than it was written."""
    one, other = violation.reads
    piece = describe.format_value_shortened(
        history.ops[int(history.operations.invoke[violation.writers[0]])].value
    )
    first, second = (
        f"{describe.format_value_shortened(text) if text else 'nothing'}" for text in violation.after
    )
    if len(violation.writers) > 1:
        kind = "Appended twice" if one == other else "Two orders"
        description = "; ".join(describe.describe_operation(history, read) for read in violation.all_reads)
        description += f". {piece} is at {violation.positions} positions there, and too few appends wrote it"
    elif one == other:
        kind, description = (
            "Appended twice",
            f"{describe.describe_operation(history, one)}, which has {piece}",
        )
        description += f" both after {first} and after {second}"
    else:
        kind = "Two orders"
        description = f"{describe.describe_operation(history, one)}, which has {piece} after {first}; but "
        description += f"{describe.describe_operation(history, other)}, which has it after {second}"
    name = history.keys[violation.key]
    where = "" if name is None else f" on key {name}"
    rows = sorted({one, other, *violation.all_reads, *violation.writers})
    return Evidence(
        kind=describe.slugify(kind),
        summary=f"{kind}{where}: {description}.",
        operations=describe.list_event_indices(history, rows),
        key=name,
        details={
            "kind": kind,
            "operations": [describe.describe_operation(history, row) for row in rows],
            **build_register_diagram(history, rows, None, f"{kind}: {description}."),
        },
    )


class VersionExplainer:
    """Builds the evidence for a violation that `_versioned.check_versions` found on one key."""

    def __init__(self, history: History, columns: RegisterOperations, key: int) -> None:
        self.history = history
        self.columns = columns
        self.key = key

    def build_evidence(self, result_code: int, proof_operations: list[int]) -> Evidence:
        from splitbrain.checkers.linearizability import _versioned

        proof_operations = [at for at in proof_operations if at >= 0]
        text = [self._describe_operation(at) for at in proof_operations]
        offending_operation = proof_operations[-1]
        if result_code == _versioned.TWO_WRITES:
            kind, summary = "Two writes of one version", f"{text[0]}, and {text[1]}."
        elif result_code == _versioned.TWO_VALUES:
            kind, summary = "Two values of one version", f"{text[0]}, but {text[1]}."
        elif result_code == _versioned.NO_WRITE:
            kind, summary = "Version from nowhere", f"{text[0]}, but no write can have created that version."
        elif result_code == _versioned.BACKWARD:
            kind = "Versions against time"
            summary = f"{text[0]}, which completed before {text[1]}."
            if self._is_read_before_its_write(proof_operations[0]):
                offending_operation = proof_operations[0]
        else:
            kind, summary = "Compare-and-set of another value", f"{text[0]}, but the version before it "
            offending_operation = proof_operations[0]
            if len(text) > 1:
                summary += f"has another value: {text[1]}."
            else:
                summary += "is the initial value."
        writers = [
            writer
            for at in proof_operations
            if at != offending_operation
            for writer in self._find_writer_of_read(at)
        ]
        rows = [int(self.columns.row[at]) for at in dict.fromkeys([*proof_operations, *writers])]
        offending_row = int(self.columns.row[offending_operation])
        name = self.history.keys[self.key]
        where = "" if name is None else f" on key {name}"
        return Evidence(
            kind=describe.slugify(kind),
            summary=f"{kind}{where}: {summary}",
            operations=describe.list_event_indices(self.history, rows),
            accused=int(self.history.operations.invoke[offending_row]),
            key=name,
            details={
                "kind": kind,
                "operations": [
                    *text,
                    *map(partial(describe.describe_operation, self.history), rows[len(proof_operations) :]),
                ],
                **build_register_diagram(
                    self.history,
                    rows,
                    offending_row,
                    f"{kind}: {summary}",
                    assumed_legal_cas_rows=[
                        row for row in rows if self.history.fs[self.history.operations.f[row]] == "cas"
                    ],
                    initial=self.columns.initial.get(self.key),
                ),
            },
        )

    def _find_writer_of_read(self, read: int) -> list[int]:
        """Return a list with the write whose value the read returned, or [] if there is none.

        A write with the same version as the read is preferred. Otherwise a write of unknown version is used.
        """
        columns = self.columns
        value = int(columns.observed[read])
        if columns.kind[read] != READ or value == self.key:
            return []
        writers = np.flatnonzero((columns.written == value) & (columns.start < columns.finish[read]))
        versions = self.history.version[self.history.operations.complete[columns.row]]
        versions = np.where(columns.finish < columns.horizon, versions, -1)[writers]
        same = np.flatnonzero(versions == self._get_reported_version(read))
        found: list[int] = writers[same if len(same) else np.flatnonzero(versions < 0)][:1].tolist()
        return found

    def _is_read_before_its_write(self, operation: int) -> bool:
        """Return whether `operation` is a read that completed before the write of its value began."""
        has_value = self.columns.kind[operation] == READ and self.columns.observed[operation] != self.key
        return bool(has_value) and not self._find_writer_of_read(operation)

    def _get_reported_version(self, operation: int) -> int:
        return int(self.history.version[self.history.operations.complete[self.columns.row[operation]]])

    def _describe_operation(self, operation: int) -> str:
        text = describe.describe_operation(self.history, int(self.columns.row[operation]))
        return f"{text} with version {self._get_reported_version(operation)}"


def _get_written_value(op: Op) -> Any:
    """Return the value that a write or cas writes."""
    return op.value[1] if op.f == "cas" else op.value


def _get_observed_value(history: History, row: int) -> Any:
    """Return the value that an operation read or expected."""
    operations = history.operations
    op = history.ops[int(operations.invoke[row])]
    return op.value[0] if op.f == "cas" else history.ops[int(operations.complete[row])].value
