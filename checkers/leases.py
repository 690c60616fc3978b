"""Leases with keys: the keys exist while their lease is kept alive, and are deleted together when it ends.

Operations (the key of all but `read` is the lease's name, which is granted once)
    grant   {"ttl": seconds, "keys": [key, ...]} -> {"ttl": the granted seconds}; it also creates the keys.
            With "agent": true, the lease belongs to a node, and ends if that node leaves the cluster
    renew   restarts the TTL
    revoke  ends the lease
    read    -> the keys that exist; it must be linearizable
Verifies
    that a read shows all of a lease's keys or none, that it shows none after a revocation, and that deleted
    keys do not return. A lease that was kept alive does not expire early. It counts as kept alive while each
    renewal is acknowledged within the TTL from the start of the one before. It expired early if its keys are
    gone within half of the TTL after the start of such a renewal: renewals need not pass through consensus,
    so the other half is an allowance for a leader that is being deposed. With `grace`, the keys are gone that
    long after the TTL, counted from the last renewal or the last heal. The verdict is unknown if the history
    ends within the grace, with a key that is 20 s past its TTL.
Does not verify
    that a renewal is refused only if the lease has ended; when a lease expires whose renewals have lapsed.
    An agent's lease may end at any time after a fault that can make a node leave, or give it a new identity.
    An early or overdue expiry is `allowed` once a clock fault has begun.
Crashed operations
    A crashed grant may have created some keys, which must only expire. A crashed renewal may extend the
    lease, and a crashed revocation may end it, at any later time.
Algorithm and source
    One pass over the reads for each lease. https://etcd.io/docs/v3.6/learning/api/#lease-api.
Complexity
    O(leases x reads).
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from splitbrain.checkers._common.calls import (
    Anomaly,
    Call,
    add_location_to_errors,
    build_evidence_per_anomaly_kind,
)
from splitbrain.checkers._common.time_bounds import build_lateness_excuse_details
from splitbrain.harness.faults.kinds import FaultKind
from splitbrain.harness.faults.operations import find_first_start
from splitbrain.harness.faults.timeline import find_last_heal_time_ns
from splitbrain.harness.history import History
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import Evidence, Verdict

_EARLY = "early expiry"
_OVERDUE = "overdue expiry"
_TIMED_KINDS = ("early-expiry", "overdue-expiry")

_DOUBTFUL_NS = 20 * 10**9
"""A key that is so far past its TTL in the last read may never expire. The workload's final reads go on a
little longer, but not for every system's grace."""


class _LeaseGrantFields(msgspec.Struct):
    ttl: float
    keys: frozenset[str] = frozenset()
    agent: bool = False


class _ReadOfLeasedKeys(NamedTuple):
    call: Call
    keys: frozenset[str]


@dataclass(slots=True)
class _Lease:
    grant: Call
    keys: frozenset[str]
    ttl_ns: int
    belongs_to_agent: bool
    renewals: list[Call] = field(default_factory=list)
    revocations: list[Call] = field(default_factory=list)

    def __str__(self) -> str:
        return f"lease {self.grant.begun.key}"


@dataclass(frozen=True, slots=True)
class Leases:
    """Checks that a lease's keys exist while it is kept alive, and are deleted together when it ends.

    It reports the first anomaly of each type.
    """

    grace: float | None = None
    """The seconds after its TTL within which a lease must expire; None for no bound."""

    @property
    def name(self) -> str:
        return "leases"

    def check(self, history: History) -> Verdict:
        try:
            leases, reads = _parse_leases_and_reads(history)
        except ValueError as error:
            return Verdict(checker=self.name, valid="unknown", summary=f"{error}.")
        healed = find_last_heal_time_ns(history)
        granted = [lease for lease in leases if lease.grant.ended is not None]
        removal = find_first_start(history, _may_remove_node)
        removed = math.inf if removal is None else removal.index
        anomalies = [
            one
            for lease in granted
            for one in _check_deletion_of_leased_keys(lease, reads)
            if not (lease.belongs_to_agent and one.kind == _EARLY and removed < one.last_index)
        ]
        lingering: list[Anomaly] = []
        if self.grace is not None and healed is not None:
            grace_ns = int(self.grace * 1e9)
            anomalies += (
                one for lease in leases for one in _check_keys_expire_in_time(lease, reads, healed, grace_ns)
            )
            lingering += (
                one
                for lease in leases
                for one in _check_keys_expire_in_time(lease, reads[-1:], healed, _DOUBTFUL_NS)
            )
        anomalies.sort(key=lambda one: one.last_index)
        skew = find_first_start(history, lambda kind: kind.skews_clocks)
        skewed = math.inf if skew is None else skew.index
        violations = [a for a in anomalies if a.kind not in (_EARLY, _OVERDUE) or a.last_index < skewed]
        evidence = build_evidence_per_anomaly_kind(violations or anomalies)
        renewals = sum(call.ended is not None for lease in leases for call in lease.renewals)
        details = {"leases": len(granted), "renewals": renewals, "reads": len(reads)}
        doubts: list[Evidence] = []
        if lingering:
            why = f"The history ends within the grace of {self.grace:g} s, but {lingering[0].text}."
            doubts.append(Evidence(kind="not-settled", summary=why))
        if anomalies:
            return Verdict(
                checker=self.name,
                valid="invalid" if violations else "allowed",
                outcome="liveness" if {one.kind for one in violations} == {_OVERDUE} else "safety",
                summary=evidence[0].summary + ("" if violations else " Clock faults allow that."),
                evidence=evidence,
                doubts=doubts if violations else [],
                details={**details, **build_lateness_excuse_details(evidence, _TIMED_KINDS, ["speed"])},
            )
        if not granted or not any(read.keys for read in reads):
            summary = "There is nothing to check: no read showed the key of a lease."
            return Verdict(checker=self.name, valid="unknown", summary=summary, details=details)
        if doubts:
            summary = doubts[0].summary
            return Verdict(checker=self.name, valid="unknown", summary=summary, details=details)
        summary = (
            f"{len(reads)} reads agree with {len(granted)} {inflect('lease', len(granted))} "
            f"and their {renewals} {inflect('renewal', renewals)}."
        )
        return Verdict(checker=self.name, valid="valid", summary=summary, details=details)


def _may_remove_node(kind: FaultKind) -> bool:
    """Return whether a fault may take a node out of the cluster. An unknown one may do anything."""
    is_failure = kind.isolates_nodes or kind.affects_only_links or kind.spares_majority
    removes = kind.is_graceful or kind.operator_action or kind.replaces_nodes or kind.damages_disk
    return removes or not is_failure


def _parse_leases_and_reads(history: History) -> tuple[list[_Lease], list[_ReadOfLeasedKeys]]:
    """Return the leases, and the reads in the order of their invocation. Raises ValueError."""
    leases: dict[object, _Lease] = {}
    reads: list[_ReadOfLeasedKeys] = []
    for begun, ended in history.pairs():
        if ended is not None and ended.type == "fail":
            continue
        call = Call(begun, ended if ended is not None and ended.type == "ok" else None)
        with add_location_to_errors(history, begun):
            if begun.f == "read" and call.ended is not None:
                reads.append(_ReadOfLeasedKeys(call, msgspec.convert(call.ended.value, frozenset[str])))
            elif begun.f == "grant":
                if begun.key in leases:
                    raise ValueError("its lease was granted before")
                asked = msgspec.convert(begun.value, _LeaseGrantFields)
                ttl = (
                    asked.ttl
                    if call.ended is None
                    else msgspec.convert(call.ended.value, _LeaseGrantFields).ttl
                )
                leases[begun.key] = _Lease(call, asked.keys, int(ttl * 1e9), asked.agent)
            elif begun.f in ("renew", "revoke"):
                if (lease := leases.get(begun.key)) is None:
                    raise ValueError("its lease was not granted")
                (lease.renewals if begun.f == "renew" else lease.revocations).append(call)
    return list(leases.values()), reads


def _check_deletion_of_leased_keys(lease: _Lease, reads: Sequence[_ReadOfLeasedKeys]) -> Iterator[Anomaly]:
    """Yield an anomaly if the reads show that a lease's keys were not deleted correctly.

    The keys must disappear together, must not reappear, and must not outlive a revocation. Only the first
    read that breaks one of these rules is reported. A further anomaly is yielded if the keys disappeared well
    before the lease could have expired.
    """
    revocations = [call for call in lease.revocations if call.ended is not None]
    revoked = min(revocations, key=lambda call: call.last_index, default=None)
    gone: Call | None = None  # of the reads without the keys, the one that completed first
    for call, keys in reads:
        if call.begun.index < lease.grant.last_index:
            continue
        shown = sorted(lease.keys & keys)
        if not shown:
            gone = call if gone is None or call.last_index < gone.last_index else gone
        elif revoked is not None and revoked.last_index < call.begun.index:
            text = f"{call} shows {shown[0]}, although {revoked} had ended {lease}"
            yield Anomaly("key outlives its lease", text, (revoked, call))
            break
        elif gone is not None and gone.last_index < call.begun.index:
            text = f"{call} shows {shown[0]} of {lease}, although {gone} had found it deleted"
            yield Anomaly("resurrected key", text, (gone, call))
            break
        elif len(shown) < len(lease.keys):
            text = f"{call} shows {shown[0]} of {lease}, but not {min(lease.keys - keys)}"
            yield Anomaly("partial expiry", text, (lease.grant, call))
            break
    if gone is None or any(call.begun.index < gone.last_index for call in lease.revocations):
        return
    last = _find_last_timely_renewal(lease)
    if gone.last_time < last.begun.time + lease.ttl_ns // 2:
        text = (
            f"{gone} found the keys of {lease} deleted by {gone.last_time / 1e9:.3f} s, although the lease "
            f"was kept alive without a lapse until {last}, with a TTL of {lease.ttl_ns / 1e9:g} s"
        )
        yield Anomaly(_EARLY, text, (lease.grant, last, gone))


def _find_last_timely_renewal(lease: _Lease) -> Call:
    """Return the last renewal that certainly arrived before the lease expired, or the grant if there is none.

    A renewal is timely if it was acknowledged within one TTL after the previous renewal began. After a late
    renewal the lease may have expired, so no later renewal counts.
    """
    last = lease.grant
    for call in sorted((one for one in lease.renewals if one.ended), key=lambda one: one.last_index):
        if call.last_time >= last.begun.time + lease.ttl_ns:
            break
        last = max(last, call, key=lambda one: one.begun.time)
    return last


def _check_keys_expire_in_time(
    lease: _Lease, reads: Sequence[_ReadOfLeasedKeys], healed_ns: int, grace_ns: int
) -> Iterator[Anomaly]:
    """Yield an anomaly for the first read that shows a key of the lease after it should have expired.

    The lease's TTL is counted from the latest of its grant, its renewals and `healed_ns`, the time of the
    last heal. Its keys must be gone `grace_ns` after that TTL has run out.
    """
    since = max(healed_ns, *(call.last_time for call in (lease.grant, *lease.renewals)))
    for call, keys in reads:
        if call.begun.time > since + lease.ttl_ns + grace_ns and (shown := lease.keys & keys):
            text = (
                f"{call} shows {min(shown)}, although {lease} has a TTL of {lease.ttl_ns / 1e9:g} s, "
                f"and there was neither a renewal nor a fault after {since / 1e9:.3f} s"
            )
            yield Anomaly(_OVERDUE, text, (lease.grant, call))
            return
