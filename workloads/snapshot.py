"""Backups: clients write, save snapshots and restore them. `checkers.snapshots` describes the operations.

State n has the keys `state/shared` and `state/only-n`, so a restore must replace, add and remove a key.
The archives are files in the first node's home directory, where all clients find them.
"""

from __future__ import annotations

import asyncio
import gzip
import re
from base64 import b64decode, b64encode
from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import WritesAreSeen
from splitbrain.checkers.snapshots import Snapshots
from splitbrain.harness import generator as gen
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op, VersionedValue
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.consul_api.client import check_response
from splitbrain.harness.systems.consul_api.http import call_agent
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.attempts import exclude_from_current_attempt
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._operated import OperatorClient, perform_in_order

DAMAGES = ("truncated", "flipped", "edited", "renamed")
WAIT_SECONDS = 2.0
POLL_SECONDS = 0.25
MISSED_POLLS = 5
"""How many polls of the same server must show a change before a blocking query has slept through it."""
STEP_NS = gen.nanoseconds(0.1)
"""The least time between two operations other than reads. It keeps the crashed writes of one register few."""
_WEIGHTS = {"write": 8, "save": 4, "restore": 3, "damage": 1, "watch": 1}


class Snapshot(Workload):
    """A workload that checks that snapshots are saved and restored atomically."""

    name = "snapshot"
    sweep_weight = 2
    rate = 30.0
    profile = WorkloadProfile(
        follows_members=False, functions=("read", "write", "save", "restore", "damage", "watch")
    )

    def generator(self, test: Test) -> Source:
        return SnapshotGenerator()

    def final_generator(self, test: Test) -> Source:
        steps = Operation("write", 0), Operation("save"), Operation("write", -1), Operation("restore", 0)
        reads = gen.each_thread(gen.until_ok(gen.repeat(self.make_probe_operation())))
        others = Operation("damage", [0, "edited"]), Operation("watch")
        return gen.phases(reads, perform_in_order(*steps, *others), reads)

    def make_probe_operation(self) -> Operation:
        return Operation("read")

    def get_blocking_seconds(self, operation: Operation) -> float:
        return WAIT_SECONDS if operation.f == "watch" else 0.0

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        return 2.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return SnapshotClient(test, cluster, node)

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return OperationsRecover(["write"], on_every_node=False), WritesAreSeen(after_heal=False)

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return Snapshots(), *build_common_checkers(test, WAIT_SECONDS)


class SnapshotClient(OperatorClient):
    """The client of the `snapshot` workload."""

    async def invoke(self, operation: Operation) -> Any:
        value = operation.value
        match operation.f:
            case "read":
                response = await self.send("GET kv/state/?recurse&consistent")
                entries = [] if response.status == 404 else msgspec.json.decode(check_response(response).body)
                state = _parse_state(b"".join(b64decode(entry["Value"]) for entry in entries))
                return VersionedValue(state, int(response.headers["x-consul-index"]))
            case "write":
                marker = b64encode(b"<state %d>" % value).decode()
                steps = [{"Verb": "delete-tree", "Key": "state/"}]
                steps += [
                    {"Verb": "set", "Key": f"state/{key}", "Value": marker}
                    for key in ("shared", f"only-{value}")
                ]
                await self.call("PUT txn", [{"KV": step} for step in steps])
            case "save":
                await self._create_quiet_key()
                archive = check_response(await self.send("GET snapshot")).body
                if isinstance(value := _parse_state(gzip.decompress(archive)), int):
                    await self.cluster.write(self.options.nodes[0], f"backups/{value}.snap", archive)
            case "restore":
                response = await self.send("PUT snapshot", await self._read_archive(value))
                if response.status != 200:  # parts of it may be in the log
                    raise Indeterminate(f"{response.status} {response.text()}")
            case "damage":
                archive = _damage_archive(await self._read_archive(value[0]), value[1])
                response = await self.send("PUT snapshot", archive)
                return (
                    "failed to read snapshot" not in response.text()
                    and check_response(response).status == 200
                )
            case "watch":
                return await self._watch_quiet_key()
            case _:
                raise ValueError(f"no such operation on snapshots: {operation.f}")
        return value

    async def _read_archive(self, state: int) -> bytes:
        try:
            return await self.cluster.read(self.options.nodes[0], f"backups/{state}.snap")
        except FileNotFoundError:
            raise Refused(f"state {state} was not saved", code=ErrorCode.NOT_SENT) from None

    async def _create_quiet_key(self) -> None:
        # Only if it is missing: a write before each save would hide a save by a deposed leader.
        if (await self.send("GET kv/quiet?stale")).status == 404:
            with exclude_from_current_attempt():
                await self.send("PUT kv/quiet?cas=0")

    async def _watch_quiet_key(self) -> bool:
        """Block on a key that only restores change, and return whether the query slept through a change."""
        if not self.is_server:
            raise Refused(
                "a client agent may send two stale reads to different servers", code=ErrorCode.NOT_SENT
            )
        path, loop = "/v1/kv/quiet?stale", asyncio.get_running_loop()
        await self._create_quiet_key()
        response = await self.http.request("GET", path)
        index = int(check_response(response).headers["x-consul-index"])
        deadline, polls = loop.time() + WAIT_SECONDS, 0
        blocked = loop.create_task(self.http.request("GET", f"{path}&index={index}&wait={WAIT_SECONDS}s"))
        try:
            while not (await asyncio.wait([blocked], timeout=POLL_SECONDS))[0]:
                polled = await call_agent(self.cluster, self.options, self.node, "GET", path, timeout=None)
                polls += int(polled.headers["x-consul-index"]) > index
            check_response(blocked.result())
            # A response that is much later than the wait's jitter allows was delayed on its way.
            return polls >= MISSED_POLLS and deadline <= loop.time() <= deadline + POLL_SECONDS
        finally:
            blocked.cancel()
            await asyncio.gather(blocked, return_exceptions=True)


def _parse_state(data: bytes) -> int | str | None:
    """Return the number of the state whose values are in `data`, or describe a mixture."""
    numbers = [int(number) for number in re.findall(rb"<state (-?\d+)>", data)]
    if not numbers:
        return None
    return numbers[0] if numbers == numbers[:1] * 2 else f"keys of the states {numbers}"


def _damage_archive(archive: bytes, damage: str) -> bytes:
    if damage == "truncated":
        return archive[:-4]
    if damage == "flipped":  # in gzip's checksum
        return archive[:-5] + bytes((archive[-5] ^ 1,)) + archive[-4:]
    old, new = (b"<state ", b"<other ") if damage == "edited" else (b"SHA256SUMS", b"SHA265SUMS")
    return gzip.compress(gzip.decompress(archive).replace(old, new), mtime=0)


class SnapshotGenerator(msgspec.Struct, frozen=True):
    """An endless generator that restores only states whose archives exist."""

    steps: int = 0
    step_at: int = 0
    saved: tuple[int, ...] = ()

    def op(self, context: Context) -> Step:
        process, random = context.choose_free_process(), context.random
        if not isinstance(process, int):
            return PENDING
        if context.time < self.step_at or random.random() < 0.3:
            return Operation("read", None, None, process, context.time), self
        (f,) = (
            random.choices(list(_WEIGHTS), list(_WEIGHTS.values()))
            if self.saved
            else random.choices(("write", "save"))
        )
        state = random.choice(self.saved) if self.saved else None
        value = {"write": self.steps + 1, "restore": state, "damage": [state, random.choice(DAMAGES)]}.get(f)
        following = replace(self, steps=self.steps + 1, step_at=context.time + STEP_NS)
        return Operation(f, value, None, process, context.time), following

    def update(self, context: Context, event: Op) -> Generator:
        if event.type == "ok" and event.f == "save" and isinstance(event.value, int):
            return replace(self, saved=(*self.saved[-7:], event.value))
        return self
