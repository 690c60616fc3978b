"""Attaches the invariants of this package to the agents of a simulated cluster."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.ports import Ports
from splitbrain.impl.server.agent import Agent
from splitbrain.impl.server.bootstrap import Bootstrapper
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.server.watch_runner import WatchRunner
from splitbrain.impl.simulation.places import Violation
from splitbrain.impl.simulation.shell.bootstrap import BootstrapObserver
from splitbrain.impl.simulation.shell.caches import observe_token_cache, observe_watches
from splitbrain.impl.simulation.shell.discovery import observe_dns
from splitbrain.impl.simulation.shell.driver import DriverObserver, DutyObserver
from splitbrain.impl.simulation.shell.expiry import ExpiryObserver
from splitbrain.impl.simulation.shell.forwarding import ForwardingObserver
from splitbrain.impl.simulation.shell.freshness import FreshnessObserver, observe_http
from splitbrain.impl.simulation.shell.hooks import Observation, observe, observe_async
from splitbrain.impl.simulation.shell.local import observe_local_state
from splitbrain.impl.simulation.shell.membership import MembershipObserver
from splitbrain.impl.simulation.shell.pools import PoolObserver
from splitbrain.impl.simulation.shell.progress import ProgressObserver
from splitbrain.impl.simulation.shell.queries import QueryObserver, WaitObserver
from splitbrain.impl.simulation.shell.quorums import QuorumObserver
from splitbrain.impl.simulation.shell.snapshots import SnapshotObserver
from splitbrain.impl.simulation.shell.storage import StorageObserver, SyncedFiles
from splitbrain.impl.simulation.shell.subject import Subject
from splitbrain.impl.simulation.shell.updates import UpdateObserver


class AgentRunnerLike(Protocol):
    """The part of `impl.program.AgentRunner` that the invariants use."""

    config: AgentConfig
    make: Callable[[AgentConfig, Ports], Agent]
    agent: Agent | None
    _watches: WatchRunner


def _list_parts(make: Any) -> tuple[object, ...]:
    return getattr(make, "func", make), *getattr(make, "keywords", {}).values()


def is_left_to_other_checks(make: Any) -> bool:
    """Return whether the agent factory `make` plants a bug that sets `skips_shell_invariants`."""
    return any(getattr(part, "skips_shell_invariants", False) for part in _list_parts(make))


class ShellViolation(Violation):
    """A violation of the invariant `name` by the agent on the node `observer`."""

    def __init__(self, name: str, text: str, observer: str) -> None:
        super().__init__(name, text)
        self.observer = observer


class ShellInvariants:
    """A checker of the shell's invariants for the agents of all datacenters."""

    def __init__(self) -> None:
        self.violation: Violation | None = None
        """The first violation. It is not raised, because the agent would handle it as its own error."""
        self._subjects: dict[str, Subject] = {}
        self._bootstraps: defaultdict[str, BootstrapObserver] = defaultdict(BootstrapObserver)
        self._snapshots: defaultdict[str, set[int]] = defaultdict(set)
        self._replies: set[int] = set()
        self._skipped: set[str] = set()

    def skip_invariants_named_by(self, make: Any) -> None:
        """Ignore the `skips_invariants` of each bug that the agent factory `make` plants."""
        self._skipped.update(*(getattr(part, "skips_invariants", ()) for part in _list_parts(make)))

    def attach(self, runner: AgentRunnerLike, node: str, committed: Callable[[], int]) -> None:
        """Check the agent that `runner` is about to make.

        `committed()` returns the last index that any server of the node's datacenter has committed.
        """

        def observe_creation(config: AgentConfig, ports: Ports) -> Observation:
            report = partial(self._record_violation, node)
            subject = self._subjects[node] = Subject((yield), ports, report, self._subjects)
            self._attach_observers(subject, runner, SyncedFiles(ports.disk), committed)

        observe(runner, "make", observe_creation)

    def check_obligations(self, node: str) -> None:
        """Check that the node's agent has no overdue work. Call this after each of its steps."""
        if (subject := self._subjects.get(node)) is not None:
            subject.check_obligations()

    def record_stop(self, node: str) -> None:
        if (subject := self._subjects.pop(node, None)) is not None:
            subject.close()

    def _attach_observers(
        self, subject: Subject, runner: AgentRunnerLike, files: SyncedFiles, committed: Callable[[], int]
    ) -> None:
        agent, forwarding = subject.agent, ForwardingObserver(subject, self._replies)

        def attach_to_server(driver: Driver, bootstrapper: Bootstrapper, pool: object) -> Observation:
            yield
            forwarding.attach(driver)
            QueryObserver(subject, driver.machine)
            self._bootstraps[agent.config.datacenter].attach(subject, driver, bootstrapper)
            quorums = QuorumObserver(subject, driver, DriverObserver(subject, driver), committed)
            duties = DutyObserver(subject, driver)
            MembershipObserver(subject, driver, quorums, duties)
            ExpiryObserver(subject, driver, duties)
            WaitObserver(subject, driver)
            StorageObserver(subject, driver._storage, files)
            SnapshotObserver(subject, driver, self._snapshots[agent.config.datacenter])
            ProgressObserver(subject, driver, quorums)
            FreshnessObserver(subject, driver)

        def attach_to_started_agent() -> Observation:
            yield
            PoolObserver(subject)
            observe_local_state(subject)
            observe_watches(subject, runner._watches)
            for pool in agent._list_pools():
                UpdateObserver(subject, pool.gossip)

        def attach_to_dns_server(*arguments: object) -> Observation:
            observe_dns(subject, (yield))

        def end_obligations() -> Observation:
            yield
            subject.obligations.clear()

        observe_http(subject)
        if agent._guard is not None:
            observe_token_cache(subject, agent._guard)
        observe(agent._router, "become_server", attach_to_server)
        observe_async(agent, "start", attach_to_started_agent)
        observe_async(runner, "_start_dns_server", attach_to_dns_server)
        observe(agent._router, "close", end_obligations)

    def _record_violation(self, node: str, invariant: str, text: str) -> None:
        if invariant not in self._skipped:
            self.violation = self.violation or ShellViolation(invariant, text, node)
