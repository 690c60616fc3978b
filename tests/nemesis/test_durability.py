"""A power cut reaches the files in a node's working directory, and is no pass where it reaches none."""

import asyncio
import sys
import time
import uuid
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from splitbrain.harness.records.options import Options, Roles
from splitbrain.harness.records.promises import Exemption, Promise
from splitbrain.harness.store.upgrade.images import fill_working_directories
from splitbrain.harness.systems.etcd.adapter import Etcd
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.nemesis.durability import find_whether_synced, should_have_written
from tests.support import forgetful_store, pushed_jobs
from tests.support.commands import get_only_run, run_test
from tests.support.privileges import require_fuse

STORE = f"{sys.executable} -IS {forgetful_store.__file__}"
TRAFFIC = """
nodes = 1
port = 8080
rate = 20
operations.add = { request = "POST /{id}" }
checks.within = "1s"
checks.stored = { request = "GET /", at_least_once = "add" }
"""
CUT = "power[start=2 duration=0.5 times=1]"


def run_file(directory, text, nemesis, seconds=4):
    (directory / "s.toml").write_text(text)
    return get_only_run(
        run_test(directory, "--system=s.toml", f"--nemesis={nemesis}", f"--time-limit={seconds}")
    )


@pytest.mark.parametrize("nemesis", [CUT, "crash-images:power"])
@pytest.mark.parametrize(("weakness", "outcome"), [("power", "invalid"), ("", "valid")])
def test_a_file_in_the_working_directory_must_be_synced(tmp_path, nemesis, weakness, outcome):
    require_fuse()
    found = run_file(tmp_path, f'command = "{STORE} . {weakness}"{TRAFFIC}', nemesis)
    assert found["outcome"] == outcome, found["summary"]


@pytest.mark.parametrize(
    ("promise", "outcome"),
    [
        ("", "unknown"),
        ('promises.invariant = { unless = "power cut", loses = "1s" }', "unknown"),
        ('promises.invariant = { unless = "crash" }', "valid"),
    ],
)
def test_a_power_cut_misses_a_durable_store_whose_files_are_elsewhere(tmp_path, promise, outcome):
    require_fuse()
    found = run_file(tmp_path, f'command = "{STORE} .. power"{TRAFFIC}{promise}', CUT)
    assert found["outcome"] == outcome, found["summary"]
    assert ("Nothing was ever written to the disk of n1" in found["summary"]) == (outcome == "unknown")


def test_a_power_cut_misses_a_new_directory_that_the_command_names(tmp_path):
    """The nodes then share that temporary directory, and the machine has a link to their entry."""
    require_fuse()
    data = f"/dev/shm/{uuid.uuid4().hex[:8]}"
    (tmp_path / "start.sh").write_text(f'date >app.pid; mkdir -p "$1"; exec {STORE} "$1"')
    found = run_file(tmp_path, f'command = "sh {{here}}/start.sh {data}"{TRAFFIC}', CUT)
    assert found["outcome"] == "unknown", found["summary"]
    assert f"did not reach what was written to {data}/" in str(found["verdicts"])


@pytest.mark.parametrize(
    ("data", "others", "promise", "outcome"),
    [
        ("/tmp power", ".", "", "unknown"),
        ("/tmp power", ".", 'promises.invariant = { unless = "power cut" }', "valid"),
        (".", ".", "", "valid"),
        (".", "/tmp", "", "unknown"),
        (". power", "/tmp", "", "invalid"),
    ],
)
def test_a_log_on_the_disk_does_not_cover_for_data_elsewhere(tmp_path, data, others, promise, outcome):
    require_fuse()
    (tmp_path / "start.sh").write_text(f"""
echo $$ >/tmp/app.pid
while sleep 0.1; do date; sync {others}/app.log; done >>{others}/app.log &
exec {STORE} {data}
""")
    cuts = "power[start=1.5 duration=0.3 times=2 every=2]"
    found = run_file(tmp_path, f'command = "sh {{here}}/start.sh"{TRAFFIC}{promise}', cuts, seconds=6)
    assert found["outcome"] == outcome, found["summary"]
    assert ("did not reach what was written to /tmp/" in str(found["verdicts"])) == (outcome == "unknown")


@pytest.mark.parametrize(
    ("directory", "victims", "outcome"),
    [("..", ["idle"], "valid"), (".", ["idle", "broker"], "valid"), ("..", ["idle", "broker"], "unknown")],
)
def test_a_stateless_service_passes_but_does_not_cover_for_a_store(tmp_path, directory, victims, outcome):
    require_fuse()
    program = f"{sys.executable} -I {pushed_jobs.__file__}"
    commands = {
        "broker": f"{program} broker {directory}",
        "worker": f"{program} correct",
        "idle": "sleep 600",
    }
    services = "".join(f'service.{name}.command = "{command}"\n' for name, command in commands.items())
    cuts = ",".join(f"power:{victim}" for victim in victims)
    (tmp_path / "s.toml").write_text(pushed_jobs.TRAFFIC + services)
    options = (f"--nemesis={cuts}", "--interval=1", "--fault-duration=0.5", "--time-limit=8", "--seed=1")
    found = get_only_run(run_test(tmp_path, "--system=s.toml", *options))
    assert found["outcome"] == outcome, found["summary"]


@pytest.mark.parametrize("user", ["", 'user = "nobody"'])
def test_a_program_a_log_and_a_socket_work_in_the_working_directory(tmp_path, user):
    require_fuse()
    (tmp_path / "start.sh").write_text(f"""#!/bin/sh -e
rm -f app.sock
{sys.executable} -IS -c 'from socket import *; s = socket(AF_UNIX); s.bind("app.sock"); s.listen()
socket(AF_UNIX).connect("app.sock")'
echo started >>app.log
exec {STORE} .
""")
    text = f'prepare = "install {{here}}/start.sh server"\ncommand = "./server"\n{user}{TRAFFIC}'
    found = run_file(tmp_path, text, CUT)
    assert found["outcome"] == "valid", found["summary"]


def test_the_files_outside_the_disk_are_listed_for_the_node_that_may_have_written_them(tmp_path, monkeypatch):
    for name in ("project/db", "shared", "nodes"):
        (tmp_path / name).mkdir(parents=True)
    monkeypatch.chdir(project := tmp_path / "project")
    writes = f"""for one in data/x state /tmp/x /var/lib/shelf {project}/db/x {tmp_path}/shared/x
        do echo >$one; done; echo output"""

    async def main():
        (world := Netns()).options["share"] = str(tmp_path / "shared")
        cluster = await world.open(["n1", "n2"], tmp_path / "nodes")
        try:
            await cluster.run("n1", ["touch", "/tmp/early.pid"], 60)
            await asyncio.sleep(0.05)
            since = time.monotonic() - 0.02  # the times of files are coarse
            (project / "db/of-the-test").touch()
            await cluster.start("n2", ["sh", "-c", f"exec >{project}/n2.log; : >data/up; exec sleep 60"], {})
            await cluster.run("n2", ["sh", "-c", "until test -e data/up; do sleep 0.01; done"], 60)
            await cluster.run("n1", ["sh", "-c", writes], 60)
            return await cluster.list_unreached_files("n1", time.monotonic() - since)
        finally:
            await cluster.close()

    expected = {"../state", "/tmp/x", f"{project}/db/x", f"{tmp_path}/shared/x"}
    assert {*asyncio.run(main())} - {"/var/lib/shelf"} == expected  # only root may write there


@pytest.mark.parametrize("change", [Path.unlink, lambda path: path.write_text("new")], ids=["gone", "new"])
def test_a_copy_of_the_machines_file_is_no_write_after_the_original_has_changed(tmp_path, change):
    imported, appended = (Path(f"/tmp/{uuid.uuid4().hex[:8]}") for _ in range(2))

    async def main():
        cluster = await Netns().open(["n1"], tmp_path)
        try:
            since = time.monotonic() - 0.02  # the times of files are coarse
            imported.write_text("old")
            appended.write_text("old")
            # A command that names a file would get a link instead of a copy.
            await cluster.run("n1", ["sh", "-c", f"cd /tmp; echo more >>{appended.name}"], 60)
            change(imported)
            return await cluster.list_unreached_files("n1", time.monotonic() - since)
        finally:
            await cluster.close()
            imported.unlink(missing_ok=True)
            appended.unlink(missing_ok=True)

    assert asyncio.run(main()) == [str(appended)]


def ask(node, promise, system=None, roles=None, written=()):
    async def has_written_to_disk(node):
        return node in written

    async def count_listening_ports(node):
        return int(node != "n4")

    nodes = ("n1", "n2", "n3", "n4")
    cluster = SimpleNamespace(
        nodes=nodes, has_written_to_disk=has_written_to_disk, count_listening_ports=count_listening_ports
    )
    options = Options(nodes, 2, roles=roles or Roles())
    environment = Environment(cluster, system or Etcd(), options, Random(0), data_promise=promise)
    return asyncio.run(should_have_written(environment, node))


@pytest.mark.parametrize(
    ("promise", "is_durable"),
    [
        (None, False),
        (Promise("", given=False), False),
        (Promise(""), True),
        (Promise("", unless=(Exemption("crash", count=2),)), False),
        (Promise("", unless=(Exemption("crash", nodes=("n2",)),)), True),
        (Promise("", unless=(Exemption("failover"),)), True),
        (Promise("", unless=(Exemption("power cut", recovers=False, permits_loss=False),)), True),
    ],
)
def test_only_a_promise_that_covers_the_power_cut_needs_a_disk(promise, is_durable):
    assert ask("n1", promise) == is_durable


@pytest.mark.parametrize(
    ("sync_age", "loses", "has_synced"),
    [(1, None, True), (20, None, False), (20, 5.0, False), (20, 30.0, None)],
)
def test_a_sync_counts_only_under_load_and_is_due_after_loses(sync_age, loses, has_synced):
    async def has_synced_disk(node, seconds):
        return sync_age <= seconds

    cluster = SimpleNamespace(nodes=("n1",), has_synced_disk=has_synced_disk)
    promise = Promise("", unless=(Exemption("power cut", window_seconds=loses),) if loses else ())
    environment = Environment(cluster, Etcd(), Options(("n1",), 1), Random(0), data_promise=promise)
    environment.serving_since["n1"] = time.monotonic() - 10
    assert asyncio.run(find_whether_synced(environment, ["n1"])) is has_synced


def test_a_client_agent_needs_no_disk():
    assert [ask(node, Promise(""), Proconsul()) for node in ("n2", "n3")] == [True, False]


@pytest.mark.parametrize(("writer", "is_expected"), [("n2", False), ("n3", True), ("n4", True)])
def test_only_another_back_end_may_hold_the_data(writer, is_expected):
    roles = Roles({"cache": ("n1",), "db": ("n2",), "api": ("n3",), "worker": ("n4",)}, requests_to=("n3",))
    assert ask("n1", Promise(""), roles=roles, written=[writer]) == is_expected


@pytest.mark.parametrize(
    ("version", "system", "is_copied"), [(4, "s.toml", True), (5, "s.toml", False), (4, "etcd", False)]
)
def test_an_old_image_of_a_system_file_finds_its_configuration(tmp_path, version, system, is_copied):
    home = tmp_path / "nodes/n1"
    for path in ("app.conf", "keys/own", "state", "data/state"):
        (home / path).parent.mkdir(parents=True, exist_ok=True)
        (home / path).write_text(path)
    fill_working_directories(tmp_path, version, SimpleNamespace(system=system))
    assert [Path(home, "data", path).exists() for path in ("app.conf", "keys/own")] == [is_copied] * 2
    assert (home / "data/state").read_text() == "data/state"
