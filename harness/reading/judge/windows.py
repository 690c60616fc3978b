"""Finds what each fault of a run may have caused, given the exemptions that the system has declared.

Rules
-----
1. A fault opens a window only if it took effect, had the effect that an exemption names, and hit a node that
   the exemption covers. A user's own fault has the effects that it declares, and ends the processes that were
   seen to end. A *clean stop*, which ends with status 0, is a crash only as
   `Exemption.covers_clean_stops` says.
2. A crash may take the writes of the last `window_seconds`. Time in which a fault kept the node from
   flushing does not count.
3. A failover may also take the writes up to the old primary's stepping down. If the clients did not see that,
   the window lasts until the system has had the time for a failover after the heal.
4. A service is unused if its system file does not connect it to the others, and they served without it.
5. A fault on the client's links alone opens no window, and one on the client's request causes no failover.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Literal

from msgspec import structs

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.kinds import KINDS, POWER, FaultKind, RequestRecord
from splitbrain.harness.faults.requests import CLIENT, RequestPlace
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.faults.timeline import Fault, find_kills_that_forced_elections, list_injected_faults
from splitbrain.harness.history import OK, History, Op
from splitbrain.harness.history.standard_functions import is_change
from splitbrain.harness.reading.judge.outages import SURVIVES
from splitbrain.harness.reading.judge.weakening import Loss, Reads
from splitbrain.harness.records.options import Roles
from splitbrain.harness.records.promises import Exemption, Promise

UNLESS = "unless"

_NO_REFUSALS = (ErrorCode.MISMATCH, ErrorCode.CONFLICT, ErrorCode.NOT_SENT, ErrorCode.UNSUPPORTED)
_REFUSALS_MIN = 3
"""How many writes in a row a node must have refused to count as no primary."""


@dataclass(frozen=True, slots=True)
class Terms:
    """The declarations that limit a promise. The fields that `Promise` has too mean the same."""

    nodes: Sequence[str] = ()
    roles: Roles = field(default_factory=Roles)
    given: bool = True
    unless: Sequence[Exemption] = ()
    durable_reads: bool = True
    reads: Reads = "fresh"
    failover_seconds: float = 4.0
    recovery_seconds: float = 20.0
    tolerates_clean_stops: bool = True
    """Whether an unbounded exemption, as for data in memory, permits a loss in a clean stop all the same."""
    is_any_status_clean: bool = False
    """Whether a stop is clean whenever the program exits by itself."""


@dataclass(frozen=True, slots=True)
class Window:
    """What one fault may have caused."""

    rule: str
    fault: Fault
    nodes: Sequence[str]
    permits: Literal["anything", "lost writes", "own exits"]
    exemption: Exemption | None = None
    loss: Loss | None = None
    """The writes that may vanish, if the window permits only that."""

    @property
    def begin_ns(self) -> int:
        """The earliest time at which the fault may have taken effect."""
        return _get_earliest_ns(self.fault)

    def may_take(self, invoke: Op, completion: Op) -> bool:
        """Return whether the window permits the loss of this write."""
        return self.loss.covers(invoke, completion) if self.loss else self.permits == "anything"

    def __str__(self) -> str:
        return f"the fault {self.fault.kind} at {self.begin_ns / 1e9:.1f} s"


def get_required_reads(promise: Promise) -> Reads:
    if promise.is_eventual:
        return "eventual"
    return "lagging" if promise.model == "consistent-prefix" or promise.staleness is not None else "fresh"


def list_windows(history: History, terms: Terms) -> list[Window]:
    """Return the windows of a run, in the order in which they begin."""
    if not (terms.unless or terms.roles.survives):
        return []
    faults = _Faults(history, terms)
    windows = [*faults.list_unsurvived()]
    for exemption in terms.unless:
        find = faults.list_failovers if exemption.after == "failover" else faults.list_crashes
        windows += find(exemption)
    return sorted(windows, key=lambda window: window.begin_ns)


class _Faults:
    """The faults of a run, and what its clients saw around them."""

    def __init__(self, history: History, terms: Terms) -> None:
        self._history, self._terms = history, terms
        found = [*find_kills_that_forced_elections(history), *list_injected_faults(history)]
        found = [fault for fault in found if not fault.record.hits_only_client]
        self._faults = sorted(found, key=lambda fault: fault.begin_ns)

    def list_unsurvived(self) -> Iterator[Window]:
        survival = Survival(self._terms.roles.survives)
        for fault in (one for one in self._faults if one.record.has_acted):
            declared = [(name, None) for name in (fault.stop and fault.stop.record.acts_like) or ()]
            effects = [(fault.kind, fault.value), *declared]
            hit = self._list_hit_nodes(fault)
            if nodes := [one for one in hit if not all(survival.is_survived(one, *e) for e in effects)]:
                is_unused = self._find_unused_nodes(fault).issuperset(nodes)
                yield Window(SURVIVES, fault, nodes, "own exits" if is_unused else "anything")

    def list_crashes(self, exemption: Exemption) -> Iterator[Window]:
        """Yield a window for each fault that leaves `exemption.count` nodes crashed at once."""
        lasting: list[tuple[int, set[str]]] = []
        for fault in self._faults:
            lasting = [one for one in lasting if one[0] > fault.begin_ns]
            down = set[str]().union(*(nodes for _, nodes in lasting))
            groups = [*self._list_nodes_crashed_together(fault, exemption)]
            crashed = set[str]().union(*groups)
            lasting.append((fault.end_ns, crashed))
            if any(len(down | group) >= exemption.count for group in groups):
                yield self._open_window(fault, exemption, sorted(crashed), _find_last_crash_ns(fault))

    def list_failovers(self, exemption: Exemption) -> Iterator[Window]:
        """Yield a window for each fault that may have replaced the primary."""
        terms = self._terms
        for fault in self._faults:
            if self._is_on_request_of_client(fault):
                continue
            covered = {*(exemption.nodes or terms.nodes)} - self._find_unused_nodes(fault)
            hit = [node for node in self._list_hit_nodes(fault) if node in covered]
            if not (len(terms.nodes) > 1 and hit and fault.record.has_acted and _list_effects(fault)):
                continue
            recovered_ns = _get_healed_ns(fault) + terms.failover_seconds * 1e9
            if (until_ns := self._find_step_down_ns(fault, hit, recovered_ns)) is not None:
                window = self._open_window(fault, exemption, hit, until_ns)
                # The final reads follow the recovery, however soon that came.
                quiet_ns = max([_get_healed_ns(fault), *(at for at, _ in self._writes[-1:])])
                settled_ns = min(max(until_ns, recovered_ns), quiet_ns)
                loss = window.loss and replace(window.loss, settled_ns=settled_ns, has_two_primaries=True)
                yield replace(window, loss=loss)

    def _is_on_request_of_client(self, fault: Fault) -> bool:
        record, terms = fault.record, self._terms
        if not isinstance(record, RequestRecord) or CLIENT in (*terms.nodes, *terms.roles.services):
            return False
        return RequestPlace.parse(record.place or "").caller == CLIENT

    def _open_window(
        self, fault: Fault, exemption: Exemption, nodes: Sequence[str], until_ns: float
    ) -> Window:
        # Damage also destroys synced writes, at any later time.
        if not exemption.only_loses_writes or any(kind.damages_disk for kind in _list_effects(fault)):
            return Window(UNLESS, fault, nodes, "anything", exemption)
        since_ns = -math.inf
        if exemption.window_seconds is not None:
            since_ns = self._count_back(fault, nodes, exemption.window_seconds * 1e9)
        loss = Loss(since_ns, until_ns, max(until_ns, _get_healed_ns(fault)))
        return Window(UNLESS, fault, nodes, "lost writes", exemption, loss)

    def _count_back(self, fault: Fault, nodes: Sequence[str], length_ns: float) -> float:
        """Return the time from which the nodes had `length_ns` to flush before the fault."""
        at: float = _get_earliest_ns(fault)
        stalls = (
            (_get_healed_ns(one), _get_earliest_ns(one))
            for one in self._faults
            if one.record.has_acted and {*nodes} & {*self._list_hit_nodes(one)}
            if not all(kind.affects_only_links for kind in _list_effects(one))
        )
        for end, begin in sorted(stalls, reverse=True):
            if begin < at and end > at - length_ns:
                length_ns -= max(0, at - end)
                at = begin
        return at - length_ns

    def _list_nodes_crashed_together(self, fault: Fault, exemption: Exemption) -> Iterator[set[str]]:
        """Yield each set of covered nodes that the fault may have crashed at the same time."""
        for kind in _list_effects(fault):
            is_vague = kind.name not in KINDS
            crashes = kind.kills or is_vague or (kind.restarts != "never" and fault.record.has_acted)
            if not crashes or (exemption.after == "power cut" and not kind.loses_unsynced):
                continue
            nodes = {*(exemption.nodes or self._terms.nodes)} - self._find_unused_nodes(fault)
            if fault.stop and fault.stop.record.ended_nodes:
                nodes &= {*fault.stop.record.ended_nodes, *fault.nodes}
            elif not is_vague and fault.record.crashed_nodes is not None:
                nodes &= fault.record.crashed_nodes
            is_tolerated = exemption.window_seconds is None and self._terms.tolerates_clean_stops
            if (kind.is_graceful or kind.operator_action) and not (
                exemption.covers_clean_stops or is_tolerated
            ):
                nodes -= find_cleanly_stopped_nodes(fault)
                if self._terms.is_any_status_clean:
                    nodes -= find_failing_statuses(fault).keys()
            if kind.restarts == "during the operation":  # a rolling restart
                yield from ({node} for node in nodes)
            elif nodes:
                yield nodes

    def _list_hit_nodes(self, fault: Fault) -> Sequence[str]:
        """Return the nodes that the fault may have hit. A fault on a link hits both of its ends."""
        hit = fault.record.touched_nodes
        return [node for node in self._terms.nodes if node in hit or not hit]

    def _find_unused_nodes(self, fault: Fault) -> set[str]:
        """Return the unconnected nodes, if the clients were served during the fault."""
        if not (self._terms.roles.unconnected and fault.kind_definition.isolates_nodes):
            return set()
        operations, time = self._history.operations, self._history.time
        is_during = (time[operations.invoke] > fault.begin_ns) & (time[operations.complete] < fault.end_ns)
        return {*self._terms.roles.unconnected} if (is_during & (operations.outcome == OK)).any() else set()

    @cached_property
    def _writes(self) -> list[tuple[int, Op]]:
        """The start time and the completion of each change that a node has accepted or refused."""
        calls = ((begun, done) for begun, done in self._history.pairs() if done and is_change(begun, done))
        writes = []
        for begun, done in (call for call in calls if call[1].error_code not in _NO_REFUSALS):
            if done.answerer is not None:
                writes.append((begun.time, structs.replace(done, type="fail")))
            writes.append((begun.time, structs.replace(done, node=done.answerer or done.node)))
        return writes

    def _find_step_down_ns(self, fault: Fault, hit: Sequence[str], recovered_ns: float) -> float | None:
        """Return the end of a failover's window, or None if the clients saw that the primary stayed."""
        begin_ns, healed_ns = _get_earliest_ns(fault), _get_healed_ns(fault)
        primary = _find_primary([done for _, done in self._writes if done.time < begin_ns])
        if primary is None:
            return recovered_ns
        later_faults = (one for one in map(_get_earliest_ns, self._faults) if one > healed_ns)
        end_ns = min([healed_ns + self._terms.recovery_seconds * 1e9, *later_faults])
        writes = [(at, done) for at, done in self._writes if done.time >= begin_ns and at < end_ns]
        if {done.node for _, done in writes if done.type == "ok"} == {primary}:
            # A replica that has fallen behind may yet take over in the next fault.
            is_followed = end_ns < recovered_ns
            return recovered_ns if is_followed or (primary in hit and not _is_cut(fault)) else None
        successor = _find_primary([done for _, done in writes])
        if successor is None:
            return recovered_ns
        return max(
            [fault.begin_ns, *(at for at, done in writes if done.type == "ok" and done.node != successor)]
        )


def find_cleanly_stopped_nodes(fault: Fault) -> set[str]:
    """Return the nodes that exited with status 0 whenever the fault stopped them."""
    clean, unclean = set[str](), set[str]()
    for record in [fault.record, fault.stop.record] if fault.stop else [fault.record]:
        clean |= record.cleanly_stopped_nodes
        unclean |= record.exits.keys() - record.cleanly_stopped_nodes
    return clean - unclean


def find_failing_statuses(fault: Fault) -> dict[str, str]:
    """Return the nodes that exited by themselves after their stop signal, each with its nonzero status."""
    return {
        node: status
        for node, status in fault.record.exits.items()
        if status.startswith("exit status") and node not in fault.record.cleanly_stopped_nodes
    }


def _find_primary(writes: Sequence[Op]) -> str | None:
    """Return the only node that still accepted writes at the end of these, if others were asked too."""
    latest: dict[str | None, list[str]] = {}
    for write in writes:
        latest.setdefault(write.node, []).append(write.type)
    accepting = [node for node, types in latest.items() if "ok" in types[-_REFUSALS_MIN:]]
    is_clear = len(latest) > 1 and all(len(types) >= _REFUSALS_MIN for types in latest.values())
    return accepting[0] if is_clear and len(accepting) == 1 else None


def _list_effects(fault: Fault) -> Sequence[FaultKind]:
    """Return the kinds whose effects the fault had. Without a record of them, it may have had any."""
    stop = fault.stop.record if fault.stop else None
    if fault.kind in KINDS or stop is None or stop.ended_nodes is None:
        return [fault.kind_definition]
    if stop.acts_like is not None:
        return [KINDS[name] for name in stop.acts_like if name in KINDS]
    return [POWER] if stop.ended_nodes else []


def _is_cut(fault: Fault) -> bool:
    return all(kind.affects_only_links for kind in _list_effects(fault))


def _get_earliest_ns(fault: Fault) -> int:
    if fault.start is None:
        return fault.begin_ns
    return fault.start.begun.time + round(fault.record.firing_seconds * 1e9)


def _find_last_crash_ns(fault: Fault) -> float:
    """Return the latest time at which the fault may have ended a process."""
    completed = fault.start.completed if fault.start else None
    if completed is None or fault.kind_definition.restarts == "while it lasts":
        return _get_healed_ns(fault)
    return completed.time


def _get_healed_ns(fault: Fault) -> int:
    completed = fault.stop.completed if fault.stop else None
    return completed.time if completed else fault.end_ns
