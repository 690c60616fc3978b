"""Executes a mutable, nondeterministic `StateMachine` as a function from one immutable state to the next."""

from __future__ import annotations

import io
import math
import pickle
import traceback
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers.linearizability.models import ModelFailed
from splitbrain.checkers.state_machine.machine import ModelCall, StateMachine, list_rules
from splitbrain.checkers.state_machine.responses import ANY, Mismatch, find_mismatch
from splitbrain.checkers.state_machine.versions import NO_FACTS, Version, VersionFacts, VersionNumbers
from splitbrain.harness.history import Op

CHOICES_MAX = 10_000
"""The most combinations of choices that one call may have."""


@dataclass(frozen=True, slots=True)
class State:
    """A snapshot of a model."""

    model: type[StateMachine]
    attributes: bytes = field(compare=False)
    fingerprint: bytes
    """A pickle without shared references, so that it does not depend on the identity of equal strings."""
    numbers: VersionFacts

    @staticmethod
    def capture(model: StateMachine, numbers: VersionFacts = NO_FACTS) -> State:
        """Take a snapshot. Raises ModelFailed if the attributes cannot be pickled."""
        fingerprint = io.BytesIO()
        pickler = pickle.Pickler(fingerprint)
        pickler.fast = True
        try:
            pickler.dump(vars(model))
        except (pickle.PicklingError, AttributeError, TypeError, ValueError, RecursionError) as error:
            raise ModelFailed(
                f"the state of {type(model).__name__} cannot be copied ({error}): keep only plain data in it"
            ) from error
        return State(type(model), pickle.dumps(vars(model)), fingerprint.getvalue(), numbers)

    def restore(self) -> StateMachine:
        """Return a new model in this state."""
        model = object.__new__(self.model)
        vars(model).update(pickle.loads(self.attributes))
        return model


def build_call(invocation: Op, completion: Op | None) -> ModelCall:
    """Convert an operation's events. `completion` is None if the outcome is unknown."""
    return ModelCall(
        f=invocation.f,
        arguments=invocation.value or {},
        response=_copy_as_json(completion.value) if completion else ANY,
        version=Version(invocation.index, completion.index if completion else math.inf),
        began=invocation.time / 1e9,
        ended=completion.time / 1e9 if completion else math.inf,
    )


Transitions = dict[State, Any]
"""The state and the expected response after each of the choices that match the recorded response."""


def execute_call(state: State, call: ModelCall) -> Transitions:
    """Execute the call once for each combination of the model's choices. Raises ModelFailed."""
    states: Transitions = {}
    for model, expected, mismatch in _execute_each_choice(state, call):
        if mismatch:
            continue
        after = State.capture(model, model._numbers.freeze())
        if list_rules(state.model)[call.f].read_only and _has_changed(state, after):
            raise ModelFailed(f"{state.model.__name__}.{call.f} is declared as a read, but changes the state")
        states[after] = expected
    return states


def list_mismatches(state: State, call: ModelCall) -> list[Mismatch]:
    """Return how the recorded response differs from each response that the model allows in this state."""
    return [mismatch for _, _, mismatch in _execute_each_choice(state, call) if mismatch]


def _execute_each_choice(
    state: State, call: ModelCall
) -> Iterator[tuple[StateMachine, Any, Mismatch | None]]:
    for choices in _enumerate_choices(call.f):
        model, numbers = state.restore(), VersionNumbers(state.numbers)
        model.call, model._choose, model._numbers = call, choices.choose, numbers
        try:
            expected = model.execute_rule(call.f, _copy_as_json(call.arguments))
            mismatch = find_mismatch(expected, call.response, numbers)
        except Exception as error:
            raise ModelFailed(describe_rule_error(state.model, call.f, error)) from error
        yield model, expected, mismatch


def _has_changed(before: State, after: State) -> bool:
    # Unpickling may reorder a set, so a different fingerprint alone proves nothing.
    return after.fingerprint != before.fingerprint and (
        after.fingerprint != State.capture(before.restore()).fingerprint
    )


def describe_rule_error(model: type, f: str, error: Exception) -> str:
    """Return a message with the place in the user's code at which a rule raised `error`."""
    frames = traceback.extract_tb(error.__traceback__)[1:]
    own = [frame for frame in frames if Path(frame.filename).parent != Path(__file__).parent]
    place = f" at {own[-1].filename}:{own[-1].lineno}" if own else ""
    return f"the rule {model.__name__}.{f} failed{place}: {type(error).__name__}: {error}"


class _Choices:
    """The choices of one execution: those of `prefix`, and then always the first option."""

    def __init__(self, prefix: tuple[int, ...]) -> None:
        self._prefix = prefix
        self._made: list[int] = []
        self.alternatives: list[tuple[int, ...]] = []

    def choose(self, count: int) -> int:
        if len(self._made) < len(self._prefix):
            self._made.append(self._prefix[len(self._made)])
        else:
            self.alternatives += [(*self._made, other) for other in range(1, count)]
            self._made.append(0)
        return self._made[-1]


def _enumerate_choices(f: str) -> Iterator[_Choices]:
    """Yield each combination of choices. The caller's execution with one reveals its alternatives."""
    prefixes: list[tuple[int, ...]] = [()]
    for _ in range(CHOICES_MAX):
        choices = _Choices(prefixes.pop())
        yield choices
        prefixes += choices.alternatives
        if not prefixes:
            return
    raise ModelFailed(f"the rule {f} has over {CHOICES_MAX:,} combinations of choices: return ANY for some")


def _copy_as_json(value: Any) -> Any:
    """Return the value as a stored history has it, so that checking a run again gives the same verdict."""
    return msgspec.json.decode(msgspec.json.encode(value))
