"""The maintenance of a Consul or proconsul cluster, as a careful operator performs it.

No action here may break a promise, whatever other faults overlap with it. Restoring a snapshot would, so only
the `snapshot` workload does that.
"""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import Any

import msgspec

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.consul_api.features import (
    GOSSIP_PORT,
    MANAGEMENT_TOKEN,
    RECOVERY_TOKEN,
    WAN_PORT,
    format_gossip_key,
)
from splitbrain.harness.systems.consul_api.http import call_agent
from splitbrain.harness.systems.support.http import HttpResponse
from splitbrain.harness.worlds import Cluster

SETTLE_SECONDS = 10.0
"""The least time between removing a server and wiping one. A leader counts a wiped server as alive for a
while, and would let a removal leave a configuration whose quorum needs it."""

_ROTATION_ATTEMPTS = 3

_ALIVE, _FAILED = 1, 4
"""Serf's statuses of a live and a failed member."""

_Call = Callable[..., Awaitable[HttpResponse]]


class KeyRotation:
    """The rotation of a cluster's gossip key: install the next key, use it, and remove the previous one.

    The API reports success once the members that a server sees alive have confirmed, and a member that missed
    a step would be locked out by the next. So each step waits until pings show its effect on every node. An
    interrupted rotation continues at the next call.
    """

    def __init__(self) -> None:
        self.key = 0
        """The number of the newest key that every node has installed."""
        self.is_switching = False
        """Whether a node may still encrypt with the previous key."""
        self.restarts = 0
        """How often a node was started or wiped. Pings prove nothing if this changes meanwhile."""
        self._oldest = 0
        self._lock = asyncio.Lock()

    async def rotate(self, cluster: Cluster, options: Options, node: str) -> int:
        """Rotate the key through the API of `node`, and return the number of the removed key."""
        if self._lock.locked():
            raise Refused("another rotation is in progress")
        async with self._lock:
            if self._oldest == self.key:
                await self._change_keyrings(cluster, options, node, "POST", self.key + 1)
                await self._ping_all(cluster, options, self.key + 1)
                self.key, self.is_switching = self.key + 1, True
            if self.is_switching:
                await self._change_keyrings(cluster, options, node, "PUT", self.key)
                if await self._ping_all(cluster, options, self.key) != {self.key}:
                    raise Indeterminate("not every node uses the new key yet")
                self.is_switching = False
            await self._change_keyrings(cluster, options, node, "DELETE", self._oldest)
            self._oldest = self.key
            return self.key - 1

    async def _change_keyrings(
        self, cluster: Cluster, options: Options, node: str, method: str, key: int
    ) -> None:
        body = {"Key": format_gossip_key(key)}
        await call_agent(cluster, options, node, method, f"/v1/operator/keyring?relay-factor={key % 3}", body)

    async def _ping_all(self, cluster: Cluster, options: Options, key: int) -> set[int | None]:
        """Return the primary keys of all members of all pools. Raises unless each of them accepts `key`."""
        from splitbrain.harness.systems.consul_api.probes import ping_gossip  # slow to import

        members = [(node, GOSSIP_PORT) for node in options.nodes]
        for home in options.split_by_datacenter() if options.datacenters > 1 else ():
            members += [(node, WAN_PORT) for node in home.nodes[: home.servers]]
        restarts, primaries = self.restarts, set()
        async with asyncio.timeout(2):
            for node, port in members:
                is_accepted, primary = await ping_gossip(cluster, node, key, (key - 1, key), port)
                if not is_accepted or restarts != self.restarts:
                    raise Indeterminate(f"{node} may lack the new key")
                primaries.add(primary)
        return primaries


class Operator:
    """The maintenance operations that use only the API, with the state that keeps them safe."""

    def __init__(self) -> None:
        self.rotation = KeyRotation()
        self._counts = Counter[str]()
        self._forced_out: set[str] = set()
        """The addresses of the members that were ever forced to leave."""
        self._wiped_at = self._removed_at = -math.inf

    def record_wipe(self) -> None:
        self._wiped_at = asyncio.get_running_loop().time()
        self.rotation.restarts += 1

    def is_wipe_safe(self) -> bool:
        """Return whether a server may be replaced now. A new server has only one gossip key."""
        is_settled = asyncio.get_running_loop().time() > self._removed_at + SETTLE_SECONDS
        return is_settled and not self.rotation.is_switching

    def is_removal_safe(self) -> bool:
        """Return whether a server may be removed now. The quorum of the rest must not need a wiped one."""
        return asyncio.get_running_loop().time() >= self._wiped_at + SETTLE_SECONDS

    async def perform(self, cluster: Cluster, options: Options, node: str, operation: str) -> None:
        """Perform an operation through `node`. Raises `Refused`, `Indeterminate` or TimeoutError."""
        try:
            await self._perform(cluster, options, node, operation)
        except Refused as error:
            if error.status != HTTPStatus.TOO_MANY_REQUESTS:
                raise
            # The `configuration` workload sets such a limit. Without a status, the operation has not failed.
            raise Refused("a rate limit is in force") from error

    async def _perform(self, cluster: Cluster, options: Options, node: str, operation: str) -> None:
        call = partial(call_agent, cluster, options, node)
        self._counts[operation] += 1
        count = self._counts[operation]
        match operation:
            case "snapshot":  # with `stale`, a follower saves its own state
                await call("GET", "/v1/snapshot?stale" if count % 2 else "/v1/snapshot")
            case "key-rotation":
                await self._rotate_key(cluster, options, node)
            case "agent-token":  # without a token of its own, the agent uses the default token
                token = {"Token": "" if count % 2 else MANAGEMENT_TOKEN}
                await call("PUT", "/v1/agent/token/agent", token, token=RECOVERY_TOKEN)
            case "autopilot":
                await _reconfigure_autopilot(call, count)
            case "remove-peer" | "force-leave" | "prune":
                await self._remove_failed_member(call, operation, count)
            case "transfer-leader":
                await _transfer_leadership(call, count)
            case "join":
                await _join_member(partial(call, token=RECOVERY_TOKEN), count)
            case _:
                raise ValueError(f"no maintenance operation {operation!r}")

    async def _rotate_key(self, cluster: Cluster, options: Options, node: str) -> None:
        """Rotate the key, and retry after an error response, since gossip may miss a healthy member."""
        for retries_left in reversed(range(_ROTATION_ATTEMPTS)):
            try:
                await self.rotation.rotate(cluster, options, node)
                return
            except Indeterminate as error:
                if error.status is None or not retries_left:
                    raise

    async def _remove_failed_member(self, call: _Call, operation: str, count: int) -> None:
        """Remove a member that the agent sees as failed. It is added again when it returns."""
        for _ in range(20):  # another fault's victim needs some time to be noticed
            members = await _fetch_json(partial(call, token=RECOVERY_TOKEN), "/v1/agent/members")
            if failed := [one for one in members if one["Status"] == _FAILED]:
                break
            await asyncio.sleep(0.25)
        else:
            raise Refused("no member has failed")
        member, now = failed[count % len(failed)], asyncio.get_running_loop().time()
        if not self.is_removal_safe():
            raise Refused("a node has just been replaced")
        if operation != "remove-peer":
            # No agent reconnects to such a member. Unless one is spared, a partition may become permanent.
            if {one["Addr"] for one in members} <= {*self._forced_out, member["Addr"]}:
                raise Refused("every other member has been forced to leave")
            self._forced_out.add(member["Addr"])
        self._removed_at = now
        if operation == "force-leave":
            await call("PUT", f"/v1/agent/force-leave/{member['Name']}")
        elif operation == "prune":
            await call("PUT", f"/v1/agent/force-leave/{member['Name']}?prune")
        else:
            await call("DELETE", f"/v1/operator/raft/peer?id={member['Tags']['id']}")


async def _fetch_json(call: _Call, path: str) -> Any:
    return msgspec.json.decode((await call("GET", path)).body)


async def _transfer_leadership(call: _Call, count: int) -> None:
    """Offer the leadership to a server, preferably to one that lags because it is down or cut off."""
    servers = (await _fetch_json(call, "/v1/operator/raft/configuration?stale"))["Servers"]
    if not (followers := [one for one in servers if one["Voter"] and not one["Leader"]]):
        raise Refused("there is no other voter")
    # Consul does not report `Alive`, and its older releases lack `LastIndex` too.
    slowest = min(followers, key=lambda one: (one.get("Alive", True), one.get("LastIndex", 0)))
    target = slowest if count % 3 else followers[count // 3 % len(followers)]
    try:
        await call("POST", f"/v1/operator/raft/transfer-leader?id={target['ID']}")
    except Indeterminate as error:
        if error.status != 500:  # the response if the server has not taken over
            raise


async def _join_member(call: _Call, count: int) -> None:
    """Join a member of each pool once more, preferably one that has failed or left."""
    for pool in ("", "?wan=1"):
        members = await _fetch_json(call, f"/v1/agent/members{pool}")
        if candidates := [one for one in members if one["Status"] != _ALIVE] or members:
            member = candidates[count % len(candidates)]
            with suppress(Indeterminate):  # it is unreachable
                await call("PUT", f"/v1/agent/join/{member['Addr']}:{member['Port']}{pool}")


async def _reconfigure_autopilot(call: _Call, count: int) -> None:
    """Change autopilot's thresholds by compare-and-set, and read its view of the servers."""
    path = "/v1/operator/autopilot/configuration"
    current = await _fetch_json(call, path)
    changes = {
        "MaxTrailingLogs": (250, 50)[count % 2],
        "ServerStabilizationTime": ("1s", "100ms", "0s")[count % 3],
    }
    if (await call("PUT", f"{path}?cas={current['ModifyIndex']}", current | changes)).text() != "true":
        raise Refused("the configuration has changed meanwhile")
    with suppress(Refused):  # 429: a server is unhealthy
        await call("GET", "/v1/operator/autopilot/state")
        await call("GET", "/v1/operator/autopilot/health")
