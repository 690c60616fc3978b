"""A node's power cut and its new address, as its peer sees them."""

import asyncio
import json
import shlex
from contextlib import asynccontextmanager
from functools import partial

import pytest

from splitbrain.harness.systems.support.streams import open_stream
from splitbrain.harness.worlds import InjectionError
from splitbrain.harness.worlds.capabilities import NEW_ADDRESS, REQUEST_FAULTS, SILENT_KILL
from splitbrain.harness.worlds.netns.addresses import AddressBook
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.harness.worlds import vanishing, virtual_machine
from tests.harness.worlds.vanishing import COMMAND, NODES, REBOOT, ask_node, observe_reboot
from tests.support import idle_peer
from tests.support.commands import require_programs
from tests.support.privileges import require_root

WITH_SWITCH = partial(pytest.param, id="watched calls", marks=pytest.mark.nightly)


@asynccontextmanager
async def open_peers(directory, *needed):
    world = Netns()
    world.needed, world.services = frozenset({*needed, "resets"}), {"db": ["n1"]}
    cluster = await world.open(NODES, directory)
    try:
        for node in NODES:
            await cluster.start(node, COMMAND, {})
        yield cluster, partial(ask_node, cluster), partial(cluster.start, "n1", COMMAND, {})
    finally:
        await cluster.close()


async def observe_power_cut(directory, *needed):
    async with open_peers(directory, *needed) as (cluster, ask, start):
        end = cluster.kill_silently if SILENT_KILL in needed else cluster.power_off
        return await observe_reboot(ask, partial(end, "n1"), start)


@pytest.mark.parametrize(
    "needed",
    [["power"], [SILENT_KILL], ["power", SILENT_KILL], WITH_SWITCH(["power", REQUEST_FAULTS])],
    ids=str,
)
def test_a_node_without_power_forgets_the_connections_that_it_opened_and_accepted(tmp_path, needed):
    assert asyncio.run(observe_power_cut(tmp_path, *needed)) == REBOOT


def test_a_crash_point_forgets_connections_and_a_kill_closes_them(tmp_path):
    async def main():
        async with open_peers(tmp_path, "power") as (cluster, ask, start):

            async def cut_power():
                sprung = asyncio.Event()
                await cluster.set_crash_point("n1", "synced", "any", sprung.set)
                await cluster.run("n1", ["sh", "-c", "echo >data/file; sync data/file"], timeout=60)
                await asyncio.wait_for(sprung.wait(), 60)

            assert await observe_reboot(ask, cut_power, start) == REBOOT
            await vanishing.connect_both_ways(ask)
            await cluster.kill("n1")
            assert await ask("n2", "look", 60) == vanishing.CLOSED

    asyncio.run(main())


def test_the_harness_does_not_wait_on_a_forgotten_connection(tmp_path):
    async def main():
        async with open_peers(tmp_path, SILENT_KILL) as (cluster, ask, start):
            await ask("n1", "look", 0)
            reader, _writer = await open_stream(cluster, "n1", idle_peer.PORT)
            await reader.readexactly(1)
            await cluster.kill_silently("n1")
            await start()
            assert await asyncio.wait_for(reader.read(), 60) == b""

    asyncio.run(main())


@pytest.mark.parametrize("needed", [[], WITH_SWITCH(["power", REQUEST_FAULTS])], ids=str)
def test_a_moved_node_vanishes_with_its_names_and_returns_with_its_files(tmp_path, needed):
    async def main():
        async with open_peers(tmp_path, NEW_ADDRESS, *needed) as (cluster, ask, start):
            await cluster.run("n1", ["sh", "-c", "echo unsynced >data/file"], timeout=60)
            await vanishing.check_move(cluster, ask, start, ["n1", "db"])
            assert await cluster.read("n1", "data/file") == b"unsynced\n"
            await cluster.cut([("n2", "n1")])
            await ask("n2", "speak", 0)
            assert await ask("n1", "look", 0.2) == vanishing.SILENT
            await cluster.cut([])
            assert {*(await ask("n1", "look", 60)).values()} == {"data"}

    asyncio.run(main())


def test_an_address_returns_only_when_all_others_were_used(tmp_path):
    book = AddressBook(NODES, tmp_path / "hosts")
    book.create_file({})
    before = book.hosts_file.read_text()
    addresses = [book.move("n1") for _ in range(251)]
    assert len({*addresses} - {book.addresses["n2"]}) == 251
    assert book.hosts_file.read_text().index("n2") == before.index("n2")
    book.publish("n1")
    assert book.hosts_file.read_text() == before
    with pytest.raises(InjectionError, match="no free address"):
        AddressBook([*map(str, range(252))], tmp_path / "hosts").move("0")


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_a_power_cut_looks_like_the_reset_of_a_real_machine(tmp_path):
    require_root("builds the virtual machines' image")
    require_programs("qemu-system-x86_64")
    machines = virtual_machine.VirtualMachines(tmp_path, NODES)
    program = shlex.join(["python3", *COMMAND[1:]])
    start = f"setsid {program} >/dev/null 2>&1 &"

    async def ask(node, *words):
        return json.loads(machines.on(node, f"{program} {shlex.join(map(str, words))}"))

    async def cut_power():
        machines.cut_power("n1")

    async def boot():
        machines.boot("n1")
        machines.on("n1", start)

    try:
        for node in NODES:
            machines.on(node, start)
        hosts = [f"{virtual_machine.NETWORK}{number}" for number in (11, 12)]
        real = asyncio.run(observe_reboot(ask, cut_power, boot, hosts))
    finally:
        machines.close()
    assert real == asyncio.run(observe_power_cut(tmp_path, "power")) == REBOOT
