"""Checks registers whose reads may be stale, and reports whether any read was.

Verifies
    consistent prefix: writes and successful compare-and-sets are linearizable, and each read returns a value
    that the register held at some moment before the read ended. With `seconds`, no read is certainly staler
    than that. A system whose nodes serve reads from local state promises this. The verdict is `invalid` if
    the promise was broken, and `allowed`, with evidence, if it was kept but some read was stale.

Does not verify
    monotonic reads or read-your-writes; `sessions` does. If no read was stale, the verdict is `valid`. The
    exception is a run with a partition and no bound on staleness: it should have shown stale reads, so its
    verdict is unknown (`find_forced_stale_reads`).

Algorithm and source
    Runs `checkers.linearizability` twice: normally, and with reads that may take effect at any time before
    they end. See D. Terry, "Replicated Data Consistency Explained Through Baseball", CACM 56(12), 2013.

Complexity
    That of `checkers.linearizability`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.checkers._common.initial_values import annotate_with_initial_values
from splitbrain.checkers._common.values import INFER_INITIAL
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.versions.chances import ForcedStaleReads, find_forced_stale_reads
from splitbrain.checkers.versions.staleness import Staleness
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Models, Validity, Verdict

MODEL = "consistent-prefix"


@dataclass(frozen=True, slots=True)
class StaleReads:
    """Checker of registers whose writes are linearizable, but whose reads may be stale.

    `seconds`, if given, limits how stale a read may be. `servers` are the nodes that vote. If they are given,
    the checker also counts the reads that a partition forced to be stale.
    """

    seconds: float | None = None
    servers: Sequence[str] = ()
    nodes: Sequence[str] = ()
    initial: Any = None
    """The initial value of the registers, as in `Linearizable.initial`."""
    needs_observation: bool = False
    """As in `Linearizable`."""

    @property
    def name(self) -> str:
        return "linearizable"

    def check(self, history: History) -> Verdict:
        weak = Linearizable(stale_reads=True, initial=self.initial, needs_observation=self.needs_observation)
        promised = weak.check(history)
        if promised.valid != "valid":
            return promised
        first = dict(promised.details.get("initial", ()))
        if self.seconds is not None:
            initial = first if self.initial is INFER_INITIAL else self.initial
            bounded = Staleness(self.seconds, initial=initial).check(history)
            if bounded.valid != "valid":
                return msgspec.structs.replace(bounded, checker=self.name)
        found = Linearizable(failed_cas="dropped", writes_last=True, initial=self.initial).check(history)
        if found.valid == "unknown":
            return found
        if found.valid == "invalid" and first != dict(found.details.get("initial", ())):
            # Only with stale reads allowed can a late read reveal the initial value.
            found = Linearizable(failed_cas="dropped", writes_last=True, initial=first).check(history)
        forced_reads = find_forced_stale_reads(history, self.servers, self.nodes)
        fresh = found.valid == "valid"
        validity: Validity = found.valid
        summary = found.summary
        if not fresh:
            validity, summary = "allowed", f"{_describe_forced_stale_reads(forced_reads)}{found.summary}"
        elif forced_reads.cut and self.seconds is None:
            validity, summary = "unknown", _explain_absence_of_stale_reads(forced_reads)
        verdict = msgspec.structs.replace(
            found,
            valid=validity,
            summary=summary,
            models=Models(promised=[MODEL], **{"held" if fresh else "broken": ["linearizable"]}),
            details=found.details | {"reads that had to be stale": len(forced_reads.reads)},
        )
        return verdict if fresh else annotate_with_initial_values(verdict, first)


def _describe_forced_stale_reads(forced_reads: ForcedStaleReads) -> str:
    """Return a sentence with the number of reads that had to be stale, or "" if there were none."""
    count = len(forced_reads.reads)
    return f"Reads from isolated servers that had to be stale: {count:,}. " if count else ""


def _explain_absence_of_stale_reads(forced_reads: ForcedStaleReads) -> str:
    if len(forced_reads.reads):
        return (
            f"{len(forced_reads.reads):,} reads had to be stale, and none was: "
            "the servers that were cut off knew "
            "what was written on the other side. Was anything cut?"
        )
    return (
        "No read was stale, and none had to be: no server that was cut off answered a read of what had "
        "meanwhile been written on the other side. This run shows nothing of stale reads."
    )
