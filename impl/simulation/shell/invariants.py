"""Attaches the invariants of this package to the agents of a simulated cluster."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import Any

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.ports import Ports
from splitbrain.impl.server.agent import Agent
from splitbrain.impl.server.bootstrap import Bootstrapper
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.server.watch_runner import WatchRunner
from splitbrain.impl.simulation.shell.bootstrap import BootstrapObserver
from splitbrain.impl.simulation.shell.caches import observe_token_cache, observe_watches
from splitbrain.impl.simulation.shell.driver import DriverObserver, DutyObserver
from splitbrain.impl.simulation.shell.forwarding import ForwardingObserver
from splitbrain.impl.simulation.shell.hooks import Observation, observe, observe_async
from splitbrain.impl.simulation.shell.local import observe_local_state
from splitbrain.impl.simulation.shell.membership import MembershipObserver
from splitbrain.impl.simulation.shell.pools import PoolObserver
from splitbrain.impl.simulation.shell.queries import QueryObserver
from splitbrain.impl.simulation.shell.quorums import QuorumObserver
from splitbrain.impl.simulation.shell.subject import Subject

BUGS_FOR_OTHER_CHECKS = frozenset(
    {
        *("AcknowledgesBeforeReplication", "AcknowledgesBeforeSync", "AdvancesMatchIndexOnSend"),
        *("CommitsOldTermsByCounting", "CountsOwnUnsyncedEntries", "RepliesToVotesBeforeSync"),
        *("ReadsWithoutQuorum", "ReadsBeforeOwnTermCommit", "KeepsRoutingToDeadServer"),
        *("AnswersWithoutLease", "RenamesBeforeSyncing", "VotesTwice", "LowersIndexOnLastDeregistration"),
        *("RegistersWatchAfterRead", "AppliesBeforeCommit", "CountsModifyIndexPerKey"),
    }
)
"""The known bugs that run without these invariants. They test the history checkers and Raft's invariants, and
stored scenarios record those failures. These invariants would stop the run before any damage is done."""


def is_left_to_other_checks(make: Any) -> bool:
    """Return whether the agent factory `make` plants one of `BUGS_FOR_OTHER_CHECKS`."""
    parts = (getattr(make, "func", make), *getattr(make, "keywords", {}).values())
    return any(getattr(part, "__name__", "") in BUGS_FOR_OTHER_CHECKS for part in parts)


class ShellInvariants:
    """A checker of the shell's invariants for the agents of all datacenters."""

    def __init__(self) -> None:
        self.violation: AssertionError | None = None
        """The first violation. It is not raised, because the agent would handle it as its own error."""
        self._subjects: dict[str, Subject] = {}
        self._bootstraps: defaultdict[str, BootstrapObserver] = defaultdict(BootstrapObserver)

    def wrap_agent(
        self,
        make: Callable[[AgentConfig, Ports], Agent],
        node: str,
        committed: Callable[[], int],
        get_watches: Callable[[], WatchRunner],
    ) -> Callable[[AgentConfig, Ports], Agent]:
        """Wrap the agent factory `make` so that its agent is checked.

        `committed()` returns the last index that any server of the node's datacenter has committed.
        """

        def make_checked_agent(config: AgentConfig, ports: Ports) -> Agent:
            subject = self._subjects[node] = Subject(make(config, ports), ports, self._record_violation)
            self._attach_observers(subject, committed, get_watches)
            return subject.agent

        return make_checked_agent

    def check_obligations(self, node: str) -> None:
        """Check that the node's agent has no overdue work. Call this after each of its steps."""
        if (subject := self._subjects.get(node)) is not None:
            subject.check_obligations()

    def record_stop(self, node: str) -> None:
        if (subject := self._subjects.pop(node, None)) is not None:
            subject.close()

    def _attach_observers(
        self, subject: Subject, committed: Callable[[], int], get_watches: Callable[[], WatchRunner]
    ) -> None:
        agent, forwarding = subject.agent, ForwardingObserver(subject)

        def attach_to_server(driver: Driver, bootstrapper: Bootstrapper, pool: object) -> Observation:
            yield
            forwarding.attach(driver)
            QueryObserver(subject, driver.machine)
            self._bootstraps[agent.config.datacenter].attach(subject, driver, bootstrapper)
            quorums = QuorumObserver(subject, driver, DriverObserver(subject, driver), committed)
            MembershipObserver(subject, driver, quorums, DutyObserver(subject, driver))

        def attach_to_started_agent() -> Observation:
            yield
            PoolObserver(subject)
            observe_local_state(subject)
            observe_watches(subject, get_watches())

        def end_obligations() -> Observation:
            yield
            subject.obligations.clear()

        if agent._guard is not None:
            observe_token_cache(subject, agent._guard)
        observe(agent._router, "become_server", attach_to_server)
        observe_async(agent, "start", attach_to_started_agent)
        observe(agent._router, "close", end_obligations)

    def _record_violation(self, invariant: str, text: str) -> None:
        self.violation = self.violation or AssertionError(f"{invariant}: {text}")
