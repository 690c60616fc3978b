"""Leases with keys: clients grant leases, keep them alive for a while, and read which keys exist.

Each lease ends in one of two ways: a client revokes it, or the renewals stop. Most leases are renewed through
one node, as a real client's are, and the others through any node. The final reads wait for all to expire.

If the promise's model is "agent-sessions", each node's agent also owns a lease that outlasts the run without
a renewal. Only a wrong removal of the node can end it, however long the node is away.

`checkers.leases` describes the operations.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Requirement
from splitbrain.checkers.evidence.visibility import Access, WritesAreSeen
from splitbrain.checkers.leases import Leases as LeasesChecker
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.records.declarations import Declarations
from splitbrain.harness.run_view import RunView, WorkloadWithLongFaults
from splitbrain.harness.systems import Options, clients
from splitbrain.harness.systems.clients import KV, Indeterminate, Refused
from splitbrain.harness.test import Checker, Client, Test
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, SetupError
from splitbrain.workloads._checkers import build_common_checkers

ROOT = "leases/"
TTL_SECONDS = (2, 3)
LEASES_MAX = 12
"""How many leases are kept alive at a time."""
LIFETIME_SECONDS = (0.0, 0.5, 2.0, 8.0, 15.0)
"""For how long a lease is renewed."""
RENEWAL_SECONDS = 0.35
GRANT_SHARE = 0.15
"""The share of grants among the operations of a thread that has no lease to renew."""
GRANT_SECONDS = 1.0
"""The longest time between two grants during the recovery."""
PINNED_SHARE = 0.75
"""The share of leases that are renewed through one node."""
FINAL_SECONDS = 25.0
"""How long the final reads wait for the last key to expire."""
FINAL_INTERVAL_SECONDS = 0.25
AGENT_ROOT = f"{ROOT}agent-"
AGENT_TTL_SECONDS = 86400


class Leases(WorkloadWithLongFaults):
    """A workload that attaches keys to leases. It checks that the keys exist while their lease is renewed,
    and are deleted together when it ends."""

    name = "leases"
    detects = ("early expiry",)
    needs_true_clocks = True
    profile = WorkloadProfile(
        follows_members=False,
        functions=("grant", "renew", "revoke", "read"),
        activity="grant leases with keys, keep them alive for a while, and read which keys exist",
    )

    def generator(self, test: Test) -> Source:
        agents = frozenset(range(len(test.nodes)) if _has_agent_leases(test) else ())
        return LeaseGenerator(len(test.nodes), grant_at=gen.nanoseconds(test.time_limit), agents=agents)

    def compute_long_fault_seconds(self, declared: Declarations, options: Options) -> float:
        return max(TTL_SECONDS) + 2.0  # an election, and then a whole TTL

    def final_generator(self, test: Test) -> Source:
        reads = gen.delay(FINAL_INTERVAL_SECONDS, ReadUntilEmptyGenerator())
        return gen.time_limit(FINAL_SECONDS, gen.each_thread(reads))

    def make_probe_operation(self) -> Operation:
        return Operation("read")

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        methods = "grant_lease", "put_leased", "renew_lease", "revoke_lease", "scan"
        return LeasesClient(await test.open_system_client(cluster, node, *methods))

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return OperationsRecover(["grant"]), WritesAreSeen(_list_accesses, after_heal=False)

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return LeasesChecker(grace=test.declared.recovery_seconds), *build_common_checkers(test)


class LeasesClient:
    """The client of the `leases` workload. It grants, renews and revokes leases, and reads their keys.

    The value of a `renew` or `revoke` operation is the lease's ID.
    """

    def __init__(self, client: Any) -> None:
        self._kv: KV = client
        self._leases: clients.Leases = client
        self._client = client
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        match operation.f:
            case "read":
                found: Any = await self._kv.scan(ROOT)
                if isinstance(found, list) and not all(str(key).startswith(ROOT) for key in found):
                    raise SetupError(
                        "the workload leases needs the keys: `scan` must map them to their values"
                    )
                return sorted(found)
            case "grant":
                return await self._grant_lease_with_keys(**operation.value)
            case "renew":
                await self._leases.renew_lease(operation.value)
            case "revoke":
                await self._leases.revoke_lease(operation.value)
            case _:
                raise ValueError(f"no such operation on leases: {operation.f}")
        return operation.value

    async def _grant_lease_with_keys(
        self, ttl: int, keys: Sequence[str], agent: bool = False
    ) -> dict[str, Any]:
        grant = self._client.grant_agent_lease if agent else self._leases.grant_lease
        lease, granted_ttl = await grant(ttl)
        try:
            for key in keys:
                await self._leases.put_leased(key, 1, lease)
        except Refused as error:
            raise Indeterminate(f"granted, but a key was not created: {error}") from error
        return {"id": lease, "ttl": granted_ttl} | ({"agent": True} if agent else {})


class HeldLease(msgspec.Struct, frozen=True):
    """A lease that the generator keeps alive. Times are in nanoseconds since the run began."""

    name: int
    id: str
    node: int | None
    """The number of the node through which it is renewed; None for any."""
    renew_at: int
    end_at: int
    is_revoked_at_end: bool


class LeaseGenerator(msgspec.Struct, frozen=True):
    """An endless generator of lease operations. A thread renews or revokes a lease if one is due, and
    otherwise grants a new lease or reads the keys."""

    nodes: int
    held: tuple[HeldLease, ...] = ()
    """The lease that was renewed last is at the end."""
    grants: int = 0
    grant_at: int | None = None
    """When the recovery's next grant is due. At a low rate, renewals would leave no room for one."""
    agents: frozenset[int] = frozenset()
    """The numbers of the nodes whose agents have yet to get their own lease."""

    def op(self, context: Context) -> Step:
        process, now, random = context.choose_free_process(), context.time, context.random
        if not isinstance(process, int):
            return PENDING
        held = [lease for lease in self.held if now < lease.end_at or lease.is_revoked_at_end]
        node, grants = self._get_node_index(context, process), self.grants
        due = next((one for one in held if one.renew_at <= now and one.node in (node, None)), None)
        must_grant = self.grant_at is not None and now >= self.grant_at
        grant_at = now + gen.nanoseconds(GRANT_SECONDS) if must_grant else self.grant_at
        if due is not None and not must_grant:
            held.remove(due)
            if now < due.end_at:
                held.append(replace(due, renew_at=now + gen.nanoseconds(RENEWAL_SECONDS)))
            operation = Operation("renew" if now < due.end_at else "revoke", due.id, due.name, process, now)
        elif node in self.agents and not must_grant:
            asked = {"ttl": AGENT_TTL_SECONDS, "keys": [f"{AGENT_ROOT}{grants}"], "agent": True}
            operation, grants = Operation("grant", asked, grants, process, now), grants + 1
        elif must_grant or (len(held) < LEASES_MAX and random.random() < GRANT_SHARE):
            keys = [f"{ROOT}{grants}{letter}" for letter in "abc"[: random.randint(1, 3)]]
            asked = {"ttl": random.choice(TTL_SECONDS), "keys": keys}
            operation, grants = Operation("grant", asked, grants, process, now), grants + 1
        else:
            operation = Operation("read", None, None, process, now)
        return operation, replace(self, held=tuple(held), grants=grants, grant_at=grant_at)

    def update(self, context: Context, event: Op) -> Generator:
        if event.type != "ok" or event.f != "grant":
            return self
        assert isinstance(event.key, int) and isinstance(event.process, int)
        random, node = context.random, self._get_node_index(context, event.process)
        if _is_agent_grant(event):
            return replace(self, agents=self.agents - {node})
        lease = HeldLease(
            name=event.key,
            id=event.value["id"],
            node=node if random.random() < PINNED_SHARE else None,
            renew_at=event.time,
            end_at=event.time + gen.nanoseconds(random.choice(LIFETIME_SECONDS)),
            is_revoked_at_end=random.random() < 0.5,
        )
        return replace(self, held=(*self.held, lease))

    def _get_node_index(self, context: Context, process: int) -> int:
        return process % context.concurrency % self.nodes


class ReadUntilEmptyGenerator(msgspec.Struct, frozen=True):
    """A generator that repeats reads until one of them finds no keys but those of the agents' leases."""

    is_done: bool = False

    def op(self, context: Context) -> Step:
        if self.is_done:
            return None
        process = context.choose_free_process()
        return PENDING if process is None else (Operation("read", None, None, process, context.time), self)

    def update(self, context: Context, event: Op) -> Generator:
        is_empty = event.type == "ok" and all(str(key).startswith(AGENT_ROOT) for key in event.value)
        return ReadUntilEmptyGenerator(is_done=True) if is_empty else self


def _has_agent_leases(test: Test) -> bool:
    return test.promise is not None and test.promise.model == "agent-sessions"


def _is_agent_grant(op: Op) -> bool:
    return isinstance(op.value, dict) and "agent" in op.value


def _list_accesses(op: Op) -> Iterator[Access]:
    if op.f == "grant" and not _is_agent_grant(op):
        yield "w", ROOT, [f"{ROOT}{op.key}a"]
    elif op.f == "read":
        yield "r", ROOT, op.value
