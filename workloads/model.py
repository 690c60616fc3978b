"""`ModelWorkload`, which derives the generator, the final reads and the checker from a `StateMachine`."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from inspect import signature
from typing import Any
from weakref import WeakKeyDictionary

from msgspec import to_builtins

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.state_machine import MatchesModel
from splitbrain.checkers.state_machine.execution import State
from splitbrain.checkers.state_machine.machine import StateMachine, list_rules
from splitbrain.checkers.stats import Stats
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.generator import Operation, Source
from splitbrain.harness.registry import UnknownName
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.worlds import Cluster, ClusterOfExistingNodes, SetupError
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._model_generator import LIST_KEYS, PROBE, FinalReads, ModelGenerator

_USED_KEYS: WeakKeyDictionary[Cluster, dict[int | str, None]] = WeakKeyDictionary()
"""The instances of each run. The clients track them, because a replay has no generator to ask."""


class ModelWorkload(Workload):
    """A workload that calls the rules of a `StateMachine` at random, and checks each response against it.

        class Stacks(ModelWorkload):
            name = "stacks"
            model = Stack

            async def open_client(self, test, cluster, node):
                return await cluster.create_client_in_network(StackClient, at=node)

    The client has `close`, and a method for each rule. That takes a prefix and then the rule's arguments, as
    in `push(prefix, value)`. A run uses many instances of the model, and the client keeps them apart by
    putting the prefix, such as "m7-", before each name that it stores.

    A client returns an error that the model predicts like any other response. It raises `Refused` or
    `Indeterminate` for an error that a fault causes.
    """

    model: type[StateMachine]
    claim: str | None = "Every response matches the model, in an order that agrees with real time."
    operations_per_instance: int = 150
    """How many operations an instance gets before a new one takes its place."""
    focuses: Sequence[Collection[str]] = ()
    """Groups of rules that interact, by name. An instance may call one group ten times as often."""
    has_rare_functions = True
    """A rule may be drawn only during faults. The verdict lists those that got no response."""

    def __init__(self) -> None:
        model = getattr(self, "model", None)
        if not (isinstance(model, type) and issubclass(model, StateMachine)):
            raise UnknownName(f"set `model` of {type(self).__name__} to a subclass of StateMachine")
        if not self._list_final_reads():
            raise UnknownName(f"{model.__name__} has no final read: declare one with @rule(final=True)")
        if unknown := [f for group in self.focuses for f in group if f not in list_rules(model)]:
            raise UnknownName(
                f"`focuses` must be lists of rules, but {model.__name__} has no rule {unknown[0]!r}"
            )

    def create_model(self, test: Test) -> StateMachine:
        """Return the model in its initial state. Override it if the model depends on the run's options."""
        return self.model()

    async def open_client(self, test: Test, cluster: Cluster, node: str) -> Any:
        """Open a client for the node. By default, it is the adapter's."""
        return await test.system.open_key_value_client(cluster, test.options, node)

    def generator(self, test: Test) -> Source:
        initial = State.capture(self.create_model(test))
        return ModelGenerator(initial, self.operations_per_instance, test.seed, self.focuses)

    def final_generator(self, test: Test) -> Source:
        return FinalReads(self._list_final_reads())

    def make_probe_operation(self) -> Operation:
        return Operation(PROBE)

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        client = await self.open_client(test, cluster, node)
        if cluster not in _USED_KEYS:  # clients are reopened often, and reading signatures is slow
            self._require_rule_methods(client)
            test.require_methods(client, *list_rules(self.model), "close")
            earlier = test.resumption.events if test.resumption else ()
            _USED_KEYS[cluster] = dict.fromkeys(event.key for event in earlier if event.key is not None)
        run = f"splitbrain-{cluster.run_name}-" if isinstance(cluster, ClusterOfExistingNodes) else ""
        return _RuleClient(client, run, self._list_final_reads()[0], _USED_KEYS[cluster])

    def list_requirements(self, test: Test) -> Sequence[Requirement]:
        return [OperationsRecover()]  # the model itself rejects a read that misses a write

    def checkers(self, test: Test) -> Sequence[Checker]:
        common = (one for one in build_common_checkers(test) if not isinstance(one, Stats))
        return MatchesModel(self.create_model(test), excused=(ErrorCode.NOT_SENT,)), *common

    def list_functions(self) -> tuple[str, ...]:
        """Return the functions that the workload's operations may have."""
        return (*list_rules(self.model), PROBE, LIST_KEYS)

    def _require_rule_methods(self, client: Any) -> None:
        for f in list_rules(self.model):
            _, *parameters = signature(getattr(self.model, f)).parameters.values()
            names = [one.name for one in parameters if one.kind != one.VAR_KEYWORD]
            try:
                signature(getattr(client, f)).bind_partial("prefix", **dict.fromkeys(names))
            except (AttributeError, TypeError):
                method = f"{f}({', '.join(['self', 'prefix', *names])})"
                raise SetupError(
                    f"the client of the workload {self.name} needs the method `{method}`"
                ) from None

    def _list_final_reads(self) -> tuple[str, ...]:
        return tuple(f for f, one in list_rules(self.model).items() if one.final)


@dataclass(frozen=True, slots=True)
class _RuleClient:
    """A client that performs an operation by calling the method with the name of its rule."""

    client: Any
    run_prefix: str
    probe: str
    used_keys: dict[int | str, None]

    async def invoke(self, operation: Operation) -> Any:
        if operation.key is None:
            await getattr(self.client, self.probe)(f"{self.run_prefix}probe-")
            return list(self.used_keys) if operation.f == LIST_KEYS else None
        self.used_keys[operation.key] = None
        prefix = f"{self.run_prefix}m{operation.key}-"
        response = await getattr(self.client, operation.f)(prefix, **operation.value or {})
        # The history would store bytes as Base64, and the system would be blamed for the difference.
        if to_builtins([response], builtin_types=(bytes,)) != to_builtins([response]):
            raise TypeError(f"the client's `{operation.f}` returned bytes: decode them to text")
        return response

    async def close(self) -> None:
        await self.client.close()
