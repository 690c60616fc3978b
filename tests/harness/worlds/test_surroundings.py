"""A system file's programs see the same paths in every run, and a client program has the machine's files."""

import asyncio
import json
import os
import shutil
import sys
import uuid
from pathlib import Path

import pytest

from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.commands import get_only_run, run_test
from tests.support.privileges import require_fuse

pytestmark = pytest.mark.usefixtures("real_processes")

DATA = "/run/splitbrain-nodes/n1/data"

SERVER = """
import os, select, socket, sys
print(sys.argv[1], os.path.realpath(sys.argv[1]), os.getcwd(), flush=True)
open("file", "w").close()
os.rename("file", sys.argv[1] + "/renamed")
unix = socket.create_server(sys.argv[1] + "/socket", family=socket.AF_UNIX)
tcp = socket.create_server(("", 8000))
with open(sys.argv[1] + "/count", "w", buffering=1) as count:
    while True:
        for server in select.select([unix, tcp], [], [])[0]:
            server.accept()[0].close()
            count.write("\\n" * (server is unix))
"""
LOAD = """
import socket, sys, time
open(sys.argv[2], "w").close()
while True:
    socket.socket(socket.AF_UNIX).connect(sys.argv[1] + "/socket")
    time.sleep(0.05)
"""
CLIENT = """
import json, os, sys
path = json.loads(open("path.json").read())
with open(path, "a") as file:
    file.write("started\\n")
print("the file has", len(open(path).readlines()), file=sys.stderr, flush=True)
print(json.dumps({"functions": ["generate_unique_id"]}), flush=True)
for number, line in enumerate(sys.stdin):
    print(json.dumps({"id": json.loads(line)["id"], "type": "ok", "value": number}), flush=True)
"""


@pytest.fixture
def outside():
    """Provide a free path in the machine's /tmp."""
    path = Path(f"/tmp/splitbrain-test-{uuid.uuid4()}")
    yield path
    for one in path.parent.glob(f"{path.name}*"):
        (shutil.rmtree if one.is_dir() else os.unlink)(one)


@pytest.mark.parametrize(
    "nemesis", [pytest.param("none", marks=pytest.mark.nightly), "disk:slow[start=0.5 duration=0.5]"]
)
def test_a_socket_in_data_works_in_a_deep_checkout_and_the_load_reaches_it(tmp_path, outside, nemesis):
    if nemesis != "none":
        require_fuse()
    (project := tmp_path / ("deep" * 30)).mkdir()
    (project / "server.py").write_text(SERVER)
    (project / "load.py").write_text(LOAD)
    (project / "s.toml").write_text(
        f"""command = "{sys.executable} server.py {{data}}"
        nodes = 1
        port = 8000
        load = "{sys.executable} load.py {{data}} {outside}"
        [checks]
        within = "1s"
        calls = {{ command = "sh -c 'wc -l <{{data}}/count'", grows = true }}
        """
    )
    done = run_test(project, "--system=s.toml", f"--nemesis={nemesis}", "--time-limit=2")
    stored = get_only_run(done)
    assert stored["outcome"] == "valid", done["text"]
    home = project / stored["path"] / "nodes/n1"
    assert (
        f"{DATA} {home}/data {home}/data" in (home / "log").read_text()
    )  # npx and uv search the parents of the last
    assert outside.exists()  # a load script's files are kept


@pytest.mark.parametrize(
    ("needed", "share", "home"),
    [
        ([], None, "/run/splitbrain-nodes/n1"),
        (["power"], None, "/run/splitbrain-nodes/n1"),
        ([], "nodes:/run", "/run/splitbrain-nodes/n1"),
        ([], "/run", "/var/tmp/splitbrain-nodes/n1"),
    ],
    ids=str,
)
def test_both_paths_of_a_home_lead_to_the_same_files(tmp_path, needed, share, home):
    if needed:
        require_fuse()

    async def main():
        world = Netns()
        world.needed, world.options["share"], world.has_short_homes = frozenset(needed), share, True
        cluster = await world.open(["n1", "n2"], tmp_path)
        try:
            assert cluster.get_short_home_directory("n1") == home
            long = cluster.get_home_directory("n1")
            assert long == str(tmp_path / "n1")
            await cluster.write("n1", "input", b"kept\n")
            for _ in range(2):
                await cluster.start("n1", ["sleep", "600"], {})
                script = f"cp input {home}/data/file; sync data/file data; stat -c %d:%i {long}/data data"
                first, second = (await cluster.run("n1", ["sh", "-ec", script], 60)).check().stdout.split()
                client = await cluster.create_client_in_network(Path, home, "data/file")
                assert first == second and await client.read_text() == "kept\n"
                await (cluster.power_off if needed else cluster.kill)("n1")
        finally:
            await cluster.close()

    asyncio.run(main())
    assert (tmp_path / "n1/data/file").read_text() == "kept\n" and not os.path.exists(home)


@pytest.mark.parametrize(
    "way", ["private", *(pytest.param(one, marks=pytest.mark.nightly) for one in ("share", "argument"))]
)
def test_the_check_of_a_greeting_leaves_a_file_only_if_it_is_shared(tmp_path, outside, way):
    (program := Path(f"{outside}.py")).write_text(CLIENT)
    (tmp_path / "path.json").write_text(json.dumps(str(outside)))
    client = f"{sys.executable} {program} {outside if way == 'argument' else ''}"
    (tmp_path / "s.toml").write_text(
        f'command = "sleep 600"\nnodes = 1\nclient = "{client}"\npromises = ["ids"]'
    )
    done = run_test(tmp_path, "--system=s.toml", "--time-limit=1", *["--share=/tmp"] * (way == "share"))
    stored = get_only_run(done)
    assert stored["outcome"] == "valid", done["text"]
    assert outside.read_text() == "started\n" * (2 if way == "share" else 1)
    log = (tmp_path / stored["path"] / "nodes/clients.log").read_text()
    assert ("the file has 1" in log) == (way != "share")  # else the check of its greeting has written too


@pytest.mark.parametrize("share", [None, "nodes:/tmp"])
def test_a_client_program_has_the_machines_tmp_unless_the_nodes_have_a_common_one(
    tmp_path, tmp_path_factory, outside, share
):
    async def main():
        world = Netns()
        world.options["share"], world.client_words = share, ["client"]
        cluster = await world.open(["n1"], tmp_path)
        try:
            await (await cluster.create_client_in_network(Path, outside)).write_text("x")
            assert (await cluster.run("n1", ["cat", str(outside)], 60)).check().stdout == b"x"
            await (await cluster.create_client_in_network(Path, project / "notes")).write_text("kept")
        finally:
            await cluster.close()

    project = tmp_path_factory.mktemp("project")
    asyncio.run(main())
    assert (project / "notes").read_text() == "kept"
    assert outside.exists() == (not share)


def test_the_counters_of_the_machines_jvms_are_not_shared(tmp_path):
    async def main(path):
        world = Netns()
        cluster = await world.open(["n1"], tmp_path)
        try:
            assert path.name.encode() not in (await cluster.run("n1", ["ls", "/tmp"], 60)).check().stdout
        finally:
            await cluster.close()

    (counters := Path(f"/tmp/hsperfdata_{uuid.uuid4()}")).mkdir()
    try:
        asyncio.run(main(counters))
    finally:
        counters.rmdir()
