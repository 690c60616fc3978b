"""Checks that a system serves while the nodes are away that it promises to do without.

Verifies
    that during each fault which the promise covers, the other hosts serve every operation as before, within
    the promised time. An `invalid` verdict is a liveness failure. An outage that outlasts its deadline, but
    has too few attempts for a proof, is `unknown`.

Does not verify
    service under any other fault or combination of faults, work that an application finishes in the
    background, or the recovery after the heal.

Algorithm and source
    A scan of the periods of `checkers.service_account`. `_common.absences` has the rules for the faults, and
    `_common.outages` those for the attempts. Judging liveness while a fault stays comes from TigerBeetle's
    VOPR.

Complexity
    O(operations x log operations + faults x operations before the first fault).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal

from splitbrain.checkers._common.absences import (
    UNSEEN_REQUESTS,
    Absence,
    PromisedAbsences,
    has_only_unseen_requests,
    list_hosts,
)
from splitbrain.checkers._common.outages import Outage, OutageFinder
from splitbrain.checkers.service_account import ERROR, get_service_account
from splitbrain.harness.history import History
from splitbrain.harness.records.availability import TARGETS, TESTED_ENTRIES, AvailabilityPromise
from splitbrain.harness.records.options import Options
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import MISSED_DEADLINE, OUTAGE_PROVEN_AT, TESTED, UNTESTED, Evidence, Verdict

PROOF_SECONDS = 3.0
"""By how much a fault should outlast the promised time, so that enough attempts can show an outage."""

_EVIDENCE_MAX = 5

Status = Literal["kept", "broken", "doubtful", "undecided"]
"""An absence is undecided if it ended before the rest had served, and before the rest had to."""


@dataclass(frozen=True, slots=True)
class JudgedAbsence:
    """A fault that the promise covers, and what the clients saw of it."""

    absence: Absence
    status: Status
    outage: Outage | None = None
    is_served: bool = False
    """Whether the last attempts leave no reason to watch any longer."""


@dataclass(frozen=True, slots=True)
class PromisedService:
    """Checks an `AvailabilityPromise`."""

    promise: AvailabilityPromise
    options: Options
    recovery_seconds: float
    """How long a node may need to serve again after an earlier fault."""
    without_data: frozenset[str] = frozenset()
    """The nodes of datacenters without the workload's data. Their loss does not test the promise."""

    @property
    def name(self) -> str:
        return "available"

    def check(self, history: History) -> Verdict:
        promised = self.find_absences(history)
        judged = self.judge_absences(history, promised.absences)
        judged = [one for one in judged if one.status != "kept" or one.absence.away - self.without_data]
        broken = [one for one in judged if one.status == "broken"]
        if suspects := broken or [one for one in judged if one.status == "doubtful"]:
            evidence = [self._build_evidence(history, one) for one in suspects[:_EVIDENCE_MAX]]
            tested = {TESTED_ENTRIES: _list_entries(judged, "kept", "broken")}
            return Verdict(
                checker=self.name,
                valid="invalid" if broken else "unknown",
                outcome="liveness",
                summary=evidence[0].summary,
                evidence=evidence,
                details={OUTAGE_PROVEN_AT: evidence[0].details["until"], **tested} if broken else {},
            )
        details: dict[str, Any] = {}
        summary = "No fault tested the promise to serve during faults."
        if promised.absences and has_only_unseen_requests(history):
            return Verdict(checker=self.name, valid="unknown", outcome="test", summary=UNSEEN_REQUESTS)
        periods = (one.absence.period for one in judged if one.status == "kept")  # a fault may span several
        if kept := len({(fault.kind, fault.key, fault.begin_ns) for one in periods for fault in one.faults}):
            faults = pluralize(kept, "fault")
            summary = (
                f"During {faults}, the unharmed nodes served within {self.promise.within_seconds:g} s, "
                f"the bound for service during a fault{self._cite_source()}."
            )
            details[TESTED] = summary
            details[TESTED_ENTRIES] = _list_entries(judged, "kept")
        has_faults = len(get_service_account(history).periods) > 1
        if has_faults and (gaps := self._describe_gaps(promised, judged)):
            details[UNTESTED] = gaps
        return Verdict(checker=self.name, valid="valid", summary=summary, details=details)

    def find_absences(self, history: History) -> PromisedAbsences:
        return PromisedAbsences(
            get_service_account(history), self.promise, self.options, self.recovery_seconds
        )

    def judge_absences(self, history: History, absences: Sequence[Absence]) -> list[JudgedAbsence]:
        if not absences:
            return []
        finder = OutageFinder(history, self.promise.within_seconds)
        return [self._judge(finder, absence) for absence in absences]

    def _judge(self, finder: OutageFinder, absence: Absence) -> JudgedAbsence:
        hosts, begin_ns, end_ns = (
            list_hosts(absence, self.options),
            absence.period.begin_ns,
            absence.period.end_ns,
        )
        if outage := finder.find_outage(hosts, begin_ns, end_ns):
            if absence.settled_ns <= begin_ns:
                return JudgedAbsence(absence, "broken" if outage.is_proven else "doubtful", outage)
            later = finder.find_outage(hosts, absence.settled_ns, end_ns)
            if later and later.is_proven:
                return JudgedAbsence(absence, "broken", replace(later, since_ns=outage.since_ns))
            return JudgedAbsence(
                absence, "undecided" if outage.has_ended else "doubtful", outage, is_served=outage.has_ended
            )
        if finder.is_served_in_the_end(hosts, begin_ns, end_ns):
            return JudgedAbsence(absence, "kept", is_served=True)
        if absence.period.seconds < self.promise.within_seconds + PROOF_SECONDS:
            return JudgedAbsence(absence, "undecided")
        requests = finder.requests.between(begin_ns, end_ns).on_nodes(hosts)
        if requests.take(requests.ended_ns >= end_ns - PROOF_SECONDS * 1e9).measure(begin_ns, end_ns).answers:
            return JudgedAbsence(absence, "kept")
        return JudgedAbsence(absence, "doubtful" if len(requests) > 2 else "undecided")

    def _cite_source(self) -> str:
        return f" ({self.promise.source})" if self.promise.source else ""

    def _build_evidence(self, history: History, judged: JudgedAbsence) -> Evidence:
        absence, outage, within = judged.absence, judged.outage, self.promise.within_seconds
        at = round(absence.period.begin_ns / 1e9, 3)
        details: dict[str, Any] = {"at": at, "within": within, "away": sorted(absence.away)}
        when = f"While {absence.describe()}, from {at:.1f} s on"
        bound = f"the promised {within:g} s{self._cite_source()}"
        advice = "That is too little to blame the system: raise --rate or --fault-duration."
        if outage is None:
            summary = f"{when}, the last attempts got no clear response, after {bound}. {advice}"
            return Evidence(kind="unavailable", summary=summary, details=details)
        unserved = outage.unserved
        hosts, answers = [*unserved.group_by_node()], outage.attempts - len(unserved)
        events = [history.operations.invoke[unserved.row[0]], history.operations.complete[unserved.row[0]]]
        has_failed = unserved.result[0] == ERROR and unserved.ended_ns[0] <= absence.period.end_ns
        example = f"the first: {history.ops[int(events[1])].error}" if has_failed else "the first one hung"
        alike = (
            get_service_account(history).attempts.on_nodes(hosts).of_operations(unserved.group_by_operation())
        )
        early_answers = alike.measure(outage.since_ns, outage.deadline_ns).answers
        lack = "served only in part" if answers or early_answers else "did not serve"
        subject = f" at {outage.operation}" if outage.operation else ""
        if outage.deadline_ns > absence.period.begin_ns + round(within * 1e9):
            subject += f" from {outage.deadline_ns / 1e9:.1f} s on"
        summary = (
            f"{when}, {', '.join(hosts)} {lack} for {(outage.until_ns - outage.since_ns) / 1e9:.1f} s. After "
            f"{bound}, {len(unserved):,} of {outage.attempts:,} attempts{subject} went unserved; {example}."
        )
        if judged.status == "doubtful":
            if absence.settled_ns > absence.period.begin_ns:
                advice = "A node may still have been recovering: leave more time between the faults."
            summary += f" {advice}"
        details |= {
            "since": round(outage.since_ns / 1e9, 3),
            "until": round(outage.until_ns / 1e9, 3),
            MISSED_DEADLINE: [
                round(outage.deadline_ns / 1e9 - within, 3),
                round(outage.until_ns / 1e9, 3),
                within,
            ],
            "nodes": hosts,
            "operation": outage.operation,
            "attempts": outage.attempts,
            "answers": answers,
            "returned": outage.has_ended,
        }
        operations = [int(event) for event in events[: 2 if has_failed else 1]]
        return Evidence(kind="unavailable", summary=summary, operations=operations, details=details)

    def _describe_gaps(self, promised: PromisedAbsences, judged: Sequence[JudgedAbsence]) -> list[str]:
        """Return a sentence for each part of a user's own promise that no fault has decided."""
        if not self.promise.adds_faults:
            return []
        kept = [one.absence for one in judged if one.status == "kept"]
        decided = {absence.away for absence in kept}
        undecided = [one for one in judged if one.absence.away not in decided]
        if any(absence.has_leader for absence in kept):
            undecided = [one for one in undecided if not one.absence.has_leader]
        gaps = []
        if undecided:
            longest = max(undecided, key=lambda one: one.absence.period.seconds)
            needed = self.promise.within_seconds + PROOF_SECONDS
            why = f"the fault ended before the rest was seen to serve. It must last {needed:g} s"
            period = longest.absence.period
            if all(one.end_ns - one.begin_ns >= needed * 1e9 for one in period.faults):
                why = "another fault overlapped it before the rest was seen to serve"
            if longest.outage:
                why = "the rest served late, but a node may still have been recovering from an earlier fault"
            gaps.append(f"Service while {longest.absence.describe()}: {why}.")
        seen = {entry for one in judged for entry in one.absence.entries}
        if unseen := [TARGETS.get(entry, entry) for entry in self.promise.without if entry not in seen]:
            why = "no fault hit only that, while clients asked the rest"
            if promised.last_fault is not None:
                why = f"it is not judged after the fault {promised.last_fault.kind}"
            gaps.append(f"Service without {' or '.join(unseen)}: {why}.")
        return gaps


def _list_entries(judged: Sequence[JudgedAbsence], *statuses: Status) -> list[str]:
    return sorted({entry for one in judged if one.status in statuses for entry in one.absence.entries})
