"""Checks that every node serves clients again after the last fault has healed.

Verifies
    that on each node, some operation both began and completed `ok` within `recovery` seconds after the last
    heal. An `invalid` verdict is a liveness failure, not a safety failure. If a node's first success comes
    later, an operation must show that it did not serve at the deadline. A lost race for a lock does not.
    A node that was removed from the cluster need not serve.

Does not verify
    availability during faults, which is only reported: a system may give up availability in a partition
    and still keep its promise. Nor that the system stays available after it has recovered, or that
    every kind of operation works again (`checkers.evidence.operations`).

Algorithm and source
    The counts come from `checkers.service_account`. The idea of a liveness phase after the safety
    phase comes from TigerBeetle's VOPR.

Complexity
    O(operations x nodes).
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from splitbrain.checkers.deadlines import allow_for_backoff
from splitbrain.checkers.service_account import ERROR, SUCCESS, Attempts, get_service_account
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.members import find_former_members
from splitbrain.harness.faults.operations import is_fault_operation
from splitbrain.harness.faults.timeline import find_last_heal_time_ns
from splitbrain.harness.history import History
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import UNTESTED, Evidence, Verdict

_NEXT_ATTEMPT_NS = 1_000_000_000
"""How soon after the deadline a success must begin, in order to count despite earlier errors."""

_CONDITIONAL = frozenset(
    {
        "access",
        "acquire",
        "cas",
        "create",
        "delete-min",
        "dequeue",
        "poll",
        "pop",
        "renew",
        "transfer",
        "txn",
        "use",
    }
)
"""The functions that also fail on a healthy node, for example because another client holds the lock."""


@dataclass(frozen=True, slots=True)
class Availability:
    """Checks that every node serves clients again within `recovery` seconds after the last heal."""

    recovery: float
    nodes: tuple[str, ...] = ()
    """The nodes that must serve; by default, every node that a client of the history talked to."""
    response_seconds: float = 0.0
    """How long a healthy node may take for an operation. A node whose first one after the heal succeeded
    within this time has recovered, even if it was sent too late to test the bound. Unless this is 0, the
    median latency before the faults is added."""
    origin: str = ""
    """Where `recovery` comes from, such as "the default of `recovery`"."""
    is_default: bool = False
    """Whether `recovery` is no promise, and so grows after a long outage."""

    @property
    def name(self) -> str:
        return "availability"

    def check(self, history: History) -> Verdict:
        if self.is_default:
            extended = replace(self, recovery=allow_for_backoff(history, self.recovery), is_default=False)
            return extended.check(history)
        attempts = get_service_account(history).attempts
        details: dict[str, Any] = {
            "recovery seconds bound": self.recovery,
            **_count_successes_by_node_and_fault(history),
        }
        heal = find_last_heal_time_ns(history)
        if heal is None:
            return self._build_unknown_verdict(
                "Recovery cannot be judged: a fault was not healed, or may have left lasting damage.", details
            )
        bound = heal + int(self.recovery * 1e9)
        former = find_former_members(history)
        nodes = self.nodes or _find_nodes_with_checkable_recovery(attempts, heal, bound)
        nodes = tuple(node for node in nodes if node not in former)
        if not nodes:
            return self._build_unknown_verdict(
                "No client talked to any node: there is nothing to judge.", details
            )
        since, start = "the last heal", "the end of the last heal"
        again = " again" if (attempts.result == ERROR).any() else ""
        if not any(is_fault_operation(begun.f) for begun, _ in history.nemesis):
            since, start, again = "the start", "the start", ""
            details["note"] = "there was no fault; the time counts from the start of the run"
        origin = f" ({self.recovery:g} s is {self.origin})" * bool(self.origin)
        recovered: dict[str, float] = {}
        silent: list[str] = []
        evidence: list[Evidence] = []
        response_seconds = self._compute_response_seconds(history)
        for node in nodes:
            healed = attempts.between(heal).on_nodes([node])
            healed = healed.take(~healed.has_code(ErrorCode.UNSUPPORTED))
            tried = healed.between(heal, bound + 1)
            if (seconds := tried.measure(heal, bound).first_success) is not None:
                recovered[node] = seconds
            elif (success_ns := _find_prompt_success_ns(healed, bound, response_seconds)) is not None:
                recovered[node] = round((success_ns - heal) / 1e9, 3)
                note = f"{node} was asked too late to test the bound on recovery: raise --rate."
                details.setdefault(UNTESTED, []).append(note)
            elif (
                not tried
                or int(history.time[-1]) < bound
                or _may_have_recovered_in_time(history, healed, bound)
            ):
                silent.append(node)
            else:
                evidence.append(self._build_unrecovered_node_evidence(history, node, tried, heal, since))
        details["recovered seconds"] = recovered
        if evidence:
            names = ", ".join(str(one.details["node"]) for one in evidence)
            return Verdict(
                checker=self.name,
                valid="invalid",
                outcome="liveness",
                summary=(
                    f"No new operation succeeded on {names} within {self.recovery:g} s after {since}{origin}."
                ),
                evidence=evidence[:5],
                details=details,
            )
        if silent:
            return self._build_unknown_verdict(
                f"Recovery cannot be judged: on {', '.join(silent)} nothing succeeded within "
                f"{self.recovery:g} s after {since} at {heal / 1e9:.3f} s{origin}, but no operation shows "
                "that the node was out of service at the end of that time.",
                details,
            )
        slowest = max(recovered, key=recovered.__getitem__)
        return Verdict(
            checker=self.name,
            valid="valid",
            outcome="liveness",
            summary=(
                f"Every node served{again} {recovered[slowest]:.1f} s after {start} or sooner "
                f"(bound {self.recovery:g} s{', ' * bool(self.origin)}{self.origin})."
                f"{_describe_late_request(attempts, slowest, heal, recovered[slowest])}"
            ),
            details=details,
        )

    def _compute_response_seconds(self, history: History) -> float:
        if not self.response_seconds:
            return 0.0
        account = get_service_account(history)
        usual = account.attempts.measure(0, account.periods[0].end_ns).latency
        return self.response_seconds + (usual or 0.0)

    def _build_unrecovered_node_evidence(
        self, history: History, node: str, tried: Attempts, heal: int, since: str
    ) -> Evidence:
        last = history.ops[int(history.operations.invoke[tried.row[-1]])]
        completion = int(history.operations.complete[tried.row[-1]])
        answer = history.ops[completion] if completion >= 0 else None
        ended = f"{answer.type}: {answer.error}" if answer is not None else "no answer"
        return Evidence(
            kind="not-recovered",
            summary=(
                f"On {node}, {len(tried)} {inflect('operation', len(tried))} "
                f"began within {self.recovery:g} s after {since} at "
                f"{heal / 1e9:.3f} s, and none succeeded by then; the last: "
                f"{last.f} at {last.time / 1e9:.3f} s ({ended})."
            ),
            operations=[op.index for op in (last, answer) if op is not None],
            details={"node": node, "tried": len(tried)},
        )

    def _build_unknown_verdict(self, summary: str, details: dict[str, Any]) -> Verdict:
        return Verdict(
            checker=self.name, valid="unknown", outcome="liveness", summary=summary, details=details
        )


def _describe_late_request(attempts: Attempts, node: str, heal_ns: int, seconds: float) -> str:
    """Return a further sentence if most of a node's `seconds` to recover passed before it was asked."""
    idle_ns = int(attempts.between(heal_ns).on_nodes([node]).began_ns[0]) - heal_ns
    if idle_ns < max(_NEXT_ATTEMPT_NS, seconds * 1e9 / 2):
        return ""
    return f" {node} got no new request for the first {idle_ns / 1e9:.1f} s of that time."


def _find_prompt_success_ns(attempts: Attempts, deadline_ns: int, response_seconds: float) -> int | None:
    """Return when a node first served, if it did so at its first chance after the heal or deadline."""
    successes = attempts.take(attempts.result == SUCCESS)
    if not successes:
        return None
    began_ns, ended_ns = int(successes.began_ns[0]), int(successes.ended_ns[0])
    is_next = began_ns <= deadline_ns + _NEXT_ATTEMPT_NS and not attempts.between(deadline_ns, began_ns)
    is_prompt = ended_ns - began_ns < response_seconds * 1e9
    return ended_ns if is_prompt and (is_next or attempts.result[0] == SUCCESS) else None


def _may_have_recovered_in_time(history: History, attempts: Attempts, deadline_ns: int) -> bool:
    """Return whether a node whose first success after the heal came late may still have recovered in time.

    That is so if that operation began after the deadline, and no earlier one shows an outage at the deadline.
    """
    successes_ns = attempts.began_ns[attempts.result == SUCCESS]
    if not len(successes_ns) or successes_ns[0] <= deadline_ns:
        return False
    earlier = attempts.between(0, int(successes_ns[0]))
    # A request that was lost earlier times out, however soon the node recovers.
    was_lost = earlier.has_code(ErrorCode.TIMEOUT) & (earlier.began_ns < deadline_ns)
    late = earlier.take((earlier.ended_ns >= deadline_ns) & ~was_lost)
    is_conditional = np.array([f in _CONDITIONAL for f in history.fs])[history.operations.f[late.row]]
    may_be_healthy = is_conditional | late.has_code(ErrorCode.NOT_SENT, ErrorCode.CONFLICT)
    return bool((late.is_refused & may_be_healthy & ~late.has_code(ErrorCode.NO_CONNECTION)).all())


def _find_nodes_with_checkable_recovery(
    attempts: Attempts, heal_ns: int, deadline_ns: int
) -> tuple[str, ...]:
    """Return the nodes whose recovery can be checked, because clients sent operations to them.

    A node is left out if its very first operation began after the heal and succeeded after the deadline. Such
    a node had no client until the final reads, so the late success says nothing about when it recovered. If
    that would leave out every node, all are returned.
    """
    by_node = attempts.group_by_node()
    late = {
        node
        for node, own in by_node.items()
        if own.began_ns[0] > heal_ns and own.result[0] == SUCCESS and own.ended_ns[0] > deadline_ns
    }
    return tuple(sorted(by_node.keys() - late or by_node))


def _count_successes_by_node_and_fault(history: History) -> dict[str, Any]:
    """Count the successful operations and all operations: on each node, during faults, and without any."""
    account = get_service_account(history)
    attempts = account.attempts
    is_during = np.zeros(len(attempts), np.bool_)
    for period in account.periods:
        if period.kind == "fault":
            is_during[attempts.between(period.begin_ns, period.end_ns + 1).row] = True
    groups = {f"node {node}": attempts.node == code for code, node in enumerate(attempts.nodes)}
    groups |= {"begun during faults": is_during, "begun without faults": ~is_during}
    counts = {
        name: {"ok": int((attempts.result[is_member] == SUCCESS).sum()), "of": int(is_member.sum())}
        for name, is_member in sorted(groups.items())
        if is_member.any()
    }
    return {"succeeded": counts}
