"""Invariant checks for complete agents of all datacenters that run in one simulator process.

A simulator creates one `ClusterInvariantChecker` per cluster (see `impl.program` for the convention), reports
every agent that starts or stops, and calls `check_invariants_after_step` after every step. It checks
`raft.invariants`, `gossip.invariants`, the I/O layer (`shell`), and that equal logs produce equal states.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any
from zlib import crc32

from splitbrain.impl.config import NODE_ID_FILE
from splitbrain.impl.gossip import Gossip
from splitbrain.impl.raft import Raft
from splitbrain.impl.server import bootstrap, member_file, recovery
from splitbrain.impl.simulation.changes import ChangeLog
from splitbrain.impl.simulation.effects import WriteObserver, WriteTrackerLike
from splitbrain.impl.simulation.gossip.invariants import GossipInvariants
from splitbrain.impl.simulation.places import Violation, describe_place
from splitbrain.impl.simulation.raft.invariants import RaftInvariants
from splitbrain.impl.simulation.shell.invariants import (
    AgentRunnerLike,
    ShellInvariants,
    is_left_to_other_checks,
)
from splitbrain.impl.simulation.steps import StepRecorder
from splitbrain.impl.state import StateMachine
from splitbrain.impl.storage.format import find_record_kinds
from splitbrain.impl.storage.replay import SNAPSHOT_FILE

DIGEST_INTERVAL = 16
"""The number of entries between state comparisons. A digest costs as much as a snapshot."""


class InvariantViolated(Exception):
    """A violated invariant. The message names the invariant and the nodes involved."""

    def __init__(self, text: str = "", invariant: str | None = None, node: str | None = None) -> None:
        super().__init__(text)
        self.invariant = invariant
        self.node = node
        """The first node that the violation is about, if it is about any."""
        self.place: Mapping[str, Any] | None = None
        """Where it broke (`impl.simulation.places`)."""


class ClusterInvariantChecker:
    """A checker of the Raft, gossip and shell invariants across all agents of one simulated cluster.

    The simulator calls `check_invariants_after_step` after each step, which raises InvariantViolated if an
    invariant is broken.
    """

    def __init__(self) -> None:
        self._raft: defaultdict[str, RaftInvariants] = defaultdict(RaftInvariants)
        """The Raft checker of each datacenter."""
        self._gossip = GossipInvariants()
        self._shell = ShellInvariants()
        self._programs: dict[str, AgentRunnerLike] = {}
        self._nodes: dict[str, str] = {}
        """Maps Raft server ids to node names."""
        self._steps: StepRecorder | None = None
        self._changes: ChangeLog | None = None
        self._effects: WriteObserver | None = None

    @property
    def committed_entry_count(self) -> int:
        """How many log entries have been committed."""
        return sum(raft.committed_index for raft in self._raft.values())

    def start_trace(self, now: Callable[[], float]) -> None:
        """Start recording a protocol trace for `get_trace`. `now` returns the simulated time in seconds."""
        self._steps = StepRecorder(now)
        self._changes = ChangeLog(now)

    def get_trace(self) -> Sequence[Mapping[str, Any]]:
        """Return the recorded trace of the Raft and gossip protocols, as one mapping per step.

        The trace is empty unless `start_trace` was called. `impl.simulation.steps` describes the steps.
        """
        return () if self._steps is None else self._steps.export_steps()

    def report_to(self, ledger: WriteTrackerLike) -> None:
        """Make agents report requested and applied writes to `ledger`. This affects only the agents that
        start after this call."""
        self._effects = WriteObserver(ledger)

    def on_process_start(self, node: str, program: AgentRunnerLike) -> None:
        """Attach the invariant checkers to the agent that `program` is about to start on `node`.

        If a server has lost the file with its id, the checkers treat it as a new server and ignore its
        earlier votes.
        """
        # An agent with a configured id may be a clone, whose promises are not those of the original.
        checks_shell = not (program.config.node_id or is_left_to_other_checks(program.make))
        self._shell.skip_invariants_named_by(program.make)
        self._instrument_cores(node, program)
        if self._effects is not None:
            program.make = self._effects.wrap_agent(program.make, node)
        if checks_shell:
            raft = self._raft[program.config.datacenter]
            self._shell.attach(program, node, lambda: raft.committed_index)

    def _instrument_cores(self, node: str, program: AgentRunnerLike) -> None:
        parts: dict[str, Any] = getattr(program.make, "keywords", {})
        raft, gossip = parts.get("raft", Raft), parts.get("gossip", Gossip)
        state = parts.get("state", StateMachine)
        make: Any = program.make
        datacenter = program.config.datacenter
        if program.config.node_id:
            program.make = partial(make, gossip=self._gossip.instrument_core_class(gossip))
            return
        if self._changes is not None:
            raft = self._changes.instrument(raft)
            gossip = self._changes.instrument(gossip)
        raft, gossip = (
            self._raft[datacenter].instrument_core_class(raft),
            self._gossip.instrument_core_class(gossip),
        )
        if self._steps is not None:
            raft = self._steps.instrument_raft(raft, node)
            gossip = self._steps.instrument_gossip(gossip, node, program.config.node_name)
        if self._effects is not None:
            state = self._effects.wrap_state_machine(state, datacenter, node)
        program.make = partial(
            make,
            raft=raft,
            gossip=gossip,
            state=partial(_instrument_state_machine(state), self._check_digest, datacenter, node),
        )
        self._programs[node] = program

    def on_process_exit(self, node: str) -> None:
        """Record that the node's agent has stopped."""
        self._shell.record_stop(node)
        if self._steps is not None:
            self._steps.record_stop(node)
        program = self._programs.pop(node, None)
        if program is not None and program.agent is not None and program.agent.raft is not None:
            server = program.agent.raft.id
            self._nodes[server] = node
            self._raft[program.config.datacenter].record_stop(server)

    def check_invariants_after_step(self, node: str) -> None:
        """Raise InvariantViolated if any invariant has been violated. Call this after each step of an
        agent."""
        violation: Violation | None = self._gossip.violation
        for raft in self._raft.values():
            if violation is None:
                violation = raft.violation
        if violation is None:
            self._shell.check_obligations(node)
            violation = self._shell.violation
        if violation is not None:
            raise self._explain(violation, node).with_traceback(violation.agent_traceback) from violation

    def _explain(self, violation: Violation, node: str) -> InvariantViolated:
        """Return the error for a violation that a step of `node` has shown, with names in place of ids."""
        for name, program in self._programs.items():
            if program.agent is not None:
                self._nodes[program.agent.config.node_id] = name

        def name_nodes(text: str) -> str:
            for server, name in self._nodes.items():
                text = text.replace(server, name)
            return text

        subjects = [*getattr(violation, "servers", ()), getattr(violation, "observer", "")]
        names = [self._nodes.get(one, one).partition(".")[0] for one in subjects]  # NODE.DC on the WAN
        subject = next((name for name in names if name in self._programs), None)
        error = InvariantViolated(name_nodes(str(violation)), violation.name, subject)
        subjects += [server for server, name in self._nodes.items() if name in names]
        changes = [] if self._changes is None else self._changes.describe_causes(violation, subjects)
        entry = "".join(raft.describe_entry_of(violation) for raft in self._raft.values() if raft.violation)
        error.place = json.loads(name_nodes(json.dumps(describe_place(violation, node, changes, entry))))
        return error

    def classify_records(self, node: str, file: str, data: bytes) -> frozenset[str]:
        """Return the kinds of records in `data`, which `node` is writing to `file`. The simulator uses them
        to decide whether the write triggers an injected power cut (a crash point).

        Examples are {"snapshot"}, {"node-id"} and {"log", "vote", "entries"}. "vote" means a vote for another
        server; a candidate's vote for itself counts as "term".
        """
        if file in (SNAPSHOT_FILE, NODE_ID_FILE, bootstrap.FILE, recovery.SAVED_FILE):
            return frozenset({file})
        if file in member_file.FILES.values():
            return frozenset()
        program = self._programs.get(node)
        agent = None if program is None else program.agent
        return find_record_kinds(data, "" if agent is None else agent.config.node_id) | {"log"}

    def _check_digest(self, datacenter: str, node: str, machine: StateMachine) -> None:
        """Check a state machine's digest against those of other servers at the same index."""
        # The digest hashes a snapshot, so it is blind to whatever snapshots leave out.
        tables = ",".join(f"{len(table)}@{table.index}" for table in machine.store.tables)
        digest = f"{machine.compute_digest()}-{crc32(tables.encode()):08x}"
        self._raft[datacenter].check_state_digest(node, machine.last_applied, digest)


def _instrument_state_machine(state: type[StateMachine]) -> Any:
    """Return a subclass of the state machine class `state` that lets a checker compare the servers' states.

    After every `DIGEST_INTERVAL` log entries, an instance calls `report(datacenter, node, self)`. Its
    constructor takes `report`, `datacenter` and `node` before the usual arguments.
    """

    class DigestReportingStateMachine(state):  # type: ignore[valid-type,misc]
        def __init__(self, report: Any, datacenter: str, node: str, *content: Any) -> None:
            super().__init__(*content)
            self._report = partial(report, datacenter, node)

        def apply(self, index: int, data: bytes) -> Any:
            result = super().apply(index, data)
            self._report_digest_if_due(index)
            return result

        def advance_last_applied(self, index: int) -> None:
            super().advance_last_applied(index)
            self._report_digest_if_due(index)

        def _report_digest_if_due(self, index: int) -> None:
            if index % DIGEST_INTERVAL == 0:
                self._report(self)

    return DigestReportingStateMachine
