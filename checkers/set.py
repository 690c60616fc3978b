"""Checks the final read of a set: it contains every acknowledged element, and only elements that were added.

Verifies
    for each key, that the successful `read` which began last has none of these errors:
    - *lost*: it lacks an initial element, or one whose `add` succeeded before the read began;
    - *unexpected*: it contains an element whose `add` failed, or was not invoked before the read ended.

Does not verify
    earlier reads, or when an element appeared; `checkers.set_full` does. The verdict is unknown if no read
    succeeded, or if the last read lacks an element that was acknowledged after the read began.

Algorithm and source
    Jepsen's `checker/set`, with two differences. Jepsen allows reading an element whose `add` failed. Jepsen
    also requires every acknowledged element in the read, even one that was acknowledged later.

Complexity
    O(elements).
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.findings import select_examples
from splitbrain.checkers._common.initial_values import expand_initial_option
from splitbrain.checkers._common.register_columns import NotARegister
from splitbrain.checkers._common.values import from_hashable, make_hashable
from splitbrain.harness.history import FAIL, OK, History
from splitbrain.harness.verdict import Evidence, Validity, Verdict

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class Set:
    """Checks that the final read of a set has every acknowledged element, and none that was never added.

    `initial` has the initial elements of all sets, or maps each key to its own.
    """

    initial: Any = None

    @property
    def name(self) -> str:
        return "set"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        fs = [history.fs[f] for f in operations.f]
        if strange := set(fs) - {"add", "read"}:
            return self._build_unknown_verdict(
                f"Not judged: a set has add and read, not {', '.join(sorted(strange))}."
            )
        rows_of: dict[int, list[int]] = {}
        for row, key in enumerate(operations.key.tolist()):
            rows_of.setdefault(key, []).append(row)
        if not rows_of:
            return self._build_unknown_verdict("There is nothing to judge: no client did anything.")
        arguments = history.arguments(operations)
        try:
            first = expand_initial_option(history, self.initial)
        except NotARegister as error:
            return self._build_unknown_verdict(f"Not judged: {error}.")
        sets: list[_LastReadAnalysis] = []
        for key, rows in sorted(rows_of.items()):
            reads = [row for row in rows if fs[row] == "read" and operations.outcome[row] == OK]
            if reads:
                if why := describe.describe_malformed_set_read(history, int(operations.complete[reads[-1]])):
                    return self._build_unknown_verdict(why)
                adds = [(row, _to_canonical_json(arguments[row])) for row in rows if fs[row] == "add"]
                sets.append(
                    _analyse_last_read(
                        history, adds, reads[-1], [_to_canonical_json(one) for one in first.get(key) or ()]
                    )
                )
        unread = len(rows_of) - len(sets)
        counts = {
            "acknowledged": sum(len(one.acknowledged) for one in sets),
            "lost": sum(len(one.lost) + len(one.gone) for one in sets),
            "unexpected": sum(len(one.unexpected) for one in sets),
            "recovered": sum(one.recovered for one in sets),
            "not looked for": sum(one.not_looked_for for one in sets),
        }
        evidence = [shown for one in sets for shown in _collect_last_read_evidence(history, one)]
        doubts: list[Evidence] = []
        if unread:
            reason = "There is nothing to judge: no read succeeded" + (
                "." if len(rows_of) == 1 else f" of {unread} of {len(rows_of)} sets."
            )
            doubts.append(Evidence(kind="not-read", summary=reason))
        if counts["not looked for"]:
            reason = (
                f"{counts['not looked for']} of {counts['acknowledged']} acknowledged elements were never "
                f"looked for: they were acknowledged after the last read had begun. A final read is missing."
            )
            doubts.append(Evidence(kind="not-read", summary=reason))
        valid: Validity = "valid"
        if evidence:
            valid = "invalid"
            summary = evidence[0].summary
        elif doubts:
            valid = "unknown"
            summary = doubts[0].summary
        else:
            summary = (
                f"All {counts['acknowledged']} acknowledged elements were read at the end; "
                f"{counts['recovered']} adds of unknown outcome also took effect."
            )
        return Verdict(
            checker=self.name,
            valid=valid,
            summary=summary,
            evidence=select_examples(evidence, EVIDENCE_MAX),
            doubts=doubts,
            details=dict(counts),
        )

    def _build_unknown_verdict(self, summary: str) -> Verdict:
        return Verdict(checker=self.name, valid="unknown", summary=summary)


@dataclass(frozen=True, slots=True)
class _LastReadAnalysis:
    """The result of comparing one set's last read with its adds.

    Elements are stored as JSON text, and operations as their rows in `History.operations`.
    """

    row: int
    added_by: dict[str, int]
    """For each element, its first add that did not fail, or else its first failed add."""
    acknowledged: dict[str, int]
    """For each element, the successful add that completed first."""
    lost: list[str]
    gone: list[str]
    """The initial elements that the read lacks."""
    unexpected: list[str]
    recovered: int
    not_looked_for: int


def _analyse_last_read(
    history: History, adds: list[tuple[int, str]], read: int, first: list[str]
) -> _LastReadAnalysis:
    operations = history.operations
    begins, over = int(operations.invoke[read]), int(operations.complete[read])
    # An add may be retried with the same element. One success is enough.
    refused: dict[str, int] = {}
    asked: dict[str, int] = {}
    acknowledged: dict[str, int] = {}
    for row, element in adds:
        (refused if operations.outcome[row] == FAIL else asked).setdefault(element, row)
        if operations.outcome[row] == OK:
            known = acknowledged.setdefault(element, row)
            if operations.complete[row] < operations.complete[known]:
                acknowledged[element] = row
    seen = {_to_canonical_json(element) for element in history.ops[over].value or ()}
    missing = {element: row for element, row in acknowledged.items() if element not in seen}
    lost = [element for element, row in missing.items() if operations.complete[row] < begins]
    unexpected = [
        element
        for element in sorted(seen.difference(first))
        if element not in asked or operations.invoke[asked[element]] > over
    ]
    return _LastReadAnalysis(
        row=read,
        added_by=refused | asked,
        acknowledged=acknowledged,
        lost=lost,
        gone=[element for element in first if element not in seen],
        unexpected=unexpected,
        recovered=len((asked.keys() - acknowledged.keys() - {*unexpected, *first}) & seen),
        not_looked_for=len(missing) - len(lost),
    )


def _collect_last_read_evidence(history: History, read: _LastReadAnalysis) -> Iterator[Evidence]:
    operations = history.operations
    key = history.keys[operations.key[read.row]]
    when = describe.format_event_time(history, int(operations.complete[read.row]))
    last_read = f"the last read{'' if key is None else f' of {key}'} ({when})"

    def build_evidence(kind: str, summary: str, rows: list[int]) -> Evidence:
        events = describe.list_event_indices(history, rows)
        return Evidence(
            kind=describe.slugify(kind),
            summary=f"{kind}: {summary}",
            operations=events,
            key=key,
            details={"kind": kind},
        )

    for element in read.lost[:EVIDENCE_MAX]:
        row = read.acknowledged[element]
        added = describe.describe_operation(history, row)
        yield build_evidence("Lost", f"{added}, and {last_read} has no {element}.", [row, read.row])
    for element in read.gone[:EVIDENCE_MAX]:
        yield build_evidence(
            "Lost", f"{element} was an initial element, and {last_read} lacks it.", [read.row]
        )
    for element in read.unexpected[:EVIDENCE_MAX]:
        by = read.added_by.get(element)
        why = "no client added it" if by is None else describe.describe_operation(history, by)
        rows = [read.row] if by is None else [by, read.row]
        yield build_evidence("Unexpected", f"{last_read} has {element}: {why}.", rows)


def _to_canonical_json(element: Any) -> str:
    """Return an element as canonical JSON, so that equal elements have equal text."""
    if isinstance(element, float) and element.is_integer():
        element = int(element)
    return json.dumps(from_hashable(make_hashable(element)), sort_keys=True)
