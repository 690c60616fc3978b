"""Registers whose reads may be stale: whether what is promised was kept, and whether they were stale at all.

Verifies
    consistent prefix: that writes and compare-and-sets are linearizable, and that each read saw a value which
    the register held at some moment before the read ended; with `seconds`, also that no read was certainly
    staler. That is what a system promises whose nodes answer from what they have. `invalid` says that this
    was broken; `allowed` that it was kept, and that the reads were stale: they are shown, and accuse nobody.
Does not verify
    that a client's reads never go back, or that it sees its own writes (`sessions`).
    Without a stale read the verdict is `valid`, unless reads may be of any age and the servers were cut
    apart: who runs a system in this mode to see stale reads has seen nothing then (`chances`).
Algorithm and source
    `checkers.linearizability`, twice: as it is, and with reads that may take effect at any time before their
    end. (D. Terry, "Replicated Data Consistency Explained Through Baseball", CACM 56(12), 2013.)
Complexity
    As there.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from splitbrain.checkers._common.initial_values import provided
from splitbrain.checkers._common.values import FOUND_OUT
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.versions.chances import Chances, chances
from splitbrain.checkers.versions.staleness import Staleness
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Models, Validity, Verdict

MODEL = "consistent-prefix"


@dataclass(frozen=True, slots=True)
class StaleReads:
    """The checker. `servers`: whose majority goes on in a cut; none: chances are not counted."""

    seconds: float | None = None
    servers: Sequence[str] = ()
    nodes: Sequence[str] = ()
    initial: Any = None
    """What registers held at first, as `Linearizable` has it."""

    @property
    def name(self) -> str:
        return "linearizable"

    def check(self, history: History) -> Verdict:
        promised = Linearizable(stale_reads=True, initial=self.initial).check(history)
        if promised.valid != "valid":
            return promised
        first = dict(promised.details.get("initial", ()))
        if self.seconds is not None:
            initial = first if self.initial is FOUND_OUT else self.initial
            bounded = Staleness(self.seconds, initial=initial).check(history)
            if bounded.valid != "valid":
                return msgspec.structs.replace(bounded, checker=self.name)
        found = Linearizable(writes_last=True, initial=self.initial).check(history)
        if found.valid == "unknown":
            return found
        if found.valid == "invalid" and first != dict(found.details.get("initial", ())):
            # Only where reads may be stale can a late one show what was there at first.
            found = Linearizable(writes_last=True, initial=first).check(history)
        had = chances(history, self.servers, self.nodes)
        fresh = found.valid == "valid"
        validity: Validity = found.valid
        summary = found.summary
        if not fresh:
            validity, summary = "allowed", f"{_had(had)}{found.summary}"
        elif had.cut and self.seconds is None:
            validity, summary = "unknown", _missed(had)
        verdict = msgspec.structs.replace(
            found,
            valid=validity,
            summary=summary,
            models=Models(promised=[MODEL], **{"held" if fresh else "broken": ["linearizable"]}),
            details=found.details | {"reads that had to be stale": len(had.reads)},
        )
        return verdict if fresh else provided(verdict, first)


def _had(had: Chances) -> str:
    """A sentence, if there was a chance."""
    count = len(had.reads)
    return f"Reads from isolated servers that had to be stale: {count:,}. " if count else ""


def _missed(had: Chances) -> str:
    if len(had.reads):
        return (
            f"{len(had.reads):,} reads had to be stale, and none was: the servers that were cut off knew "
            "what was written on the other side. Was anything cut?"
        )
    return (
        "No read was stale, and none had to be: no server that was cut off answered a read of what had "
        "meanwhile been written on the other side. This run shows nothing of stale reads."
    )
