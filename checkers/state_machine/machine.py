"""`StateMachine` and `rule`, with which a user describes a system's operations and their expected results."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, MutableMapping, MutableSequence, MutableSet, Sequence
from copy import deepcopy
from dataclasses import dataclass
from functools import cache
from inspect import Parameter, iscoroutinefunction, signature
from random import Random
from typing import Any, Self, TypeVar

from splitbrain.checkers.state_machine.versions import Version, VersionNumbers

Item = TypeVar("Item")
Method = TypeVar("Method", bound=Callable[..., Any])

_CONTAINERS = MutableMapping, MutableSequence, MutableSet


class NothingToPick(Exception):
    """A rule needs an object that the state does not have. The generator then draws another rule."""


@dataclass(frozen=True, slots=True)
class Draw:
    """What a function that draws a rule's argument may use."""

    random: Random
    model: Any
    """The model in its probable current state. It must not be changed."""
    number: int
    """A number that no other operation of the run has, for unique values."""

    def pick(self, items: Iterable[Item]) -> Item:
        """Return a random item. If there is none, another rule is drawn instead."""
        # The order of a set of strings differs between processes, and a seed must not depend on it.
        listed = sorted(items, key=repr) if isinstance(items, set | frozenset) else list(items)
        if not listed:
            raise NothingToPick
        return self.random.choice(listed)

    def flip(self, probability: float) -> bool:
        """Return True with the given probability."""
        return self.random.random() < probability


@dataclass(frozen=True, slots=True)
class Rule:
    """The declaration of one operation. `rule` describes the fields."""

    draw: Callable[[Draw], dict[str, Any]]
    weight: float
    read_only: bool
    final: bool


def rule(
    draw_all: Callable[[Draw], dict[str, Any]] | None = None,
    /,
    *,
    weight: float = 1,
    read_only: bool = False,
    final: bool = False,
    **arguments: Sequence[Any] | Callable[[Draw], Any],
) -> Callable[[Method], Method]:
    """Declare a method of a `StateMachine` as an operation of the system.

    Each keyword in `arguments` names a parameter of the method, and is a list of JSON values or a function of
    a `Draw`. `draw_all` returns several arguments at once, for those that depend on each other.

    `weight` is the relative frequency. A `read_only` operation changes nothing. A `final` one is a read that
    is also called without arguments at the end of the run.
    """

    def draw_arguments(draw: Draw) -> dict[str, Any]:
        drawn = {name: one(draw) if callable(one) else draw.pick(one) for name, one in arguments.items()}
        return drawn | (draw_all(draw) if draw_all else {})

    def declare(method: Method) -> Method:
        if problem := _find_declaration_problem(method, arguments, draw_all is not None, final):
            raise TypeError(f"the rule {method.__qualname__} {problem}")
        vars(method)["rule"] = Rule(draw_arguments, weight, read_only or final, final)
        return method

    if draw_all is not None and "self" in signature(draw_all).parameters:
        raise TypeError(f"the rule {draw_all.__qualname__} lacks parentheses: write @rule()")
    if not weight > 0:
        raise ValueError(f"the weight of a rule must be above 0, not {weight}")
    return declare


def _find_declaration_problem(
    method: Callable[..., Any], arguments: Mapping[str, Any], has_other_arguments: bool, is_final: bool
) -> str | None:
    _, *parameters = signature(method).parameters.values()
    named = {one.name: one for one in parameters if one.kind != Parameter.VAR_KEYWORD}
    required = [name for name, one in named.items() if one.default is Parameter.empty]
    if iscoroutinefunction(method):
        return "is `async`: a model only computes, and the workload's client sends the request"
    if hasattr(StateMachine, method.__name__) or method.__name__ == "close":
        return "has a name that the harness uses: rename it"
    for name, values in arguments.items():
        if name not in named and len(named) == len(parameters):
            return f"has no parameter `{name}`: add it, or remove it from @rule"
        if not callable(values) and not (isinstance(values, list | tuple | range) and values):
            return f"cannot draw `{name}` from {values!r}: give a list of values, or a function"
    if is_final and required:
        return f"is final, so it is called without arguments: give `{required[0]}` a default"
    if not has_other_arguments and (missing := [name for name in required if name not in arguments]):
        return f"has no values for `{missing[0]}`: add {missing[0]}=[...] to @rule"
    return None


@dataclass(frozen=True, slots=True)
class ModelCall:
    """The recorded operation that a `StateMachine` is executing."""

    f: str
    arguments: Mapping[str, Any]
    response: Any
    """What the system returned; `ANY` if the outcome is unknown."""
    version: Version
    """A placeholder for the revision or log index that the system gave to this write."""
    began: float
    """The time of the invocation, in seconds."""
    ended: float
    """The time of the completion; infinite if the outcome is unknown."""
    concurrent: frozenset[str] = frozenset()
    """The functions of the other writes that may have taken effect between these times."""
    has_true_clocks: bool = True
    """False if a fault may have changed the speed of a node's clock before the completion."""


class StateMachine:
    """A sequential model of a system: its state, and a method for each operation.

    A method changes the state as the system should, and returns the response that the system should give:

        class Stack(StateMachine):
            def __init__(self):
                self.items = []

            @rule(value=lambda draw: draw.number)
            def push(self, value):
                self.items.append(value)
                return len(self.items)

            @rule(final=True)
            def read(self):
                return self.items

    A response is a JSON value. In it, `ANY` matches every value, and a set matches a list in any order.
    The attributes must be picklable, and must not hold one mutable object in two places. The methods must be
    deterministic apart from `choose`. A `ModelWorkload` runs the model against a system.
    """

    # Slots keep the checker's bookkeeping out of `vars(self)`, which is the state.
    __slots__ = ("__dict__", "_choose", "_numbers", "call")

    call: ModelCall
    """The current operation, for rules that depend on time or on versions."""
    _choose: Callable[[int], int]
    _numbers: VersionNumbers

    def __new__(cls, *arguments: Any, **keywords: Any) -> Self:
        # A default such as `items = []` in the class would otherwise be shared by all states of the search.
        model = super().__new__(cls)
        for name in dir(cls):
            is_constant = name.isupper() or name.startswith("__")
            if not is_constant and isinstance(value := getattr(cls, name), _CONTAINERS):
                vars(model)[name] = deepcopy(value)
        return model

    def choose(self, *options: Item) -> Item:
        """Return any one of the options. The checker tries each, so the system is free to choose."""
        return options[self._choose(len(options))]

    def is_version(self, version: Version, number: int) -> bool:
        """Return whether the system's number for `version` is `number`, as a conditional write asks."""
        is_open = version not in self._numbers.known and self._numbers.is_possible(version, number)
        if is_open and self.choose(True, False):
            self._numbers.exclude(version, number)
            return False
        return self._numbers.assign(version, number)

    def may_be_stale(self, call: ModelCall) -> bool:
        """Return whether the call changed nothing, and its response may come from any earlier state."""
        return False

    def draw_arguments(self, f: str, draw: Draw) -> dict[str, Any]:
        """Draw the arguments of the rule `f`. Override it to add arguments that all rules share."""
        return list_rules(type(self))[f].draw(draw)

    def execute_rule(self, f: str, arguments: dict[str, Any]) -> Any:
        """Call the rule `f`. Override it for behaviour that all rules share, such as authentication."""
        return getattr(self, f)(**arguments)


def list_rules(model: type) -> Mapping[str, Rule]:
    """Return the rules of a `StateMachine` class by name. An overriding method inherits the declaration."""
    return _collect_rules(model.__mro__)


@cache
def _collect_rules(classes: tuple[type, ...]) -> Mapping[str, Rule]:
    return {
        name: method.rule
        for base in reversed(classes)
        for name, method in vars(base).items()
        if isinstance(getattr(method, "rule", None), Rule)
    }
