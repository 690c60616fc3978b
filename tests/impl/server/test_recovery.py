"""After a quorum is lost for good, whoever is left goes on as one cluster with one state."""

from __future__ import annotations

import json
import shutil
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, ClassVar

import pytest

from splitbrain.impl.features.kv import list_keys
from splitbrain.impl.raft import HardState, RestoredState
from splitbrain.impl.raft.membership import ERA
from splitbrain.impl.server.recovery import FILE, InvalidPeersFile, apply_peers_file_recovery

pytestmark = pytest.mark.anyio


def write_peers(nodes: Sequence[Any]) -> None:
    """For each of them, that they are left."""
    peers = [{"id": node.config.node_id, "address": f"{node.host}:8300"} for node in nodes]
    for node in nodes:
        (node.directory / FILE).write_text(json.dumps(peers))
        node.config = replace(node.config, retry_join=tuple(one.host for one in nodes if one is not node))


async def test_a_lost_quorum_is_recovered_from_by_whoever_is_left(cluster: Any, eventually: Any) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        await leader.write("key", b"value")
        left = c.followers[0]
        await eventually(lambda: left.has_applied(leader), "replicated")
        await c.stop()
        file = left.directory / "peers.json"
        file.write_text('[{"id": "nobody", "address": "here"}]')
        with pytest.raises(InvalidPeersFile, match=r"peers.json: 'here' is not an IP address"):
            await left.start()
        await left.stop()
        file.write_text(json.dumps([{"id": left.config.node_id, "address": f"{left.host}:8300"}]))
        await left.start()
        await eventually(lambda: left.leads, "it leads alone")
        assert await left.get("key", consistency="consistent") == b"value"
        assert not file.exists()
        for node in c.servers:
            if node is not left:
                shutil.rmtree(node.directory)
                node.config = replace(
                    node.config, node_id=node.config.node_id[:-2] + "99", bootstrap_expect=0
                )
                await node.start()
                break
        await eventually(lambda: len(left.voters) == 2, "another one votes")


@pytest.mark.parametrize("written", [3, 40])
async def test_unequal_logs_become_one(cluster: Any, eventually: Any, written: int) -> None:
    """Of three that are left one has twenty writes more, and comes last. Each took what it had for decided:
    afterwards equal indexes had unequal entries."""
    async with cluster(5) as c:
        ahead = await c.leader()
        await ahead.write("old", b"1")
        behind = c.followers[:2]
        for node in behind:
            await eventually(lambda node=node: node.has_applied(ahead), "replicated")
            await node.stop()
        for number in range(20):
            await ahead.write(f"acknowledged{number}", b"x")
        found = await go_on(c, ahead, behind, written, eventually)
        assert {f"new{number}" for number in range(written)} < found


async def go_on(c: Any, ahead: Any, behind: Sequence[Any], written: int, eventually: Any) -> set[str]:
    """Only these are left. Who is ahead comes last, when the others have written something. The keys that all
    of them have then."""
    await c.stop()
    left = [ahead, *behind]
    write_peers(left)
    for node in behind:
        await node.start()
    await eventually(lambda: any(node.leads for node in behind), "one of them leads")
    leader = next(node for node in behind if node.leads)
    for number in range(written):
        await leader.write(f"new{number}", b"y")
    await ahead.start()
    await eventually(lambda: any(node.leads for node in left), "one leads")
    leader = next(node for node in left if node.leads)
    await leader.write("last", b"z")
    for node in left:
        await eventually(lambda node=node: node.has_applied(leader), "replicated")
    [found] = {tuple(list_keys(node.agent._driver.machine.store, "")[1]) for node in left}
    return {*found}


async def test_a_term_that_only_the_lost_knew_of_is_led_by_nobody_again(
    cluster: Any, eventually: Any
) -> None:
    """Two of the three that are left were down when the last leader was elected. In its term they elected
    another one, and equal indexes of one term had unequal entries."""
    async with cluster(5) as c:
        first = await c.leader()
        await first.write("old", b"1")
        behind = c.followers[:2]
        for node in behind:
            await eventually(lambda node=node: node.has_applied(first), "replicated")
            await node.stop()
        heir = c.followers[0]
        first.agent._driver.transfer_leadership(heir.config.node_id)
        await eventually(lambda: heir.leads, "handed over")
        ahead = await c.leader()
        for number in range(10):
            await ahead.write(f"acknowledged{number}", b"x")
        assert "last" in await go_on(c, ahead, behind, 30, eventually)


async def test_a_recovery_that_was_cut_off_can_be_done_again(cluster: Any, eventually: Any) -> None:
    async with cluster(3) as c:
        ahead = await c.leader()
        await ahead.write("old", b"1")
        behind = c.followers[0]
        await eventually(lambda: behind.has_applied(ahead), "replicated")
        await behind.stop()
        await ahead.write("acknowledged", b"x")
        await c.stop()
        left = [ahead, behind]
        write_peers(left)
        await behind.start()
        await behind.stop()
        write_peers(left)  # the power went before the file was removed
        for node in left:
            await node.start()
        await eventually(lambda: any(node.leads for node in left), "one leads")
        leader = next(node for node in left if node.leads)
        assert await leader.get("acknowledged", consistency="consistent") == b"x"
        for node in left:
            await eventually(lambda node=node, leader=leader: node.has_applied(leader), "replicated")
        assert [await node.get("acknowledged", consistency="stale") for node in left] == [b"x", b"x"]


async def test_what_the_operator_said_outlives_a_power_cut() -> None:
    class Disk(dict[str, bytes]):
        """It has power for so many changes."""

        changes = 0

        def list_file_names(self) -> list[str]:
            return sorted(self)

        def read(self, name: str) -> bytes:
            return self[name]

        def _change(self) -> None:
            if self.changes == 0:
                raise OSError("no power")
            self.changes -= 1

        async def replace(self, name: str, data: bytes) -> None:
            self._change()
            self[name] = data

        def remove(self, name: str) -> None:
            self._change()
            del self[name]

    for changes in (0, 1, 2):
        disk: Any = Disk({FILE: b'[{"id": "s1", "address": "127.0.0.1:8300"}]'})
        disk.changes = changes
        with pytest.raises(OSError, match="no power"):
            await apply_peers_file_recovery(disk, RestoredState(HardState(7)))
        disk.changes = 3
        for _ in range(2):
            recovery = await apply_peers_file_recovery(disk, RestoredState(HardState(7)))
            assert recovery is not None
            assert recovery.configuration.voters == ("s1",)
        assert FILE not in disk


async def test_what_the_operator_said_counts_once_though_the_power_fails_then() -> None:
    """What was removed is back after a power cut, unless something was written since (`Disk.remove`)."""

    class Disk(dict[str, bytes]):
        removed: ClassVar[dict[str, bytes]] = {}

        def list_file_names(self) -> list[str]:
            return [*self]

        def read(self, name: str) -> bytes:
            return self[name]

        async def replace(self, name: str, data: bytes) -> None:
            self[name] = data
            self.removed.clear()

        def remove(self, name: str) -> None:
            self.removed[name] = self.pop(name)

    disk: Any = Disk({FILE: b'[{"id": "s1", "address": "127.0.0.1:8300"}]'})
    assert await apply_peers_file_recovery(disk, RestoredState(HardState(7))) is not None
    disk |= disk.removed  # the power has failed
    assert FILE not in disk.list_file_names()


async def test_a_quorum_that_was_given_up_comes_back_and_changes_nothing(
    cluster: Any, eventually: Any, caplog: Any
) -> None:
    """It can elect a leader. Servers of the recovered cluster that met it stopped with a broken invariant."""
    async with cluster(5) as c:
        first = await c.leader()
        await first.write("old", b"1")
        left, lost = c.followers[:2], [first, *c.followers[2:]]
        for node in left:
            await eventually(lambda node=node: node.has_applied(first), "replicated")
        await c.stop()
        write_peers(left)
        for node in left:
            await node.start()
        await eventually(lambda: any(node.leads for node in left), "one of those who are left leads")
        leader = next(node for node in left if node.leads)
        await leader.write("new", b"1")
        await eventually(lambda: all(node.has_applied(leader) for node in left), "replicated")
        for node in left:
            await node.stop()
        for node in lost:
            await node.start()
        await eventually(lambda: any(node.leads for node in lost), "one of the lost leads")
        usurper = next(node for node in lost if node.leads)
        for number in range(5):
            await usurper.write(f"usurped{number}", b"1")
        for node in left:
            await node.start()
        await eventually(lambda: any(node.leads for node in left), "one of those who are left leads again")
        leader = next(node for node in left if node.leads)
        await eventually(lambda: "not one cluster" in caplog.text, "they have met")
        await leader.write("last", b"1")
        await eventually(lambda: all(node.has_applied(leader) for node in left), "replicated")
        for node in left:
            assert list_keys(node.agent._driver.machine.store, "")[1] == ["last", "new", "old"]
        # With a later term they would be followed: who meets the terms of an era could be elected in it.
        assert {node.agent.raft.era for node in lost} == {0}
        assert leader.voters == {node.config.node_id for node in left}

        # An empty server joins the first leader that asks, and the usurper leads until its lease runs out.
        for node in lost:
            await node.stop()
        back = lost[0]
        shutil.rmtree(back.directory)
        back.config = replace(back.config, node_id=back.config.node_id[:-2] + "99", bootstrap_expect=0)
        await back.start()
        await eventually(lambda: back.has_applied(leader), "with an empty disk it is a server like any other")


async def test_another_recovery_of_the_same_number_is_another_cluster() -> None:
    """Three were named, then two of the five, of whom one had not been there: by numbers alone those who were
    given up then led him."""
    terms = []
    for ids in (("a", "b", "f"), ("a", "c")):
        peers = [{"id": one, "address": "127.0.0.1:8300"} for one in ids]
        disk: Any = Power({FILE: json.dumps(peers).encode()})
        recovery = await apply_peers_file_recovery(disk, RestoredState(HardState(7)))
        assert recovery is not None
        terms.append(recovery.term // ERA)
    assert terms[0] != terms[1]


async def test_who_is_told_twice_is_told_once() -> None:
    """Else who has joined meanwhile would be of another era."""
    peers = json.dumps([{"id": "a", "address": "127.0.0.1:8300"}]).encode()
    disk: Any = Power({FILE: peers})
    first = await apply_peers_file_recovery(disk, RestoredState(HardState(7)))
    assert first is not None
    disk[FILE] = peers
    assert await apply_peers_file_recovery(disk, RestoredState(HardState(first.term + 3))) == first


class Power(dict[str, bytes]):
    """A disk that never loses any."""

    def list_file_names(self) -> list[str]:
        return sorted(self)

    def read(self, name: str) -> bytes:
        return self[name]

    async def replace(self, name: str, data: bytes) -> None:
        self[name] = data

    def remove(self, name: str) -> None:
        del self[name]
