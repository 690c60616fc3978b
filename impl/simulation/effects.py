"""Reports what is requested of agents and what takes effect, so that a simulator can check failed operations.

The effects are those that clients can observe:

- a log entry that changes a key or a lock, on any server;
- a session's renewal, on the leader;
- an event's delivery, on any agent;
- a service's registration or deregistration, on its agent.

A new session, a catalog entry or a prepared query is not reported: clients make them to prepare an operation.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from itertools import count
from typing import Any, Protocol

from splitbrain.impl import gossip
from splitbrain.impl.features import catalog, kv, sessions
from splitbrain.impl.features.events import FireEvent
from splitbrain.impl.requests import DEFAULT, Options, Reply, Request
from splitbrain.impl.server.agent import Agent
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.server.leadership import LeaderTaskSupervisor
from splitbrain.impl.state import Command, StateMachine, encode_command


class WriteTrackerLike(Protocol):
    """The simulator's record of which writes were requested and which were applied
    (`harness.worlds.sim.ledger`). The simulator uses it to check that failed operations have no effect."""

    def record_request(self, change: Hashable) -> None: ...

    def record_internal_write_request(self, change: Hashable) -> None: ...

    def record_applied_write(self, change: Hashable, effect: Hashable, description: str) -> None: ...


class WriteObserver:
    """An observer of a simulated cluster's agents. It tells a `WriteTrackerLike` when a write is requested
    and when a write is applied.

    It adds no suspension point to the agents, so it does not affect scheduling.
    """

    def __init__(self, ledger: WriteTrackerLike) -> None:
        self._ledger = ledger
        self._numbers = count()
        """A source of ids for effects that happen on a single node."""

    def wrap_agent(self, make: Callable[..., Agent], node: str) -> Callable[..., Agent]:
        """Wrap the agent factory `make` so that its agents report their requests and effects."""

        def make_observed_agent(*arguments: Any) -> Agent:
            agent = make(*arguments, leadership=self._instrument_leader_task_supervisor(node))
            self._observe_requests(agent)
            self._observe_events(agent, node)
            self._observe_services(agent, node)
            return agent

        return make_observed_agent

    def wrap_state_machine(self, state: type[StateMachine], datacenter: str, node: str) -> type[StateMachine]:
        """Return a subclass of `state` that reports each log entry that changes a key."""
        ledger = self._ledger

        class ObservedStateMachine(state):  # type: ignore[valid-type,misc]
            def apply(self, index: int, data: bytes) -> Any:
                store = self.store
                before = store[kv.PAIRS].index, store.generation
                result = super().apply(index, data)
                if (store[kv.PAIRS].index, store.generation) != before:
                    ledger.record_applied_write(
                        data, (datacenter, index), f"{node} applied it as log entry {index}"
                    )
                return result

        return ObservedStateMachine

    def _instrument_leader_task_supervisor(self, node: str) -> type[LeaderTaskSupervisor]:
        ledger, numbers = self._ledger, self._numbers

        def on_session_renewed(id_: str) -> None:
            ledger.record_applied_write(
                sessions.Renew(id_), next(numbers), f"{node} renewed the session {id_}"
            )

        class ObservedLeadership(LeaderTaskSupervisor):
            def __init__(self, driver: Driver, *others: Any) -> None:
                super().__init__(driver, *others)
                driver.observers.renewal.append(on_session_renewed)

            async def apply(self, command: Command[Any]) -> Any:
                # The entry that expires a session equals the one with which a client destroys it.
                ledger.record_internal_write_request(encode_command(command))
                return await super().apply(command)

        return ObservedLeadership

    def _observe_requests(self, agent: Agent) -> None:
        request = agent.send_request

        async def record_and_send_request(asked: Request[Any], options: Options = DEFAULT) -> Reply[Any]:
            if isinstance(asked, FireEvent):
                self._ledger.record_request(asked.event)
            elif isinstance(asked, sessions.Renew):
                self._ledger.record_request(asked)
            # Agents send catalog commands of their own past this observer, and those would be miscounted.
            elif isinstance(asked, Command) and not isinstance(asked, catalog.FEATURE.commands):
                self._ledger.record_request(encode_command(asked))
            return await request(asked, options)

        agent.send_request = record_and_send_request  # type: ignore[method-assign,assignment]

    def _observe_events(self, agent: Agent, node: str) -> None:
        receive = agent.events.add_gossip_event

        def record_and_receive_event(received: gossip.UserEvent) -> None:
            self._ledger.record_applied_write(received.payload, "delivery", f"{node} delivered the event")
            receive(received)

        agent.events.add_gossip_event = record_and_receive_event  # type: ignore[method-assign]

    def _observe_services(self, agent: Agent, node: str) -> None:
        local, ledger = agent.local, self._ledger
        register, deregister = local.register_service, local.deregister_service

        async def record_and_register_service(service: catalog.Service, *others: Any, **options: Any) -> None:
            ledger.record_request(change := next(self._numbers))
            await register(service, *others, **options)
            ledger.record_applied_write(change, change, f"{node} registered {service.id}")

        async def record_and_deregister_service(id_: str) -> bool:
            ledger.record_request(change := next(self._numbers))
            if existed := await deregister(id_):
                ledger.record_applied_write(change, change, f"{node} deregistered {id_}")
            return existed

        local.register_service = record_and_register_service  # type: ignore[method-assign]
        local.deregister_service = record_and_deregister_service  # type: ignore[method-assign]
