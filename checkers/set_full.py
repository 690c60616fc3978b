"""Checks every read of a grow-only set: an element that was added stays in the set.

Verifies
    for each key, from the operations `add` (one element) and `read` (all elements):
    - no element is *lost*: acknowledged or seen, then missing, and absent from every read that ended later.
      With `converges`, only a read after that delay proves a loss, and for an acknowledged element any such
      read does;
    - no element is *unexpected*: its add was invoked before the read ended, and did not fail;
    - no element is *duplicated* within one read;
    - with `linearizable`, no read is *stale*: it has every element that was known when it began.
    Without `linearizable`, stale elements are counted and timed, but allowed.
    With `deadline`, an element that some node's final read has is not lost. The replicas have *diverged* if
    another node lacks it after `converges`. Without that bound, they have if that node is not just behind:
    it makes no progress until the deadline, and has elements that were added after one that it lacks.

Does not verify
    order, removals, or that the final read is fresh. If the system does not promise fresh reads, a lagging
    node can make an element look lost. The verdict is unknown if no read began after some element was
    acknowledged, even if an earlier read saw it, or if no add or no read succeeded. It is also unknown if
    one node's final read lacks an acknowledged element that another node has.

Algorithm and source
    Jepsen's `checker/set-full`, which keeps a timeline per element. Unlike Jepsen, this checker treats an
    element as stale rather than lost if concurrent reads saw and missed it, reports duplicates, and requires
    a read that began after the acknowledgement.

Complexity
    O(reads x elements), in set differences.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.findings import select_examples
from splitbrain.checkers._common.initial_values import expand_initial_option
from splitbrain.checkers._common.quantiles import compute_quantiles
from splitbrain.checkers._common.register_columns import NotARegister
from splitbrain.checkers._common.values import from_hashable, make_hashable
from splitbrain.checkers.convergence import DIVERGED, Deadline, FinalReads, Read, advise_on_lag
from splitbrain.harness.faults.operations import is_fault_operation
from splitbrain.harness.faults.timeline import is_any_node_away, list_cluster_fault_states
from splitbrain.harness.history import History, Op
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import (
    NEVER_SEEN_AGAIN,
    UNACKNOWLEDGED,
    Evidence,
    Validity,
    Verdict,
    pick_most_severe_validity,
)

EVIDENCE_MAX = 5


@dataclass(frozen=True, slots=True)
class SetFull:
    """Checker of a grow-only set, which compares every read with the adds to find lost and unexpected
    elements.

    With `linearizable`, a read must also contain every element that was acknowledged or read before it began.
    """

    linearizable: bool = False
    initial: Any = None
    """The initial elements of all sets, or a map from key to initial elements."""
    converges: float | None = None
    """The seconds after the last add and the last fault after which every read must be complete."""
    on_every_node: bool = True
    """Whether each node's final read must have every acknowledged element, and not only some node's."""
    deadline: Deadline | None = None
    """When the nodes' final reads are compared with each other. If `converges` is set, it is that time."""
    is_eventual: bool = False
    """Whether only the final reads must be complete, and only acknowledged elements must last."""

    @property
    def name(self) -> str:
        return "set-full"

    def _compute_convergence_deadline_ns(self, history: History) -> float | None:
        """Return the time in nanoseconds by which all nodes must have caught up.

        The deadline is `converges` seconds after the last add or fault. Return None if `converges` is None.
        """
        if self.converges is None:
            return None
        changes = (op.time for op in history.ops if op.f == "add" or is_fault_operation(op.f))
        return max(changes, default=0) + self.converges * 1e9

    def check(self, history: History) -> Verdict:
        functions = {history.fs[f] for f in set(history.operations.f.tolist())}
        others = ", ".join(sorted(functions - {"add", "read"}))
        if others and "add" not in functions:
            summary = f"Not judged: a set has add and read, not {others}."
            return Verdict(checker=self.name, valid="unknown", summary=summary)
        sets: dict[Any, _SetHistory] = {}
        try:
            first = {
                history.keys[key]: held for key, held in expand_initial_option(history, self.initial).items()
            }
        except NotARegister as error:
            return Verdict(checker=self.name, valid="unknown", summary=f"Not judged: {error}.")
        for invoke, completion in history.pairs():
            shown = completion is not None and completion.type == "ok" and invoke.f == "read"
            if (
                shown
                and completion is not None
                and (strange := describe.describe_malformed_set_read(history, completion.index))
            ):
                return Verdict(checker=self.name, valid="unknown", summary=strange)
            if invoke.f in ("add", "read"):
                if invoke.key not in sets:
                    sets[invoke.key] = _SetHistory(invoke.key, history, first.get(invoke.key) or ())
                sets[invoke.key].record_operation(invoke, completion)
        settled = self._compute_convergence_deadline_ns(history)
        final = self.deadline and FinalReads(history, self.deadline)
        for one in sets.values():
            one.compare_reads_with_adds(settled)
            if final:
                one.compare_replicas(final, is_bounded=settled is not None, is_eventual=self.is_eventual)
            one.record_counts_and_latencies()
        total: Counter[str] = Counter()
        evidence: list[Evidence] = []
        latencies: list[float] = []
        has_full_read = any(read.value for one in sets.values() for _, read in one.reads)
        for one in sets.values():
            one.doubts_empty_reads = has_full_read
            total.update(one.counts)
            latencies += one.stable_latencies
            evidence += one.collect_evidence(self.linearizable)
        doubts: list[Evidence] = []
        if total["never read"]:
            reason = (
                f"{total['never read']} of {total['acknowledged']} acknowledged elements were never looked "
                f"for: no read that began after their acknowledgement succeeded. A final read is missing."
            )
            doubts.append(Evidence(kind="not-read", summary=reason))
        if total["lagging"]:
            reason = (
                f"{total['lagging']} elements are missing from the last read, but its node was still allowed "
                "to lag. A final read is missing."
            )
            doubts.append(Evidence(kind="may-be-lost", summary=reason))
        validities: list[Validity] = ["valid"]
        excuses: dict[str, list[str]] = {}
        if evidence:
            validities.append("invalid")
            summary = evidence[0].summary
            if diverged := [one.summary for one in evidence[1:] if one.kind == DIVERGED]:
                summary += f" {diverged[0]}"
            timed = {DIVERGED, "lost"} if self.is_eventual else {DIVERGED}
            excuses = final.build_excuses(evidence) if final and {e.kind for e in evidence} <= timed else {}
        elif not total["acknowledged"] + total["there at first"] or not total["reads"]:
            validities.append("unknown")
            missing = "no add was acknowledged" if total["reads"] else "no read succeeded"
            summary = f"There is nothing to judge: {missing}."
        elif doubts:
            validities.append("unknown")
            summary = doubts[0].summary
        elif self.on_every_node and (
            evidence := [one for own in sets.values() for one in own.find_nodes_behind()]
        ):
            validities.append("unknown")
            summary = evidence[0].summary + f" {advise_on_lag('set')}." * bool(final)
        else:
            first_too = f" and {total['there at first']} older" if total["there at first"] else ""
            summary = f"All {total['acknowledged']} acknowledged{first_too} elements are there"
            if total["recovered"]:
                summary += f"; {total['recovered']} adds of unknown outcome also took effect"
            if total["stale"]:
                summary += f"; {total['stale']} elements were missing for a while"
            summary += "."
        if others:
            summary += f" These operations were ignored: {others}."
        return Verdict(
            checker=self.name,
            valid=pick_most_severe_validity(validities),
            summary=summary,
            evidence=select_examples(evidence, EVIDENCE_MAX),
            doubts=doubts,
            details={
                **{what: total[what] for what in (*_COUNTS, *[DIVERGED] * bool(final))},
                **excuses,
                "stable latency seconds": compute_quantiles(latencies),
                "linearizable": self.linearizable,
            },
        )


_COUNTS = (
    "there at first",
    "attempted",
    "acknowledged",
    "reads",
    "lost",
    "stale",
    "never read",
    "recovered",
    "unexpected",
    "duplicated",
)


@dataclass(slots=True)
class _ElementTimeline:
    """The timeline of one element. Events are given by their indices in the history."""

    value: Any
    row: Op | None
    """The first invocation of an add, or None for an initial element."""
    begun: int | None = None
    """The first invocation of an add that did not fail."""
    known: int | None = None
    """The first completion, of an add or a read, that proves the element present. -1 for an initial
    element."""
    acknowledged: Op | None = None
    missing: list[tuple[Op, Op]] = field(default_factory=list)
    """The reads that began after the element was known and did not see it."""
    last_seen: int = -1
    """The last completion of a read that saw the element."""
    looked_for: bool = False
    """Whether a read began after the element was acknowledged."""
    overdue: bool | None = None
    """Whether a read missed the element after the convergence deadline. None if the lag is unbounded."""
    may_be_missed: bool = False
    """Whether the reads that missed the element show no loss, mostly because another replica has it."""

    @property
    def has_disappeared(self) -> bool:
        """Whether a read missed the element and no later read saw it."""
        return bool(self.missing) and self.last_seen < self.missing[-1][0].index and not self.may_be_missed

    @property
    def is_lost(self) -> bool:
        if self.overdue and self.acknowledged is not None:
            return not self.may_be_missed
        return self.has_disappeared and self.overdue is not False


class _SetHistory:
    """The elements and reads of one key's set."""

    def __init__(self, key: int | str | None, history: History, first: Iterable[Any]) -> None:
        self.key = key
        self.history = history
        self.where = "" if key is None else f" of key {key}"
        self.elements = {
            make_hashable(value): _ElementTimeline(value, None, begun=-1, known=-1) for value in first
        }
        self.reads: list[tuple[Op, Op]] = []
        self.counts: Counter[str] = Counter()
        self.stable_latencies: list[float] = []
        self.unexpected: list[tuple[Any, Op, Op]] = []
        self.duplicated: list[tuple[Any, Op, Op]] = []
        self.divergence: Evidence | None = None
        self.doubts_empty_reads = False

    def record_operation(self, invoke: Op, completion: Op | None) -> None:
        if invoke.f == "read":
            if completion is not None and completion.type == "ok":
                self.reads.append((invoke, completion))
            return
        element = self.elements.setdefault(
            make_hashable(invoke.value), _ElementTimeline(invoke.value, invoke)
        )
        if completion is not None and completion.type == "fail":
            return
        if element.begun is None:
            element.begun = invoke.index
        if completion is None or completion.type != "ok":
            return
        if element.known is None or completion.index < element.known:
            element.known, element.acknowledged = completion.index, completion

    def compare_reads_with_adds(self, settled: float | None) -> None:
        views: list[tuple[Op, Op, set[Any]]] = []
        for invoke, completion in self.reads:
            values = [make_hashable(value) for value in completion.value or ()]
            view = set(values)
            if len(view) < len(values):
                repeated = [value for value, count in Counter(values).items() if count > 1]
                self.duplicated += [(value, invoke, completion) for value in repeated]
            views.append((invoke, completion, view))
            for token in view:
                element = self.elements.get(token)
                if element is None or element.begun is None or element.begun > completion.index:
                    self.unexpected.append((token, invoke, completion))
                    continue
                element.last_seen = max(element.last_seen, completion.index)
                if element.known is None or completion.index < element.known:
                    element.known = completion.index
        by_known = [
            (element.known, token) for token, element in self.elements.items() if element.known is not None
        ]
        by_known.sort(key=lambda known: known[0])  # elements of several types have no order
        expected: set[Any] = set()
        at = 0
        for invoke, completion, view in views:  # in the order of their invocations
            while at < len(by_known) and by_known[at][0] < invoke.index:
                expected.add(by_known[at][1])
                at += 1
            for token in expected - view:
                self.elements[token].missing.append((invoke, completion))
                self.elements[token].overdue = None if settled is None else invoke.time >= settled
        last_read = views[-1][0].index if views else -1
        for element in self.elements.values():
            element.looked_for = element.acknowledged is not None and last_read > element.acknowledged.index

    def compare_replicas(self, final: FinalReads, *, is_bounded: bool, is_eventual: bool) -> None:
        """Tell the elements on which the nodes' last reads differ from those that are lost everywhere."""
        reads = final.get_last_reads(self.key)
        views = {node: set(map(make_hashable, read.value or ())) for node, read in reads.items()}
        lacking: dict[str, list[_ElementTimeline]] = defaultdict(list)
        for token, element in self.elements.items():
            without = [node for node, view in views.items() if token not in view]
            is_held, is_acknowledged = len(without) < len(views), element.acknowledged is not None
            element.may_be_missed = (is_held and bool(without)) or (
                is_eventual and (is_held or not is_acknowledged)
            )
            if is_eventual and is_acknowledged and not is_held and final.has_silent_node(self.key):
                element.overdue = False
            # An add of unknown outcome may have taken effect between two of the reads.
            is_due = is_acknowledged or final.is_early(int(self.history.time[max(element.known or 0, 0)]))
            for node in without if is_held and is_due and element.known is not None else ():
                lacking[node].append(element)
        late = [node for node in lacking if final.is_overdue(reads[node])]
        if not is_bounded:
            late = [
                node
                for node in late
                if final.is_stuck(self.key, node) and self._has_gap(views[node], lacking[node])
            ]
        if late:
            self._record_divergence(final, reads, lacking, "" if is_bounded else late[0])
        elif is_bounded:
            self.counts["lagging"] += max(map(len, lacking.values()), default=0)

    def _has_gap(self, view: set[Any], lacking: Sequence[_ElementTimeline]) -> bool:
        """Return whether the view has an element that was added after a lacking one was acknowledged."""
        first = min((one.acknowledged.index for one in lacking if one.acknowledged), default=math.inf)
        return any(token in self.elements and (self.elements[token].begun or 0) > first for token in view)

    def _record_divergence(
        self,
        final: FinalReads,
        reads: Mapping[str, Read],
        lacking: Mapping[str, Sequence[_ElementTimeline]],
        node_with_gap: str,
    ) -> None:
        sizes = {node: len(read.value or ()) for node, read in reads.items()}
        text = ", ".join(
            f"{node} has {size:,}"
            + " elements" * (node == next(iter(sizes)))
            + (f" (it lacks {len(lacking[node]):,} that another node has)" if node in lacking else "")
            for node, size in sizes.items()
        )
        if node_with_gap:
            text += (
                f". {node_with_gap} is not just behind: it has stopped changing, and has elements that were "
                "added after some that it lacks, so it shows no consistent prefix"
            )
        differing = {id(one): one for elements in lacking.values() for one in elements}.values()
        self.counts[DIVERGED] = len(differing)
        self.divergence = final.build_divergence(self.key, reads, text, sizes)
        self.divergence.details |= {
            "lacking": {node: len(elements) for node, elements in lacking.items()},
            "elements": [one.value for one in differing][:100],
            "affected": sorted(one.acknowledged.index for one in differing if one.acknowledged),
        }

    def record_counts_and_latencies(self) -> None:
        elements = self.elements.values()
        self.counts.update(
            {
                "there at first": sum(one.row is None for one in elements),
                "attempted": sum(one.row is not None for one in elements),
                "acknowledged": sum(one.acknowledged is not None for one in elements),
                "reads": len(self.reads),
                "lost": sum(one.is_lost for one in elements),
                "stale": sum(bool(one.missing) and not one.is_lost for one in elements),
                "lagging": sum(one.has_disappeared and not one.is_lost for one in elements),
                "never read": sum(one.acknowledged is not None and not one.looked_for for one in elements),
                "recovered": sum(
                    one.acknowledged is None and one.row is not None and one.last_seen >= 0
                    for one in elements
                ),
                "unexpected": len({token for token, _, _ in self.unexpected}),
                "duplicated": len({token for token, _, _ in self.duplicated}),
            }
        )
        time = self.history.time
        for one in elements:
            if one.last_seen >= 0 and one.known is not None and one.row is not None and not one.is_lost:
                last = one.missing[-1][0].index if one.missing else one.known
                self.stable_latencies.append(float(time[last] - time[one.known]) / 1e9)

    def find_nodes_behind(self) -> Iterator[Evidence]:
        """Yield the final reads that lack acknowledged elements.

        A final read follows the last acknowledgement, and is the last read of its node. In a history without
        nodes, no other read began after it.
        """
        acknowledged = {token: one.acknowledged for token, one in self.elements.items() if one.acknowledged}
        last_add = max((op.index for op in acknowledged.values()), default=-1)
        last_reads = {invoke.node: invoke.index for invoke, _ in self.reads}
        for invoke, read in self.reads:
            if invoke.index < last_add or last_reads[invoke.node] > (invoke if invoke.node else read).index:
                continue
            view = {make_hashable(value) for value in read.value or ()}
            if lacking := [token for token in acknowledged if token not in view]:
                yield self._build_evidence(
                    "node-behind",
                    f"The final read{self.where} at {self._format_time(read)}{self._format_client(read)} "
                    f"lacks {len(lacking):,} of {len(acknowledged):,} acknowledged elements, which other "
                    "reads saw. Nothing shows that the nodes converge",
                    [acknowledged[lacking[0]], invoke, read],
                    [from_hashable(token) for token in lacking],
                )

    def collect_evidence(self, linearizable: bool) -> list[Evidence]:
        found: list[Evidence] = []
        lost = [one for one in self.elements.values() if one.is_lost]
        if linearizable and lost and self._was_missed_only_in_faults():
            evidence = self._build_missing_elements_evidence("stale", "Stale read", lost)
            found.append(replace(evidence, details=evidence.details | {NEVER_SEEN_AGAIN: True}))
        elif lost:
            word = "Lost" if self.divergence is None else "Lost on every node"
            found.append(self._build_missing_elements_evidence("lost", word, lost))
        if self.divergence is not None:
            shown = (self.history.ops[index] for index in self.divergence.operations)
            note = self._describe_empty_reads(op for op in shown if op.f == "read" and op.type == "ok")
            found.append(replace(self.divergence, summary=self.divergence.summary + note))
        if linearizable:
            stale = [one for one in self.elements.values() if one.missing and not one.is_lost]
            if stale:
                found.append(self._build_missing_elements_evidence("stale", "Stale read", stale))
        if self.unexpected:
            token, invoke, completion = self.unexpected[0]
            element = self.elements.get(token)
            row = None if element is None else element.row
            why = (
                "no client had added"
                if row is None or row.index > completion.index
                else f"{row.node or f'process {row.process}'} had refused to add"
            )
            found.append(
                self._build_evidence(
                    "unexpected",
                    "Unexpected: the read at "
                    f"{self._format_time(completion)}{self._format_client(completion)} shows "
                    f"{describe.format_value_shortened(from_hashable(token))}{self.where}, which {why}"
                    + _format_more_elements_suffix(len({one for one, _, _ in self.unexpected}) - 1),
                    [invoke, completion, row],
                    [from_hashable(one) for one, _, _ in self.unexpected],
                )
            )
        if self.duplicated:
            token, invoke, completion = self.duplicated[0]
            found.append(
                self._build_evidence(
                    "duplicated",
                    "Duplicated: the read at "
                    f"{self._format_time(completion)}{self._format_client(completion)} shows "
                    f"{describe.format_value_shortened(from_hashable(token))}{self.where} more than once"
                    + _format_more_elements_suffix(len({one for one, _, _ in self.duplicated}) - 1),
                    [invoke, completion],
                    [from_hashable(one) for one, _, _ in self.duplicated],
                )
            )
        return found

    def _was_missed_only_in_faults(self) -> bool:
        """Return whether a node that was away at each read may still have the elements that seem lost."""
        states = list_cluster_fault_states(self.history)
        missed = (read for one in self.elements.values() if one.is_lost for read, _ in one.missing)
        return all(is_any_node_away(states, time_ns) for time_ns in {read.time for read in missed})

    def _build_missing_elements_evidence(
        self, kind: str, word: str, elements: Sequence[_ElementTimeline]
    ) -> Evidence:
        losses = _build_lost_element_details(elements) if kind == "lost" else {}
        # The example is the loss that the details locate, so that a report tells of one element.
        first = self.history.ops[losses["affected"][0]] if losses else None
        one = next(one for one in elements if first is None or one.acknowledged == first)
        invoke, completion = one.missing[-1]
        assert one.known is not None
        known = None if one.row is None else self.history.ops[one.known]
        proof = "an initial element"
        if known is not None:
            if one.acknowledged is not None and one.acknowledged.index < invoke.index:
                known = one.acknowledged
            proof = "seen" if known.f == "read" else "acknowledged"
            proof += f" at {self._format_time(known)}{self._format_client(known)}"
        summary = (
            f"{word}: {describe.format_value_shortened(one.value)}{self.where} was {proof}, "
            f"and is missing from the read that began at "
            f"{self._format_time(invoke)}{self._format_client(completion)}"
            + _format_more_elements_suffix(len(elements) - 1)
        )
        shown = [one.row, known, invoke, completion]
        if losses and losses["missed"] != completion.index:
            missed = self.history.ops[losses["missed"]]
            shown.append(missed)
            summary += (
                f". It has been missing since the read that ended at "
                f"{self._format_time(missed)}{self._format_client(missed)}"
            )
        if losses and (count := len(losses["affected"])) < len(elements):
            summary += f". Of the {len(elements):,} lost elements, {count:,} had an acknowledged add"
        evidence = self._build_evidence(kind, summary, shown, [element.value for element in elements])
        if kind == "lost":
            evidence.details |= losses
            if not losses and all(element.row is not None for element in elements):
                evidence.details[UNACKNOWLEDGED] = True
        else:
            reads = {read.index for element in elements for _, read in element.missing}
            evidence.details["affected"] = sorted(reads)
        note = self._describe_empty_reads(read for element in elements for _, read in element.missing)
        return replace(evidence, summary=evidence.summary + note)

    def _describe_empty_reads(self, reads: Iterable[Op]) -> str:
        """Return sentences on the empty ones among `reads`, or "". A client may have swallowed an error."""
        is_empty = {read.index: not read.value for read in reads}
        count = sum(is_empty.values())
        if not count or not self.doubts_empty_reads:
            return ""
        which = (
            f"{count:,} of the {len(is_empty):,} reads that show this" if len(is_empty) > 1 else "That read"
        )
        return (
            f" {which} {'were' if count > 1 else 'was'} entirely empty, although other reads were not. "
            "Check that the client (a system file's `scan`) does not report an error as an empty result."
        )

    def _build_evidence(
        self, kind: str, summary: str, shown: list[Op | None], elements: list[Any]
    ) -> Evidence:
        return Evidence(
            kind=describe.slugify(kind),
            summary=summary + ".",
            operations=sorted({op.index for op in shown if op is not None}),
            key=self.key,
            details={"kind": kind, "elements": elements[:100]},
        )

    def _format_time(self, op: Op) -> str:
        return describe.format_event_time(self.history, op.index)

    def _format_client(self, op: Op) -> str:
        return f" (client at {op.node})" if op.node else f" (process {op.process})"


def _build_lost_element_details(elements: Sequence[_ElementTimeline]) -> dict[str, Any]:
    """Return the `Evidence.details` that locate the loss of `elements` in the history, as event indices.

    Let E be the lost element whose add was acknowledged first. The details are:

    - "affected": the acknowledgement of each element's add.
    - "missed": the first read that showed that E was gone.
    - "seen": the last read that returned E. It is left out unless a later read missed E.

    Return {} if none of the elements was acknowledged.
    """
    acknowledged = {one.acknowledged.index: one for one in elements if one.acknowledged is not None}
    if not acknowledged:
        return {}
    first = acknowledged[min(acknowledged)]
    later = [read.index for invoke, read in first.missing if invoke.index > first.last_seen]
    details: dict[str, Any] = {
        "affected": sorted(acknowledged),
        "missed": min(later, default=first.missing[-1][1].index),
    }
    return details | ({"seen": first.last_seen} if later and first.last_seen >= 0 else {})


def _format_more_elements_suffix(count: int) -> str:
    return f" ({count} more {inflect('element', count)} likewise)" if count > 0 else ""
