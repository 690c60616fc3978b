"""Servers come and go, are replaced, renamed, moved and cloned: the cluster stays one, and keeps its
quorum."""

from __future__ import annotations

import asyncio
import socket
from collections import Counter
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.impl.features.cluster import AutopilotConfig, ConfigureAutopilot
from splitbrain.impl.features.operator import (
    AutopilotServerHealth,
    ListPeers,
    RaftPeer,
    RemovePeer,
    TransferLeader,
    compute_failure_tolerance,
)
from splitbrain.impl.gossip import serf_messages, wire
from splitbrain.impl.raft import Raft, Role
from splitbrain.impl.requests import RequestFailed
from splitbrain.impl.server import membership

pytestmark = pytest.mark.anyio


async def test_a_new_server_votes_once_it_has_caught_up_and_not_before(cluster: Any, eventually: Any) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        for number in range(50):
            await leader.write(f"key{number}", bytes(1000))
        seen: list[tuple[str, int]] = []

        def note(core: Raft) -> None:
            server = core.configuration.get(late.config.node_id)
            if server is not None and core.role is Role.LEADER:
                seen.append(("votes" if server.voter else "learns", core.progress[server.id].match_index))

        for node in c.servers:  # whichever of them leads: on a busy machine that may change
            node.agent._driver.observers.configuration.append(partial(note, node.agent.raft))
        late = c.add_node("s4", server=True, bootstrap_expect=0)
        await late.start()
        await eventually(lambda: seen and seen[-1][0] == "votes", "it votes")
        assert [what for what, _ in seen] == ["learns", "votes"]
        assert seen[1][1] > 50


async def test_a_server_that_nobody_can_reach_is_no_member(cluster: Any, eventually: Any) -> None:
    """One datagram that announced four of them has ended a cluster for good."""
    async with cluster(3) as c:
        leader = await c.leader()
        tags = leader.agent.get_local_member().tags
        news = [
            wire.encode(
                wire.Alive(
                    1,
                    f"f{number}",
                    bytes([127, 0, 99, number]),
                    8301,
                    serf_messages.encode_tags({**tags, "id": f"f{number}"}),
                    (1, 5, 2, 2, 5, 5),
                )
            )
            for number in range(1, 5)
        ]
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as datagrams:
            datagrams.sendto(wire.encode_packet(news, False), (leader.host, 8301))
        await eventually(lambda: len(leader.statuses()) == 7, "they are announced")
        await asyncio.sleep(1)
        assert len(leader.agent.raft.configuration.servers) == 3
        assert await leader.put("key", b"value")


async def test_a_dead_server_is_forgotten_once_it_has_been_replaced(cluster: Any, eventually: Any) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        dead = c.followers[0]
        await dead.stop()
        await eventually(lambda: leader.statuses()[dead.name] == "failed", "it has failed")
        await asyncio.sleep(0.5)
        assert dead.config.node_id in leader.voters, "it may come back"
        late = c.add_node("s4", server=True, bootstrap_expect=0, join=(1, 2, 3))
        await late.start()
        await eventually(
            lambda: (
                leader.voters == {node.config.node_id for node in c.servers if node is not dead}
                and len(leader.agent.raft.configuration.servers) == 3
            ),
            "three live ones vote",
            timeout=30,
        )


async def test_a_server_that_the_operator_has_enough_of_is_taken_out(cluster: Any, eventually: Any) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        dead = c.followers[0]
        await dead.stop()
        await eventually(lambda: leader.statuses()[dead.name] == "failed", "it has failed")
        leader.agent.force_leave(dead.name, prune=True)
        await eventually(lambda: dead.config.node_id not in leader.voters, "it is out")
        await dead.start()
        await eventually(lambda: len(leader.voters) == 3, "it is back")
        await dead.stop()
        await eventually(lambda: leader.statuses()[dead.name] == "failed", "it has failed again")
        await asyncio.sleep(0.5)
        assert len(leader.voters) == 3, "that was another time"


async def test_a_server_with_another_name_and_address_is_the_same_voter(
    cluster: Any, eventually: Any
) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        moved = c.followers[0]
        await moved.stop()
        await leader.put("key", b"value")
        moved.name = "aa"
        moved.config = replace(moved.config, node_name="aa")
        moved.move(moved.host.rpartition(".")[0] + ".99")
        await moved.start()
        await eventually(lambda: moved.has_applied(leader), "it follows")

        def known() -> str:
            address = leader.agent.raft.configuration.get(moved.config.node_id).address
            assert isinstance(address, str)
            return address

        await eventually(lambda: known() == f"{moved.host}:8300", "the configuration has its new address")
        assert len(leader.agent.raft.configuration.servers) == 3


async def test_a_clone_is_refused_and_both_sides_say_why(cluster: Any, caplog: Any) -> None:
    """As of a disk image with a node id on it."""
    async with cluster(3) as c:
        leader = await c.leader()
        original = c.followers[0]
        clone = c.add_node("clone", server=True, bootstrap_expect=0, join=())
        clone.config = replace(clone.config, node_id=original.config.node_id)
        await clone.start()
        with pytest.raises(RequestFailed, match=f"claims the node ID '{original.config.node_id}'"):
            await clone.agent.join([leader.host])
        assert "clone" not in leader.statuses()
        assert sum("claims the node ID" in record.getMessage() for record in caplog.records) >= 1
        assert leader.agent.raft.configuration.get(original.config.node_id).address == f"{original.host}:8300"


async def test_another_datacenter_and_another_product_are_refused(cluster: Any) -> None:
    async with cluster(1) as c:
        server = await c.leader()
        far = c.add_node("far", server=False, datacenter="dc2", join=())
        await far.start()
        with pytest.raises(RequestFailed, match="belongs to another datacenter"):
            await far.agent.join([server.host])
        assert list(server.statuses()) == ["s1"]


async def test_two_clusters_that_meet_stay_two_and_say_so_once(
    cluster: Any, eventually: Any, caplog: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each question of the other leader was an error in the log, up to five a second."""
    monkeypatch.setattr(membership, "RECHECK_INTERVAL_NS", 10_000_000)
    asked: Counter[str] = Counter()
    execute = membership.IdentifyServer.execute

    async def counting(inquiry: membership.IdentifyServer, server: Any) -> Any:
        asked[server.get_identity().id] += 1
        return await execute(inquiry, server)

    monkeypatch.setattr(membership.IdentifyServer, "execute", counting)
    async with cluster(0) as c:
        one, other = (c.add_node(name, server=True, bootstrap_expect=1, join=()) for name in ("s1", "s2"))
        await c.start()
        for node in (one, other):
            await eventually(lambda node=node: node.leads, "it leads")
            await node.put("whose", node.name.encode())
            # The leader proposes the id beside that write. Without it, a question names no cluster.
            await eventually(lambda node=node: node.agent._router.get_identity().cluster, "it has an id")
        await one.agent.join([other.host])
        await eventually(lambda: len(asked) == 2 and min(asked.values()) > 3, "both leaders ask again")
        assert caplog.text.count("not added: it belongs to another cluster") == 2
        assert caplog.text.count("tried to add this server") == 2
        assert [await node.get("whose") for node in (one, other)] == [b"s1", b"s2"]
        assert all(len(node.voters) == 1 for node in (one, other))


# --- The operator


async def test_the_operator_removes_the_dead_and_nobody_whom_the_quorum_needs(
    cluster: Any, eventually: Any
) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        asked, dead = c.followers
        peers = (await asked.agent.send_request(ListPeers())).result
        assert {(peer.node, peer.leader, peer.voter) for peer in peers} == {
            (node.name, node is leader, True) for node in c.servers
        }
        for peer, why in (
            (leader.config.node_id, "is the leader: run transfer-leader"),
            (asked.config.node_id, "is alive, and would be added again"),
            ("nobody", "is not found"),
        ):
            with pytest.raises(RequestFailed, match=why):
                await asked.agent.send_request(RemovePeer(peer))
        await dead.stop()
        await eventually(lambda: leader.statuses()[dead.name] == "failed", "it has failed")
        await asyncio.sleep(2)
        assert (await asked.agent.send_request(RemovePeer(f"{dead.host}:8300"))).result
        core = leader.agent.raft
        assert core.configuration_at(core.commit_index) == core.configuration, "it is committed"
        await eventually(lambda: dead.config.node_id not in leader.voters, "it is out")


async def test_leadership_goes_where_the_operator_wants_it(cluster: Any, eventually: Any) -> None:
    async with cluster(3) as c:
        await c.leader()
        heir = c.followers[0]
        assert (await heir.agent.send_request(TransferLeader(heir.config.node_id))).result
        assert await c.leader() is heir


@pytest.mark.parametrize(("role", "is_handed_over"), [(Role.FOLLOWER, True), (Role.LEADER, False)])
async def test_an_operator_is_told_whether_another_server_leads(role: Role, is_handed_over: bool) -> None:
    """Which is known only once the attempt is over."""
    core = SimpleNamespace(role=Role.LEADER)

    async def wait_for_leadership_transfer() -> None:
        core.role = role

    driver = SimpleNamespace(
        transfer_leadership=lambda peer: None, wait_for_leadership_transfer=wait_for_leadership_transfer
    )
    server: Any = SimpleNamespace(core=core, driver=driver)
    assert await TransferLeader("s2").execute(server) == is_handed_over


@pytest.mark.parametrize(
    ("voters", "healthy", "more"),
    [(1, 1, 0), (2, 2, 0), (3, 3, 1), (3, 2, 0), (3, 1, 0), (4, 4, 1), (5, 5, 2)],
)
def test_as_many_more_may_fail_as_leave_a_majority(voters: int, healthy: int, more: int) -> None:
    servers = [
        AutopilotServerHealth(
            RaftPeer(f"s{n}", "", "", n == 0, n < voters, 1, True), 0, 1, n < healthy or n == voters
        )
        for n in range(voters + 1)
    ]
    assert compute_failure_tolerance(servers) == more, "and who does not vote does not count"


async def test_the_dead_are_kept_if_the_operator_says_so(cluster: Any, eventually: Any) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        dead = c.followers[0]
        assert (
            await leader.agent.send_request(ConfigureAutopilot(AutopilotConfig(cleanup_dead_servers=False)))
        ).result
        await dead.stop()
        await eventually(lambda: leader.statuses()[dead.name] == "failed", "it has failed")
        late = c.add_node("s4", server=True, bootstrap_expect=0, join=(1, 2, 3))
        await late.start()
        await eventually(lambda: len(leader.voters) == 4, "the new one votes", timeout=30)
        await asyncio.sleep(0.5)
        assert dead.config.node_id in leader.voters


async def test_a_cluster_that_grew_does_not_shrink_with_its_dead(cluster: Any, eventually: Any) -> None:
    """Found by a sweep (seed 1003): three were expected and five there, and then three of the five were
    none."""
    async with cluster(5, bootstrap_expect=3) as c:
        leader = await c.leader()
        await eventually(lambda: len(leader.voters) == 5, "all vote", timeout=30)
        dead = [node for node in c.servers if node is not leader][:2]  # it may have handed over meanwhile
        for node in dead:
            await node.stop()
        for node in dead:
            await eventually(lambda node=node: leader.statuses()[node.name] == "failed", "it has failed")
        await asyncio.sleep(0.5)
        assert len(leader.voters) == 5


async def test_addresses_may_go_round(cluster: Any, eventually: Any) -> None:
    """As those of containers do. Servers that were known by theirs threw each other out."""
    async with cluster(3) as c:
        leader = await c.leader()
        await leader.put("key", b"value")
        await eventually(
            lambda: all(node.has_applied(leader) for node in c.nodes),
            "all have it",
        )
        await c.stop()
        hosts = [node.host for node in c.nodes]
        for node, host in zip(c.nodes, [*hosts[1:], hosts[0]], strict=True):
            node.move(host)
        await c.start()
        leader = await c.leader()
        sizes = {len(leader.voters)}
        leader.agent._driver.observers.configuration.append(lambda: sizes.add(len(leader.voters)))
        late = c.add_node("s4", server=True, bootstrap_expect=0, join=(1, 2, 3))
        await late.start()
        await eventually(
            lambda: late.config.node_id in leader.voters, "there is room for another", timeout=30
        )
        assert min(sizes) == 3
        assert {server.address for server in leader.agent.raft.configuration.servers} == {
            f"{node.host}:8300" for node in c.nodes
        }


@pytest.mark.parametrize("who", ["follower", "leader"])
async def test_one_is_dead_and_another_leaves_and_comes_back(cluster: Any, eventually: Any, who: str) -> None:
    """Two of three live. Whoever left was taken out before the dead, and the last one had no quorum."""
    async with cluster(3) as c:
        leader = await c.leader()
        await leader.put("key", b"value")
        dead, other = c.followers
        await dead.stop()
        await eventually(lambda: leader.statuses()[dead.name] == "failed", "it has failed")
        leaves, stays = (leader, other) if who == "leader" else (other, leader)
        await leaves.stop(leave=True)
        leaves.config = replace(leaves.config, retry_join=(stays.host,))
        await leaves.start()
        assert await (await c.leader()).get("key", consistency="consistent") == b"value"
