"""Requirements on the last read of each node."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from splitbrain.checkers.evidence.requirement import Finding, ObservedRun, Requirement
from splitbrain.harness.faults.members import find_former_members
from splitbrain.harness.history import History, Op


def find_last_reads(history: History, f: str = "read", key: str | None = None) -> dict[str, Op]:
    """Return each member's last successful operation with this function and key."""
    former = find_former_members(history)
    reads = (op for op in history.ops if op.type == "ok" and op.f == f and op.key == key)
    return {str(op.node): op for op in reads if op.node not in former}


@dataclass(frozen=True)
class LastReadsAreComplete(Requirement):
    """The requirement that no node ends the run behind, where the model allows any lag until then."""

    description: str
    """What a complete read has done, such as "showed every acknowledged addition"."""
    is_complete: Callable[[History, Op], bool]
    f: str = "read"
    key: str | None = None

    def check(self, run: ObservedRun) -> Iterator[Finding]:
        reads = find_last_reads(run.history, self.f, self.key)
        behind = sorted(node for node, read in reads.items() if not self.is_complete(run.history, read))
        if reads and not behind:
            yield Finding("tested", "node-behind", f"Each node's last {self.f} {self.description}.")
            return
        sentence = f"No final {self.f} on {', '.join(behind) or 'any node'} {self.description}."
        example = reads[behind[0]] if behind else None
        yield Finding("missing", "node-behind", sentence, needs_recovery=True, example=example)
