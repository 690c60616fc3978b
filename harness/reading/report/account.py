"""The one account of a run: its faults, who served during each and when after it, and who led since when.

The terminal, issue.md and the page only put this account into words. Its counts come from
`checkers.service_account`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.reading.report import log_events
from splitbrain.harness.reading.report.convergence import add_convergence
from splitbrain.harness.reading.report.fault_spans import FaultSpan, list_fault_spans
from splitbrain.harness.reading.report.fault_table import FaultRow, list_fault_rows
from splitbrain.harness.reading.report.leader_sentences import list_takeovers
from splitbrain.harness.reading.report.leaders import Leaders
from splitbrain.harness.reading.report.logs import Log
from splitbrain.harness.reading.report.member_views import list_pools
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.reading.report.topology import Topology
from splitbrain.harness.records.options import map_services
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
    if steps and not run.steps:
        steps = sorted((*steps, *_list_exits(run)), key=lambda step: step.at)
    services = _find_services_with_own_leaders(run, steps)
    alone = {nodes[0] for nodes in services.values() if len(nodes) == 1}  # there is no one to lead
    leaders = Leaders(
        run.history,
        topology.datacenters,
        [step for step in steps if step.node not in alone],
        takeovers,
        is_traced=bool(run.steps),
        services=services,
        client_agents=topology.client_agents,
    )
    spans = []
    if run.history:
        spans = list_fault_spans(
            run.history, run.nodes, with_missed=True, failed_nodes=failed_nodes, leaders=leaders
        )
    rows = list_fault_rows(run, spans, leaders)
    if run.history:
        rows = add_convergence(rows, list_pools(run.history, topology))
    return RunAccount(run, topology, leaders, rows, logs)


def _list_exits(run: StoredRun) -> list[ProtocolEvent]:
    """Return the nodes' own exits. They end a lead, but a log does not show them as a change of role."""
    problems = (*run.results.problems, *run.results.tolerated) if run.results else ()
    crashes = (one for one in problems if one.kind == "crash")
    return [ProtocolEvent(one.at, one.node, ended=True) for one in crashes if one.node and one.at is not None]


def _find_services_with_own_leaders(run: StoredRun, steps: Sequence[ProtocolEvent]) -> dict[str, list[str]]:
    """Return the nodes of each service that holds elections, but neither gets requests nor is polled."""
    if run.test is None:
        return {}
    services = map_services(run.nodes, run.test.roles)
    faults = list_injected_faults(run.history) if run.history else []
    named = {node for fault in faults for _, node in fault.leaders if node}
    tested = {services.get(node) for node in (*named, *run.test.roles.requests_to)}
    electing = {services.get(step.node, "") for step in steps if step.role == "leader"}
    return {
        name: [node for node in run.nodes if services[node] == name]
        for name in sorted(electing - {""})
        if name not in tested
    }


def list_protocol_events(run: StoredRun, logs: Sequence[Log]) -> Sequence[ProtocolEvent]:
    """Return the elections and other protocol events of the system under test, from its trace or `logs`."""
    if run.steps or run.leadership.has_foreign_raft_logs:
        return run.steps
    return log_events.extract_protocol_events(logs, run.history, run.leadership.list_log_patterns())
