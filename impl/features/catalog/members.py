"""What the leader registers by itself: the members of the gossip pool, as they are."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from typing import Any

from splitbrain.impl.features.catalog.changes import Deregister, Register
from splitbrain.impl.features.catalog.rows import MEMBER_CHECK, NODES, Node, check, same, service
from splitbrain.impl.features.feature import AT_A_TIME, Leader, apply_all
from splitbrain.impl.features.server_tags import server_info
from splitbrain.impl.gossip import Member
from splitbrain.impl.records import CRITICAL, PASSING, Check, Service
from splitbrain.impl.state import Command, Store

log = logging.getLogger("agent.leader")

MEMBER_CHECK_NAME = "Serf Health Status"
ALIVE_OUTPUT = "Agent alive and reachable"
FAILED_OUTPUT = "Agent not live or unreachable"

SERVERS = "consul"
"""The service that all servers are."""

SEGMENT = "consul-network-segment"
"""What every agent has in its node's meta. There are no segments: it is always empty."""

SECOND_NS = 1_000_000_000
GATHER_NS = SECOND_NS // 20
"""Changes of members come in swarms."""
ABSENT_NS = 120 * SECOND_NS
"""A node whose member a new leader has never seen stays for so long: it may not have joined yet."""
LOOK_AGAIN_NS = 60 * SECOND_NS
"""The leader looks at all members so often, whether or not gossip has told of a change."""


async def register_members(leader: Leader) -> None:
    """What gossip says of the members is what the catalog says of their nodes."""
    known: dict[str, Member] = {}
    """As they were when the catalog was found to be right about them."""
    absent_since_ns: dict[str, int] = {}
    look_at_all_ns = 0
    while True:
        now_ns = leader.clock.monotonic_ns()
        members = {member.name.lower(): member for member in leader.members()}
        if now_ns >= look_at_all_ns:
            look_at_all_ns = now_ns + LOOK_AGAIN_NS
            absent_since_ns = _absent(leader.store, members, absent_since_ns, now_ns)
            unsure = list(members.items())
        else:
            unsure = [(name, member) for name, member in members.items() if known.get(name) != member]
        wanted: dict[str, Command[Any]] = {}
        for number, (name, member) in enumerate(unsure, 1):
            change = difference(leader.store, member)
            if change is None:
                known[name] = member
            else:
                known.pop(name, None)
                wanted[name] = change
            if number % AT_A_TIME == 0:
                await asyncio.sleep(0)  # others have their turn
        gone = [name for name in known if name not in members]
        gone += [name for name, since_ns in absent_since_ns.items() if now_ns - since_ns >= ABSENT_NS]
        for name in gone:
            known.pop(name, None)
            absent_since_ns.pop(name, None)
            node = leader.store[NODES].get(name)
            wanted[name] = Deregister(name, only_id="" if node is None else node.id)
        failures = await apply_all(leader, list(wanted.values()))
        for name, failure in zip(wanted, failures, strict=True):
            if isinstance(failure, str) and failure:
                log.warning("member %s is not registered: %s", name, failure)
                known[name] = members[name]  # until it changes, or until all are looked at
        # What depends on a change is done at the next look.
        await leader.members_change(GATHER_NS if wanted else LOOK_AGAIN_NS)
        await leader.clock.sleep(GATHER_NS)


def _absent(
    store: Store, members: Mapping[str, Member], before_ns: Mapping[str, int], now_ns: int
) -> dict[str, int]:
    """Nodes that were members, and that gossip does not know, each with the time since when. After all
    servers were restarted it knows nobody else for a while."""
    nodes = [node.name for node in store[NODES] if node.name.lower() not in members]
    return {
        name.lower(): before_ns.get(name.lower(), now_ns)
        for name in nodes
        if check(store, name, MEMBER_CHECK) is not None
    }


def difference(store: Store, member: Member) -> Command[Any] | None:
    """What makes the catalog right about the member."""
    node = store[NODES].get(member.name.lower())
    if member.status == "left":
        return None if node is None else Deregister(member.name, only_id=node.id)
    if member.status == "failed":
        if node is None:
            return None
        failed = Check(member.name, MEMBER_CHECK, MEMBER_CHECK_NAME, CRITICAL, "", FAILED_OUTPUT)
        change = Register(node, checks=(failed,), skip_node_update=True)
    elif node is not None and node.id and node.id != member.tags.get("id"):
        return Deregister(member.name, only_id=node.id)  # it has lost its disk: another one has its name
    else:
        change = _registration(node, member)
    return None if _is_registered(store, change) else change


def own_node(address: str, name: str, id_: str, meta: dict[str, str]) -> Node:
    """Of an agent, as it says itself and as the leader takes it to be until then."""
    tagged = dict.fromkeys(("lan", "lan_ipv4", "wan", "wan_ipv4"), address)
    return Node(name, id_, address, tagged, {SEGMENT: "", **meta})


def _registration(node: Node | None, member: Member) -> Register:
    """Of a member that lives; what its agent has said of the node stays."""
    meta = {} if node is None else node.meta
    new = own_node(member.address[0], member.name, member.tags.get("id", ""), meta)
    alive = Check(member.name, MEMBER_CHECK, MEMBER_CHECK_NAME, PASSING, "", ALIVE_OUTPUT)
    services: tuple[Service, ...] = ()
    server = server_info(member, member.tags.get("dc", ""))
    if server is not None:
        meta = {"raft_version": member.tags.get("raft_vsn", ""), "version": member.tags.get("build", "")}
        services = (Service(member.name, SERVERS, SERVERS, port=server.address[1], meta=meta),)
    # What its agent has registered meanwhile stays, too.
    moved = node is not None and (node.address, node.id) != (new.address, new.id)
    return Register(new, services, (alive,), skip_node_update=not moved)


def _is_registered(store: Store, change: Register) -> bool:
    """Whether it would change nothing."""
    node = store[NODES].get(change.node.name.lower())
    if node is None or (not change.skip_node_update and not same(node, change.node)):
        return False
    return all(same(service(store, one.node, one.id), one) for one in change.services) and all(
        same(check(store, one.node, one.id), one) for one in change.checks
    )
