"""Sequential models: specifications of how an object behaves when its operations run one at a time.

`linearizable` checks a history against a model. It uses a near-linear algorithm from `monitors` if one
applies, and a search otherwise.

Rules
-----
1. States are hashable. Two states are equal if and only if no later operation can distinguish them.
2. `step` is a pure function of (state, call). It returns the state after the call, or IMPOSSIBLE if the call
   with its result is illegal in that state.
3. A failed operation did not happen, and is never passed to `step`. A crashed operation (`info`, or never
   completed) may take effect at any time after its invocation, or never. Its result is UNKNOWN, and `step`
   returns the state if it does take effect. A crashed operation in `read_only` is dropped.
4. Functions in `read_only` never change the state.
5. Values are equal if their JSON is equal, except that 1 and 1.0 are the same number. true is not 1.
6. To support `--initial`, a model overrides `make_state_from_value`, which converts an initial value to a
   state.

Custom models
-------------
Subclass `Model` in an importable module, and select it with `--model=module:Class`. Text after another colon
is passed to the constructor, as in `--model=bounds:BoundedQueue:16`. `Model` has an example.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Hashable, Mapping
from copy import copy
from dataclasses import dataclass
from typing import Any, ClassVar, Final, Self

from splitbrain.checkers._common.decimals import has_excess_digits, is_number, to_exact_number
from splitbrain.checkers._common.values import make_hashable
from splitbrain.harness.history import History

IMPOSSIBLE: Final = object()
"""The sentinel that `Model.step` returns for a call that is illegal in the given state."""
UNKNOWN: Final = object()
"""The sentinel in `Call.result` for a crashed operation, whose result is not known."""


class UnknownModel(ValueError):
    """A model name is unknown, or names a class that is not a valid model. The message says what to
    change."""


class ModelFailed(Exception):
    """A model raised an exception, or cannot interpret an operation. The verdict is then unknown."""


@dataclass(frozen=True, slots=True)
class Call:
    """One operation, as it is passed to `Model.step`."""

    f: str
    """The name of the function, such as "read"."""
    argument: Any
    """The value of the operation's invocation."""
    result: Any
    """The value of the operation's completion, or UNKNOWN if the operation crashed."""
    process: int = -1
    """The client that ran the operation (`Op.client`), if the model sets `by_process`. Otherwise -1."""

    def may_have_returned(self, value: Any) -> bool:
        """Return whether the call may have returned `value`: its result equals `value`, or is UNKNOWN."""
        return self.result is UNKNOWN or make_hashable(self.result) == make_hashable(value)


class Model:
    """The sequential specification of an object, against which linearizability is checked.

    A subclass sets `functions` and `initial`, and implements `step`:

        from splitbrain.checkers.linearizability.models import IMPOSSIBLE, Model

        class Ticket(Model):
            '''Hands out 1, 2, 3, ...'''

            functions = frozenset({"next"})
            initial = 0

            def step(self, state, call):
                return state + 1 if call.may_have_returned(state + 1) else IMPOSSIBLE

    Select it with `--model=module:Ticket`. States must be hashable, and `step` must have no side effects.
    Failed operations are never passed to `step`, and crashed ones have the result UNKNOWN.
    """

    functions: ClassVar[frozenset[str]] = frozenset()
    """The names of the object's operations. Any other function in the history makes the verdict unknown."""
    read_only: ClassVar[frozenset[str]] = frozenset()
    """The subset of `functions` that never change the state. Declaring them speeds up the search."""
    by_process: ClassVar[bool] = False
    """Whether `step` depends on `Call.process`, as for a lock that only its holder may release."""
    initial: Hashable = None
    """The state of the object before the first operation."""

    def step(self, state: Any, call: Call) -> Any:
        """Return the state after `call`, or IMPOSSIBLE if the call and its result are illegal in `state`."""
        raise NotImplementedError

    def make_state_from_value(self, value: Any) -> Any:
        """Return the state in which the object holds `value`, the JSON value of the option `--initial`.

        Raises ValueError if the value is unsuitable. By default, a model accepts no initial value.
        """
        raise ValueError("the model takes no initial value: it does not override `make_state_from_value`")

    def with_initial_value(self, value: Any) -> Self:
        """Return a copy of the model that initially holds `value`. Raises ValueError if the value is
        unsuitable."""
        model = copy(self)
        object.__setattr__(model, "initial", self.make_state_from_value(value))
        return model


# --- Registers -----------------------------------------------------------------------------------------


class Register(Model):
    """A read/write register, initially null.

    `read` returns the value, and `write VALUE` sets it. A crashed write may take effect late or never.
    """

    functions = frozenset({"read", "write"})
    read_only = frozenset({"read"})

    def make_state_from_value(self, value: Any) -> Any:
        return make_hashable(value)

    def step(self, state: Any, call: Call) -> Any:
        if call.f == "write":
            return make_hashable(call.argument)
        return state if make_hashable(call.result) == state else IMPOSSIBLE


class CasRegister(Register):
    """A register with compare-and-set.

    `cas [OLD, NEW]` replaces OLD by NEW, and fails if the register holds another value.
    """

    functions = frozenset({"read", "write", "cas"})

    def step(self, state: Any, call: Call) -> Any:
        if call.f != "cas":
            return super().step(state, call)
        old, new = _require_pair_argument(call, "[old, new]")
        return make_hashable(new) if make_hashable(old) == state else IMPOSSIBLE


@dataclass(frozen=True)
class MultiRegister(Model):
    """Several registers that are read and written atomically, as in Knossos.

    `txn [["read", KEY, VALUE], ["write", KEY, VALUE], ...]` runs its steps in order, at a single moment. "r"
    and "w" are accepted too. The completion has the values read, with null for an empty register. The initial
    value is one value for all keys, or a map by key. Without one, each key's first read determines it. The
    writes of a crashed txn may take effect, and its reads are ignored.
    """

    functions = frozenset({"txn"})
    initial = ()

    def make_state_from_value(self, value: Any) -> Any:
        if not isinstance(value, dict):
            return (((), make_hashable(value)),)
        return tuple(
            sorted(((make_hashable(key), make_hashable(held)) for key, held in value.items()), key=repr)
        )

    def list_keys_in_history(self, history: History) -> list[Any]:
        """Return the keys that the history reads or writes."""
        operations = history.operations
        return [
            operation[1]
            for txn in (*history.arguments(operations), *history.results(operations))
            for operation in (txn if isinstance(txn, list | tuple) else ())
            if isinstance(operation, list | tuple) and len(operation) == 3
        ]

    def step(self, state: Any, call: Call) -> Any:
        values = dict(state)
        for operation in call.argument if call.result is UNKNOWN else call.result:
            if not isinstance(operation, list | tuple) or len(operation) != 3:
                raise ModelFailed(f"a txn is a list of [function, key, value], not {call.argument!r}"[:200])
            f, key, value = operation
            if f in ("write", "w"):
                values[make_hashable(key)] = make_hashable(value)
            elif f not in ("read", "r"):
                raise ModelFailed(f"a multi-register has read and write, not {f!r}")
            elif call.result is not UNKNOWN:
                # The key () holds the initial value of all keys that were not yet read or written.
                held = values.setdefault(make_hashable(key), values.get((), make_hashable(value)))
                if held != make_hashable(value):
                    return IMPOSSIBLE
        return tuple(sorted(values.items(), key=repr))


class Kv(Model):
    """A string per key, as in the key-value service of MIT's 6.824 labs and in Porcupine's tests.

    `get` returns the string, which is initially empty. `put STRING` replaces it, and `append STRING` extends
    it.
    """

    functions = frozenset({"get", "put", "append"})
    read_only = frozenset({"get"})
    initial = ""

    def make_state_from_value(self, value: Any) -> Any:
        return _require_type(value, str, "a string")

    def step(self, state: Any, call: Call) -> Any:
        if call.f == "get":
            return state if call.result == state else IMPOSSIBLE
        if not isinstance(call.argument, str):
            raise ModelFailed(f"{call.f} takes a string, not {call.argument!r}"[:200])
        return call.argument if call.f == "put" else state + call.argument


# --- Locks ---------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Semaphore(Model):
    """A counting semaphore that does not track which process holds a permit.

    `acquire` takes a permit, and `release` returns one that was taken. A crashed acquire or release may take
    effect late or never. `--model=semaphore:3` has three permits.
    """

    permits: int = 1

    functions = frozenset({"acquire", "release"})
    initial = 0

    def make_state_from_value(self, value: Any) -> Any:
        return int(_require_type(value, int, "the number of permits taken"))

    def step(self, state: Any, call: Call) -> Any:
        held = state + (1 if call.f == "acquire" else -1)
        return held if 0 <= held <= self.permits else IMPOSSIBLE


class Mutex(Semaphore):
    """A lock that does not track its holder: acquires and releases must alternate. This is Knossos's
    mutex."""


@dataclass(frozen=True)
class Lock(Model):
    """A lock that only its holder may release.

    With `fenced`, `acquire` returns a fencing token that is greater than those of all earlier holders, or
    null if the client did not record it. With `reentrant`, the holder may acquire the lock again, gets the
    same token, and must release it as many times. A lock whose holder crashed stays held. For locks with
    expiring leases, use `checkers.locks`.
    """

    reentrant: bool = False
    fenced: bool = False

    functions = frozenset({"acquire", "release"})
    by_process = True
    initial = (-1, 0, None, None)  # holder, depth, the newest token of earlier holders, the holder's

    def make_state_from_value(self, value: Any) -> Any:
        return (_require_type(value, int, "the process that holds the lock"), 1, None, None)

    def step(self, state: Any, call: Call) -> Any:
        holder, depth, newest, token = state
        if call.f == "release":
            if holder != call.process:
                return IMPOSSIBLE
            return (
                (holder, depth - 1, newest, token)
                if depth > 1
                else (-1, 0, newest if token is None else token, None)
            )
        fence = call.result if self.fenced and call.result is not UNKNOWN else None
        if fence is not None and type(fence) not in (int, float):
            raise ModelFailed(f"a fencing token is a number, not {fence!r}"[:200])
        again = holder == call.process
        if (holder >= 0 and not again) or (again and not self.reentrant):
            return IMPOSSIBLE
        if fence is None:
            return call.process, depth + 1, newest, token
        if token not in (None, fence) or (token is None and newest is not None and fence <= newest):
            return IMPOSSIBLE
        return call.process, depth + 1, newest, fence


# --- Counters and sets ---------------------------------------------------------------------------------


class Counter(Model):
    """A counter, initially 0.

    `add N` adds a number, which may be negative. `read` returns the sum. A crashed add may take effect late
    or never.
    """

    functions = frozenset({"add", "read"})
    read_only = frozenset({"read"})
    initial = 0

    def make_state_from_value(self, value: Any) -> Any:
        return to_exact_number(_require_type(value, int | float, "a number"))

    def step(self, state: Any, call: Call) -> Any:
        number = call.result if call.f == "read" else call.argument
        if not is_number(number):
            if call.f == "read":
                return IMPOSSIBLE
            raise ModelFailed(f"add takes a number, not {number!r}"[:200])
        if has_excess_digits(number):
            raise ModelFailed(f"{number} looks like a sum that a machine has rounded: count whole numbers")
        if call.f == "read":
            return state if to_exact_number(number) == state else IMPOSSIBLE
        return to_exact_number(state + to_exact_number(number))


class Set(Model):
    """A set, initially empty.

    `add X` and `remove X` may return true or false for whether they changed the set. Any other result leaves
    that open. `contains X` returns true or false, and `read` returns all elements. A crashed add or remove
    may take effect late or never.
    """

    functions = frozenset({"add", "remove", "contains", "read"})
    read_only = frozenset({"contains", "read"})
    initial = frozenset[Hashable]()

    def make_state_from_value(self, value: Any) -> Any:
        return frozenset(map(make_hashable, _require_type(value, list, "a list")))

    def step(self, state: Any, call: Call) -> Any:
        if call.f == "read":
            elements = [make_hashable(element) for element in call.result or ()]
            return state if len(elements) == len(state) and state == set(elements) else IMPOSSIBLE
        element = make_hashable(call.argument)
        present = element in state
        if call.f == "contains":
            return state if call.result is present else IMPOSSIBLE
        changes = present == (call.f == "remove")
        if type(call.result) is bool and call.result != changes:
            return IMPOSSIBLE
        return state ^ {element} if changes else state


# --- Containers ----------------------------------------------------------------------------------------


class Queue(Model):
    """A FIFO queue. This is Knossos's fifo-queue.

    `enqueue X` adds an element. `dequeue` removes and returns the oldest, or returns null if the queue is
    empty. `peek` returns the same without removing it. A dequeue that ends as `fail` is ignored. A crashed
    enqueue or dequeue may take effect late or never.
    """

    functions = frozenset({"enqueue", "dequeue", "peek"})
    read_only = frozenset({"peek"})
    initial: Hashable = ()
    puts: ClassVar[str] = "enqueue"
    takes: ClassVar[str] = "dequeue"

    def make_state_from_value(self, value: Any) -> Any:
        state = type(self).initial
        for element in _require_type(value, list, "a list"):
            state = self.step(state, Call(self.puts, element, None))
        return state

    def step(self, state: Any, call: Call) -> Any:
        if call.f == self.puts:
            if call.argument is None:
                raise ModelFailed(f"{call.f} null: null is what an empty container gives")
            return self.compute_state_after_insertion(state, make_hashable(call.argument))
        if call.result is not UNKNOWN and make_hashable(call.result) != self.peek_next_element(state):
            return IMPOSSIBLE
        return self.compute_state_after_removal(state) if call.f == self.takes else state

    def compute_state_after_insertion(self, state: Any, element: Hashable) -> Any:
        """Return the state after adding an element."""
        return (*state, element)

    def peek_next_element(self, state: Any) -> Any:
        """Return the element that would be removed next, or None if the container is empty."""
        return state[0] if state else None

    def compute_state_after_removal(self, state: Any) -> Any:
        """Return the state after removing the next element."""
        return state[1:]


class Stack(Queue):
    """A LIFO stack.

    `push X` adds an element. `pop` removes and returns the newest, or returns null if the stack is empty.
    `peek` returns the same without removing it. A crashed push or pop may take effect late or never.
    """

    functions = frozenset({"push", "pop", "peek"})
    puts = "push"
    takes = "pop"

    def peek_next_element(self, state: Any) -> Any:
        return state[-1] if state else None

    def compute_state_after_removal(self, state: Any) -> Any:
        return state[:-1]


class PriorityQueue(Queue):
    """A priority queue that returns its least element first.

    `insert X` adds a number or a string. `delete-min` removes and returns the least element, or returns null
    if the queue is empty. `peek` returns the same without removing it. A crashed operation may take effect
    late or never.
    """

    functions = frozenset({"insert", "delete-min", "peek"})
    puts = "insert"
    takes = "delete-min"

    def compute_state_after_insertion(self, state: Any, element: Hashable) -> Any:
        try:
            return tuple(sorted((*state, element)))
        except TypeError:
            raise ModelFailed(f"{element!r} has no order among {state!r}"[:200]) from None


class UnorderedQueue(Queue):
    """A queue that may return its elements in any order. This is Knossos's unordered-queue.

    `enqueue X` adds an element. `dequeue` removes and returns any element, or returns null if the queue is
    empty. A crashed dequeue may have removed any element, so a state is the set of all possible contents.
    """

    functions = frozenset({"enqueue", "dequeue"})
    read_only = frozenset()
    initial = frozenset({()})

    def step(self, state: Any, call: Call) -> Any:
        if call.f == self.puts:
            return frozenset(super(UnorderedQueue, self).step(held, call) for held in state)
        if call.result is UNKNOWN:
            after = {_remove_element(held, element) for held in state for element in held or (None,)}
        else:
            taken = make_hashable(call.result)
            after = {_remove_element(held, taken) for held in state if taken in (held or (None,))}
        return frozenset(after) if after else IMPOSSIBLE

    def compute_state_after_insertion(self, state: Any, element: Hashable) -> Any:
        return tuple(sorted((*state, element), key=repr))


def _remove_element(held: tuple[Hashable, ...], element: Hashable) -> tuple[Hashable, ...]:
    at = held.index(element) if held else 0
    return held[:at] + held[at + 1 :]


class Log(Model):
    """An append-only log whose records have the offsets 0, 1, 2, ...

    `append X` returns the record's offset, or null if the client did not record it. `read OFFSET` returns the
    record there, or null if there is none yet. `tail` returns the number of records. A crashed append may
    take effect late or never.
    """

    functions = frozenset({"append", "read", "tail"})
    read_only = frozenset({"read", "tail"})
    initial = ()

    def make_state_from_value(self, value: Any) -> Any:
        return tuple(map(make_hashable, _require_type(value, list, "a list")))

    def step(self, state: Any, call: Call) -> Any:
        if call.f == "append":
            return (
                (*state, make_hashable(call.argument))
                if call.result in (None, UNKNOWN, len(state))
                else IMPOSSIBLE
            )
        if call.f == "tail":
            return state if call.result == len(state) else IMPOSSIBLE
        if type(call.argument) is not int or call.argument < 0:
            raise ModelFailed(f"an offset is a number from 0 up, not {call.argument!r}"[:200])
        there = state[call.argument] if call.argument < len(state) else None
        return state if make_hashable(call.result) == there else IMPOSSIBLE


# --- By name -------------------------------------------------------------------------------------------

MODELS: Mapping[str, Callable[..., Model]] = {
    "register": Register,
    "cas-register": CasRegister,
    "multi-register": MultiRegister,
    "kv": Kv,
    "mutex": Mutex,
    "owner-mutex": Lock,
    "fenced-mutex": lambda: Lock(fenced=True),
    "reentrant-mutex": lambda: Lock(reentrant=True),
    "reentrant-fenced-mutex": lambda: Lock(reentrant=True, fenced=True),
    "counter": Counter,
    "set": Set,
    "queue": Queue,
    "unordered-queue": UnorderedQueue,
    "stack": Stack,
    "priority-queue": PriorityQueue,
    "log": Log,
}
"""The built-in models by their command-line names. `build_model_by_name` also accepts `semaphore:N`."""


def build_model_by_name(name: str) -> Model:
    """Return a built-in model by name, or a custom one given as `module:Class`. Raises UnknownModel."""
    known, colon, argument = name.partition(":")
    if name in MODELS:
        return MODELS[name]()
    if known == "semaphore":
        if not argument.isdecimal() or int(argument) < 1:
            raise UnknownModel(f"model {name!r}: it takes the number of its permits, like semaphore:3")
        return Semaphore(int(argument))
    if known in MODELS:
        raise UnknownModel(f"model {name!r}: {known} takes no argument")
    if not colon:
        names = ", ".join([*MODELS, "semaphore:N"])
        raise UnknownModel(f"no model {name!r}; there are {names}, or your own as module:Class")
    return _load_custom_model(name)


def _load_custom_model(name: str) -> Model:
    """Import, construct and validate the custom model `module:Class`. Raises UnknownModel."""
    module, class_name, *arguments = name.split(":")
    try:
        class_ = getattr(importlib.import_module(module), class_name)
    except (ImportError, AttributeError, ValueError) as error:
        raise UnknownModel(f"model {name!r}: {error}") from error
    if not isinstance(class_, type) or not issubclass(class_, Model):
        raise UnknownModel(f"model {name!r}: {class_name} is not a subclass of splitbrain.Model")
    try:
        model = class_(*arguments)
    except Exception as error:
        raise UnknownModel(f"model {name!r}: it cannot be made: {type(error).__name__}: {error}") from error
    wrong = None
    if not isinstance(model.functions, frozenset) or not model.functions:
        wrong = "`functions` is a frozenset of the functions' names, not empty"
    elif not isinstance(model.read_only, frozenset) or not model.read_only <= model.functions:
        wrong = "`read_only` is a frozenset of those `functions` that never change the state"
    elif class_.step is Model.step:
        wrong = "it has no `step(self, state, call)`"
    else:
        try:
            hash(model.initial)
        except TypeError as error:
            wrong = f"the state `initial` cannot be hashed: {error}"
    if wrong is not None:
        raise UnknownModel(f"model {name!r}: {wrong}")
    return model


def _require_type(value: Any, type_: Any, what: str) -> Any:
    if not isinstance(value, type_):
        raise ValueError(f"the initial value must be {what}, not {value!r}"[:200])
    return value


def _require_pair_argument(call: Call, form: str) -> Any:
    if not isinstance(call.argument, list | tuple) or len(call.argument) != 2:
        raise ModelFailed(f"{call.f} takes {form}, not {call.argument!r}"[:200])
    return call.argument
