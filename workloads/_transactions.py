"""The generator and client for transactions of micro-operations.

`["r", key, None]` reads a key, `["append", key, v]` appends to its list, and `["w", key, v]` sets it.

A few keys are active at a time, with skewed popularity, so that transactions conflict. The values written to
a key are unique. A key is retired after a fixed number of writes, and is read for a while longer to detect
lost writes. Half of the clients only read, as in `register`, because a write to a faulty node hangs.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any, Literal

import msgspec

from splitbrain.checkers.evidence.visibility import Access
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Step
from splitbrain.harness.history import Op
from splitbrain.harness.systems import Promise
from splitbrain.workloads._atomic import AtomicClient

KEYS_AT_A_TIME = 5
"""The number of active keys. Each is chosen twice as often as the one before it."""
WRITES_PER_KEY = 40
RETIRED = 3
"""How many of the most recently retired keys are still read."""
LENGTH_MAX = 4
"""The most micro-operations in one transaction."""

Write = Literal["append", "w"]

PROBE = Operation("txn", [["r", "probe", None]])


class TransactionClient:
    """A workload client that executes each `txn` operation as one transaction."""

    def __init__(self, client: AtomicClient) -> None:
        self._client = client
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        if operation.f != "txn":
            raise ValueError(f"no transaction: {operation.f}")
        return await self._client.execute_transaction(operation.value)


def list_transaction_accesses(op: Op) -> Iterator[Access]:
    """Yield what a successful transaction wrote and saw."""
    for f, key, value in op.value if op.f == "txn" else ():
        yield "r" if f == "r" else "w", key, value if isinstance(value, list | tuple) else [value]


def draw_earlier_number(random: Random, newest: int) -> int:
    """Return a number up to `newest`. Each order of magnitude of its age is equally likely."""
    return newest + 1 - int((newest + 1) ** random.random())


def get_consistency_models(promise: Promise | None) -> tuple[str, ...]:
    """Return the consistency model to check, as a tuple of one name.

    It is the model that `promise` names. If there is no promise, or it names no model, it is
    "strict-serializable".
    """
    return ((promise and promise.model) or "strict-serializable",)


def create_transaction_generator(write: Write) -> TransactionGenerator:
    """Return a new generator of random transactions, whose writes are of the kind `write`: "append" or
    "w"."""
    return TransactionGenerator(
        write, tuple(_ActiveKey(f"t{number}") for number in range(KEYS_AT_A_TIME)), KEYS_AT_A_TIME
    )


class _ActiveKey(msgspec.Struct, frozen=True):
    """A key that transactions currently use, with the number of writes to it so far."""

    key: str
    writes: int = 0
    acknowledged: bool = False
    """Whether a write succeeded. Only such a key is read after it retires: in a long outage, empty keys would
    otherwise displace all keys that can show a loss."""


class TransactionGenerator(msgspec.Struct, frozen=True):
    """An endless generator of random transactions on a few keys at a time."""

    write: Write
    keys: tuple[_ActiveKey, ...]
    made: int
    """How many keys have been created."""
    retired: tuple[str, ...] = ()
    """The retired keys that are still read, oldest first."""

    def op(self, context: Context) -> Step:
        process = context.choose_free_process()
        if not isinstance(process, int):
            return PENDING
        random = context.random
        after = self
        transaction: list[list[str | int | None]] = []
        for _ in range(random.randint(1, LENGTH_MAX)):
            if process % context.concurrency < context.concurrency // 2:
                keys = [*after.retired, *(one.key for one in after.keys)]
                weights = [1] * len(after.retired) + [1 << at for at in range(len(after.keys))]
                transaction.append(["r", random.choices(keys, weights)[0], None])
                continue
            (at,) = random.choices(range(len(after.keys)), [1 << at for at in range(len(after.keys))])
            if random.random() < 0.5:
                transaction.append(["r", after.keys[at].key, None])
            else:
                transaction.append([after.write, after.keys[at].key, after.keys[at].writes + 1])
                after = after._copy_after_write(at)
        return Operation("txn", transaction, None, process, context.time), after

    def update(self, context: Context, event: Op) -> Generator:
        if event.type != "ok" or event.f != "txn":
            return self
        written = {key for f, key, _ in event.value if f != "r"}
        keys = tuple(
            _ActiveKey(one.key, one.writes, one.acknowledged or one.key in written) for one in self.keys
        )
        return TransactionGenerator(self.write, keys, self.made, self.retired)

    def _copy_after_write(self, key_index: int) -> TransactionGenerator:
        """Return a copy of the generator that has counted one more write to `self.keys[key_index]`.

        If that key has now had WRITES_PER_KEY writes, the copy replaces it with a new key.
        """
        one, made, retired = self.keys[key_index], self.made, self.retired
        one = _ActiveKey(one.key, one.writes + 1, one.acknowledged)
        if one.writes == WRITES_PER_KEY:
            if one.acknowledged:
                retired = (*retired, one.key)[-RETIRED:]
            one, made = _ActiveKey(f"t{made}"), made + 1
        return TransactionGenerator(
            self.write, (*self.keys[:key_index], one, *self.keys[key_index + 1 :]), made, retired
        )
