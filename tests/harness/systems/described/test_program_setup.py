"""What the set-up accepts from a client program, and the table `[lifecycle]`."""

import asyncio
import re
import sys
from types import SimpleNamespace

import pytest

from splitbrain import SetupError
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.described import invariant_client, round_trip, setup
from splitbrain.harness.systems.described.reading import InvalidSystemFile
from splitbrain.harness.systems.described.system import create_system_from_file
from splitbrain.harness.systems.support import client_program
from splitbrain.harness.systems.support.keys import KeyPrefixClient
from splitbrain.workloads.set import Set, SetClient

PROGRAM = """
import json, sys
functions, data = eval(sys.argv[1]), {}
print(json.dumps({"functions": [*functions]}), flush=True)
for request in map(json.loads, sys.stdin):
    value = eval(functions.get(request["f"], "None"), {**request, "data": data})
    print(json.dumps({"id": request["id"], "type": "ok", "value": value}), flush=True)
"""
SET, LIFECYCLE = 'promises = ["set"]', 'promises = ["lifecycle"]'
WRITE = "data.update({key: value})"
CHANGE = "data.update({item: value}) if request == 'put' else data.__delitem__(item)"


class LocalCluster:
    nodes = ("n1",)

    def address(self, node):
        return "127.0.0.1"

    async def create_client_in_network(self, factory, *arguments):
        return factory(*arguments)


@pytest.fixture
def set_up(tmp_path, monkeypatch):
    """Return a function that verifies a file with a program, whose functions are given as expressions."""
    for module in (round_trip, invariant_client):
        monkeypatch.setattr(module, "_MISTAKE_SECONDS", 0)
    for module in (round_trip, setup):
        monkeypatch.setattr(module, "_POLL_SECONDS", 0)
    monkeypatch.setattr(round_trip, "format_log_tail", lambda *arguments: "")

    def run(text, use=None, **functions):
        (tmp_path / "s.toml").write_text(text)
        system, cluster = create_system_from_file(str(tmp_path / "s.toml")), LocalCluster()
        options = Options(cluster.nodes, 1, client=(sys.executable, "-SE", "-c", PROGRAM, repr(functions)))

        async def main():
            try:
                client = await system.open_key_value_client(cluster, options, "n1")
                await system.verify_clients(cluster, options, 0)
                return await use(client) if use else [*system.promises(options)]
            finally:
                program = client_program._start_program(options.client)
                client_program._start_program.cache_clear()
                program._process.stdin.close()
                await program._tasks[0]

        return asyncio.run(main())

    return run


@pytest.mark.parametrize("form", ["{k: data[k] %s}", "[data[k] %s]"])
def test_a_scan_returns_an_object_or_a_list(set_up, form):
    async def add_and_read(program):
        client = SetClient(KeyPrefixClient("run/", program))
        await client.invoke(Operation("add", 7))
        return await client.invoke(Operation("read"))

    assert set_up(SET, add_and_read, write=WRITE, scan=form % "for k in data if k.startswith(prefix)") == [7]


@pytest.mark.parametrize("scan", ["data", "[data[k] for k in data if k >= prefix]"])
def test_a_scan_must_heed_its_prefix_if_a_workload_uses_it(set_up, scan):
    with pytest.raises(SetupError, match="`scan` ignores its prefix"):
        set_up(SET, write=WRITE, scan=scan)
    assert set_up('promises = ["register"]', write=WRITE, scan=scan) == ["register"]


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (f"({CHANGE}) or 1", "returned 1 and then 1"),
        ("data.update({item: value})", "although `change_object`"),
    ],
)
def test_objects_are_tried_only_if_lifecycle_is_promised(set_up, change, message):
    assert set_up(LIFECYCLE, change_object=CHANGE, read_object="data") == ["lifecycle"]
    with pytest.raises(SetupError, match=message):
        set_up(LIFECYCLE, change_object=change, read_object="data")
    assert set_up(SET, change_object=change, read_object="data") == ["set"]


def test_a_program_that_stores_the_requests_number_is_told_of_operation_id(set_up):
    text = 'operations.job.call = "job"\n'
    text += 'checks = { within = "1ms", c = { call = "done", exactly_once = "job" } }'
    assert set_up(text, job="data.update({operation_id: 1})", done="[*data]") == ["invariant"]
    with pytest.raises(SetupError, match="gets the ID as `operation_id`"):
        set_up(text, job="data.update({id: 1})", done="[*data]")


@pytest.mark.parametrize(
    ("table", "message"),
    [
        ('put = "SET"', "lifecycle.put: must be a kind of object"),
        ('hash.remove = "HDEL"', "lifecycle.hash: it needs `put`"),
        ('hash = { put = "HSET", removes = "HDEL" }', "did you mean remove?"),
        ("hash.put = []", "lifecycle.hash.put: must be the name of a request"),
        ('"".put = "SET"', "'' is no name"),
    ],
)
def test_a_mistake_in_the_table_of_requests_is_named(set_up, table, message):
    with pytest.raises(InvalidSystemFile, match=re.escape(message)):
        set_up(f"[lifecycle]\n{table}")


def test_a_program_gets_plain_keys_in_the_set_up_and_from_the_workload_set(set_up):
    async def add_and_list_keys(program):
        async def open_system_client(*arguments):
            return program

        options = Options(("n1",), 1, client=("program",))
        test = SimpleNamespace(options=options, open_system_client=open_system_client)
        await (await Set().open(test, None, "n1")).invoke(Operation("add", 7))
        return [*await program.scan("")]

    scan = "{k: data[k] for k in data if k.startswith(prefix)}"
    keys = set_up(SET, add_and_list_keys, write=WRITE, scan=scan)
    assert keys[1:] and keys[-1] == "set_7"
    assert all(re.fullmatch(r"\w+", key) for key in keys)
