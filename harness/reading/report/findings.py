"""Locates a run's failures: on which node, at what time and in which operation each first showed."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from splitbrain.harness.faults.kinds.narration import join_words
from splitbrain.harness.faults.wording import format_nodes
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.report import lock_holders
from splitbrain.harness.reading.report.divergence import (
    ReplicaDivergence,
    find_first_divergence,
    parse_replica_differences,
)
from splitbrain.harness.reading.report.formatting import format_duration, format_operation, format_seconds
from splitbrain.harness.store import ProblemRecord, Results
from splitbrain.harness.store.anomalies import (
    ClassifiedAnomaly,
    list_deciding_problems,
    rank_anomalies,
    relabel_stale_compare_and_set,
)
from splitbrain.harness.store.failures import list_problem_failures
from splitbrain.harness.store.protocol_trace import ProtocolEvent
from splitbrain.harness.verdict import ADVICE, BY_NODE, Evidence, Verdict

_CRASH = "A node crashed"
_EXPLAINED = ("invalid", "allowed", "crashed", "no liveness")
_LOSSES = ("lost", "lost-message")
_CONFLICTS = (
    "lost-update",
    "no-order",
    "circular-compare-and-sets",
    "shared-revision",
    "misplaced",
    "divergent",
)
"""The kinds of anomaly in which operations contradict each other, and any of them may be the wrong one."""
_SIGNS_OF_DIVERGENCE = ("shared-revision", "inconsistent-revision", "divergent", "incompatible-order")
"""The kinds of anomaly in which two nodes show different histories, which lag cannot explain."""
_OLDEST_DIFFERENCE = "Oldest known difference"
_UNSERVED = "Unserved requests"
_ON_KEY, _IN_INSTANCE = "on key", "in instance"
_CHECK_REASON_MAX = 390
"""A failed check has no diagram, so its reason may fill a line of the story."""
_SHORT_REASON_MAX = 160
_SENTENCE_END = re.compile(r"(?<!\.)\. (?![^\[]*\]|[^(]*\)|[^{]*\}|[^“]*”)")
_CLIENT_ON_NODE = re.compile(r"(\bprocess \d+) on (?=(\w[\w.-]*\w|\w))")

WRONG_EVENT, ANOMALY, FAILED_CHECK = "First wrong event", "First anomaly", "Failed check"
OVERLAP = "Overlapping holds"
_EXAMPLE_TITLES = {WRONG_EVENT: "Example of a wrong event", ANOMALY: "Example of an anomaly"}


@dataclass(frozen=True, slots=True)
class Finding:
    """When, where and how a failure first occurred in a run. Times are in seconds since the run began."""

    headline: str
    at: float
    nodes: tuple[str, ...]
    text: str
    """One or two sentences that say what happened, where and when."""
    window: tuple[float, float] | None = None
    """For damage that showed only later, the times between which it happened."""
    affected: tuple[Op, ...] = ()
    """The completions of all operations that the failure hit, if the checker lists them."""
    affected_phrase: str = "affected operations completed"
    is_loss: bool = False
    reason: str = ""
    """The checker's account of why the event is wrong, if `text` does not say it."""
    evidence: Evidence | None = None
    began: float | None = None
    """When the wrong operation was invoked, if the finding is about one."""
    client_node: str = ""
    """The node of the operation's client, if the finding is about an operation."""
    title: str = WRONG_EVENT
    """What the event at the time `at` is. It is `WRONG_EVENT` only if that event is wrong in itself."""
    event: int | None = None
    """The index of that event, if it belongs to a client's operation."""
    missing_on: tuple[str, ...] = ()
    """For a lost write, the nodes whose response lacked it. `nodes` are those that had acknowledged it."""
    violation: ProblemRecord | None = None
    """The broken invariant, if the finding is about one."""
    is_example: bool = False
    """Whether the checker shows its simplest cases, so that the run may have an earlier one."""
    key_phrase: str = _ON_KEY
    """The words before an operation's key."""

    @property
    def heading(self) -> str:
        """`title`, without a claim to be the first that the evidence does not support."""
        return _EXAMPLE_TITLES.get(self.title, self.title) if self.is_example else self.title

    @property
    def is_exit(self) -> bool:
        return self.headline == _CRASH

    @property
    def is_uncertain(self) -> bool:
        """Whether another operation of the evidence may be the wrong one."""
        return self.title == ANOMALY

    @property
    def has_short_reason(self) -> bool:
        """Whether `reason` can head the report. A longer one stands beside the evidence's diagram."""
        # The first sentence of a cycle only lists its transactions, so it proves nothing alone.
        needs_all = self.title in (FAILED_CHECK, _UNSERVED) or self.is_example
        limit = _CHECK_REASON_MAX if needs_all else _SHORT_REASON_MAX
        return 0 < len(self.reason) <= limit

    @property
    def gist(self) -> str:
        """The first sentence of `reason`. A full stop in a list, a quotation or an ellipsis ends none."""
        return re.split(_SENTENCE_END, self.reason, maxsplit=1)[0]

    @property
    def detected_at(self) -> float:
        """When the failure showed. For a lost write, that is the read that missed it, and not the write."""
        return self.at if self.window is None else max(self.at, self.window[1])


def locate_failures(
    history: History, results: Results, steps: Sequence[ProtocolEvent], *, is_routed: bool = False
) -> list[Finding]:
    """Find when and where a run failed, and return at most two findings, or one for each failed check.

    The last finding is the earliest instance of the run's most serious failure. If a less serious failure
    showed even earlier, the run's earliest failure comes before it in the list. The list is empty if the
    run did not fail, or if no failure has a time. If `is_routed`, clients choose their servers themselves,
    so the history does not show which node answered.
    """
    if results.outcome not in _EXPLAINED or not len(history):
        return []
    # The key of a state machine's operation numbers an instance of the model, which has keys of its own.
    has_instances = any(verdict.checker == "model" for verdict in results.verdicts)
    operations = _OperationIndex(history, is_routed, _IN_INSTANCE if has_instances else _ON_KEY)
    anomalies = [
        replace(one, evidence=anomaly.evidence, key_phrase=operations.key_phrase)
        for anomaly in rank_anomalies(results)
        for one in _build_anomaly_findings(operations, anomaly)
    ]
    end = max((step.at for step in steps if not step.ended), default=history.ops[-1].time / 1e9)
    counted = list_deciding_problems(results)
    problems = [one for problem in counted for one in _build_findings_from_problem(problem, end)]
    found = problems + anomalies if results.outcome == "crashed" else anomalies + problems
    if not found:
        return []
    if all(one.title == FAILED_CHECK for one in found):  # each is usually a bug of its own
        return found[::-1]
    worst = min((one for one in found if one.headline == found[0].headline), key=lambda one: one.at)
    worst = _backdate_divergence(operations, worst, anomalies)
    first = min(found, key=lambda one: one.detected_at)
    is_lesser_first = first.headline != worst.headline and first.detected_at < worst.detected_at
    return [first, worst] if is_lesser_first else [worst]


def order_evidence(results: Results, findings: Sequence[Finding]) -> list[tuple[Verdict, Evidence]]:
    """Return all (verdict, evidence) pairs of `results`, in the order in which the report shows them.

    The evidence of the `findings` comes first, and then the rest. Both parts begin with the most serious.
    """
    leading = [one.evidence for one in reversed(findings)] + [one.evidence for one in rank_anomalies(results)]
    ranks = {id(one): rank for rank, one in reversed(list(enumerate(leading)))}
    found = [(verdict, one) for verdict in results.verdicts for one in verdict.evidence]
    return sorted(found, key=lambda pair: ranks.get(id(pair[1]), len(leading)))


class _OperationIndex:
    """A lookup from a history's events to the client operations that they belong to."""

    def __init__(self, history: History, is_routed: bool, key_phrase: str) -> None:
        self.history = history
        self.key_phrase = key_phrase
        self._is_routed = is_routed

    def get_answering_nodes(self, event: Op) -> tuple[str, ...]:
        return (event.node,) if event.node and not self._is_routed else ()

    def describe_response(self, event: Op, verb: str) -> str:
        """Return a clause such as "the system served “read 1” via n2"."""
        return f"the system {verb} {self.describe(event)}{self.describe_route(event)}"

    def describe_route(self, event: Op) -> str:
        """Return a phrase such as " via n2", or "" if the event has no node."""
        return f" {'for a client on' if self._is_routed else 'via'} {event.node}" if event.node else ""

    def reword_clients(self, summary: str, events: Sequence[Op]) -> str:
        """Turn a checker's "process 7 on n2", which reads as part of the server, into "process 7 via n2"."""
        nodes = {node for event in events for node in self.get_answering_nodes(event)}
        return _CLIENT_ON_NODE.sub(
            lambda found: f"{found[1]} via " if found[2] in nodes else found[0],
            relabel_stale_compare_and_set(summary),
        )

    def describe_node_and_time(self, event: Op) -> str:
        return f"{self.describe_route(event)} at {format_seconds(event.time / 1e9)}".lstrip()

    def list_events(self, indices: object) -> list[Op]:
        """Return the client events at `indices`, which is one event index or a list, in the history's order.

        Items that are not the index of a client event are ignored.
        """
        listed = indices if isinstance(indices, list) else [indices]
        valid = sorted({one for one in listed if type(one) is int and 0 <= one < len(self.history)})
        return [op for one in valid if not isinstance((op := self.history.ops[one]).process, str)]

    def find_operation(self, event: Op) -> tuple[Op, Op | None]:
        """Return the invocation and the completion of the event's operation."""
        columns, ops = self.history.operations, self.history.ops
        row = int(((columns.invoke == event.index) | (columns.complete == event.index)).argmax())
        complete = int(columns.complete[row])
        return ops[int(columns.invoke[row])], ops[complete] if complete >= 0 else None

    def describe(self, event: Op) -> str:
        begun, ended = self.find_operation(event)
        outcome = ("", "ok", "fail", "info").index(ended.type if ended is not None else "info")
        key = "" if begun.key is None else f" {self.key_phrase} {str(begun.key)[:40]}"
        text = format_operation(begun, ended, outcome)
        if "{" not in text and len(text) <= 48:
            return f"“{text}”{key}"
        # A structured value says little in a few words, and the evidence explains it.
        return f"a transaction{key}" if begun.f == "txn" else f"“{begun.f}”{key}"


def is_about_final_check(evidence: Evidence) -> bool:
    """Return whether the evidence is that of a system file's `[checks]`."""
    return {"check", "ids"} <= evidence.details.keys()


def _build_anomaly_findings(operations: _OperationIndex, anomaly: ClassifiedAnomaly) -> Iterator[Finding]:
    evidence, headline = anomaly.evidence, anomaly.headline
    if evidence is None:
        return
    if differences := parse_replica_differences(anomaly.verdict):
        if evidence is anomaly.verdict.evidence[0] and (
            divergence := find_first_divergence(operations.history, differences)
        ):
            count = anomaly.verdict.details.get("keys that differ", len(differences))
            yield _build_divergence_finding(operations, headline, divergence, len(differences), count)
        return
    events = operations.list_events(evidence.operations)
    affected = tuple(operations.list_events(evidence.details.get("affected")))
    if not events:
        return
    if BY_NODE in evidence.details:
        yield _build_convergence_finding(operations, headline, evidence, events[-1], affected)
        return
    if anomaly.kind in _LOSSES and (acknowledged := [op for op in events[:-1] if op.type == "ok"]):
        seen, missed = (operations.list_events(evidence.details.get(one)) for one in ("seen", "missed"))
        write = (affected or acknowledged)[0]
        yield _build_lost_write_finding(operations, headline, write, seen, (missed or events)[-1], affected)
        return
    if anomaly.kind in lock_holders.KINDS:
        pairs = {pair[0].index: pair for pair in map(operations.find_operation, events)}
        if overlap := lock_holders.find_overlap(
            [*pairs.values()], anomaly.verdict.details.get("lease seconds")
        ):
            yield _build_overlap_finding(operations, headline, overlap)
            return
    blamed = affected or operations.list_events(evidence.accused)
    begun, ended = operations.find_operation((blamed or events[-1:])[0])
    event = ended or begun
    process = f"(process {event.process}, begun at {format_seconds(begun.time / 1e9)})"
    failed = "was reported as failed" if event.type == "fail" else "had no known result"
    did = (
        operations.describe_response(event, "served")
        if event.type == "ok"
        else f"{operations.describe(event)} {failed}{operations.describe_route(event)}"
    )
    text = f"At {format_seconds(event.time / 1e9)}, {did} {process}."
    has_others = any(one.index not in (begun.index, event.index) for one in events)
    # Verdicts of version 0.1 accuse no operation, but a stale read is the last one of its evidence.
    is_blamed = bool(blamed) or (anomaly.kind == "stale-read" and event.f == "read")
    is_uncertain = has_others and (not is_blamed or anomaly.kind in _CONFLICTS)
    if is_uncertain:
        text += " It is one of several operations in the evidence, and need not be the wrong one."
    # The summary may be about a later affected operation, and cite this one only as a witness.
    cited = {one.index for one in (event, *affected)}.intersection(evidence.operations)
    reason = operations.reword_clients(evidence.summary, events) if cited == {event.index} else ""
    finding = Finding(
        headline,
        event.time / 1e9,
        operations.get_answering_nodes(event),
        text,
        affected=affected,
        reason=reason,
        began=begun.time / 1e9,
        client_node=event.node or "",
        title=ANOMALY if is_uncertain else WRONG_EVENT,
        event=event.index,
        is_example="consistency models" in anomaly.verdict.details,
    )
    if anomaly.verdict.outcome == "liveness" and event.type != "ok":  # no single failed request is wrong
        finding = replace(finding, title=_UNSERVED, reason=evidence.summary)
    if is_about_final_check(evidence):
        first = f"{begun.key} {begun.value}, sent {operations.describe_node_and_time(begun)}"
        text = f"The first affected request is {first}. {evidence.details.get(ADVICE, '')}".strip()
        # Any service may have done the damage, also after the response, as a worker does.
        finding = replace(
            finding,
            nodes=(),
            text=text if affected else evidence.summary,
            reason=evidence.summary,
            window=(begun.time / 1e9 if affected else 0.0, events[-1].time / 1e9),
            client_node=finding.client_node if affected else "",
            title=FAILED_CHECK,
            event=finding.event if affected else None,
        )
    if per_key := operations.list_events(anomaly.verdict.details.get("offending operations")):
        # The evidence of a key may be an earlier violation than the one at which the checker stopped.
        accused = [op for one in anomaly.verdict.evidence for op in operations.list_events(one.accused)]
        completions = (operations.find_operation(op)[1] or op for op in (*per_key, *accused))
        earliest = {op.key: op for op in sorted(completions, key=lambda op: -op.index)}
        ends = sorted(earliest.values(), key=lambda op: op.index)
        phrase = "violations (of any kind, one counted per key) were in responses"
        finding = replace(finding, affected=tuple(ends), affected_phrase=phrase)
    yield finding


def _build_lost_write_finding(
    operations: _OperationIndex,
    headline: str,
    write: Op,
    seen: list[Op],
    missed: Op,
    affected: tuple[Op, ...],
) -> Finding:
    """Return the `Finding` for a lost write. Its time and node are those of the acknowledgement `write`.

    `missed` is the read from which the written value was missing. `seen` holds the last read that still
    returned the value, or is empty if no read did.
    """
    at = write.time / 1e9
    subject, verb = ("Value", "showed") if write.f in ("read", "poll") else ("Write", "acknowledged")
    text = f"At {format_seconds(at)}, {operations.describe_response(write, verb)}. "
    text += f"It was still read {operations.describe_node_and_time(seen[0])}, and" if seen else "It"
    text += f" was found missing {operations.describe_node_and_time(missed)}."
    window = (max(op.time for op in (write, *seen)) / 1e9, missed.time / 1e9)
    return Finding(
        headline,
        at,
        operations.get_answering_nodes(write),
        text,
        window,
        affected,
        "lost writes were acknowledged",
        is_loss=True,
        client_node=write.node or "",
        title=f"{subject} that was later lost",
        event=write.index,
        missing_on=operations.get_answering_nodes(missed),
    )


def _build_overlap_finding(
    operations: _OperationIndex, headline: str, overlap: lock_holders.Overlap
) -> Finding:
    """Return the `Finding` for too many holders of a lock, at the time and node of the last acquire."""
    first, *_, last = overlap.acquires
    at = last.time / 1e9
    holders = join_words([f"process {op.process}{operations.describe_route(op)}" for op in overlap.acquires])
    until = "the end of the run"
    if math.isfinite(overlap.end):
        until = f"{format_seconds(overlap.end)} ({format_duration(overlap.end - at)})"
    text = (
        f"From {format_seconds(at)} to {until}, {holders} {'all' if overlap.acquires[2:] else 'both'} held "
        f"the lock{'' if last.key is None else f' {str(last.key)[:40]}'}. "
        f"Process {first.process} had acquired it at {format_seconds(first.time / 1e9)}."
    )
    return Finding(
        headline,
        at,
        operations.get_answering_nodes(last),
        text,
        (first.time / 1e9, at),  # the system may have forgotten the first holder at any time since
        began=operations.find_operation(last)[0].time / 1e9,
        client_node=last.node or "",
        title=OVERLAP,
        event=last.index,
    )


def _build_convergence_finding(
    operations: _OperationIndex, headline: str, evidence: Evidence, last: Op, affected: tuple[Op, ...]
) -> Finding:
    """Return the `Finding` for final reads that have not converged. `affected` are acknowledged writes."""
    end, lacking = last.time / 1e9, evidence.details.get("lacking")
    nodes = tuple(sorted(map(str, lacking))) if isinstance(lacking, dict) else ()
    if not affected:
        return Finding(headline, end, nodes, evidence.summary, (0.0, end), title="Final reads")
    write, sizes = affected[0], evidence.details[BY_NODE]
    counts = ", ".join(f"{node} had {n}" for node, n in sizes.items()) if isinstance(sizes, dict) else ""
    text = (
        f"At {format_seconds(write.time / 1e9)}, {operations.describe_response(write, 'acknowledged')}. "
        f"Some nodes had it at {format_seconds(end)}, and others still lacked it. "
        f"Of the set's elements, {counts}."
    )
    return Finding(
        headline,
        write.time / 1e9,
        nodes,
        text,
        (write.time / 1e9, end),
        affected,
        "writes that did not reach every node were acknowledged",
        client_node=write.node or "",
        title=_OLDEST_DIFFERENCE,
        event=write.index,
    )


def _build_divergence_finding(
    operations: _OperationIndex, headline: str, divergence: ReplicaDivergence, recorded: int, count: int
) -> Finding:
    end = operations.history.ops[-1].time / 1e9
    odd = divergence.odd_nodes
    text = (
        f"{format_nodes(odd)} {'differs' if len(odd) == 1 else 'differ'} from the other replicas"
        if odd
        else "No group of equal replicas is the largest"
    )
    text += f": at the end, key {divergence.key} is {divergence.text}."
    if divergence.write is None:
        text += " The history does not show when that was written."
        return Finding(headline, end, odd, text, title="Difference at the end")
    begun, ended = divergence.write
    event = ended if ended is not None and ended.type == "ok" else begun
    verb = "sent" if event is begun else "acknowledged"
    where = operations.describe_node_and_time(event)
    subject = "The newest of these values"
    if divergence.is_deletion:
        subject = "The missing key is the newest state. It"
    if divergence.element is not None:
        subject = f"The first element that differs, {divergence.element},"
    text += f" {subject} is from {operations.describe(begun)}, {verb} {where}."
    if count > 1:
        among = f"the {recorded} that were recorded" if recorded < count else "them"
        text += f" {count:,} keys differ, and this one has the oldest known difference among {among}."
    return Finding(headline, event.time / 1e9, odd, text, (event.time / 1e9, end), title=_OLDEST_DIFFERENCE)


def _backdate_divergence(
    operations: _OperationIndex, finding: Finding, anomalies: Sequence[Finding]
) -> Finding:
    """Move a divergence to the first time that a diverged node's answer contradicted another node's.

    Overwritten keys show only their last writes, which may be long after the divergence. Any other `finding`
    is returned unchanged.
    """
    if finding.evidence is None or finding.evidence.kind != "diverged":
        return finding
    earliest = finding
    for one in anomalies:
        if one.evidence is None or one.evidence.kind not in _SIGNS_OF_DIVERGENCE:
            continue
        ends = (operations.find_operation(op)[1] for op in operations.list_events(one.evidence.operations))
        answers = [end for end in ends if end is not None and end.type == "ok"]
        nodes = {node for answer in answers for node in operations.get_answering_nodes(answer)}
        odd, others = sorted(nodes.intersection(finding.nodes)), sorted(nodes.difference(finding.nodes))
        if odd and others and (at := max(answer.time for answer in answers) / 1e9) < earliest.at:
            text = (
                f"{finding.text} Responses via {format_nodes(odd)} and {format_nodes(others)} "
                f"already contradicted each other at {format_seconds(at)}."
            )
            # The damage was done by then, so no later fault is a suspect.
            earliest = replace(finding, at=at, text=text, window=None, title=_OLDEST_DIFFERENCE)
    return earliest


def _build_findings_from_problem(problem: ProblemRecord, end: float) -> Iterator[Finding]:
    """Yield a `Finding` if `problem` is a node's crash or a broken invariant, and nothing for other problems.

    A broken invariant stops a simulated run, so its time is `end`, the time at which the run ended.
    """
    if (node := problem.node) is None:
        return
    if problem.kind == "crash" and problem.at is not None:
        text = f"At {format_seconds(problem.at)}, {node} exited by itself."
        yield Finding(_CRASH, problem.at, (node,), text)
    elif problem.kind == "violation" and problem.code == "invariant":
        text = f"At {format_seconds(end)}, the simulator found the invariant broken, and stopped the run."
        yield Finding(list_problem_failures(problem)[0].title, end, (node,), text, violation=problem)
