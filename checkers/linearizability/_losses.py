"""Tells a register's lost value from a stale read. This names a violation, and never decides validity.

A *gap* is a sequence of reads that all return overwritten values, with no other successful operation on the
key between them. The last acknowledged value before a gap is lost if all of these hold:

1. No operation that begins after the gap's first read observes it.
2. Most of the nodes that serve the key's reads are in the gap, and one of them had acknowledged or returned
   the value. A lagging replica is therefore no loss.
3. The gap follows a fault, lasts `GAP_SECONDS`, or has several reads and ends the key's history. A value that
   is merely overwritten before it could return is therefore no loss.
4. No node is away at the gap's last read. A value that only a node behind a partition has is no loss.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.register_columns import RegisterOperations
from splitbrain.checkers._common.register_kinds import FAILED_CAS, READ
from splitbrain.checkers.linearizability._repeated import KIND as STALE_READ
from splitbrain.checkers.linearizability._repeated import StaleRead, build_stale_read_evidence
from splitbrain.harness.faults.timeline import is_any_node_away, list_cluster_fault_states
from splitbrain.harness.history import History
from splitbrain.harness.verdict import NEVER_RETURNED, NEVER_SEEN_AGAIN, Evidence

KIND = "Lost write"
GAP_SECONDS = 1.0

_GAPS_MAX = 200
"""How many gaps are examined, the longest first."""


@dataclass(frozen=True, slots=True)
class _Loss:
    """A write and its gap, as positions in `columns`."""

    columns: RegisterOperations
    write: int
    reads: NDArray[np.int64]
    nodes: list[str]


def name_losses(
    history: History,
    registers: Sequence[RegisterOperations],
    keys: Collection[int],
    evidence: Sequence[Evidence],
) -> list[Evidence]:
    """Return the evidence for the violations on `keys`, with each stale read that is a loss named as one.

    If none of it shows a loss but the history has one, evidence for that loss is added in front.
    """
    gaps = [loss for columns in registers for loss in _find_losses(history, columns.select_keys([*keys]))]
    states = list_cluster_fault_states(history) if gaps else []
    losses = [
        one
        for one in gaps
        if not is_any_node_away(states, int(history.time[one.columns.start[one.reads[-1]]]))
    ]
    unconfirmed = {event for one in gaps for event in one.columns.start[one.reads].tolist()}
    by_read = {event: loss for loss in losses for event in loss.columns.start[loss.reads].tolist()}

    def name(one: Evidence) -> Evidence:
        if one.details.get("kind") != STALE_READ or one.accused not in unconfirmed:
            return one
        if one.accused in by_read:
            return _build_evidence(history, by_read[one.accused])
        return replace(one, details=one.details | {NEVER_SEEN_AGAIN: True})

    named = [*map(name, evidence)]
    if losses and not any(one.details.get("kind") == KIND for one in named):
        named.insert(0, _build_evidence(history, losses[0]))
    return named


def _find_losses(history: History, columns: RegisterOperations) -> Iterator[_Loss]:
    def list_nodes(positions: NDArray[np.int64]) -> set[str]:
        return {history.nodes[code] or "" for code in np.unique(history.node[columns.start[positions]])}

    for write, reads, mine in islice(_find_gaps(history, columns), _GAPS_MAX):
        holders = np.append(mine[columns.observed[mine] == columns.written[write]], write)
        nodes = list_nodes(reads)
        is_majority = 2 * len(nodes) > len(list_nodes(mine[columns.kind[mine] == READ]))
        if is_majority and nodes & list_nodes(holders):
            yield _Loss(columns, write, reads, sorted(nodes - {""}))


def _find_gaps(
    history: History, columns: RegisterOperations
) -> Iterator[tuple[int, NDArray[np.int64], NDArray[np.int64]]]:
    """Yield the write, the reads and the key's operations for each gap that meets rules 1 and 3."""
    done = np.flatnonzero((columns.finish < columns.horizon) & (columns.kind != FAILED_CAS))
    done = done[np.argsort(columns.key[done], kind="stable")]
    missed = _find_missed_writes(columns, done)
    key, start, is_stale = columns.key[done], columns.start[done], missed >= 0
    continues = is_stale[1:] & is_stale[:-1] & (key[1:] == key[:-1])
    first = np.flatnonzero(is_stale & ~np.append(False, continues))
    last = np.flatnonzero(is_stale & ~np.append(continues, False))
    last_seen = np.full(columns.values, -1, np.int64)
    for values in (columns.observed[done], columns.written[done]):
        np.maximum.at(last_seen, values[values >= 0], start[values >= 0])
    seen = last_seen[columns.written[missed[first]]]
    faults = sorted(begun.index for begun, _ in history.nemesis)
    follows_fault = np.searchsorted(faults, seen) < np.searchsorted(faults, start[first])
    seconds = (history.time[start[last]] - history.time[start[first]]) / 1e9
    key_begin, key_end = np.searchsorted(key, key[first]), np.searchsorted(key, key[first], "right")
    is_final = (last + 1 == key_end) & (last > first)
    gaps = np.flatnonzero((seen < start[first]) & (follows_fault | (seconds >= GAP_SECONDS) | is_final))
    for gap in gaps[np.argsort(-seconds[gaps], kind="stable")]:
        yield int(missed[first[gap]]), done[first[gap] : last[gap] + 1], done[key_begin[gap] : key_end[gap]]


def _find_missed_writes(columns: RegisterOperations, done: NDArray[np.int64]) -> NDArray[np.int64]:
    """For each of `done`, return the last acknowledged write if it is a read of an older value, else -1."""
    writes = done[columns.written[done] >= 0]
    if not len(writes):
        return np.full(len(done), -1, np.int64)
    offset = columns.key.astype(np.int64) * (columns.horizon + 1)  # sorts the events by key first
    writes = writes[np.argsort((offset + columns.finish)[writes])]
    before = np.searchsorted((offset + columns.finish)[writes], (offset + columns.start)[done]) - 1
    latest = writes[before]
    # The event by which all writes of each value had completed. An initial value has the id of its key.
    written_by, attempts = np.full(columns.values, -1, np.int64), columns.written >= 0
    np.maximum.at(written_by, columns.written[attempts], columns.finish[attempts])
    value, key = columns.observed[done], columns.key[done]
    is_older = ((written_by[value] >= 0) | (value == key)) & (written_by[value] < columns.start[latest])
    follows_write = (before >= 0) & (columns.key[latest] == key)
    return np.where((columns.kind[done] == READ) & follows_write & is_older, latest, -1)


def _build_evidence(history: History, loss: _Loss) -> Evidence:
    columns, read = loss.columns, int(loss.reads[0])
    writers, key = np.flatnonzero(columns.written == columns.observed[read]), int(columns.key[read])
    proof = StaleRead(read, loss.write, int(writers[-1]) if len(writers) else -1)
    stale_read = build_stale_read_evidence(history, key, columns.row, proof, columns.initial.get(key))
    written, last = (history.time[columns.finish[one]] / 1e9 for one in (loss.write, loss.reads[-1]))
    reads = f"{len(loss.reads):,} reads in a row" if len(loss.reads) > 1 else "the next read"
    where = f" via {', '.join(loss.nodes)}" if loss.nodes else ""
    summary = (
        f"{KIND}{stale_read.summary.removeprefix(STALE_READ)} The value that was acknowledged at "
        f"{written:.3f} s never returned: {reads}{where} lacked it, up to {last:.3f} s."
    )
    details = stale_read.details | {"kind": KIND, NEVER_RETURNED: loss.nodes}
    return replace(stale_read, kind=describe.slugify(KIND), summary=summary, details=details)
