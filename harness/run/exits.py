"""Reports processes that exited although no fault ended them, and nodes that were lost."""

from __future__ import annotations

from collections import Counter

from splitbrain.harness.run.problems import Problems
from splitbrain.harness.store.signatures import strip_run_specific_details
from splitbrain.harness.systems import format_log_tail
from splitbrain.harness.worlds import Cluster, Exit


class CrashTracker:
    """A record of the nodes' unexpected exits, with the time and the last log line of each."""

    def __init__(self) -> None:
        self._crashed_at: dict[tuple[str, str], float] = {}
        self._last_lines: dict[tuple[str, str], str] = {}

    def record_exit(self, cluster: Cluster, exit_: Exit, seconds: float) -> None:
        """Record an exit that happened `seconds` after the first operation."""
        if not exit_.expected:
            self._crashed_at.setdefault((exit_.node, exit_.status), seconds)
            self._last_lines[exit_.node, exit_.status] = format_log_tail(cluster, exit_.node, 1).strip()

    def report_crashes(self, cluster: Cluster, problems: Problems) -> None:
        for exit_ in cluster.exits:
            if exit_.lost:
                problems.add(
                    "injection",
                    f"{exit_.node} was {exit_.status}",
                    code="node-lost",
                    node=exit_.node,
                    status=exit_.status,
                )
        # A node that exits with the same status after each restart counts as one crash.
        crashes = Counter((one.node, one.status) for one in cluster.exits if not (one.lost or one.expected))
        for (node, status), count in crashes.items():
            times = f" {count} times" if count > 1 else ""
            line = format_log_tail(cluster, node, 1).strip()
            if cluster.is_process_running(node) or sum(one.node == node for one in cluster.exits) > count:
                line = self._last_lines.get((node, status), line)  # a later process has written since
            message = f"{node} ended on its own{times}: {status} (log: {cluster.get_log_path(node)}) {line}"
            problems.add(
                "crash",
                message,
                self._crashed_at.get((node, status)),
                code="exited",
                node=node,
                status=status,
                detail=strip_run_specific_details(line.partition("|")[2], cluster.nodes),
            )
