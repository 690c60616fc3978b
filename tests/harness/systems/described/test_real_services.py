"""Start order, jobs and restart policies, on real processes."""

import asyncio
import json
import re
import sys
from pathlib import Path

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.described.system import create_system_from_file
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.support.commands import ROOT, SPLITBRAIN, get_only_run, require_programs, run, run_test

pytestmark = pytest.mark.usefixtures("real_processes")

SERVER = f"{sys.executable} -S {ROOT}/tests/support/dependent_service.py"
IDS = """
port = 8080
promises = ["ids"]
failover = "1s"
http.generate_unique_id = { request = "GET /", fail = 503 }
"""
APPLICATION = f"""{IDS}
requests_to = "api"
service.db = {{ command = "{SERVER}", port = 8080, env.DELAY = 0.5 }}

[service.api]
command = "{SERVER}"
env.NEEDS = "db"
"""


def run_file(directory, text, nemesis="none", *options):
    (directory / "s.toml").write_text(text)
    brief = (f"--time-limit={1 if nemesis == 'none' else 3}", "--rate=10")
    document = run_test(directory, "--system=s.toml", f"--nemesis={nemesis}", *brief, *options)
    return {**get_only_run(document), "text": document["text"]}


def read_starts(found, node):
    lines = Path(found["path"], "nodes", node, "log").read_text().splitlines()
    return [line.removeprefix("started").strip() for line in lines if line.startswith("started")]


def test_an_exit_under_a_restart_policy_is_a_note_also_in_a_later_check(tmp_path):
    found = run_file(tmp_path, APPLICATION + 'restart = "always"', "kill:all")
    assert found["outcome"] == "valid", found["text"]
    assert "Recovery of api without its restart policy: it exited" in found["text"]
    again = run([*SPLITBRAIN, "check", "--json", found["path"]], tmp_path)
    assert json.loads(again.stdout)["runs"][0]["outcome"] == "valid"
    assert "without its restart policy" in Path(found["path"], "verdicts.json").read_text()


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("keys", "nemesis", "outcome", "message"),
    [
        ('restart = "on-failure"', "partition:db", "valid", "the partition fault between"),
        ("", "kill:db", "crashed", 'set service.api.restart = "on-failure" in s.toml'),
        ('restart = "always"\nenv.END = "segv"', "kill:db", "crashed", "killed by SIGSEGV"),
        ('restart = "always"\nenv.END = "bug"', "kill:db", "crashed", "KeyError"),
        ('restart = "on-failure:1"', "kill:db", "crashed", "restart policy"),
    ],
)
def test_what_a_restart_policy_excuses(tmp_path, keys, nemesis, outcome, message):
    found = run_file(tmp_path, APPLICATION + keys, nemesis)
    assert found["outcome"] == outcome, found["text"]
    assert message in found["text"]


@pytest.mark.nightly
def test_a_worker_that_never_comes_back_is_a_crash(tmp_path):
    once = f"sh -c 'if [ -e ran ]; then echo ERROR stale lock; exit 1; fi; : > ran; exec {SERVER}'"
    worker = f'\n[service.worker]\ncommand = "{once}"\nenv.NEEDS = "db"'
    found = run_file(tmp_path, 'restart = "always"\nrecovery = "5s"' + APPLICATION + worker, "kill:db")
    assert found["outcome"] == "crashed", found["text"]
    assert "worker ended on its own" in found["summary"]
    assert "did not recover despite its restart policy" in found["summary"]


def test_jobs_run_in_their_order_and_share_what_they_save(tmp_path):
    found = run_file(
        tmp_path,
        f"""{IDS}
        requests_to = "api"
        service.api = {{ command = "{SERVER}", env.DELAY = 0.5 }}
        service.seed.prepare = [{{ request = "GET /", save.first_id = "." }}, "sh -c 'echo {{node}} > ran'"]
        service.worker.command = "{SERVER} {{first_id}}"
        """,
        "pause:worker",
    )
    assert found["outcome"] == "valid", found["text"]
    assert len(read_starts(found, "worker")[0]) == 36
    assert json.loads(Path(found["path"], "test.json").read_text())["nodes"] == ["api", "worker"]
    assert "got no faults" not in found["text"]


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("seed", "message"),
    [
        (
            "setup = \"sh -c 'echo no table >&2; exit 3'\"",
            "s.toml: service.seed.setup: exit status 3: ",
        ),
        ('command = "true"', "rename service.seed.command to `prepare`"),
    ],
)
def test_a_failed_or_undeclared_job_is_explained(tmp_path, seed, message):
    found = run_file(tmp_path, f"{APPLICATION}\n[service.seed]\n{seed}")
    assert found["outcome"] in ("setup failed", "crashed")
    assert message in Path(found["path"], "verdicts.json").read_text()


@pytest.mark.nightly
def test_the_files_port_delays_the_next_service(tmp_path):
    services = f'service.api = {{ command = "{SERVER}", env.DELAY = 1 }}\n'
    services += f'service.worker = {{ command = "{SERVER}", env.NEEDS = "api" }}'
    found = run_file(tmp_path, f'{IDS}requests_to = "api"\n{services}')
    assert found["outcome"] == "valid", found["text"]


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("keys", "starts"),
    [
        ('env.QUORUM = "{nodes}"', 1),
        ('env.QUORUM = "{nodes}"\nfirst_command = "SERVER"', 1),
        ("first_command = \"env NEEDS= DELAY=0.5 SERVER\"\nenv.NEEDS = '{first}'", 1),
        ("first_command = \"sh -c '[ -e ran ] || { : > ran; echo started; exit 1; }; exec SERVER'\"", 2),
    ],
    ids=["quorum", "quorum with a first node", "joiners need the first", "lost race"],
)
def test_replicas_start_whatever_they_need_of_each_other(tmp_path, keys, starts):
    found = run_file(tmp_path, f'command = "SERVER"\n{keys}{IDS}'.replace("SERVER", SERVER))
    assert found["outcome"] == "valid", found["text"]
    assert [len(read_starts(found, node)) for node in ("n1", "n2", "n3")] == [starts, 1, 1]
    assert ("The first start of n1: it exited" in found["text"]) == (starts > 1)


@pytest.mark.nightly
def test_a_node_is_unsealed_after_each_start_with_the_key_from_the_setup(tmp_path):
    keys = f"""command = "{SERVER}"
        nodes = 3
        env.KEY = "sesame"
        setup = {{ request = "POST /init", save.unseal_key = "key" }}
        after_start = {{ request = "POST /unseal/{{unseal_key}}" }}"""
    found = run_file(tmp_path, keys + IDS, "kill:all")
    assert found["outcome"] == "valid", found["text"]
    assert len(read_starts(found, "n2")) > 1


@pytest.mark.nightly
def test_dqlite_needs_no_shell(tmp_path):
    require_programs("dqlite-demo")
    node = "dqlite-demo --api {address}:{port} --db {address}:9001 --dir {data}"
    found = run_file(
        tmp_path,
        f"""first_command = "{node}"
        command = "{node} --join {{first}}:9001"
        port = 8001
        promises = ["register"]
        http.read = {{ request = "GET /{{key}}", missing = "200 no rows", fail = "200 Error:" }}
        http.write = {{ request = "PUT /{{key}}", body = "{{value}}", ok = "200 done" }}
        """,
    )
    assert found["outcome"] == "valid", found["text"]
    assert "The first start" not in found["text"]


def run_on_cluster(directory, text, test):
    (directory / "s.toml").write_text(text)
    system, options = create_system_from_file(str(directory / "s.toml")), Options(("n1", "n2"), servers=2)

    async def main():
        cluster = await world.open(options.nodes, directory)
        try:
            await asyncio.gather(*(system.start(cluster, options, node) for node in options.nodes))
            await system.await_services(cluster, options, 60)
            await asyncio.wait_for(test(system, cluster, options), 60)
        finally:
            await cluster.close()

    world = Netns()
    world.run(main())


async def read_lines(cluster, node, count):
    while len(lines := cluster.get_log_path(node).read_text().splitlines()) < count:  # noqa: ASYNC110
        await asyncio.sleep(0.02)
    return lines


def test_a_fault_keeps_a_node_down_that_was_about_to_restart(tmp_path):
    async def test(system, cluster, options):
        exits = asyncio.Queue()
        cluster.on_exit(exits.put_nowait)
        for node in cluster.nodes:
            await cluster.write(node, "data/stop", b"")
            while (await exits.get()).node != node:
                pass
            if node == "n1":
                await cluster.kill(node)
        count = len(await read_lines(cluster, "n1", 1))
        await read_lines(cluster, "n2", 4)  # n1's restart was due long before n2's third
        assert len(await read_lines(cluster, "n1", 1)) == count
        await system.start(cluster, options, "n1")
        await read_lines(cluster, "n1", count + 2)

    command = "sh -c 'echo started; until [ -e stop ]; do sleep 0.02; done'"
    run_on_cluster(tmp_path, f'command = "{command}"\nrestart = "always"', test)


def test_a_first_node_that_rejoins_is_like_the_others(tmp_path):
    async def test(system, cluster, options):
        await read_lines(cluster, "n1", 1)
        for count, restart in enumerate((system.start, system.rejoin, system.start), 2):
            await cluster.kill("n1")
            await restart(cluster, options, "n1", *[{"token": "7"}, ["--existing"]] * (count == 3))
            lines = await read_lines(cluster, "n1", count)
        assert lines == ["found 1", "found 1", *["join 198.18.0.2 7 --existing 2"] * 2]
        assert await read_lines(cluster, "n2", 1) == ["join 198.18.0.1 1"]

    (tmp_path / "node.sh").write_text('echo "$@" $(wc -l < prepared); exec sleep 600')
    run_on_cluster(
        tmp_path,
        """prepare = "sh -c 'echo >> prepared'"
        first_command = "sh node.sh found"
        command = "sh node.sh join {first} {token}"
        membership.join = { command = "echo 7", save.token = "." }
        membership.remove = "true"
        membership.members = "echo {nodes}"
        """,
        test,
    )


@pytest.mark.nightly
def test_the_variables_outlast_a_user_and_reach_the_setup(tmp_path):
    text = f"""{IDS}
nodes = 1
user = "nobody"
env = {{ HOME = "{{data}}" }}
command = "sh -c 'touch $HOME/started && exec {SERVER}'"
setup = "sh -c 'test -e $HOME/started'"
"""
    assert run_file(tmp_path, text)["outcome"] == "valid"


@pytest.mark.nightly
def test_a_failing_start_shows_its_progress_and_the_exits_before_the_last_start(tmp_path):
    script = "echo FATAL no home; sleep 1; exit 1"
    found = run_file(tmp_path, f"{IDS}nodes = 1\nrestart = 'always'\ncommand = 'sh -c \"{script}\"'")
    assert "still setting up: n1 is not ready: " in found["text"]
    assert "listens on {address} or 0.0.0.0, not on localhost" in found["text"]
    assert re.search(r"n1 exited \d+ times and was restarted: exit status 1; .*: no home", found["text"])


def test_a_setup_that_fails_is_not_repeated_for_each_workload(tmp_path):
    text = (
        IDS.replace('"ids"', '"ids", "register"') + 'http.read = "x {key}"\nhttp.write = "x {key} {value}"\n'
    )
    found = run_file(tmp_path, text + "nodes = 1\ncommand = 'sleep 60'\nprepare = 'false'")
    assert found["outcome"] == "setup failed"
    assert "its set-up is that of ids-none, which failed" in found["text"]


@pytest.mark.nightly
def test_a_repeating_error_is_shown_with_the_nodes_errors_and_a_slow_start_still_succeeds(tmp_path):
    text = f"""{IDS}
requests_to = "api"
service.api.command = "{SERVER}"
service.worker.command = "sh -c 'echo ERROR no queue yet; sleep 20; touch up; sleep 600'"
setup = {{ service = "worker", command = "ls up" }}
"""
    found = run_file(tmp_path, text)
    assert found["outcome"] == "valid", found["text"]
    assert re.search(r"setup: exit status 2: .*\n  worker logged: ERROR no queue yet", found["text"])
    hunt = run([*SPLITBRAIN, "hunt", "--system=s.toml", "--budget=40s", "--trials=1"], tmp_path)
    assert "  worker logged: ERROR no queue yet" in hunt.stdout
