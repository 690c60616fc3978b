"""Checks that a connected majority serves something, in a system that has made no promise of availability.

Verifies
    that no connected majority goes without any answer for three times the declared time of a failover, and
    at least 15 seconds. Otherwise the verdict is `unknown`, whatever the other faults showed.

Does not verify
    any promise, so the verdict is never `invalid`. See `checkers.promised_service`.

Algorithm and source
    A scan of the periods of `checkers.service_account`. A majority counts only while it is fully connected,
    has no link to other nodes, and no fault of another sort is active. A request to a host that is no node,
    such as a proxy, counts for the majority.

Complexity
    O(operations x log operations).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from splitbrain.checkers._common.absences import Absence, list_absences, merge_equal_periods
from splitbrain.checkers._common.outages import OutageFinder
from splitbrain.checkers.service_account import Service, get_service_account
from splitbrain.harness.faults.members import list_all_members
from splitbrain.harness.history import History
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import Evidence, Verdict

_TAKEOVER_SECONDS_MIN, _TAKEOVER_ATTEMPTS_MIN = 2.0, 3
"""A shorter fault, or one with fewer attempts, shows nothing about a takeover."""
_FAILOVERS = 3
_OUTAGE_SECONDS_MIN = 15.0


@dataclass(frozen=True, slots=True)
class MajorityService:
    """Checks that the majority of a system file that sets only `failover` does fail over."""

    failover_seconds: float
    nodes: Sequence[str]

    @property
    def name(self) -> str:
        return "available"

    def check(self, history: History) -> Verdict:
        bound = max(_FAILOVERS * self.failover_seconds, _OUTAGE_SECONDS_MIN)
        for absence, service in _iter_majorities(history, self.nodes, self.nodes, bound):
            if service.outage < bound:
                continue
            at, rest = round(absence.period.begin_ns / 1e9, 3), sorted(absence.rest)
            summary = (
                f"While {absence.describe()}, from {at:.1f} s on, the majority {', '.join(rest)} served "
                f"nothing for {service.outage:.1f} s, although `failover` is {self.failover_seconds:g} s."
            )
            details = {"at": at, "within": bound, "away": sorted(absence.away), "nodes": rest}
            details |= {"attempts": service.attempts, "answers": service.answers}
            advice = (
                "To make that a failure, promise the failover in [available]. If the system has none, write "
                "`without = []` there; if it takes longer, raise `failover`."
            )
            return Verdict(
                checker=self.name,
                valid="unknown",
                outcome="test",
                summary=f"{summary} {advice}",
                evidence=[Evidence(kind="majority-unserved", summary=summary, details=details)],
            )
        summary = f"No connected majority was out of service for {bound:g} s."
        return Verdict(checker=self.name, valid="valid", summary=summary)


def find_idle_majority(
    history: History, nodes: Sequence[str], servers: Sequence[str], seconds: float
) -> Evidence | None:
    """Return evidence of a majority that was connected for `seconds`, and had no success or no request."""
    unasked = None
    for absence, service in _iter_majorities(history, nodes, servers, seconds):
        if absence.state.vague:  # a node that has left may have changed what a majority is
            continue
        period = absence.period
        together = " ".join(node for node in absence.state.list_voters(nodes) if node in absence.rest)
        when = f"From {period.begin_ns / 1e9:.1f} s on {together} were together for {period.seconds:.1f} s"
        if service.attempts and not service.successes:
            what = (
                f"none of the {pluralize(service.attempts, 'operation')} "
                "that their clients began succeeded meanwhile"
            )
            return Evidence(kind="majority-unserved", summary=f"{when}, and {what}.")
        if not service.attempts and get_service_account(history).select(period):
            unasked = unasked or Evidence(
                kind="majority-unasked", summary=f"{when}, but all requests went to other nodes."
            )
    return unasked


def find_missing_takeover(
    history: History, nodes: Sequence[str], is_replaceable: Callable[[Absence], bool]
) -> Absence | None:
    """Return the longest loss of replicas that the rest did not get over, unless it got over another one."""
    finder, unserved = None, []
    for period in merge_equal_periods(get_service_account(history).periods):
        for absence in list_absences(period, nodes) if period.seconds >= _TAKEOVER_SECONDS_MIN else ():
            if not is_replaceable(absence):
                continue
            finder = finder or OutageFinder(history, 0.0)
            hosts = [host for host in history.nodes if host and host not in absence.away]
            served_ns = finder.find_return_ns(hosts, period.begin_ns, period.end_ns)
            if served_ns is not None and served_ns > period.begin_ns:
                return None
            attempts = finder.requests.between(period.begin_ns, period.end_ns).on_nodes(hosts)
            if served_ns is None and len(attempts) >= _TAKEOVER_ATTEMPTS_MIN:
                unserved.append(absence)
    return max(unserved, key=lambda absence: absence.period.seconds, default=None)


def _iter_majorities(
    history: History, nodes: Sequence[str], servers: Sequence[str], seconds: float
) -> Iterator[tuple[Absence, Service]]:
    account = get_service_account(history)
    members = list_all_members(history, nodes)
    proxies = [host for host in history.nodes if host and host not in members]
    for period in merge_equal_periods(account.periods):
        for absence in list_absences(period, nodes) if period.seconds >= seconds else ():
            if absence.state.is_majority(absence.rest, servers):
                attempts = account.select(period).on_nodes([*absence.rest, *proxies])
                yield absence, attempts.measure(period.begin_ns, period.end_ns)
