"""PySyncObj's adapter, with the real library."""

import asyncio
import os
import subprocess
import sys
from contextlib import suppress
from dataclasses import replace
from functools import partial
from unittest.mock import AsyncMock

import pytest

from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.pysyncobj.adapter import PORT, PySyncObj
from tests.support.clusters import agreed_copy, options_of, run_on, wait_until

pytest.importorskip("pysyncobj")

SYSTEM = PySyncObj()


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"useFrok": "false"}, "has no setting 'useFrok'; there are appendEntriesBatchSizeBytes,"),
        ({"raftMinTimeout": "soon"}, "SyncObjConf.validate() rejects the values"),
        ({"autoTick": "False"}, "--setting=autoTick: the node program needs it to be true"),
        ({"journalFile": "/tmp/journal"}, "the adapter chooses the path"),
    ],
)
def test_a_wrong_setting_is_named(settings, message):
    assert message in SYSTEM.find_setup_problem(options_of(3, **settings))


def test_an_interpreter_without_the_library_is_named():
    options = replace(options_of(3), agent=[sys.executable, "-S"])
    assert "-m pip install pysyncobj" in SYSTEM.find_setup_problem(options)


def test_an_agent_imports_its_own_library_and_not_the_one_on_the_harness_path(tmp_path, monkeypatch):
    (tmp_path / "pysyncobj.py").write_text("raise SystemExit('the harness has this copy')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    assert SYSTEM.find_setup_problem(options_of(1)) == "the harness has this copy"

    options = replace(options_of(1), agent=[sys.executable])
    assert SYSTEM.find_setup_problem(options) is None
    cluster = AsyncMock(address=str)
    asyncio.run(SYSTEM.start(cluster, options, "n1"))
    _, argv, env = cluster.start.call_args.args
    subprocess.run([argv[0], "-c", "import pysyncobj"], env=os.environ | env, check=True)


def test_the_search_space_is_accepted():
    for pick in (0, -1):
        drawn = {one.name: one.values[pick] for one in SYSTEM.search_space.settings}
        assert SYSTEM.find_setup_problem(options_of(3, **drawn)) is None


@pytest.mark.parametrize(("settings", "after"), [({}, "power cut"), ({"journalFile": "null"}, "crash")])
def test_promises_end_with_the_loss_of_what_was_not_stored(settings, after):
    promises = SYSTEM.promises(options_of(3, **settings)).values()
    assert {one.after for promise in promises for one in promise.unless} == {after}


@pytest.mark.usefixtures("real_processes")
def test_a_lone_node_serves_each_request_and_restarts_from_its_dump(tmp_path):
    from splitbrain.harness.systems.pysyncobj.node import HTTP_PORT

    assert HTTP_PORT == PORT
    options = options_of(1, useFork="false", appendEntriesUseBatch="false")

    async def use(cluster):
        async def has_logged(text):
            return text in cluster.get_log_path("n1").read_text()

        kv = await SYSTEM.open_key_value_client(cluster, options, "n1")
        assert [await kv.cas("x", None, 1), await kv.cas("x", 2, 3), await kv.read("x")] == [True, False, 1]
        assert await kv.execute_one_shot_transaction([["append", "l", 1], ["r", "l", None]]) == [
            ["append", "l", 1],
            ["r", "l", [1]],
        ]
        await SYSTEM.perform_maintenance_operation(cluster, options, "n1", "compaction")
        await wait_until(partial(has_logged, SYSTEM.search_space.moments["compaction"]))
        await kv.add("n", 2)
        assert [await kv.generate_unique_id("n"), await kv.read_counter_value("n"), await kv.scan("l")] == [
            3,
            3,
            {"l": [1]},
        ]
        await kv.close()
        await cluster.kill("n1")
        await SYSTEM.start(cluster, options, "n1")
        await wait_until(partial(SYSTEM.are_all_servers_members, cluster, options))
        assert await has_logged("loading a dump")
        assert await agreed_copy(SYSTEM, cluster, options) == {"x": 1, "l": [1], "n": 3}

    run_on(SYSTEM, options, tmp_path, use)


@pytest.mark.nightly
def test_a_node_without_its_disk_joins_again_and_can_lead(tmp_path):
    options = options_of(3, connectionRetryTime="0.2")

    async def use(cluster):
        async def has_written():
            with suppress(Refused, Indeterminate):  # a slow machine has elections
                await kv.write("x", 1)
                return True

        async def leads():
            with suppress(Refused, Indeterminate):
                return await SYSTEM.try_leadership_transfer(cluster, options, "n3")

        kv = await SYSTEM.open_key_value_client(cluster, options, "n1")
        await wait_until(has_written)
        await kv.close()
        await cluster.kill("n3")
        await SYSTEM.remove_and_wipe_node(cluster, options, "n3")
        await SYSTEM.start(cluster, options, "n3")
        await wait_until(partial(SYSTEM.are_all_servers_members, cluster, options))
        assert SYSTEM.search_space.events["a node was replaced"] in cluster.get_log_path("n3").read_text()
        assert await agreed_copy(SYSTEM, cluster, options) == {"x": 1}
        await wait_until(leads)

    run_on(SYSTEM, options, tmp_path, use)
