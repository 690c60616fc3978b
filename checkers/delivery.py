"""Checks a queue for elements that are lost, duplicated, reordered or invented.

Verifies
    from operations `enqueue` (an element), `dequeue` (an element, or null of an empty queue) and `drain` (all
    elements that were left), for each key by itself:
    - no element is a *phantom*: a delivered element has an enqueue that began before the delivery ended, and
      that did not fail;
    - no element is *duplicated*: delivered more often than it was enqueued (unless at-least-once);
    - no element is *lost*: acknowledged and never delivered, although the queue was found empty by an
      operation that began after the acknowledgement (unless at-most-once);
    - no element is *reordered* (with `order`): delivered only after one that was enqueued later, by the same
      producer or by any.
Does not verify
    that one order explains the history: `--model=queue` of `checkers.linearizability` does. Nor that a
    queue which was found empty was empty.
Crashed operations
    A crashed enqueue may have stored its element or not: it is *recovered* if it is delivered, and never
    lost. A crashed dequeue may have taken one element: that many missing elements do not count as
    lost. One that ends with the value `{"received": x}` got x and no other element: x is not lost, and is no
    duplicate if it comes again. One with `{"expected": x}` was about to get x: it counts as that if x is
    missing, and otherwise as any crashed dequeue. A crashed drain may have taken any: then nothing is lost
    for certain.
    Missing elements make the verdict unknown if the queue was never found empty after them, or if crashed
    dequeues may have taken them.
Algorithm and source
    Counting, as Jepsen's `checker/total-queue`; for the order, a sweep over the enqueues from the last to the
    first with the earliest delivery of those that came later.
Complexity
    O(n log n) for n elements.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from typing import Literal, get_args

import numpy as np
from numpy.typing import NDArray

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.findings import select_examples
from splitbrain.checkers._common.quantiles import compute_quantiles
from splitbrain.harness.history import FAIL, INFO, OK, History
from splitbrain.harness.support.terminal import inflect
from splitbrain.harness.verdict import Evidence, Validity, Verdict, pick_most_severe_validity

EVIDENCE_MAX = 5

Guarantee = Literal["exactly-once", "at-least-once", "at-most-once"]
Order = Literal["none", "producer", "total"]

_Ints = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Delivery:
    """Checks that a queue keeps its guarantees about lost, duplicated and reordered elements.

    `guarantee` says how often each element is delivered, such as "at-least-once". `order` says which elements
    must be delivered in the order of their enqueues.
    """

    guarantee: Guarantee = "exactly-once"
    order: Order = "none"

    @property
    def name(self) -> str:
        return "delivery"

    def check(self, history: History) -> Verdict:
        operations = history.operations
        known = np.array([f in ("enqueue", "dequeue", "drain") for f in history.fs], np.bool_)
        rows = np.flatnonzero(known[operations.f])
        rows = rows[np.argsort(operations.key[rows], kind="stable")]
        _, first = np.unique(operations.key[rows], return_index=True)
        queues = [_QueueHistory(history, selected, self.order) for selected in np.split(rows, first)[1:]]
        counts: Counter[str] = Counter()
        for queue in queues:
            counts.update(queue.summary_counts)
        evidence = [one for queue in queues for one in queue.collect_evidence(self.guarantee)]
        doubts: list[Evidence] = []
        if counts["missing"] and self.guarantee != "at-most-once":
            doubts.append(Evidence(kind="may-be-lost", summary=_describe_missing(counts)))
        validities: list[Validity] = ["valid"]
        if evidence:
            validities.append("invalid")
            summary = evidence[0].summary
        elif not counts["acknowledged"] or not counts["delivered"]:
            validities.append("unknown")
            missing = "no enqueue was acknowledged" if not counts["acknowledged"] else "nothing was delivered"
            summary = f"There is nothing to judge: {missing}."
        elif doubts:
            validities.append("unknown")
            summary = doubts[0].summary
        else:
            gone = counts["missing"] + counts["lost"]
            summary = (
                f"Of {counts['acknowledged']} acknowledged elements, {gone} were not delivered, "
                f"{counts['duplicated']} more than once and {counts['reordered']} out of order; "
                f"{counts['recovered']} more of unknown outcome were delivered."
            )
        return Verdict(
            checker=self.name,
            valid=pick_most_severe_validity(validities),
            summary=summary,
            evidence=select_examples(evidence, EVIDENCE_MAX),
            doubts=doubts,
            details={
                **{what: counts[what] for what in _COUNTS},
                "seconds to delivery": compute_quantiles(
                    [seconds for queue in queues for seconds in queue.delivery_latency_seconds]
                ),
                "guarantee": self.guarantee,
                "order": self.order,
            },
        )


def _describe_missing(counts: Counter[str]) -> str:
    text = (
        f"{counts['missing']} of {counts['acknowledged']} acknowledged elements are missing, and may be lost"
    )
    if not (late := counts["not looked for"]):
        return f"{text}: dequeues of unknown outcome may have taken them."
    text += f": {late} of them were put in after the queue was last found empty (a final drain is missing)"
    is_all = late >= counts["missing"]
    return f"{text}." if is_all else f"{text}, and dequeues of unknown outcome may have taken the rest."


def build_delivery_checker(promises: str) -> Delivery:
    """Build a `Delivery` checker from a guarantee and an ordering rule, such as "at-least-once,producer".

    Either may come first. The defaults are "exactly-once" and "none". Raises ValueError for an unknown word.
    """
    guarantee: Guarantee = "exactly-once"
    order: Order = "none"
    for promise in filter(None, promises.split(",")):
        if promise in get_args(Guarantee):
            guarantee = promise  # type: ignore[assignment]
        elif promise in get_args(Order):
            order = promise  # type: ignore[assignment]
        else:
            known = ", ".join((*get_args(Guarantee), *get_args(Order)))
            raise ValueError(f"no promise {promise!r} of delivery; there are {known}")
    return Delivery(guarantee, order)


_COUNTS = (
    "attempted",
    "acknowledged",
    "delivered",
    "recovered",
    "missing",
    "not looked for",
    "lost",
    "duplicated",
    "phantom",
    "reordered",
)


class _QueueHistory:
    """The enqueues and deliveries of one queue, with counts and times for each element.

    An operation is identified by its row in `History.operations`.
    """

    def __init__(self, history: History, rows: _Ints, order: Order) -> None:
        from splitbrain.checkers.linearizability.monitors._values import (
            assign_value_ids,  # numba takes long to import
        )

        self.history = history
        self.order = order
        operations = history.operations
        f, outcome = np.array(history.fs)[operations.f[rows]], operations.outcome[rows]
        self.put_row = rows[(f == "enqueue") & (outcome != FAIL)]
        done = (f != "enqueue") & (outcome == OK)
        drains = f[done] == "drain"
        results = history.results(operations.take(rows[done]))
        delivered = [
            [] if result is None else list(result) if drain else [result]
            for result, drain in zip(results, drains.tolist(), strict=True)
        ]
        self.take_row = np.repeat(rows[done], [len(elements) for elements in delivered])
        found_empty = drains | np.array([result is None for result in results], np.bool_)
        self.empty_row = rows[done][found_empty]
        """The operations that found the queue empty."""
        doubtful = history.results(operations.take(rows[(f == "dequeue") & (outcome >= INFO)]))
        received = [one["received"] for one in doubtful if isinstance(one, dict) and "received" in one]
        expected = [one["expected"] for one in doubtful if isinstance(one, dict) and "expected" in one]
        self.crashed = len(doubtful) - len(received)
        """Dequeues that may have taken one unknown element each."""
        self.has_crashed_drain = bool(((f == "drain") & (outcome >= INFO)).any())
        """Whether a crashed drain may have taken any element."""

        values = history.arguments(operations.take(self.put_row))
        values += [element for elements in delivered for element in elements]
        certain = len(values)
        values += received + expected
        ids = assign_value_ids(values)
        self.elements = int(ids.max(initial=-1)) + 1
        self.values = [values[at] for at in np.unique(ids, return_index=True)[1].tolist()]
        """The value of each element."""
        self.put, self.taken = ids[: len(self.put_row)], ids[len(self.put_row) : certain]
        """The element of each enqueue, and of each delivery. A drain is several deliveries."""
        self.received = np.bincount(ids[certain : certain + len(received)], minlength=self.elements)
        """By element, how often it reached a client whose acknowledgement is in doubt."""
        self.acknowledged = operations.outcome[self.put_row] == OK
        for element in ids[certain + len(received) :].tolist():
            if (
                self.acknowledged_enqueue_counts[element]
                > self.delivery_counts[element] + self.received[element]
            ):
                self.received[element] += 1
                self.crashed -= 1

    # The arrays below are indexed by element.

    @cached_property
    def enqueue_counts(self) -> _Ints:
        return np.bincount(self.put, minlength=self.elements)

    @cached_property
    def acknowledged_enqueue_counts(self) -> _Ints:
        """For each element, the number of its enqueues that succeeded."""
        return np.bincount(self.put[self.acknowledged], minlength=self.elements)

    @cached_property
    def delivery_counts(self) -> _Ints:
        return np.bincount(self.taken, minlength=self.elements)

    @cached_property
    def enqueue_began_at(self) -> _Ints:
        """For each element, the event index at which its first enqueue began."""
        return self._find_earliest_event_per_element(self.put, self.history.operations.invoke[self.put_row])

    @cached_property
    def dequeue_began_at(self) -> _Ints:
        """For each element, the event index at which the first dequeue or drain that returned it began."""
        return self._find_earliest_event_per_element(
            self.taken, self.history.operations.invoke[self.take_row]
        )

    @cached_property
    def delivered_at(self) -> _Ints:
        return self._find_earliest_event_per_element(
            self.taken, self.history.operations.complete[self.take_row]
        )

    def _find_earliest_event_per_element(self, elements: _Ints, events: _Ints) -> _Ints:
        first = np.full(self.elements, len(self.history), np.int64)
        np.minimum.at(first, elements, events)
        return first

    @cached_property
    def undelivered_counts(self) -> _Ints:
        """For each element, its successful enqueues minus its deliveries, but at least 0.

        A dequeue of unknown outcome counts as a delivery if its client received the element.
        """
        missing: _Ints = np.maximum(
            self.acknowledged_enqueue_counts - self.delivery_counts - self.received, 0
        )
        return missing

    @cached_property
    def is_followed_by_empty_dequeue(self) -> NDArray[np.bool_]:
        """For each element, whether a client found the queue empty after the element's enqueue had
        succeeded."""
        operations = self.history.operations
        known_at = np.full(self.elements, -1, np.int64)
        np.maximum.at(
            known_at, self.put[self.acknowledged], operations.complete[self.put_row[self.acknowledged]]
        )
        looked: NDArray[np.bool_] = known_at < operations.invoke[self.empty_row].max(initial=-1)
        return looked

    @cached_property
    def is_duplicated(self) -> NDArray[np.bool_]:
        duplicated: NDArray[np.bool_] = (self.delivery_counts > self.enqueue_counts) & (
            self.enqueue_counts > 0
        )
        return duplicated

    @cached_property
    def is_phantom(self) -> NDArray[np.bool_]:
        phantom: NDArray[np.bool_] = (self.delivery_counts > 0) & (self.delivered_at < self.enqueue_began_at)
        return phantom

    @cached_property
    def overtaken_elements(self) -> _Ints:
        """The elements that were delivered out of order. Each arrived after an element enqueued later.

        Elements that were enqueued more than once are ignored.
        """
        operations = self.history.operations
        selected = np.flatnonzero(((self.enqueue_counts == 1) & (self.delivery_counts > 0))[self.put])
        rows, element = self.put_row[selected], self.put[selected]
        producer = operations.process[rows] * (self.order == "producer")
        by_producer = np.lexsort((operations.invoke[rows], producer))
        rows, element, producer = rows[by_producer], element[by_producer], producer[by_producer]
        # Give each producer its own range of event numbers, so that one sweep covers all producers.
        base = producer * (len(self.history) + 1)
        earliest = np.minimum.accumulate((base + self.delivered_at[element])[::-1])[::-1]
        earliest = np.append(earliest, np.iinfo(np.int64).max)
        finish = operations.complete[rows]
        following = np.searchsorted(base + operations.invoke[rows], base + finish)
        crashed = operations.outcome[rows] >= INFO
        late: _Ints = element[~crashed & (earliest[following] < base + self.dequeue_began_at[element])]
        return late

    @cached_property
    def lost_count(self) -> int:
        """The number of elements that are certainly lost.

        An element counts if it was enqueued and never delivered, although the queue was later found empty.
        The number of dequeues of unknown outcome is subtracted, because each may have removed an element. The
        result is 0 if a drain has an unknown outcome, because that drain may have removed all elements.
        """
        return (
            0
            if self.has_crashed_drain
            else max(int(self.undelivered_counts[self.is_followed_by_empty_dequeue].sum()) - self.crashed, 0)
        )

    @property
    def delivery_latency_seconds(self) -> NDArray[np.float64]:
        """The seconds from enqueue to first delivery, for each delivered element that was enqueued once."""
        once = (self.enqueue_counts == 1) & (self.delivery_counts > 0)
        time = self.history.time
        seconds: NDArray[np.float64] = (
            time[self.delivered_at[once]] - time[self.enqueue_began_at[once]]
        ) / 1e9
        return seconds

    @property
    def summary_counts(self) -> dict[str, int]:
        recovered = np.minimum(
            self.enqueue_counts - self.acknowledged_enqueue_counts,
            np.maximum(self.delivery_counts - self.acknowledged_enqueue_counts, 0),
        )
        return {
            "attempted": len(self.put_row),
            "acknowledged": int(self.acknowledged.sum()),
            "delivered": len(self.take_row),
            "recovered": int(recovered.sum()),
            "missing": int(self.undelivered_counts.sum()) - self.lost_count,
            "not looked for": int(self.undelivered_counts[~self.is_followed_by_empty_dequeue].sum()),
            "lost": self.lost_count,
            "duplicated": int(self.is_duplicated.sum()),
            "phantom": int(self.is_phantom.sum()),
            "reordered": 0 if self.order == "none" else len(self.overtaken_elements),
        }

    def collect_evidence(self, guarantee: Guarantee) -> list[Evidence]:
        found: list[Evidence] = []
        if self.is_phantom.any():
            found.append(self._build_phantom_evidence(np.flatnonzero(self.is_phantom)))
        if self.lost_count and guarantee != "at-most-once":
            found.append(
                self._build_loss_evidence(
                    np.flatnonzero((self.undelivered_counts > 0) & self.is_followed_by_empty_dequeue)
                )
            )
        if self.is_duplicated.any() and guarantee != "at-least-once":
            found.append(self._build_duplicate_evidence(np.flatnonzero(self.is_duplicated)))
        if self.order != "none" and len(self.overtaken_elements):
            found.append(self._build_reordering_evidence(self.overtaken_elements))
        return found

    def _build_phantom_evidence(self, elements: _Ints) -> Evidence:
        one = int(elements[0])
        taken, puts = self._find_dequeue_rows(one)[0], self._find_enqueue_rows(one)
        why = "it was never enqueued"
        if puts:
            why = f"that was enqueued only later: {self._describe_operation(puts[0])}"
        return self._build_evidence(
            "phantom", f"{self._describe_operation(taken)}, but {why}", [taken, *puts], elements
        )

    def _build_loss_evidence(self, elements: _Ints) -> Evidence:
        one = int(elements[0])
        puts, takes = self._find_enqueue_rows(one), self._find_dequeue_rows(one)
        empty = int(self.empty_row[np.argmax(self.history.operations.invoke[self.empty_row])])
        text = (
            f"{self._describe_operation(puts[-1])} and it was never "
            f"delivered, though later {self._describe_operation(empty)}"
        )
        if self.crashed:
            text += (
                f"; this applies to {int(self.undelivered_counts[elements].sum())} "
                f"elements, and only {self.crashed} "
                "dequeues of unknown outcome can have taken one each"
            )
        evidence = self._build_evidence("lost", text, [*puts, *takes, empty], elements)
        rows = self.put_row[np.isin(self.put, elements)]
        acknowledged = rows[self.history.operations.outcome[rows] == OK]
        evidence.details["affected"] = np.unique(self.history.operations.complete[acknowledged]).tolist()
        return evidence

    def _build_duplicate_evidence(self, elements: _Ints) -> Evidence:
        one = int(elements[0])
        puts, takes = self._find_enqueue_rows(one), self._find_dequeue_rows(one)
        text = f"{' and '.join(map(self._describe_operation, takes[:3]))}, but it was enqueued " + (
            "once" if len(puts) == 1 else f"{len(puts)} times"
        )
        return self._build_evidence("duplicated", text, [*puts, *takes], elements)

    def _build_reordering_evidence(self, elements: _Ints) -> Evidence:
        operations = self.history.operations
        late = int(elements[0])
        put, take = self._find_enqueue_rows(late)[0], self._find_dequeue_rows(late)[0]
        later = operations.invoke[self.put_row] > operations.complete[put]
        if self.order == "producer":
            later &= operations.process[self.put_row] == operations.process[put]
        for early in self.put[later].tolist():
            takes = self._find_dequeue_rows(early)
            if takes and operations.complete[takes[0]] < operations.invoke[take]:
                other = self._find_enqueue_rows(early)[0]
                text = (
                    f"{self._describe_operation(take)} after "
                    f"{self._describe_operation(takes[0])}, but it was enqueued first: "
                    f"{self._describe_operation(put)} before {self._describe_operation(other)}"
                )
                return self._build_evidence("reordered", text, [put, other, takes[0], take], elements)
        raise AssertionError("an element was overtaken by none")

    def _find_enqueue_rows(self, element: int) -> list[int]:
        return [int(row) for row in self.put_row[self.put == element]]

    def _find_dequeue_rows(self, element: int) -> list[int]:
        """Return the rows that delivered the element, in order of completion."""
        rows = self.take_row[self.taken == element]
        return [int(row) for row in rows[np.argsort(self.history.operations.complete[rows], kind="stable")]]

    def _describe_operation(self, row: int) -> str:
        return describe.describe_operation(self.history, row)

    def _build_evidence(self, kind: str, text: str, rows: Iterable[int], elements: _Ints) -> Evidence:
        more = (
            f" ({len(elements) - 1} more {inflect('element', len(elements) - 1)} likewise)"
            if len(elements) > 1
            else ""
        )
        rows = sorted(set(rows))
        key = self.history.keys[int(self.history.operations.key[rows[0]])]
        where = "" if key is None else f" on key {key}"
        return Evidence(
            kind=describe.slugify(kind),
            summary=f"{kind.capitalize()}{where}: {text}{more}.",
            operations=describe.list_event_indices(self.history, rows),
            key=key,
            details={
                "kind": kind,
                "elements": [self.values[element] for element in elements[:100].tolist()],
                "operations": [self._describe_operation(row) for row in rows],
            },
        )
