"""The leader duty that mirrors the gossip pool's members and their health into the catalog."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from splitbrain.impl.features.catalog.changes import Deregister, Register
from splitbrain.impl.features.catalog.rows import (
    MEMBER_CHECK,
    NODE_IDS,
    NODES,
    Node,
    get_check,
    get_service,
    is_equal_ignoring_raft_indexes,
)
from splitbrain.impl.features.feature import BATCH_SIZE, LeaderContext, apply_commands_in_batches
from splitbrain.impl.features.server_tags import parse_server_tags
from splitbrain.impl.gossip import Member
from splitbrain.impl.records import CRITICAL, PASSING, Check, Service
from splitbrain.impl.state import Command, Store

log = logging.getLogger("agent.leader")

# Consul's values, which the API returns as data.
MEMBER_CHECK_NAME = "Serf Health Status"
ALIVE_OUTPUT = "Agent alive and reachable"
FAILED_OUTPUT = "Agent not live or unreachable"

SERVERS = "consul"
"""The name of the service that is registered for every server."""

SEGMENT = "consul-network-segment"
"""A metadata key of every agent's node. Its value is always empty, because segments are not supported."""

SECOND_NS = 1_000_000_000
BATCH_DELAY_NS = SECOND_NS // 20
"""The delay for batching member changes, which come in bursts."""
ABSENT_NS = 120 * SECOND_NS
"""How long a node stays in the catalog while gossip does not know its member, which may not have joined
yet."""
ABSENT_IN_USE_NS = 72 * 3600 * SECOND_NS
"""The same for a node that is in use. It counts as failed, and gossip keeps a failed member so long."""
RECONCILE_INTERVAL_NS = 60 * SECOND_NS
"""The interval between full reconciliations of all members."""

NodeTest = Callable[[Store, str], bool]
NODE_IN_USE_HOOKS: list[NodeTest] = []
"""Hooks that return whether the removal of a node would end something that outlasts its failure."""


async def sync_catalog_with_gossip(
    leader: LeaderContext, in_use_hooks: Sequence[NodeTest] = NODE_IN_USE_HOOKS
) -> None:
    """Keep the catalog's nodes and `serfHealth` checks in line with the gossip pool."""
    known: dict[str, Member] = {}
    """The state of each member when the catalog was last found to match it."""
    absent_since_ns: dict[str, int] = {}
    look_at_all_ns = 0
    while True:
        now_ns = leader.clock.monotonic_ns()
        members = {member.name.lower(): member for member in leader.list_members()}
        if now_ns >= look_at_all_ns:
            look_at_all_ns = now_ns + RECONCILE_INTERVAL_NS
            absent_since_ns = _find_nodes_missing_from_gossip(leader.store, members, absent_since_ns, now_ns)
            unsure = list(members.items())
        else:
            unsure = [(name, member) for name, member in members.items() if known.get(name) != member]
        wanted: dict[str, Command[Any]] = {}
        for number, (name, member) in enumerate(unsure, 1):
            change = make_catalog_sync_command(leader.store, member)
            if change is None:
                known[name] = member
            else:
                known.pop(name, None)
                wanted[name] = change
            if number % BATCH_SIZE == 0:
                await asyncio.sleep(0)  # yield to the event loop
        gone = [name for name in known if name not in members]
        for name, since_ns in absent_since_ns.items():
            if name in members or now_ns - since_ns < ABSENT_NS:
                continue
            # A restarted server's gossip lacks the failed members, so an absence is no proof of a leave.
            is_in_use = any(hook(leader.store, name) for hook in in_use_hooks)
            if not is_in_use or now_ns - since_ns >= ABSENT_IN_USE_NS:
                gone.append(name)
            elif change := _make_failure_command(leader.store, name):
                wanted[name] = change
        for name in gone:
            known.pop(name, None)
            absent_since_ns.pop(name, None)
            node = leader.store[NODES].get(name)
            wanted[name] = Deregister(name, only_id="" if node is None else node.id)
        failures = await apply_commands_in_batches(leader, list(wanted.values()))
        for name, failure in zip(wanted, failures, strict=True):
            if isinstance(failure, str) and failure:
                log.warning("member %s is not registered: %s", name, failure)
                # Skip it until it changes, or until the next full pass.
                if name in members:
                    known[name] = members[name]
                absent_since_ns.pop(name, None)
        # A change may need a follow-up, which the next pass makes.
        await leader.wait_for_member_change(BATCH_DELAY_NS if wanted else RECONCILE_INTERVAL_NS)
        await leader.clock.sleep(BATCH_DELAY_NS)


def _find_nodes_missing_from_gossip(
    store: Store, members: Mapping[str, Member], before_ns: Mapping[str, int], now_ns: int
) -> dict[str, int]:
    """Find the agents that are in the catalog but not among the gossip `members`.

    Return a map from each such agent's lowercase node name to the time when it was first found missing.
    `before_ns` is the map that the previous call returned; an agent that is not in it gets `now_ns`. The
    caller needs the times because an absence may be brief: after a restart of all servers, gossip knows no
    client agents for a while.
    """
    nodes = [node.name for node in store[NODES] if node.name.lower() not in members]
    return {
        name.lower(): before_ns.get(name.lower(), now_ns)
        for name in nodes
        if get_check(store, name, MEMBER_CHECK) is not None
    }


def make_catalog_sync_command(store: Store, member: Member) -> Command[Any] | None:
    """Return the command that updates the catalog to match a gossip member's status, or None if the catalog
    is up to date."""
    node = store[NODES].get(member.name.lower())
    if member.status == "left":
        return None if node is None else Deregister(member.name, only_id=node.id)
    if member.status == "failed":
        return _make_failure_command(store, member.name)
    if node is not None and node.id and node.id != member.tags.get("id"):
        # A new node id means a wiped disk: a different node has taken the name.
        return Deregister(member.name, only_id=node.id)
    if node is not None and not node.id and (former := store[NODE_IDS].get(member.tags.get("id", ""))):
        # A client has registered the new name of a renamed agent. Once that row is healthy, the catalog
        # refuses the rename, but it accepts an id that is not in use.
        return Deregister(former.name, only_id=member.tags["id"])
    change = _make_member_registration(node, member)
    return None if _is_already_in_catalog(store, change) else change


def _make_failure_command(store: Store, name: str) -> Register | None:
    """Return the command that makes a node's `serfHealth` critical, or None if there is nothing to change."""
    node = store[NODES].get(name.lower())
    if node is None:
        return None
    failed = Check(node.name, MEMBER_CHECK, MEMBER_CHECK_NAME, CRITICAL, "", FAILED_OUTPUT)
    change = Register(node, checks=(failed,), skip_node_update=True)
    return None if _is_already_in_catalog(store, change) else change


def make_agent_node(address: str, name: str, id_: str, meta: dict[str, str]) -> Node:
    """Return the catalog row of an agent's node.

    Both the agent and the leader register the node. Both use this function, so that their rows are equal.
    """
    tagged = dict.fromkeys(("lan", "lan_ipv4", "wan", "wan_ipv4"), address)
    return Node(name, id_, address, tagged, {SEGMENT: "", **meta})


def _make_member_registration(node: Node | None, member: Member) -> Register:
    """Return the command that registers a live gossip member in the catalog.

    `node` is the member's current catalog row, if it has one. The metadata in that row is preserved.
    """
    meta = {} if node is None else node.meta
    new = make_agent_node(member.address[0], member.name, member.tags.get("id", ""), meta)
    alive = Check(member.name, MEMBER_CHECK, MEMBER_CHECK_NAME, PASSING, "", ALIVE_OUTPUT)
    services: tuple[Service, ...] = ()
    server = parse_server_tags(member, member.tags.get("dc", ""))
    if server is not None:
        meta = {"raft_version": member.tags.get("raft_vsn", ""), "version": member.tags.get("build", "")}
        services = (Service(member.name, SERVERS, SERVERS, port=server.address[1], meta=meta),)
    # Update the node only if it moved, so that a concurrent sync by its agent is not overwritten.
    moved = node is not None and (node.address, node.id) != (new.address, new.id)
    return Register(new, services, (alive,), skip_node_update=not moved)


def _is_already_in_catalog(store: Store, change: Register) -> bool:
    """Return whether the catalog already has everything in `change`."""
    node = store[NODES].get(change.node.name.lower())
    if node is None or (
        not change.skip_node_update and not is_equal_ignoring_raft_indexes(node, change.node)
    ):
        return False
    return all(
        is_equal_ignoring_raft_indexes(get_service(store, one.node, one.id), one) for one in change.services
    ) and all(
        is_equal_ignoring_raft_indexes(get_check(store, one.node, one.id), one) for one in change.checks
    )
