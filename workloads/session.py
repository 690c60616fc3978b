"""Session guarantees, such as read-your-writes, and the order of each server's reads.

Every client writes and reads the same few keys, and reads a key right after writing it. Values are unique,
and versions are recorded if the system reports them.

The checks depend on the read mode. Stale reads give no session guarantees, so these and the staleness are
only measured. Each server must still move forward through one log, and that is checked.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from operator import eq
from typing import Any

import msgspec

from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.versions.servers import ServerLocalReads
from splitbrain.checkers.versions.sessions import SINGLE, Sessions
from splitbrain.checkers.versions.staleness import Staleness
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op, VersionedValue
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import KV, Watching
from splitbrain.harness.test import SINGLE_KEYS, Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._freshness import must_reads_be_fresh, must_server_reads_be_monotonic
from splitbrain.workloads._requirements import require_visible_writes

KEYS = 3
WRITES = 0.35
"""The share of writes, not counting the read that follows each write."""


class Session(Workload):
    """A workload that checks session guarantees, such as read-your-writes. It also checks that the reads from
    each server are consistent with a single order of all writes."""

    name = "session"
    models = SINGLE_KEYS
    profile = WorkloadProfile(
        functions=("read", "write"),
        activity="write keys, and read their own and each other's writes",
    )

    def generator(self, test: Test) -> Source:
        return SessionGenerator()

    def final_generator(self, test: Test) -> Source:
        """Make each client write and read a key twice. During faults, too few operations may have succeeded
        to test any guarantee."""
        return gen.any_of(
            *(
                gen.on_threads(partial(eq, thread), _generate_final_operations(thread))
                for thread in range(test.final_thread_count)
            )
        )

    def make_probe_operation(self) -> Operation:
        return Operation("read", key="probe")

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        # Long enough to read what was written during the last fault.
        return 2.0 if test.has_aftermath else 0.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return SessionClient(await test.open_system_client(cluster, node, "read", "write"))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return require_visible_writes(test, "write")

    def checkers(self, test: RunView) -> Sequence[Checker]:
        servers = ServerLocalReads(test.nodes[: test.options.servers], one_sequence=True)
        return (
            *([servers] if must_server_reads_be_monotonic(test) else []),
            Sessions((*SINGLE, "causal") if must_reads_be_fresh(test) else (), "linearizable"),
            Staleness(
                0.0 if test.promise is None or test.promise.forbids_stale_reads else test.promise.staleness
            ),
            *build_common_checkers(test),
        )


def _generate_final_operations(thread: int) -> Iterator[Operation]:
    """Yield two writes for a client thread, each followed by a read. The values are negative, so they differ
    from all earlier ones."""
    key = f"s{thread % KEYS}"
    for value in (-2 * thread - 1, -2 * thread - 2):
        yield Operation("write", value, key)
        yield Operation("read", None, key)


class SessionClient:
    """The client of the `session` workload. It executes each operation by calling the system's client."""

    def __init__(self, kv: KV) -> None:
        self._kv = kv

    async def invoke(self, operation: Operation) -> Any:
        key = str(operation.key)
        if operation.f == "write":
            await self._kv.write(key, operation.value)
            return operation.value
        if operation.f != "read":
            raise ValueError(f"no such operation on a register: {operation.f}")
        if not isinstance(self._kv, Watching):
            return await self._kv.read(key)
        value, version = await self._kv.watch(key, 0, 0.0)
        # A missing key has the store's index, but its own version is 0.
        return VersionedValue(value, version if value is not None else 0)

    async def close(self) -> None:
        await self._kv.close()


class SessionGenerator(msgspec.Struct, frozen=True):
    """An endless generator of random reads and writes. After each successful write, the same process reads
    that key."""

    values: int = 0
    """How many values have been written."""
    wrote: tuple[tuple[int, int | str], ...] = ()
    """Processes that have just written, and the keys that they are to read."""

    def op(self, context: Context) -> Step:
        for number, (process, key) in enumerate(self.wrote):
            if context.is_free(process):
                rest = (*self.wrote[:number], *self.wrote[number + 1 :])
                return Operation("read", None, key, process, context.time), SessionGenerator(
                    self.values, rest
                )
        some = context.choose_free_process()
        if some is None:
            return PENDING
        key = f"s{context.random.randrange(KEYS)}"
        if context.random.random() >= WRITES:
            return Operation("read", None, key, some, context.time), self
        value = self.values + 1
        return Operation("write", value, key, some, context.time), SessionGenerator(value, self.wrote)

    def update(self, context: Context, event: Op) -> Generator:
        # A process that is not free got its response late, and its thread has continued as another session.
        if event.f == "write" and event.type == "ok" and context.is_free(event.process):
            assert isinstance(event.process, int)
            return SessionGenerator(self.values, (*self.wrote, (event.process, event.key or "")))
        if event.type == "info" and any(process == event.process for process, _ in self.wrote):
            return SessionGenerator(self.values, tuple(one for one in self.wrote if one[0] != event.process))
        return self
