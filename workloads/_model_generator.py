"""The generators of a `ModelWorkload`.

Rules
-----
1. An operation's key is the number of an instance of the model. A few instances are in use at a time.
2. An instance has at most `OPEN_WRITES_MAX` writes that are in flight or have an unknown outcome, because
   each of them multiplies the checker's work.
3. A thread whose last operation has not succeeded mostly sends probes. Otherwise a node that is cut off would
   use up the instances before they reach an interesting state.
4. Each instance has its own weights for the rules (Groce et al., "Swarm Testing", ISSTA 2012).
5. Arguments are drawn from the state that the responses give in the order of their arrival. A wrong guess
   only makes a call less interesting.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.linearizability.models import ModelFailed
from splitbrain.checkers.state_machine.execution import State, build_call, describe_rule_error, execute_call
from splitbrain.checkers.state_machine.machine import Draw, NothingToPick, list_rules
from splitbrain.harness.generator import PENDING, Context, Generator, GeneratorError, Operation, Step
from splitbrain.harness.history import Op

PROBE = "probe-node"
LIST_KEYS = "list-instances"
"""A probe that also returns the keys of the run's instances."""

ACTIVE_INSTANCES = 3
OPEN_WRITES_MAX = 3
PROBE_SHARE = 0.85
WEIGHT_FACTORS = (0.2, 1, 1, 3)
FOCUS_FACTOR = 10
DRAWS_MAX = 100


class _Instance(msgspec.Struct, frozen=True):
    state: State
    weights: tuple[float, ...]
    operations: int = 0
    open_writes: int = 0


class ModelGenerator(msgspec.Struct, frozen=True):
    """An endless generator of random calls to the rules of a model."""

    initial: State
    operations_per_instance: int
    seed: int
    focuses: Sequence[Collection[str]] = ()
    instances: Mapping[Any, _Instance] = {}
    """The instances that have not had all their operations, by key."""
    created: int = 0
    drawn: int = 0
    invocations: Mapping[int | str, Op] = {}
    """The writes in flight, by process."""
    unanswered_threads: int = 0
    """A bit for each thread whose last operation has not succeeded."""

    def op(self, context: Context) -> Step:
        process, random = context.choose_free_process(), context.random
        if not isinstance(process, int):
            return PENDING
        probe = Operation(PROBE, None, None, process, context.time), self
        if self.unanswered_threads & context.get_process_bit(process) and random.random() < PROBE_SHARE:
            return probe
        usable = [key for key, one in self.instances.items() if one.open_writes < OPEN_WRITES_MAX]
        slot = random.randrange(ACTIVE_INSTANCES)
        key = usable[slot] if slot < len(usable) else self.created
        instance = self.instances.get(key) or self._create_instance(key)
        if (call := self._draw_call(instance, random)) is None:
            return probe
        instances = {**self.instances, key: replace(instance, operations=instance.operations + 1)}
        if instances[key].operations >= self.operations_per_instance:
            del instances[key]
        following = replace(
            self, instances=instances, created=max(self.created, key + 1), drawn=self.drawn + 1
        )
        return Operation(*call, key, process, context.time), following

    def _create_instance(self, key: int) -> _Instance:
        random, rules = Random(f"{self.seed}/instance/{key}"), list_rules(self.initial.model)
        focus = random.choice(((), *self.focuses))
        weights = (
            one.weight * (FOCUS_FACTOR if f in focus else random.choice(WEIGHT_FACTORS))
            for f, one in rules.items()
        )
        return _Instance(self.initial, tuple(weights))

    def _draw_call(self, instance: _Instance, random: Random) -> tuple[str, dict[str, Any]] | None:
        model, names = instance.state.restore(), list(list_rules(self.initial.model))
        for _ in range(DRAWS_MAX):
            (f,) = random.choices(names, instance.weights)
            try:
                return f, model.draw_arguments(f, Draw(random, model, self.drawn + 1))
            except NothingToPick:
                continue
            except Exception as error:
                raise GeneratorError(describe_rule_error(type(model), f, error)) from error
        return None

    def update(self, context: Context, event: Op) -> Generator:
        if not isinstance(event.process, int):
            return self
        bit = context.get_process_bit(event.process)
        unanswered = self.unanswered_threads & ~bit if event.type == "ok" else self.unanswered_threads | bit
        invocations, instances = dict(self.invocations), dict(self.instances)
        invocation, instance = invocations.pop(event.process, None), instances.get(event.key)
        if instance and event.type == "invoke" and not list_rules(self.initial.model)[event.f].read_only:
            invocations[event.process] = event
            instances[event.key] = replace(instance, open_writes=instance.open_writes + 1)
        elif instance and invocation and event.type != "info":
            state = _guess_state(instance.state, invocation, event) if event.type == "ok" else instance.state
            instances[event.key] = replace(instance, state=state, open_writes=instance.open_writes - 1)
        elif instance and invocation and instance.open_writes >= OPEN_WRITES_MAX:
            del instances[event.key]
        return replace(self, unanswered_threads=unanswered, invocations=invocations, instances=instances)


def _guess_state(state: State, invocation: Op, completion: Op) -> State:
    with suppress(ModelFailed):  # the checker reports it
        for response in completion, None:
            if states := execute_call(state, build_call(invocation, response)):
                return next(iter(states))
    return state


class FinalReads(msgspec.Struct, frozen=True):
    """A generator that asks for the run's instances, and retries their final reads until they succeed."""

    reads: tuple[str, ...]
    waiting: tuple[Operation, ...] = (Operation(LIST_KEYS),)
    in_flight: Mapping[int | str | None, Operation] = {}

    def op(self, context: Context) -> Step:
        if not self.waiting:
            return PENDING if self.in_flight else None
        process = context.choose_free_process()
        if not isinstance(process, int):
            return PENDING
        operation = replace(self.waiting[0], process=process, time=context.time)
        return operation, FinalReads(self.reads, self.waiting[1:], {**self.in_flight, process: operation})

    def update(self, context: Context, event: Op) -> Generator:
        if event.type == "invoke" or event.process not in self.in_flight:
            return self
        in_flight, waiting = dict(self.in_flight), self.waiting
        operation = in_flight.pop(event.process)
        if event.type != "ok":
            waiting += (operation,)
        elif event.f == LIST_KEYS:
            waiting += tuple(Operation(f, {}, key) for key in event.value for f in self.reads)
        return FinalReads(self.reads, waiting, in_flight)
