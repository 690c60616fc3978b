"""Follows how the clients are served while a run goes on, in constant time for each event.

The fault cycle decides by it when to go on. It judges nothing: the checkers read the whole history.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable
from dataclasses import dataclass

from splitbrain.checkers._common.outages import CONTENDED
from splitbrain.checkers.evidence.operations import classify_operation
from splitbrain.checkers.service_account import DECLINES, UNDER_WAY_NS, UNSENT
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.kinds import FaultId, get_fault_kind
from splitbrain.harness.faults.operations import is_fault_operation, is_fault_start, parse_fault_name
from splitbrain.harness.history import Op
from splitbrain.harness.history.standard_functions import is_write

_STRAY_ATTEMPTS, _STRAY_NS = 2, 3_000_000_000
"""An operation with so few attempts, none of them recent, is too rare to wait for."""

_Subject = tuple[str | None, Hashable]
"""A host and a kind of operation."""


@dataclass(slots=True)
class _Tally:
    """The attempts of one subject since the last change of the faults."""

    first_ns: int
    last_ns: int
    attempts: int = 0
    answered_ns: int | None = None
    """When the first answer arrived."""
    served_ns: int = 0
    """When the latest attempt began that was answered."""


class LiveService:
    """The service since the last change of the faults, and the faults whose recovery was seen."""

    def __init__(self, *, has_background_work: bool) -> None:
        self._has_background_work = has_background_work
        """Whether the responses show only a part of a recovery."""
        self.first_success_ns: int | None = None
        self.last_error_ns: dict[str | None, int] = {}
        """When the latest operation began that got an error from each host."""
        self.recovered: set[Hashable] = set()
        """The keys of the faults after which the clients were served as before."""
        self.recovering: set[Hashable] = set()
        """The keys of the faults since then, unless a later restart may have repaired their damage."""
        self._write_began_ns: dict[str | None, int] = {}
        """When the latest write began that each node has served, also after a redirect."""
        self._writing: set[int | str] = set()
        """The processes whose open operation is a write."""
        self._active: set[FaultId] = set()
        self._working: set[_Subject] = set()
        self._tallies: dict[_Subject, _Tally] = {}
        self._open: dict[int | str, tuple[_Subject, _Tally, int]] = {}

    def record_client_event(self, event: Op) -> None:
        if event.f == "check":  # an application's check may query the lost service itself
            return
        if event.type == "invoke":
            subject: _Subject = event.node, event.key if event.f == "submit" else classify_operation(event)
            if (tally := self._tallies.get(subject)) is None:
                tally = self._tallies[subject] = _Tally(event.time, event.time)
            tally.last_ns = event.time
            tally.attempts += 1
            self._open[event.process] = subject, tally, event.time
            if is_write(event):
                self._writing.add(event.process)
            return
        subject, tally, began_ns = self._open.pop(event.process)
        if event.type == "ok" and event.process in self._writing:
            self._write_began_ns[event.answerer or event.node] = began_ns
        self._writing.discard(event.process)
        if event.type == "ok":
            self._working.add(subject)
            self.first_success_ns = self.first_success_ns or event.time
        if event.code in UNSENT:
            tally.attempts -= 1
        elif event.type == "ok" or _is_decline(event):
            tally.answered_ns = tally.answered_ns or event.time
            tally.served_ns = max(tally.served_ns, began_ns)
        else:
            self.last_error_ns[event.node] = max(began_ns, self.last_error_ns.get(event.node, 0))

    def record_nemesis_event(self, event: Op) -> None:
        if not is_fault_operation(event.f):
            return
        fault = FaultId(parse_fault_name(event.f), event.fault_id)
        if is_fault_start(event.f):
            if not (self._active or self._has_background_work) and self.is_serving_as_before():
                self.recovered |= self.recovering
            self._active.add(fault)
            self.recovering.add(fault.key)
        concerned = {*filter(fault.heals, self._active)}
        if concerned and get_fault_kind(fault.kind).needs_restart:
            self.recovering &= {one.key for one in self._active}
        if not is_fault_start(event.f):
            self._active -= concerned
        self._tallies = {}  # only the operations that begin from now on count

    def list_writers(self, since_ns: int = 0) -> list[str]:
        """Return the nodes that have served a write that began at this time or later."""
        return [node for node, began_ns in self._write_began_ns.items() if node and began_ns >= since_ns]

    def accept_present_service(self) -> None:
        """Stop waiting for what a host now refuses, as a former primary refuses writes."""
        self._working -= {subject for subject, tally in self._tallies.items() if not tally.answered_ns}

    def forget_hosts(self, hosts: Collection[str]) -> None:
        """Stop waiting for hosts that get no requests any more."""
        self._working = {(host, kind) for host, kind in self._working if host not in hosts}

    def is_serving_as_before(self) -> bool:
        """Return whether each host has answered, and no host fails an operation that it once served."""
        tried = {subject: tally for subject, tally in self._tallies.items() if subject in self._working}
        answering = {host for (host, _), tally in tried.items() if tally.answered_ns}
        now_ns = max((tally.last_ns for tally in tried.values()), default=0)
        is_failing = any(_is_unserved([tally], now_ns) for tally in tried.values())
        kinds = {kind for (_, kind), tally in tried.items() if tally.answered_ns}
        has_tried_several = len(kinds) >= min(2, len({kind for _, kind in self._working}))
        return has_tried_several and not is_failing and answering >= {host for host, _ in self._working}

    def find_return_ns(self, hosts: Collection[str], now_ns: int) -> int | None:
        """Return when one of the hosts had served each kind of operation again.

        The result is 0 if they were never out of service, and None if they still are.
        """
        returned_ns = 0
        for tallies in self._group_by_kind(hosts):
            if _is_unserved(tallies, now_ns):
                return None
            answered_ns = min((one.answered_ns for one in tallies if one.answered_ns), default=0)
            if answered_ns - min(one.first_ns for one in tallies) > UNDER_WAY_NS:
                returned_ns = max(returned_ns, answered_ns)
        return returned_ns

    def has_stalled(self, hosts: Collection[str], since_ns: int, now_ns: int) -> bool:
        """Return whether the hosts answer no attempt since then of an operation that is still tried."""
        return any(
            max(one.served_ns for one in tallies) < since_ns
            and max(one.last_ns for one in tallies) > max(since_ns, now_ns - _STRAY_NS)
            for tallies in self._group_by_kind(hosts)
        )

    def _group_by_kind(self, hosts: Collection[str]) -> Collection[list[_Tally]]:
        """Return the hosts' tallies of each kind of operation that has ever worked."""
        known = {kind for _, kind in self._working}
        by_kind: dict[Hashable, list[_Tally]] = {}
        for (host, kind), tally in self._tallies.items():
            if host in hosts and kind in known:
                by_kind.setdefault(kind, []).append(tally)
        return by_kind.values()


def _is_decline(completion: Op) -> bool:
    is_contention = completion.code == ErrorCode.REFUSED and completion.f in CONTENDED
    return is_contention or completion.code in DECLINES


def _is_unserved(tallies: Collection[_Tally], now_ns: int) -> bool:
    if any(tally.answered_ns for tally in tallies):
        return False
    is_recent = now_ns - max(tally.last_ns for tally in tallies) < _STRAY_NS
    return is_recent or sum(tally.attempts for tally in tallies) > _STRAY_ATTEMPTS
