"""The one account of a run: its faults, who served during each and when after it, and who led since when.

The terminal, issue.md and the page only put this account into words. Its counts come from
`checkers.service_account`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.harness.reading.report import log_events
from splitbrain.harness.reading.report.fault_spans import FaultSpan, list_fault_spans
from splitbrain.harness.reading.report.fault_table import FaultRow, list_fault_rows
from splitbrain.harness.reading.report.leader_sentences import list_takeovers
from splitbrain.harness.reading.report.leaders import Leaders
from splitbrain.harness.reading.report.logs import Log
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.reading.report.topology import Topology
from splitbrain.harness.store.protocol_trace import ProtocolEvent


class RunAccount(NamedTuple):
    run: StoredRun
    topology: Topology
    leaders: Leaders
    faults: Sequence[FaultRow]
    complete_logs: Sequence[Log]
    """Empty if a log has a gap, which may hide a change of role."""

    @property
    def spans(self) -> list[FaultSpan]:
        """The faults and operator actions that took effect, in the order in which they began."""
        return [row.span for row in self.faults if row.span and not row.has_missed]


def build_account(run: StoredRun, logs: Sequence[Log], failed_nodes: Sequence[str] = ()) -> RunAccount:
    """Return the run's account. The faults' sentences tell of `failed_nodes` first."""
    topology, logs = Topology.from_run(run), () if any(log.omitted for log in logs) else logs
    steps, takeovers = list_protocol_events(run, logs), list_takeovers(run.leadership, logs)
    leaders = Leaders(run.history, topology.datacenters, steps, takeovers, is_traced=bool(run.steps))
    spans = []
    if run.history:
        spans = list_fault_spans(
            run.history, run.nodes, with_missed=True, failed_nodes=failed_nodes, leaders=leaders
        )
    return RunAccount(run, topology, leaders, list_fault_rows(run, spans, leaders), logs)


def list_protocol_events(run: StoredRun, logs: Sequence[Log]) -> Sequence[ProtocolEvent]:
    """Return the elections and other protocol events of the system under test, from its trace or `logs`."""
    if run.steps or run.leadership.has_foreign_raft_logs:
        return run.steps
    return log_events.extract_protocol_events(logs, run.history, run.leadership.list_log_patterns())
