"""Gossip keys and certificates: clients change the keyrings, and test what each agent accepts.

Besides rotating the primary key, they install and remove spare keys, which is safe at any time.
`checkers.security` describes the operations. In addition, `stray` sends malformed and misdirected messages
with valid credentials, which must not disturb the agent. Its value seeds them.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from ssl import SSLContext
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.security import ACCESS, SPARE_KEYS_FROM
from splitbrain.checkers.security import Security as SecurityChecker
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.consul_api import probes as consul_probes
from splitbrain.harness.systems.consul_api.features import format_gossip_key
from splitbrain.harness.systems.support.certificates import make_client_context
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster
from splitbrain.workloads._checkers import build_common_checkers
from splitbrain.workloads._operated import OperatorClient, perform_in_order

KEYRING = "operator/keyring"
QUERY_INTERVAL_NS = gen.nanoseconds(0.2)
"""The least time between two keyring requests. Each is broadcast, and more would crowd out other gossip."""
SPARE_KEYS_MAX = 5
"""The limit of spare keys at a time. An agent truncates a long list of keys."""


class Security(Workload):
    """A workload that checks that agents refuse removed gossip keys, plaintext and invalid certificates."""

    name = "security"
    sweep_weight = 2
    rate = 20.0
    sweep_rates = (20.0, 40.0)  # the changes of keys have their own pace
    continues_after_crash = False  # only the recorded run's adapter knows how far the keys were rotated
    features = frozenset({"encrypt", "tls"})
    profile = WorkloadProfile(
        follows_members=False,
        functions=("install", "rotate", "remove", "list", "ping", "connect", "stray", "read"),
    )

    def generator(self, test: Test) -> Source:
        return SecurityGenerator()

    def final_generator(self, test: Test) -> Source:
        spare = SPARE_KEYS_FROM
        listing = Operation("list", [0, spare])
        removals = Operation("rotate"), Operation("remove", key=0), Operation("remove", key=spare)
        pings = [Operation("ping", key=key) for key in (None, 0, spare)]
        return gen.phases(
            gen.each_thread(gen.until_ok(gen.repeat(self.make_probe_operation()))),
            perform_in_order(Operation("install", key=spare), listing, *removals, listing),
            gen.each_thread([*pings, Operation("connect", "expired", "https"), Operation("stray", 0)]),
        )

    def make_probe_operation(self) -> Operation:
        return Operation("read")

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        return 3.0

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        return SecurityClient(test, cluster, node)

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return [OperationsRecover(["install"], on_every_node=False)]

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return SecurityChecker(len(test.nodes)), *build_common_checkers(test)


class SecurityClient(OperatorClient):
    """The client of the `security` workload."""

    async def invoke(self, operation: Operation) -> Any:
        rotation = self.system.get_maintenance_operator().rotation
        match operation.f, operation.key:
            case "install" | "remove", int(key):
                method = "POST" if operation.f == "install" else "DELETE"
                await self.call(f"{method} {KEYRING}", {"Key": format_gossip_key(key)})
            case "rotate", _:
                try:
                    return await rotation.rotate(self.cluster, self.options, self.node)
                except (Refused, TimeoutError) as error:
                    raise Indeterminate(f"the rotation is incomplete: {error}") from error
            case "list", _:
                return await self._count_keys(operation.value)
            case "ping", (int() | None) as number:
                keys = range(rotation.key + 1, -1, -1)
                is_accepted, primary = await consul_probes.ping_gossip(
                    self.cluster, self.node, number, keys, form=operation.value
                )
                return {"accepted": is_accepted, "encrypted": primary is not None}
            case "connect", port:
                probe = consul_probes.probe_rpc_access if port == "rpc" else consul_probes.probe_https_access
                return await probe(self.cluster, self.node, _make_context(operation.value))
            case "stray", _:
                tls = _make_context("server") if self.is_server else None
                await consul_probes.send_stray_messages(
                    self.cluster, self.node, rotation.key, tls, Random(operation.value)
                )
            case "read", _:
                await self.call("GET catalog/services?consistent")
            case _:
                raise ValueError(f"no such operation on keys: {operation.f}")
        return None

    async def _count_keys(self, keys: Sequence[int]) -> dict[str, Any]:
        (ring,) = await self.call(f"GET {KEYRING}?local-only=true&relay-factor=1")
        if ring.get("Messages"):
            raise Refused(f"the list is incomplete: {ring['Messages']}")
        return {
            "members": ring["NumNodes"],
            "responses": sum(ring["PrimaryKeys"].values()),
            "holders": [[key, ring["Keys"].get(format_gossip_key(key), 0)] for key in keys],
        }


def _make_context(credential: str) -> SSLContext | None:
    match credential:
        case "plaintext":
            return None
        case "anonymous":
            return make_client_context(None)
        case "foreign":
            return make_client_context("server.dc1.consul", "another CA")
        case "expired":
            return make_client_context("server.dc1.consul", expired=True)
        case "remote":
            return make_client_context("server.dc2.consul")
    return make_client_context(f"{credential}.dc1.consul")


class SecurityGenerator(msgspec.Struct, frozen=True):
    """An endless generator that installs each spare key once, removes it, and keeps trying it afterwards."""

    next_key: int = SPARE_KEYS_FROM + 1
    spare: tuple[int, ...] = ()
    """The spare keys that some node may have, oldest first."""
    removed: tuple[int, ...] = ()
    query_at: int = 0

    def op(self, context: Context) -> Step:
        process, random, following = context.choose_free_process(), context.random, self
        if not isinstance(process, int):
            return PENDING
        keys = (0, *self.spare, *self.removed[-5:])
        if context.time >= self.query_at:
            following, chance = replace(self, query_at=context.time + QUERY_INTERVAL_NS), random.random()
            if chance < 0.2 and len(self.spare) < SPARE_KEYS_MAX:
                operation = Operation("install", key=self.next_key)
                following = replace(following, next_key=self.next_key + 1, spare=(*self.spare, self.next_key))
            elif chance < 0.45 and len(self.spare) > 1:
                operation = Operation("remove", key=self.spare[0])
            else:
                operation = Operation("rotate") if chance > 0.92 else Operation("list", list(keys))
        elif random.random() < 0.25:
            operation = Operation("connect", random.choice(list(ACCESS)), random.choice(("rpc", "https")))
        elif random.random() < 0.25:
            operation = Operation("stray", random.getrandbits(30))
        else:
            key = random.choice((None, self.next_key, *keys, *self.removed[-1:]))
            operation = Operation("ping", random.choice(consul_probes.PING_FORMS), key)
        return replace(operation, process=process, time=context.time), following

    def update(self, context: Context, event: Op) -> Generator:
        if event.type == "ok" and event.f == "remove" and event.key in self.spare[:1]:
            return replace(self, spare=self.spare[1:], removed=(*self.removed, self.spare[0]))
        return self
