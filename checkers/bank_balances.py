"""Checks a bank's final balances against its transfers. A store that loses all data keeps its total.

Verifies
    that the balances on which all nodes finally agree are those of some moment of the run: they include the
    transfers that were acknowledged by then, and none that began later. That moment is no earlier than
    those which reads showed before the last heal. Otherwise a transfer was lost or applied twice.

Does not verify
    that this moment is the end of the run, because snapshot isolation allows old snapshots. `is_up_to_date`
    tells that. Each account is bounded separately, so open transfers can hide a small loss.

Algorithm and source
    The bounds of Jepsen's counter checker, for each account and after each event.

Complexity
    O(transfers x accounts).
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from splitbrain.checkers._common.decimals import is_number
from splitbrain.checkers.evidence.final_reads import find_last_reads
from splitbrain.harness.faults.operations import is_fault_operation
from splitbrain.harness.faults.timeline import find_last_heal_time_ns
from splitbrain.harness.history import History, Op
from splitbrain.harness.verdict import WRONG_BALANCE, Evidence, Verdict

_SAMPLES_MAX = 16

_Bounds = Mapping[str, list[float]]
"""The least and the greatest possible balance of each account."""


@dataclass(frozen=True, slots=True)
class FinalBalances:
    """Checks that the transfers explain the last reads. Every account begins with `initial`."""

    initial: float

    @property
    def name(self) -> str:
        return "balances"

    def check(self, history: History) -> Verdict:
        reads = list(find_last_reads(history).values())
        if not reads or any(read.value != reads[0].value or not _is_final(history, read) for read in reads):
            summary = "The nodes have no common final balances to compare with the transfers."
            return Verdict(checker=self.name, valid="valid", summary=summary)
        read = reads[0]
        unmatched, is_explained = _sample_reads_before_heal(history), False
        for bounds in self._iter_bounds(history):
            later = [one for one in unmatched if _find_account_out_of_bounds(one, bounds)]
            account = _find_account_out_of_bounds(read, bounds)
            # The first moment that explains an earlier read rules out all moments before it.
            is_explained = account is None or (is_explained and len(later) == len(unmatched))
            unmatched = later
        if is_explained:
            return Verdict(
                checker=self.name, valid="valid", summary="The transfers explain the final balances."
            )
        assert account is not None
        least, most = bounds[account]
        summary = (
            f"Transfers were lost or repeated: {account} ends with {read.value[account]}, but its "
            f"transfers leave {least if least == most else f'{least} to {most}'}. All nodes agree on "
            "that, and a lag cannot explain it."
        )
        details = {"kind": "lost", WRONG_BALANCE: True}
        evidence = Evidence(kind="lost", summary=summary, operations=[read.index], details=details)
        return Verdict(checker=self.name, valid="invalid", summary=summary, evidence=[evidence])

    def is_up_to_date(self, history: History, read: Op) -> bool:
        """Return whether the read can include every acknowledged transfer."""
        (bounds,) = deque(self._iter_bounds(history), maxlen=1)
        return _find_account_out_of_bounds(read, bounds) is None

    def _iter_bounds(self, history: History) -> Iterator[_Bounds]:
        """Yield the same mapping at the start, and after each event of a transfer that did not fail."""
        events: dict[int, tuple[Op, bool]] = {}
        for invoke, completion in history.pairs():
            if invoke.f == "transfer" and (completion is None or completion.type != "fail"):
                events[invoke.index] = invoke, False
                if completion is not None and completion.type == "ok":
                    events[completion.index] = invoke, True
        bounds: _Bounds = defaultdict(lambda: [self.initial, self.initial])
        yield bounds
        for _, (invoke, is_certain) in sorted(events.items()):
            # A transfer that may happen widens the bounds. Its acknowledgement narrows them again.
            bounds[invoke.value["from"]][1 if is_certain else 0] -= invoke.value["amount"]
            bounds[invoke.value["to"]][0 if is_certain else 1] += invoke.value["amount"]
            yield bounds


def _is_final(history: History, read: Op) -> bool:
    """Return whether the read began after the last fault and the last transfer."""
    (invoke,) = history.operations.invoke[history.operations.complete == read.index].tolist()
    return not any(op.f == "transfer" or is_fault_operation(op.f) for op in history.ops[invoke:])


def _sample_reads_before_heal(history: History) -> list[Op]:
    heal_ns = find_last_heal_time_ns(history) or 0
    reads = [op for op in history.ops if op.type == "ok" and op.f == "read" and op.time < heal_ns]
    return reads[:: -(len(reads) // _SAMPLES_MAX + 1)]


def _find_account_out_of_bounds(read: Op, bounds: _Bounds) -> str | None:
    for account, balance in read.value.items():
        if not is_number(balance) or not bounds[account][0] <= balance <= bounds[account][1]:
            return str(account)
    return None
