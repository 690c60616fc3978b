"""Checks a bound on what the clients of the other hosts see while some nodes are away.

Verifies
    `responds_within`: that each request which meets the outage gets a response in time, even an error.
    `no_errors_for`: that no request fails in that first part of any outage, which might have ended then, nor
    after an outage that was over by then. An `invalid` verdict is a liveness failure.

Does not verify
    an outage that began before the hosts had recovered from another fault, or what follows the next fault.

Algorithm and source
    A scan of the requests that meet each period of `_common.absences`.

Complexity
    O(faults x operations).
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.absences import (
    UNSEEN_REQUESTS,
    Absence,
    PromisedAbsences,
    has_only_unseen_requests,
    list_hosts,
)
from splitbrain.checkers._common.outages import OutageFinder
from splitbrain.checkers.service_account import ERROR, UNCOUNTED, Attempts, get_service_account
from splitbrain.harness import verdict as keys
from splitbrain.harness.history import History
from splitbrain.harness.records.availability import TESTED_ENTRIES, AvailabilityPromise, OutageBound
from splitbrain.harness.records.options import Options
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import Evidence, Verdict

_CALM_REQUESTS = 5
"""How many requests in a row must have been answered between an earlier fault and the outage."""


class Encounter(NamedTuple):
    """An outage that could show a violation, and the requests that met it."""

    absence: Absence
    requests: Attempts
    misses: Attempts
    deadline_ns: int
    """The earliest time at which the outage can have lasted as long as the bound."""
    horizon_ns: int
    """The time up to which the requests were watched."""

    @property
    def is_long(self) -> bool:
        return self.absence.period.end_ns >= self.deadline_ns


@dataclass(frozen=True, slots=True)
class BoundedOutages:
    """Checks one `OutageBound`."""

    promise: AvailabilityPromise
    bound: OutageBound
    options: Options
    recovery_seconds: float
    operation_timeout: float

    @property
    def name(self) -> str:
        return self.bound.name

    def check(self, history: History) -> Verdict:
        if has_only_unseen_requests(history) and self.find_absences(history).absences:
            return Verdict(checker=self.name, valid="unknown", outcome="test", summary=UNSEEN_REQUESTS)
        encounters = [*self.iter_encounters(history)]
        found = [self._build_evidence(history, one) for one in encounters if len(one.misses)]
        proofs = [one for one in found if not one.details["doubt"]]
        is_tested = bool(proofs) or any(one.is_long for one in encounters)
        details: dict[str, Any] = {TESTED_ENTRIES: [self.name] if is_tested else []}
        verdict = Verdict(checker=self.name, valid="valid", summary="No fault tested this.", details=details)
        if proofs:
            details[keys.OUTAGE_PROVEN_AT] = proofs[0].details["until"]
            details[keys.CONTROLLED] = any(one.details[keys.CONTROLLED] for one in proofs)
        if evidence := proofs or found:
            verdict.valid, verdict.outcome = "invalid" if proofs else "unknown", "liveness"
            verdict.summary, verdict.evidence = evidence[0].summary, evidence
            return verdict
        if encounters:
            longest = max(one.absence.period.seconds for one in encounters)
            verdict.summary = details[keys.TESTED] = (
                f"{self.bound} That held in outages of up to {longest:.1f} s."
            )
        if gap := self._describe_gap(encounters):
            details[keys.UNTESTED] = f"`available.{self.bound.key}` without {self.bound.subject}: {gap}."
        return verdict

    def _describe_gap(self, encounters: list[Encounter]) -> str:
        if not (long := [one.absence for one in encounters if one.is_long]):
            return f"no fault hit only that for {self.bound.seconds:g} s, while clients asked the rest"
        if self.bound.limits_errors:
            return "no outage ended within that time" if len(long) == len(encounters) else ""
        is_silent = any(one.away - one.state.dead for one in long)
        return "" if is_silent else "it was only dead, and never silent, as under --nemesis=pause"

    def find_absences(self, history: History) -> PromisedAbsences:
        promise = replace(self.promise, without=(self.bound.without,), within_seconds=self.bound.seconds)
        return PromisedAbsences(get_service_account(history), promise, self.options, self.recovery_seconds)

    def iter_encounters(self, history: History) -> Iterator[Encounter]:
        if has_only_unseen_requests(history):
            return
        stable = [one for one in get_service_account(history).periods if one.kind != "change"]
        counted = OutageFinder(history, self.bound.seconds).requests
        counted, bound_ns = counted.take(counted.result != UNCOUNTED), round(self.bound.seconds * 1e9)
        for absence in self.find_absences(history).absences:
            period, requests = absence.period, counted.on_nodes(list_hosts(absence, self.options))
            before = next(one for one in reversed(stable) if one.begin_ns < period.begin_ns)
            after = next((one for one in stable if one.begin_ns > period.end_ns), period)
            calm = requests.within(before).take(slice(-_CALM_REQUESTS, None))
            is_calm = before.kind == "recovery" and np.count_nonzero(calm.result != ERROR) == _CALM_REQUESTS
            is_unsettled = self.bound.limits_errors and absence.settled_ns > period.begin_ns
            if is_unsettled or not (is_calm or before.kind == "baseline"):
                continue
            deadline_ns, horizon_ns = before.end_ns + bound_ns, period.end_ns
            if after.kind == "recovery":
                horizon_ns = min(after.end_ns, after.begin_ns + round(self.recovery_seconds * 1e9))
            requests = requests.between(int(calm.began_ns.min(initial=before.end_ns)), horizon_ns)
            requests = requests.take(requests.ended_ns > before.end_ns)
            if self.bound.limits_errors:
                # A killed node also needs time to start, which the history does not show.
                if after.begin_ns > deadline_ns - (bound_ns // 2 if absence.state.dead else 0):
                    horizon_ns = min(horizon_ns, deadline_ns)
                is_miss = (requests.result == ERROR) & (requests.ended_ns <= horizon_ns)
                asked_by_ns = min(period.end_ns, period.begin_ns + bound_ns // 2)
            else:
                requests, asked_by_ns = requests.between(0, period.end_ns), period.end_ns - bound_ns
                waited_ns = np.minimum(requests.ended_ns, horizon_ns) - requests.began_ns
                is_miss = waited_ns > min(bound_ns, self.operation_timeout * 0.99e9)
            if is_miss.any() or len(requests.between(period.begin_ns, asked_by_ns)):
                yield Encounter(absence, requests, requests.take(is_miss), deadline_ns, horizon_ns)

    def _find_doubt(self, history: History, met: Encounter, at: int) -> str:
        """Return why the miss at this position proves nothing, or "" if it is a proof."""
        bound, misses, account = self.bound, met.misses, get_service_account(history)
        began_ns, ended_ns = misses.began_ns[at], min(misses.ended_ns[at], met.horizon_ns)
        seconds = (ended_ns - began_ns) / 1e9
        usual = account.attempts.within(account.periods[0]).of_operations(
            [misses.operations[misses.operation[at]]]
        )
        if (
            usual.result == ERROR
            if bound.limits_errors
            else usual.ended_ns - usual.began_ns > bound.seconds * 1e9
        ).any():
            return "this operation also missed the bound before any fault"
        is_abandoned = 0.99 * self.operation_timeout <= seconds < 0.99 * bound.operation_timeout
        if is_abandoned and (bound.limits_errors or seconds <= bound.seconds):
            return f"the client gave up too early; set --op-timeout={bound.operation_timeout:g}"
        if bound.limits_errors:
            is_starting = met.absence.state.dead and ended_ns > met.deadline_ns
            return "the node may still have been starting, and the outage longer" if is_starting else ""
        first, last = history.time.searchsorted([began_ns, ended_ns])
        silence = np.diff(history.time[first : last + 1]).max(initial=0) / 1e9
        stall = f"splitbrain recorded nothing for {silence:.1f} s, so it may have stalled; raise --rate"
        return stall if seconds - silence <= bound.seconds else ""

    def _build_evidence(self, history: History, met: Encounter) -> Evidence:
        """Return the first miss that is a proof, or else the first one."""
        bound, period, misses, operations = self.bound, met.absence.period, met.misses, history.operations
        at = next((at for at in range(len(misses)) if not self._find_doubt(history, met, at)), 0)
        row, doubt = misses.row[at], self._find_doubt(history, met, at)
        events = [int(event) for event in (operations.invoke[row], operations.complete[row]) if event >= 0]
        since, until = int(misses.began_ns[at]) / 1e9, min(int(misses.ended_ns[at]), met.horizon_ns) / 1e9
        begin, end = period.begin_ns / 1e9, period.end_ns / 1e9
        last = max(end, min(int(misses.ended_ns.max()), met.horizon_ns) / 1e9)
        details = {
            "at": max(begin, since),
            "since": since,
            "until": last,
            "promise": str(bound),
            "doubt": doubt,
        }
        # Load cannot explain an error while the node is certainly away.
        details[keys.CONTROLLED] = bound.limits_errors and until <= end
        kind, seen = "failed-request", f"failed at {until:.1f} s: {history.ops[events[-1]].error}"
        if not bound.limits_errors:
            kind, seen = "late-response", f"had no response for {until - since:.1f} s"
            details[keys.MISSED_DEADLINE] = [since, until, bound.seconds]
        summary = (
            f"{len(misses):,} of {pluralize(len(met.requests), 'request')} "
            f"missed `available.{bound.key}` when "
            f"{met.absence.describe()}, from {begin:.1f} s to {end:.1f} s. "
            f"“{misses.operations[misses.operation[at]]}”, sent to "
            f"{misses.nodes[misses.node[at]]} at {since:.1f} s, {seen}."
        )
        summary += f" That proves nothing: {doubt}." if doubt else ""
        return Evidence(kind=describe.slugify(kind), summary=summary, operations=events, details=details)
