"""Snapshots restored on running servers."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from splitbrain.impl.features import TABLES, catalog, snapshot
from splitbrain.impl.features.catalog.queries import ListNodes
from splitbrain.impl.features.kv import Set
from splitbrain.impl.formats.snapshot_archive import ArchiveMetadata, pack_archive
from splitbrain.impl.requests import RequestFailed
from splitbrain.impl.state import Command, encode_command
from tests.support import states

pytestmark = pytest.mark.anyio


async def foreign(*keys: str) -> bytes:
    """A snapshot of another cluster, with a node that is not here."""
    machine = states.empty()
    register = catalog.Register(catalog.Node("elsewhere", address="10.9.9.9"))
    for index, command in enumerate((register, *(Set(key, b"restored") for key in keys)), 1000):
        machine.apply(index, encode_command(command))
    return await pack_archive(
        ArchiveMetadata(machine.last_applied, 7, 0), machine.capture_view().encode_chunks()
    )


async def test_servers_that_are_written_to_go_over_to_a_restored_state_together(
    cluster: Any, eventually: Any
) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        follower = c.followers[0]
        await follower.write("gone", b"before")
        written: list[str] = []

        async def write() -> None:
            while True:
                await leader.write(f"w/{len(written)}", b"")
                written.append(f"w/{len(written)}")

        writer = asyncio.create_task(write())

        async def apply(command: Command[Any]) -> Any:
            return (await follower.agent.send_request(command)).result

        archive, attempts = await foreign("key", *(f"many/{n}" for n in range(20_000))), 0
        while True:
            attempts += 1
            try:
                await snapshot.restore_from_archive(archive, TABLES, f"attempt {attempts}", apply)
                break
            except RequestFailed as error:  # on a busy machine a leader may miss its lease
                assert "lead" in str(error), error
        restored = len(written)
        await eventually(lambda: len(written) > restored + 10, "writes go on")
        writer.cancel()
        assert await follower.get("key") == b"restored"
        assert await follower.get("gone") is None
        for key in written[restored + 1 :]:  # one may have been under way
            assert await follower.get(key) == b"", key

        async def nodes() -> set[str]:
            return {node.name for node in (await follower.agent.send_request(ListNodes())).result}

        # At once, and not when the leader happens to look at all members again.
        await eventually(lambda: _is(nodes(), {"elsewhere", "s1", "s2", "s3"}), "the members are registered")
        machines = [node.agent._driver.machine for node in c.servers]
        await eventually(
            lambda: len({one.compute_digest() for one in machines}) == 1, "all have the same state"
        )
        await c.stop()
        await c.start()
        assert await (await c.leader()).get("key") == b"restored"


async def _is(found: Any, expected: object) -> bool:
    return bool(await found == expected)


async def test_a_leader_that_dies_in_the_middle_of_a_restore_leaves_the_old_state_or_the_new_one(
    cluster: Any,
) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        follower = c.followers[0]
        await follower.write("key", b"old")

        async def apply(command: Command[Any]) -> Any:
            if isinstance(command, snapshot.StageRestorePart) and command.part.number == 1:
                await leader.stop()
            return (await follower.agent.send_request(command)).result

        archive = await foreign("key", *(f"{n}/{'x' * 200}" for n in range(4000)))
        try:
            await snapshot.restore_from_archive(archive, TABLES, "id", apply)
            expected = b"restored"
        except RequestFailed as error:
            assert "nothing is restored" in str(error)
            expected = b"old"
        await c.leader()
        assert await follower.get("key") == expected
