"""List-append transactions in which most keys are new.

A system takes other code paths for a key that does not exist yet: there is no row to lock, and a read has to
protect a gap. In `append`, one write in forty creates a key. Here each key gets only a few writes, and all
clients write, so that concurrent transactions often race to create the keys that the others read.
"""

from __future__ import annotations

import msgspec

from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.test import Test
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.workloads._transactions import LENGTH_MAX, draw_earlier_number
from splitbrain.workloads.append import Append

KEYS_AT_A_TIME = 4
WRITES_PER_KEY = 3
LOOK_BACK = 30
"""A read of an older key picks one of the last so many. Such reads reveal the order of the key's writes."""
LOOK_BACK_SHARE = 0.2
"""The share of transactions that only read older keys."""
FAR_LOOK_BACK_SHARE = 0.05
"""The part of that share which reads keys of any age. A replica that lags has none of the recent ones."""


class Inserts(Append):
    """A list-append workload that tests the isolation of transactions which create new keys."""

    name = "inserts"
    detects = ()
    rate = 200.0
    profile = WorkloadProfile(
        functions=("txn",),
        activity="run transactions that read lists (`r KEY`) "
        "and append unique numbers to them (`append KEY N`)",
        guarantee="Transactions are atomic and isolated",
    )

    def generator(self, test: Test) -> Source:
        return InsertGenerator(tuple((number, 0) for number in range(KEYS_AT_A_TIME)))


class InsertGenerator(msgspec.Struct, frozen=True):
    """An endless generator of random transactions that read and append to lists. It replaces each key with a
    new one after WRITES_PER_KEY writes."""

    keys: tuple[tuple[int, int], ...]
    """The number of each key in use, and how many writes it has had."""

    def op(self, context: Context) -> Step:
        process = context.choose_free_process()
        if not isinstance(process, int):
            return PENDING
        random, keys = context.random, list(self.keys)
        transaction: list[list[str | int | None]] = []
        draw = random.random()
        for _ in range(random.randint(2, LENGTH_MAX)):
            at, newest = random.randrange(len(keys)), max(keys)[0]
            number, writes = keys[at]
            if draw < FAR_LOOK_BACK_SHARE:
                transaction.append(["r", f"i{draw_earlier_number(random, newest)}", None])
            elif draw < LOOK_BACK_SHARE:
                transaction.append(["r", f"i{random.randint(max(0, newest - LOOK_BACK), newest)}", None])
            elif random.random() < 0.5:
                transaction.append(["r", f"i{number}", None])
            else:
                transaction.append(["append", f"i{number}", writes + 1])
                keys[at] = (number, writes + 1) if writes + 1 < WRITES_PER_KEY else (newest + 1, 0)
        return Operation("txn", transaction, None, process, context.time), InsertGenerator(tuple(keys))

    def update(self, context: Context, event: Op) -> Generator:
        return self
