"""Access control under load: clients change users, roles and permissions, while users read and write.

A tenant has two users, two roles and a key prefix of its own. A change with an unknown outcome makes later
accesses ambiguous, so its tenant is not changed again, and a new tenant takes its place. A tenant also
retires when one of its users or roles is deleted. Retired tenants are still accessed, which shows whether
their permissions survive restarts and snapshots.

`checkers.permissions` describes the operations. `create` sets up a tenant, and `ping` reads as administrator.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.evidence.requirement import Observed, Requirement
from splitbrain.checkers.permissions import Permissions as PermissionsChecker
from splitbrain.harness import generator as gen
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Source, Step
from splitbrain.harness.history import Op
from splitbrain.harness.run_view import RunView
from splitbrain.harness.systems import clients
from splitbrain.harness.systems.clients import KV, Indeterminate, Refused
from splitbrain.harness.test import Checker, Client, Test, Workload
from splitbrain.harness.workload_profile import WorkloadProfile
from splitbrain.harness.worlds import Cluster, ClusterOfExistingNodes, SetupError
from splitbrain.workloads._checkers import build_common_checkers

ACTIVE_TENANTS = 2
CHANGE_SHARE = 0.25
CHANGES = {"assign": 0.25, "permit": 0.6, "remove": 0.15}
DELETION_SHARE = 0.1
"""The share of removals that delete a user or a role, and do not just part the two."""
CREATE_SECONDS = 0.25
"""The least time between two attempts to create a tenant."""
PARTS = ("a/", "b/")
"""The prefixes within a tenant's own. A permission is for one of them, or for the tenant's whole prefix."""


class Permissions(Workload):
    """A workload that changes users, roles and permissions, and checks that every node allows exactly the
    accesses that they permit."""

    name = "permissions"
    removes_data = True
    profile = WorkloadProfile(
        functions=("create", "assign", "permit", "remove", "access", "ping"),
        activity="change users, roles and permissions, while those users read and write",
    )

    def generator(self, test: Test) -> Source:
        return PermissionGenerator()

    def final_generator(self, test: Test) -> Source:
        return gen.each_thread(gen.until_ok(gen.repeat(self.make_probe_operation())))

    def make_probe_operation(self) -> Operation:
        return Operation("ping")

    def get_seconds_to_run_after_heal(self, test: Test) -> float:
        return 1.5  # the accesses after the last restart are the final check

    async def open(self, test: Test, cluster: Cluster, node: str) -> Client:
        if isinstance(cluster, ClusterOfExistingNodes):
            raise SetupError(
                "the workload permissions turns on access control, which would lock out your own clients: "
                "run it on nodes that splitbrain starts"
            )
        methods = "enable_access_control", "add_user", "remove_user", "add_role", "remove_role"
        client = await test.open_system_client(
            cluster, node, *methods, "assign_role", "set_permission", "try_access", "read"
        )
        return PermissionsClient(client)

    def list_requirements(self, test: RunView) -> Sequence[Requirement]:
        return (
            OperationsRecover(["change"], lambda op: "change" if op.f in ("create", *CHANGES) else op.f),
            Observed("an access was allowed", lambda op: op.f == "access" and bool(op.value)),
            Observed("an access was denied", lambda op: op.f == "access" and not op.value),
        )

    def checkers(self, test: RunView) -> Sequence[Checker]:
        return PermissionsChecker(), *build_common_checkers(test)


class PermissionsClient:
    """The client of the `permissions` workload. It executes each operation by calling the system's client."""

    def __init__(self, client: Any) -> None:
        self._kv: KV = client
        self._client: clients.Permissions = client
        self.close = client.close

    async def invoke(self, operation: Operation) -> Any:
        client, value = self._client, operation.value
        match operation.f:
            case "access":
                return await client.try_access(value["user"], str(operation.key), value["mode"])
            case "assign":
                await client.assign_role(value["user"], value["role"], True)
            case "permit":
                await client.set_permission(value["role"], value["prefix"], value["modes"])
            case "remove" if len(value) == 2:
                await client.assign_role(value["user"], value["role"], False)
            case "remove" if "user" in value:
                await client.remove_user(value["user"])
            case "remove":
                await client.remove_role(value["role"])
            case "create":
                await self._create_tenant(
                    value["users"], value["roles"], enable_access_control=value["enable"]
                )
            case "ping":
                await self._kv.read("ping")
            case _:
                raise ValueError(f"no such operation on permissions: {operation.f}")
        return value

    async def _create_tenant(
        self, users: Sequence[str], roles: Sequence[str], *, enable_access_control: bool
    ) -> None:
        try:
            if enable_access_control:
                await self._client.enable_access_control()
            for user in users:
                await self._client.add_user(user)
            for role in roles:
                await self._client.add_role(role)
        except Refused as error:
            raise Indeterminate(f"the tenant may exist in part: {error}") from error


class PermissionGenerator(msgspec.Struct, frozen=True):
    """An endless generator that creates tenants, changes their permissions, and tries to read and write keys
    as their users.

    A tenant is a numbered group of users and roles with its own key prefix. An operation that changes a
    tenant has the tenant's number as its `key`.
    """

    tenants: tuple[int, ...] = ()
    """All that were created."""
    active: tuple[int, ...] = ()
    attempts: int = 0
    """How many tenants it has tried to create."""
    create_at: int = 0
    """The earliest time of the next attempt, in nanoseconds since the run began."""

    def op(self, context: Context) -> Step:
        process, random, following = context.choose_free_process(), context.random, self
        if not isinstance(process, int):
            return PENDING
        if len(self.active) < ACTIVE_TENANTS and context.time >= self.create_at:
            names = {"users": _list_user_names(self.attempts), "roles": _list_role_names(self.attempts)}
            operation = Operation("create", {**names, "enable": not self.tenants}, self.attempts)
            create_at = context.time + gen.nanoseconds(CREATE_SECONDS)
            following = replace(self, attempts=self.attempts + 1, create_at=create_at)
        elif not self.tenants:
            return PENDING
        elif self.active and random.random() < CHANGE_SHARE:
            operation = _draw_permission_change(random, random.choice(self.active))
            if operation.f == "remove" and len(operation.value) == 1:
                following = self._copy_with_tenant_deactivated(operation.key)
        else:
            tenant = random.choice(self.active if self.active and random.random() < 0.6 else self.tenants)
            request = {"user": random.choice(_list_user_names(tenant)), "mode": random.choice("rw")}
            operation = Operation("access", request, f"tenant{tenant}/{random.choice(PARTS)}key")
        return Operation(operation.f, operation.value, operation.key, process, context.time), following

    def update(self, context: Context, event: Op) -> Generator:
        if event.type == "ok" and event.f == "create" and isinstance(event.key, int):
            return replace(self, tenants=(*self.tenants, event.key), active=(*self.active, event.key))
        return (
            self._copy_with_tenant_deactivated(event.key)
            if event.type == "info" and event.f in CHANGES
            else self
        )

    def _copy_with_tenant_deactivated(self, tenant: object) -> PermissionGenerator:
        return replace(self, active=tuple(one for one in self.active if one != tenant))


def _draw_permission_change(random: Random, tenant: int) -> Operation:
    user, role = random.choice(_list_user_names(tenant)), random.choice(_list_role_names(tenant))
    (f,) = random.choices(list(CHANGES), list(CHANGES.values()))
    if f == "permit":
        prefix = f"tenant{tenant}/{random.choice(('', *PARTS))}"
        modes = random.choice(("r", "w", "rw", "", ""))
        return Operation(f, {"role": role, "prefix": prefix, "modes": modes}, tenant)
    if f == "remove" and random.random() < DELETION_SHARE:
        return Operation(f, random.choice(({"user": user}, {"role": role})), tenant)
    return Operation(f, {"user": user, "role": role}, tenant)


def _list_user_names(tenant: int) -> list[str]:
    return [f"user{tenant}a", f"user{tenant}b"]


def _list_role_names(tenant: int) -> list[str]:
    return [f"role{tenant}a", f"role{tenant}b"]
