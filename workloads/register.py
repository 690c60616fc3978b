"""Registers: clients read, write and compare-and-set many keys. Every written value is unique.

With unique values, a read identifies the write that it saw, so the checker need not search. A few keys are
active at a time, so that clients contend. Each key is retired after a while, so that one violation does not
hide later ones. Half of the clients only read: a write to a faulty node hangs, and that node's responses to
reads would go untested.

One of the keys is also deleted, which is a write of null. Some of its compare-and-sets expect the value
before the current one, as a client with a cached version would. Null is not unique, so such a key needs a
search, and is retired sooner.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from functools import partial
from typing import Any

import msgspec

from splitbrain.checkers.convergence import EVENTUAL, EventualRegister, list_register_goals
from splitbrain.checkers.evidence.final_reads import LastReadsAreComplete
from splitbrain.checkers.evidence.old_data import Key, OldDataIsServed
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import WritesAreSeen
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.linearizability.online import OnlineRegisterChecker
from splitbrain.checkers.versions.stale_reads import StaleReads
from splitbrain.harness import generator as gen
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.generator import (
    PENDING,
    Context,
    Generator,
    Operation,
    Source,
    Step,
    fill_in_process_and_time,
)
from splitbrain.harness.history import UNSUPPORTED, History, Op
from splitbrain.harness.reading.judge.windows import list_windows
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import KV, NOT_SENT, Deleting, Refused
from splitbrain.harness.terms import build_terms
from splitbrain.harness.test import SINGLE_KEYS, Anomaly, Checker, Client, OnlineChecker, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._requirements import require_visible_writes
from splitbrain.workloads._settled import (
    PendingKeys,
    compute_final_wait_seconds,
    get_convergence_deadline,
    is_eventual,
    read_until_nodes_agree,
)

KEYS_AT_A_TIME = 3
OPERATIONS_PER_KEY = 250
OUTAGE = 20
"""A key stays active after this many consecutive operations without a success. Otherwise a long outage would
retire all keys that hold a value, and a system that came back empty would pass."""
WRITES = 0.6
"""The share of plain writes among the operations of writing clients. The rest are compare-and-sets."""

OPERATIONS_PER_MORTAL_KEY = 40
CLIENTS_PER_MORTAL_KEY = 10
"""Among many more, no client would return to such a key with a cached version before it is retired."""
MORTAL = (("read", 0.25), ("delete", 0.25), ("write", 0.2), ("cas before", 0.2), ("cas", 0.1))
"""The mix of the writing clients' operations on a deletable key. It includes reads, so that these clients can
cache versions."""

KEPT_KEY = "kept"
"""A key that is left alone after its first write, or the start of such keys. The others are soon overwritten
or retired, so the loss of all data might go unseen, or look like a few stale reads."""

_SECONDS_PER_KEPT_KEY = 0.5
_KEPT_WRITES_PER_NODE = 3
"""Only the primary may accept a write."""
_NO_DELETE = f"{NOT_SENT}: its clients have no `delete`"


class Register(Workload):
    """A workload that reads, writes and compare-and-sets single keys, and checks that each key is
    linearizable."""

    name = "register"
    detects: Sequence[Anomaly] = ("stale read",)
    models = SINGLE_KEYS | {EVENTUAL}
    profile = WorkloadProfile(
        functions=("read", "write", "cas"),
        activity="write unique numbers to a few keys, and read them",
        guarantee="An acknowledged write stays until it is overwritten",
        reads_may_lag=True,
        requests=("read", "write"),
        stores_integers=True,
        stays_in_first_datacenter=True,
    )

    def generator(self, test: Test) -> Source:
        operations = RegisterGenerator(create_initial_keys(), KEYS_AT_A_TIME)
        once = (Operation("write", 1, f"{KEPT_KEY}{number}") for number in itertools.count())
        if is_eventual(test):  # any value of an overwritten key may win, so only these keys show a loss
            return gen.any_of(gen.stagger(_SECONDS_PER_KEPT_KEY, once), operations)
        if _can_lag_hide_loss(test):
            return gen.concat(Operation("write", 1, KEPT_KEY), operations)
        if test.is_simulated:  # the simulator inspects the servers' data itself
            return operations
        attempts = _KEPT_WRITES_PER_NODE * len(test.options.client_nodes)
        return gen.concat(gen.until_ok(gen.limit(attempts, once)), operations)

    def find_kept_write(self, test: Test, baseline: Sequence[Op]) -> Op | None:
        if _can_lag_hide_loss(test):  # its final reads wait for the kept value
            return None
        return next((op for op in baseline if op.f == "write" and str(op.key).startswith(KEPT_KEY)), None)

    def build_write(self, key: Key, value: int) -> Operation:
        return Operation("write", value, key)

    def final_generator(self, test: Test) -> Source:
        return (
            read_until_nodes_agree(test, Operation("read", key=KEPT_KEY))
            if _can_lag_hide_loss(test)
            else None
        )

    def get_final_seconds(self, test: Test) -> float:
        # The number of keys to read grows with the length of the run.
        return compute_final_wait_seconds(test) + test.time_limit * is_eventual(test)

    def watch_convergence(self, test: Test, history: History) -> PendingKeys:
        return PendingKeys(test, history, list_register_goals(history))

    def make_probe_operation(self) -> Operation:
        return Operation("read", key="probe")

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        # Long enough to read what was written during the last fault.
        return 2.0 if test.has_aftermath else 0.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return RegisterClient(await test.open_system_client(cluster, node, "read", "write"))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        if is_eventual(test):  # the final reads show whether the later writes reach every node
            return OldDataIsServed(KEPT_KEY), OperationsRecover(["write"]), WritesAreSeen(after_heal=False)
        kept = LastReadsAreComplete(
            "showed the run's first write", partial(_shows_first_write, test), key=KEPT_KEY
        )
        # An unwritable key comes first, because it explains the errors of the last writes.
        common = [OldDataIsServed(KEPT_KEY), *require_visible_writes(test, "write")]
        return [*common, kept] if _can_lag_hide_loss(test) else common

    def checkers(self, test: RunView) -> Sequence[Checker]:
        promise, options = test.promise, test.options
        if is_eventual(test):
            return EventualRegister(get_convergence_deadline(test)), *build_common_checkers(test)
        stale = None
        if promise is not None and not promise.forbids_stale_reads:
            # With several datacenters, each has its own keys and its own majority.
            servers = test.nodes[: options.servers] if options.datacenters == 1 else ()
            if options.reads == "consistent":  # the run does not look for stale reads, so it misses none
                servers = ()
            stale = StaleReads(promise.staleness, servers, test.nodes)
        strict = Linearizable(
            failed_cas="stated" if test.judging.judges_mismatches else "dropped", is_generated=True
        )
        return stale or strict, *build_common_checkers(test)

    def create_online_checkers(self, test: Test) -> Sequence[OnlineChecker]:
        # A follower stops the run as `invalid`, also at a stale read or a loss that the promise allows.
        is_strict = test.promise is None or (
            test.promise.forbids_stale_reads and test.promise.is_unconditional
        )
        return (OnlineRegisterChecker(),) if is_strict else ()


def _can_lag_hide_loss(test: RunView) -> bool:
    promise = test.promise
    return (
        promise is not None
        and promise.given
        and promise.durable_reads
        and all(one.only_loses_writes or not one.permits_loss for one in promise.unless)
        and not promise.forbids_stale_reads
        and not promise.is_eventual
        and promise.staleness is None
    )


def _shows_first_write(test: RunView, history: History, read: Op) -> bool:
    """Return whether the read has the first write's value, or that write need not have lasted."""
    if read.value is not None:
        return True
    windows = list_windows(history, build_terms(test.promise, test))
    return all(
        any(one.exemption and one.exemption.permits_loss and one.may_take(invoke, done) for one in windows)
        for invoke, done in history.pairs()
        if done is not None and (done.type, done.f, done.key) == ("ok", "write", KEPT_KEY)
    )


class RegisterClient:
    """The client of the `register` workload. It executes each operation by calling the system's client."""

    def __init__(self, kv: KV) -> None:
        self._kv = kv

    async def invoke(self, operation: Operation) -> Any:
        key = str(operation.key)
        match operation.f:
            case "read":
                return await self._kv.read(key)
            case "write" if operation.value is None:
                if not isinstance(self._kv, Deleting):
                    raise Refused(_NO_DELETE, code=ErrorCode.NOT_SENT)
                await self._kv.delete(key)
            case "write":
                await self._kv.write(key, operation.value)
            case "cas" if not hasattr(self._kv, "cas"):
                raise Refused(UNSUPPORTED, code=ErrorCode.UNSUPPORTED)
            case "cas":
                old, new = operation.value
                if not await self._kv.cas(key, old, new):
                    raise Refused(f"the value was not {old}", code=ErrorCode.MISMATCH)
            case _:
                raise ValueError(f"no such operation on a register: {operation.f}")
        return operation.value

    async def close(self) -> None:
        await self._kv.close()


class _ActiveKey(msgspec.Struct, frozen=True):
    """A key that clients currently use, with its operation counts and the latest values seen in it."""

    key: str
    begun: int = 0
    seen: int | None = None
    """The newest value that an operation showed, which a compare-and-set expects."""
    is_deletable: bool = False
    before: int | None = None
    """The value before `seen`, ignoring deletions."""
    home: str = ""
    """The prefix of this key and of the keys that replace it."""
    succeeded: int = 0
    """How many operations had begun at the last success."""

    @property
    def has_reached_operation_limit(self) -> bool:
        if self.is_deletable:
            return self.begun >= OPERATIONS_PER_MORTAL_KEY
        return self.begun >= OPERATIONS_PER_KEY and self.begun - self.succeeded < OUTAGE

    def copy_with_observed_value(self, value: int | None) -> _ActiveKey:
        if value == self.seen:
            return self
        before = self.before if self.seen is None else self.seen
        return msgspec.structs.replace(self, seen=value, before=before)

    def build_operation(self, kind: str, value: int, process: int) -> Operation:
        match kind:
            case "read":
                return Operation("read", None, self.key, process)
            case "delete" | "write":
                return Operation("write", None if kind == "delete" else value, self.key, process)
        return Operation("cas", [self.seen if kind == "cas" else self.before, value], self.key, process)

    def build_replacement_key(self, serial_number: int) -> _ActiveKey:
        """Return a new, unused key to replace this one, which has reached its limit on operations.

        The new key has the same prefix, and its name ends with `serial_number`.
        """
        return _ActiveKey(f"{self.home}r{serial_number}", is_deletable=self.is_deletable, home=self.home)


def create_initial_keys(prefixes: Sequence[str] = ("",) * KEYS_AT_A_TIME) -> tuple[_ActiveKey, ...]:
    """Return the keys that a run starts with, one for each key prefix in `prefixes`.

    Clients may delete only the last of these keys, and the keys that take its place later in the run.
    """
    last = len(prefixes) - 1
    return tuple(
        _ActiveKey(f"{home}r{n}", is_deletable=n == last, home=home) for n, home in enumerate(prefixes)
    )


class RegisterGenerator(msgspec.Struct, frozen=True):
    """An endless generator of random operations on a few keys at a time."""

    slots: tuple[_ActiveKey, ...]
    keys: int
    """How many keys have been created."""
    values: int = 0
    """The last number that was drawn as a value. Some are never written."""
    compares: bool = True
    """False once a client has reported that the system has no compare-and-set. Writes then replace those."""

    def op(self, context: Context) -> Step:
        process = context.choose_free_process()
        if not isinstance(process, int):
            return PENDING
        number = self._choose_slot(context, process % context.concurrency)
        slot = self.slots[number]
        values = self.values
        is_reader = process % context.concurrency < context.concurrency // 2
        if is_reader or (context.concurrency == 1 and slot.begun % 2):  # a single client has both roles
            template = Operation("read", None, slot.key, process)
        else:
            values += 1
            shares = MORTAL if slot.is_deletable else (("write", WRITES), ("cas", 1 - WRITES))
            (drawn,) = context.random.choices(*zip(*shares, strict=True))
            if drawn.startswith("cas") and not self.compares:
                drawn = "write"
            template = slot.build_operation(drawn, values, process)
        operation = fill_in_process_and_time(template, context)
        if not isinstance(operation, Operation):
            return PENDING
        slot = msgspec.structs.replace(slot, begun=slot.begun + 1)
        keys = self.keys
        if slot.has_reached_operation_limit:
            slot, keys = slot.build_replacement_key(keys), keys + 1
        slots = (*self.slots[:number], slot, *self.slots[number + 1 :])
        return operation, RegisterGenerator(slots, keys, values, self.compares)

    def _choose_slot(self, context: Context, thread: int) -> int:
        last = len(self.slots) - 1
        if context.concurrency <= len(self.slots) * CLIENTS_PER_MORTAL_KEY or not last:
            return context.random.randrange(last + 1)
        first = (context.concurrency - CLIENTS_PER_MORTAL_KEY) // 2  # half of them only read
        return last if first <= thread < first + CLIENTS_PER_MORTAL_KEY else context.random.randrange(last)

    def update(self, context: Context, event: Op) -> Generator:
        if event.f == "write" and event.value is None and event.error_code == ErrorCode.NOT_SENT:
            slots = tuple(msgspec.structs.replace(slot, is_deletable=False) for slot in self.slots)
            return msgspec.structs.replace(self, slots=slots)
        if event.type == "fail" and event.error_code == ErrorCode.UNSUPPORTED:
            return msgspec.structs.replace(self, compares=False)
        if event.type != "ok" or event.f not in ("read", "write", "cas"):
            return self
        for number, slot in enumerate(self.slots):
            if slot.key == event.key:
                slot = slot.copy_with_observed_value(event.value[1] if event.f == "cas" else event.value)
                slot = msgspec.structs.replace(slot, succeeded=slot.begun)
                slots = (*self.slots[:number], slot, *self.slots[number + 1 :])
                return msgspec.structs.replace(self, slots=slots)
        return self
