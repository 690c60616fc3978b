"""Explains why one version is older than another, and names the operations that prove it."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from splitbrain.checkers._common import describe
from splitbrain.checkers.versions._versions import VersionHistory
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Evidence


class VersionDescriber:
    """A formatter of the versions and operations of one history, for the evidence of a verdict.

    An operation is identified by its position in the arrays of `versions.registers`. If `versions` was
    computed from a rewritten history, pass the original as `history`, so that the text describes what the
    clients really did.
    """

    def __init__(self, versions: VersionHistory, history: History | None = None) -> None:
        self.versions = versions
        self.history = history or versions.history

    def format_value(self, version: int) -> str:
        """Format the value of a version."""
        if version < self.versions.registers.keys:
            return "the initial value"
        return self._format_written_value(version)

    def _format_written_value(self, version: int) -> str:
        columns = self.versions.registers
        history = self.versions.history
        operations = history.operations
        writer = int(self.versions.writer[version])
        if writer < 0:  # the value has no writer, or several
            reads = np.flatnonzero(columns.observed == version)
            if not len(reads):
                writer = int(np.flatnonzero(columns.written == version)[0])
            else:
                complete = int(operations.complete[columns.row[reads[0]]])
                return describe.format_value_shortened(history.ops[complete].value)
        written = history.ops[int(columns.start[writer])].value
        return describe.format_value_shortened(written[1] if columns.observed[writer] >= 0 else written)

    def describe_operation(self, operation: int) -> str:
        return describe.describe_operation(self.history, int(self.versions.registers.row[operation]))

    def get_key(self, version: int) -> int | str | None:
        return self.history.keys[int(self.versions.key[version])]

    def format_key_suffix(self, version: int) -> str:
        """Return " on key x" for the version's key, or "" if it has none."""
        key = self.get_key(version)
        return "" if key is None else f" on key {key}"

    def get_invocation_index(self, operation: int) -> int:
        """Return the index in the history of the operation's invocation."""
        return int(self.history.operations.invoke[self.versions.registers.row[operation]])

    def add_writers_of_observed_values(self, operations: list[int], offending_operation: int) -> list[int]:
        """Return `operations`, extended by the writes whose values they read, as context for the evidence.

        Nothing is added for `offending_operation`, the operation that the evidence blames.
        """
        observed = [
            int(self.versions.registers.observed[one])
            for one in operations
            if one not in (-1, offending_operation)
        ]
        return [*operations, *(self.get_writer(version) for version in observed if version >= 0)]

    def list_event_indices(self, operations: list[int]) -> list[int]:
        """Return the sorted event indices of these operations."""
        rows = [int(self.versions.registers.row[one]) for one in dict.fromkeys(operations) if one >= 0]
        return describe.list_event_indices(self.history, rows)

    def describe_operations(self, operations: list[int]) -> list[str]:
        """Describe each operation, in invocation order."""
        return [self.describe_operation(one) for one in sorted(set(operations)) if one >= 0]

    def build_evidence(
        self, kind: str, version: int, description: str, operations: list[int], accused: int | None = None
    ) -> Evidence:
        """Return the evidence of an anomaly. With `accused`, it also has the observed writes."""
        if accused is not None:
            operations = self.add_writers_of_observed_values(operations, accused)
        return Evidence(
            kind=describe.slugify(kind),
            summary=f"{kind.capitalize()}{self.format_key_suffix(version)}: {description}.",
            operations=self.list_event_indices(operations),
            accused=None if accused is None else self.get_invocation_index(accused),
            key=self.get_key(version),
            details={"kind": kind, "operations": self.describe_operations(operations)},
        )

    def find_first_witness_of_version(self, version: int) -> int:
        """Return the operation whose completion was the first proof that `version` had been written.

        Return -1 for an initial version.
        """
        columns = self.versions.registers
        at = np.flatnonzero(columns.finish == self.versions.by[version])
        return int(at[0]) if len(at) else -1

    def get_writer(self, version: int) -> int:
        return int(self.versions.writer[version])

    def explain_version_order(self, earlier: int, later: int) -> tuple[str, list[int]]:
        """Return an explanation of why `earlier` is older than `later`, and the operations that prove it."""
        versions = self.versions
        numbers = int(versions.number[earlier]), int(versions.number[later])
        if earlier < versions.registers.keys:
            return "the initial value is the oldest", [self.get_writer(later)]
        writer = self.get_writer(later)
        if writer >= 0 and versions.registers.observed[writer] == earlier:
            return f"{self.format_value(later)} replaced it by a cas: {self.describe_operation(writer)}", [
                writer
            ]
        if versions.by[earlier] < versions.since[later]:
            witness = self.find_first_witness_of_version(earlier)
            shown = [self.get_writer(earlier), witness, writer]
            text = (
                f"{self.describe_operation(witness)}, before {self.format_value(later)} was written: "
                f"{self.describe_operation(writer)}"
            )
            return text, shown
        if 0 <= numbers[0] < numbers[1]:
            text = (
                f"{self.format_value(earlier)} has version {numbers[0]}, "
                f"and {self.format_value(later)} has {numbers[1]}"
            )
            return text, [self.get_writer(earlier), writer]
        return f"{self.format_value(earlier)} had to come before {self.format_value(later)}", [
            self.get_writer(earlier),
            writer,
        ]

    def explain_version_number_conflict(
        self, version: int, operation: int, other_operation: int
    ) -> tuple[str, list[int]]:
        """Describe two operations whose reported version numbers conflict. Return the text and the
        operations."""
        versions, columns = self.versions, self.versions.registers
        if version in (columns.written[other_operation], columns.observed[other_operation]):
            text = (
                f"the system gave {self.format_value(version)} two versions, "
                f"{versions.number_of_row[operation]} and "
                f"{versions.number_of_row[other_operation]}: {self.describe_operation(operation)}, "
                f"and {self.describe_operation(other_operation)}"
            )
        else:
            text = (
                f"the system gave two values one version, {versions.number[version]}: "
                f"{self.describe_operation(operation)}, and "
                f"{self.describe_operation(other_operation)}"
            )
        return text, [operation, other_operation]

    def explain_cycle(
        self, cycle: list[tuple[int, int]], explain_edge: Callable[[int, int], tuple[str, list[int]]]
    ) -> tuple[str, list[int]]:
        """Return an explanation of a cycle in the order of versions, and the operations that it cites.

        `cycle[i]` is a (version, label) pair. The label is the operation that requires the version in
        `cycle[i - 1]` to be older than the version in `cycle[i]`. It is -1 if real time, a version number or
        a compare-and-set requires that order. For any other label, `explain_edge(older_version, label)`
        supplies the explanation.
        """
        steps: list[str] = []
        operations: list[int] = []
        for (earlier, _), (later, label) in zip([cycle[-1], *cycle], cycle, strict=False):
            if label >= 0:
                why, shown = explain_edge(earlier, label)
                steps.append(why)
            else:
                why, shown = self.explain_version_order(earlier, later)
                steps.append(f"{self.format_value(earlier)} is older than {self.format_value(later)}: {why}")
            operations += shown
        return f"no order of the versions fits: {'; '.join(steps)}", operations
