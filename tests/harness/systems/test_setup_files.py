"""Adapters protect the set-up files that their systems never sync, unless `setup_files=exposed`.

The disks lose unsynced changes. Scripts stand in for Consul and Patroni, and write the files as they do.
"""

import asyncio
import json
from contextlib import suppress
from dataclasses import replace
from functools import partial

import pytest

from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.consul.adapter import Consul
from splitbrain.harness.systems.patroni.adapter import Patroni
from splitbrain.harness.systems.rabbitmq.adapter import RabbitMQ
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.clusters import TIMEOUT, options_of, wait_until
from tests.support.privileges import require_fuse

CUTS = {"protected": 5, "exposed": 40}
"""At least half of all power cuts lose an unsynced write."""

CONSUL = """cd data
[ -e node-id ] || cat /proc/sys/kernel/random/uuid > node-id
[ -e server_metadata.json ] && [ "$(cat server_metadata.json)" != {} ] && state=damaged
echo {} > server_metadata.json
sync .
echo "booted: $(cat node-id) $state"
exec sleep 600"""

PATRONI = """mkdir -p data/postgres
echo "# from initdb" > data/postgres/pg_hba.conf
sync data/postgres/pg_hba.conf
echo "host all all all trust" >> data/postgres/pg_hba.conf
eval "$1 --version" > /dev/null 2>&1
echo "booted: "
exec sleep 600"""


def run_on_disk(directory, use):
    require_fuse()
    world = Netns()
    world.needed = frozenset({"power"})

    async def main():
        cluster = await world.open(["n1"], directory, 1)
        try:
            async with asyncio.timeout(TIMEOUT):
                return await use(cluster)
        finally:
            await cluster.close()

    return world.run(main())


async def boot_and_cut_power(cluster, start):
    """Await `start`, cut the power once the script has written its files, and return what it printed."""

    def list_boots():
        log = cluster.get_log_path("n1")
        lines = log.read_text().split("\n")[:-1] if log.exists() else []
        return [line.removeprefix("booted: ") for line in lines if line.startswith("booted: ")]

    async def has_booted():
        return len(list_boots()) > before

    before = len(list_boots())
    await start
    await wait_until(has_booted)
    await cluster.power_off("n1")
    return list_boots()[-1].split()


@pytest.mark.parametrize("setting", CUTS)
def test_consul_restarts_with_its_id_unless_the_files_are_exposed(tmp_path, setting):
    system = Consul()
    settings = {"setup_files": setting} if setting == "exposed" else {}
    options = replace(options_of(1, **settings), agent=["sh", "-c", CONSUL])

    async def is_damaged(cluster):
        ids = set()
        for _ in range(CUTS[setting]):
            first = await boot_and_cut_power(cluster, system.start(cluster, options, "n1"))
            assert "setup_files" not in json.loads(await cluster.read("n1", "config.json"))
            if await boot_and_cut_power(cluster, system.start(cluster, options, "n1")) != first:
                return True
            assert len(first[0]) == 36 and first[0] not in ids, "a new disk gets a new UUID"
            ids.add(first[0])
            await system.remove_and_wipe_node(cluster, options, "n1")
        return False

    assert run_on_disk(tmp_path, is_damaged) is (setting == "exposed")


@pytest.mark.parametrize("setting", CUTS)
def test_patroni_keeps_its_access_rules_unless_the_files_are_exposed(tmp_path, setting):
    options = options_of(1, **({"setup_files": setting} if setting == "exposed" else {}))

    async def is_damaged(cluster):
        await Patroni().install(cluster, options, "n1")
        bootstrap = json.loads(await cluster.read("n1", "patroni.yml"))["bootstrap"]
        assert "setup_files" not in bootstrap["dcs"]
        for _ in range(CUTS[setting]):
            command = ["sh", "-c", PATRONI, "sh", bootstrap["post_init"]]
            await boot_and_cut_power(cluster, cluster.start("n1", command, {}))
            if not (await cluster.read("n1", "data/postgres/pg_hba.conf")).endswith(b"trust\n"):
                return True
        return False

    assert run_on_disk(tmp_path, is_damaged) is (setting == "exposed")


@pytest.mark.nightly
@pytest.mark.skipif(
    RabbitMQ().find_setup_problem(options_of(1)) is not None, reason="RabbitMQ is not installed"
)
def test_a_new_quorum_queue_survives_and_a_broker_without_it_has_not_settled(tmp_path):
    system, options = RabbitMQ(), options_of(1)

    async def restart(cluster):
        async def is_listening():
            with suppress(Refused):
                await (await system.open_key_value_client(cluster, options, "n1")).close()
                return True
            return False

        await cluster.power_off("n1")
        await system.start(cluster, options, "n1")
        await wait_until(is_listening)

    async def use(cluster):
        await system.start(cluster, options, "n1")
        await system.join_nodes_into_cluster(cluster, options)
        await restart(cluster)
        await wait_until(partial(system.has_finished_recovering, cluster, options))
        remove = 'cd "$0"/data/*/quorum/*/2F_LOG* && rm config && sync .'
        (await cluster.run("n1", ["sh", "-c", remove, cluster.get_home_directory("n1")])).check()
        await restart(cluster)
        assert not await system.has_finished_recovering(cluster, options)

    run_on_disk(tmp_path, use)


@pytest.mark.parametrize("system", [Consul(), Patroni()])
def test_a_wrong_value_is_named(system):
    message = system.find_setup_problem(options_of(3, setup_files="synced"))
    assert message == "--setting=setup_files=synced: there are protected, exposed"
