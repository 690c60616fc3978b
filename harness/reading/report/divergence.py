"""Finds where replicas first differ, from the comparison of their copies at the end of a run.

The run records only some of the differing keys, and only their last versions. So the result is the oldest of
the recorded differences, and the replicas may have diverged before it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from math import inf
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.harness.faults.wording import format_nodes
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.report.formatting import format_value
from splitbrain.harness.store import Results
from splitbrain.harness.store.anomalies import classify_anomalies
from splitbrain.harness.verdict import Evidence, Verdict

_UPDATES = ("write", "cas", "add", "txn")
_ELEMENTS_SHOWN = 4
_COMMON_CHARACTERS_SHOWN = 20
_STALE_READ, _DIVERGED_READ = "Stale read", "Read from a diverged replica"


@dataclass(frozen=True, slots=True)
class ReplicaDivergence:
    """A key for which the replicas hold different values, and which nodes hold which value."""

    key: str
    odd_nodes: tuple[str, ...]
    """The nodes outside the largest group of equal copies. Empty if no group is the largest."""
    text: str
    """Which nodes have which value."""
    write: tuple[Op, Op | None] | None
    """The invocation and completion of the write of the newest value among the copies, if it is known. If the
    copies are lists, it is the write of `element`."""
    element: int | None = None
    """If the copies are lists, the first element at which they differ."""
    is_deletion: bool = False
    """Whether `write` deleted the key, so that the copies without it are the newest."""


def parse_replica_differences(verdict: Verdict) -> Mapping[str, Mapping[str, Any]]:
    """Return the keys on which the replicas differ, as {key: {node: (value, version)}}.

    Return {} if the verdict does not come from a comparison of replicas.
    """
    try:
        found = msgspec.convert(verdict.details.get("differences"), dict[str, dict[str, tuple[Any, Any]]])
    except msgspec.ValidationError:
        return {}
    return {key: copies for key, copies in found.items() if copies}


def find_first_divergence(
    history: History, differences: Mapping[str, Mapping[str, Any]]
) -> ReplicaDivergence | None:
    """Return the key on which the replicas diverged first, as a `ReplicaDivergence`, or None if no key
    differs.

    `differences` is {key: {node: [value, version]}}. A key is dated by the latest write whose value one of
    the replicas holds, and a list by the first element that differs. A deletion is a write of the value None.
    Keys without a date count as the last.
    """
    writes = _index_writes(history)
    found = [_build_divergence_for_key(key, copies, writes) for key, copies in differences.items()]
    return min(found, key=lambda one: one.write[0].index if one.write else len(history), default=None)


def relabel_reads_of_diverged_replicas(history: History, results: Results) -> Results:
    """Return `results` without the label "Stale read" where the node still had the same state at the end.

    That label suggests a node that lagged and caught up. Only the comparison of replicas shows otherwise.
    """
    differences = {
        _strip_key_prefix(key): copies
        for verdict in results.verdicts
        for key, copies in parse_replica_differences(verdict).items()
    }
    lasting = {
        one.evidence.summary
        for verdict in results.verdicts
        for one in classify_anomalies(verdict)
        if one.evidence is not None
        and one.kind in ("stale-read", "stale")
        and _shows_final_copy(history, one.evidence, differences)
    }

    def relabel(text: str) -> str:
        for summary in lasting:
            text = text.replace(summary, summary.replace(_STALE_READ, _DIVERGED_READ, 1))
        return text

    verdicts = [
        replace(
            verdict,
            summary=relabel(verdict.summary),
            evidence=[replace(one, summary=relabel(one.summary)) for one in verdict.evidence],
        )
        for verdict in results.verdicts
    ]
    return replace(results, summary=relabel(results.summary), verdicts=verdicts)


def _shows_final_copy(
    history: History, evidence: Evidence, differences: Mapping[str, Mapping[str, Any]]
) -> bool:
    accused = max(evidence.operations, default=-1) if evidence.accused is None else evidence.accused
    pairs = history.pairs() if differences else ()
    read = next((ended for begun, ended in pairs if ended and accused in (begun.index, ended.index)), None)
    if read is None or read.f != "read":
        return False
    missing = evidence.details.get("elements")
    key, value = (missing[0], None) if missing and isinstance(missing, list) else (read.key, read.value)
    values = {node: copy[0] for node, copy in differences.get(_strip_key_prefix(key), {}).items()}
    return read.node in values and values[read.node] == value and any(one != value for one in values.values())


_Writes = Mapping[tuple[str, str], Sequence[tuple[Op, Op | None]]]


def _index_writes(history: History) -> _Writes:
    """Map each (key, value as text) to the (invocation, completion) pairs of the operations that wrote it.

    Failed operations are left out. Each key is cut to the part after its last "/".
    """
    writes = defaultdict(list)
    for begun, ended in history.pairs():
        if begun.f not in _UPDATES or (ended is not None and ended.type == "fail"):
            continue
        for key, written in _list_written_values(begun):
            writes[_strip_key_prefix(key), str(written)].append((begun, ended))
    return writes


def _list_written_values(invocation: Op) -> list[tuple[Any, Any]]:
    """Return the (key, value or appended element) pairs of an update."""
    value = invocation.value
    if invocation.f == "add":  # an element is stored under a key of its own
        return [(value if isinstance(value, int | str) else "", value)]
    if invocation.f == "txn":
        steps = value if isinstance(value, list | tuple) else ()
        triples = [step for step in steps if isinstance(step, list | tuple) and len(step) == 3]
        return [(key, written) for kind, key, written in triples if kind in ("w", "append")]
    if invocation.key is None and isinstance(value, dict):
        return list(value.items())
    key = "" if invocation.key is None else invocation.key
    return [(key, value[-1] if invocation.f == "cas" and isinstance(value, list) else value)]


def _parse_lists(values: Sequence[Any]) -> list[list[int]]:
    """Return `values` as lists, or [] unless all are. A list may be JSON text, and a missing one is empty."""
    try:
        parsed = [msgspec.json.decode(one) if isinstance(one, str) else one for one in values]
        return msgspec.convert([[] if one is None else one for one in parsed], list[list[int]])
    except (ValueError, RecursionError, msgspec.DecodeError):
        return []


def _list_first_differing_elements(values: Sequence[Any]) -> list[int]:
    """Return the elements at the first position where lists differ, or [] unless all `values` are lists."""
    differing = next((column for column in zip_longest(*_parse_lists(values)) if len(set(column)) > 1), ())
    return [element for element in differing if element is not None]


def _strip_key_prefix(key: object) -> str:
    return str(key).rpartition("/")[2]


def _build_divergence_for_key(key: str, copies: Mapping[str, Any], writes: _Writes) -> ReplicaDivergence:
    groups: defaultdict[str, list[str]] = defaultdict(list)
    for node, (value, version) in copies.items():
        groups[repr((value, version))].append(node)
    largest, *others = sorted(groups.values(), key=len, reverse=True)
    has_largest = bool(others) and len(largest) > len(others[0])
    values = [value for value, _ in copies.values()]

    def list_unique_writes(written: Sequence[Any]) -> list[tuple[tuple[Op, Op | None], Any]]:
        found = ((writes.get((_strip_key_prefix(key), str(one)), ()), one) for one in written)
        unique = [(pairs[0], one) for pairs, one in found if one is not None and len(pairs) == 1]
        return sorted(unique, key=lambda item: item[0][0].index)

    write = element = None
    deletions = writes.get((_strip_key_prefix(key), str(None)), ()) if None in values else ()
    if appends := list_unique_writes(_list_first_differing_elements(values)):
        write, element = appends[0]
    elif overwrites := list_unique_writes(values):
        write = _choose_newest_write(overwrites[-1][0], deletions)
    return ReplicaDivergence(
        key=key,
        odd_nodes=tuple(node for group in others for node in group) if has_largest else (),
        text=", but ".join(
            f"{_format_replica_value(*copies[group[0]], among=values)} on {format_nodes(group)}"
            for group in (*others, largest)
        ),
        write=write,
        element=element,
        is_deletion=write in deletions,
    )


def _choose_newest_write(
    write: tuple[Op, Op | None], deletions: Sequence[tuple[Op, Op | None]]
) -> tuple[Op, Op | None] | None:
    """Return the last deletion that followed `write`, or else `write`, or None if the order is unknown."""
    acknowledged = _find_acknowledgement_index(write)
    later = [
        one for one in deletions if acknowledged < one[0].index and _find_acknowledgement_index(one) < inf
    ]
    if later:
        return max(later, key=lambda one: one[0].index)
    is_newest = all(_find_acknowledgement_index(one) < write[0].index for one in deletions)
    return write if is_newest else None


def _find_acknowledgement_index(write: tuple[Op, Op | None]) -> float:
    _, ended = write
    return ended.index if ended is not None and ended.type == "ok" else inf


def _format_replica_value(value: Any, version: int, *, among: Sequence[Any]) -> str:
    """Format one of the copies `among`. A long common start is left out, so that the difference shows."""
    if value is None:
        return "missing"
    present = [one for one in among if one is not None]
    text = format_value(value)
    if lists := _parse_lists(present):
        own = lists[present.index(value)]
        if (start := _count_common_items(own, lists) - 1) > 0:
            rest = own[start:]
            shown = ", ".join(map(str, rest[:_ELEMENTS_SHOWN])) + ", …" * (len(rest) > _ELEMENTS_SHOWN)
            text = f"[…, {shown}]"
    elif all(isinstance(one, str) for one in present):
        start = _count_common_items(value, present) - _COMMON_CHARACTERS_SHOWN
        text = format_value("…" + value[start:]) if start > 0 else text
    return text + f" (version {version})" * bool(version)


def _count_common_items(own: Sequence[Any], copies: Sequence[Sequence[Any]]) -> int:
    """Return the length of the longest start that `own` shares with any unequal one of `copies`."""
    lengths = (
        next((index for index, (left, right) in enumerate(zip_longest(own, other)) if left != right), 0)
        for other in copies
    )
    return max(lengths)
