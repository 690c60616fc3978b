"""`terminate`: nodes get their stop signal, and SIGKILL after their grace period. Then they start again."""

from __future__ import annotations

from splitbrain.harness.faults.kinds.base import FaultKind
from splitbrain.harness.faults.kinds.narration import Narration, group_nodes, join_words
from splitbrain.harness.faults.kinds.record import FaultRecord


class TerminateRecord(FaultRecord, frozen=True, kw_only=True):
    def narrate(self, narration: Narration) -> str | None:
        if not self.nodes:
            return None
        ends = [
            f"{join_words(nodes)}: " * (len(nodes) < len(self.nodes)) + status
            for status, nodes in group_nodes(self.exits.items()).items()
        ]
        return (
            f"{narration.name_passive(self.nodes)} sent the stop signal (normally SIGTERM)"
            + f", ended ({'; '.join(ends)})" * bool(ends)
            + f", and {narration.describe_restart(self.nodes)}"
        )

    def explain(self, begin: float) -> str:
        if not self.exits:
            return ""
        ends = "; ".join(f"{node}: {status}" for node, status in self.exits.items())
        advice = ""
        if self.forcibly_stopped_nodes:
            advice = " A system file sets `stop_signal` and `grace`, which are SIGTERM and 10 s by default."
        return f"A graceful stop sends the stop signal, and SIGKILL after the grace period ({ends}).{advice}"


TERMINATE = FaultKind(
    "terminate",
    kills=True,
    is_graceful=True,
    stop_starts="all",
    victims_known=False,  # a node may first leave its cluster, so the others need not see it fail
    needs=frozenset({"kill"}),
    drawn="for applications",
    record_type=TerminateRecord,
    noun="graceful stop",
    colour="#b05fa0",
)
