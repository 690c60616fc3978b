"""What an operator types, what it says, and how it ends: as with Consul."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from splitbrain.impl.commands import load_commands

ROOT = Path(__file__).parents[3]


def test_every_command_explains_itself(typed: Any) -> None:
    listed = typed("-help")
    assert (listed.code, listed.err) == (0, "")
    for name, command in load_commands().items():
        if name == "agent":  # has a usage of its own
            continue
        said = typed(*name.split(), "-help")
        assert said.code == 0 and said.out.startswith(f"Usage: proconsul {name}"), name
        if command.run is None:  # a group: somebody has forgotten to say which one
            assert typed(*name.split())[:2] == (1, ""), name


def test_what_cannot_be_meant_ends_with_a_sentence_and_consuls_code(typed: Any, agent: Any) -> None:
    assert typed("explode")[:2] == (127, "")
    assert typed()[:2] == (127, "")
    assert typed("kv", "explode")[:2] == (1, "")
    code, out, err = typed("kv", "get", "-colour=red", "key")
    assert (code, out, err.splitlines()[0]) == (1, "", "unknown flag -colour")
    assert typed("kv", "get", "a", "b").err.startswith("too many arguments: the command takes 1, and got 2")
    assert typed("kv", "put", "-flags").err.startswith("flag -flags needs a value")
    assert typed("kv", "get", "-http-addr=127.0.0.1:1", "a") == (
        1,
        "",
        "no agent answers at http://127.0.0.1:1: [Errno 111] Connection refused\n",
    )


def test_keys_are_written_shown_and_removed(typed: Any, tmp_path: Path) -> None:
    assert typed("kv", "put", "kv/a", "one") == (0, "Wrote kv/a\n", "")
    (tmp_path / "file").write_bytes(b"\x00\xff")
    assert typed("kv", "put", "-flags=42", "kv/b", f"@{tmp_path / 'file'}").code == 0
    assert typed("kv", "get", "/kv/a").out == "one\n"
    assert typed("kv", "get", "-base64", "kv/b").out == "AP8=\n"
    assert typed("kv", "get", "-keys", "kv/").out == "kv/a\nkv/b\n"
    assert typed("kv", "get", "kv/none") == (1, "", "there is no key kv/none\n")
    detailed = dict(line.split() for line in typed("kv", "get", "-detailed", "kv/a").out.splitlines())
    assert detailed["Value"] == "one" and detailed["Session"] == "-"
    index = detailed["ModifyIndex"]
    assert typed("kv", "put", "-cas", f"-modify-index={index}", "kv/a", "two").code == 0
    assert typed("kv", "put", "-cas", f"-modify-index={index}", "kv/a", "three") == (
        1,
        "",
        "kv/a is unchanged: it does not have that -modify-index\n",
    )
    exported = typed("kv", "export", "kv/").out
    assert typed("kv", "delete", "-recurse", "kv/").code == 0
    assert typed("kv", "export", "kv/").out == "[]\n"
    assert typed("kv", "import", exported).out == "Imported: kv/a\nImported: kv/b\n"
    assert typed("kv", "export", "kv/").out == exported


def test_the_cluster_shows_itself(typed: Any, agent: Any) -> None:
    host = agent.address.partition(":")[0]
    members = typed("members").out.splitlines()
    assert members[0].split() == [
        "Node",
        "Address",
        "Status",
        "Type",
        "Build",
        "Protocol",
        "DC",
        "Partition",
        "Segment",
    ]
    assert members[1].split()[:4] == ["n1", f"{host}:8301", "alive", "server"]
    assert typed("members", "-status=left") == (2, "", "")
    assert "role=consul" in typed("members", "-detailed").out
    assert "n1.dc1" in typed("members", "-wan").out
    assert typed("catalog", "datacenters").out == "dc1\n"
    assert typed("catalog", "nodes").out.splitlines()[1].split()[::2] == ["n1", host]
    assert typed("catalog", "services").out == "consul\n"
    assert "state = Leader" in typed("info").out
    assert (
        re.match(r"Estimated n1 <-> n1 rtt: 0\.\d+ ms", typed("rtt", "n1").out)
        or "new" in typed("rtt", "n1").err
    )


def test_a_service_comes_is_maintained_and_goes(typed: Any, tmp_path: Path) -> None:
    assert typed("services", "register", "-name=web", "-port=80", "-tag=a", "-meta=x=y").code == 0
    (tmp_path / "db.json").write_text('{"service": {"name": "db", "id": "db1"}}')
    assert typed("services", "register", str(tmp_path / "db.json")).out == "Registered service: db\n"
    tags = {
        line.split()[0]: line.split()[1:] for line in typed("catalog", "services", "-tags").out.splitlines()
    }
    assert tags == {"consul": [], "db": [], "web": ["a"]}
    assert typed("maint", "-enable", "-service=web", "-reason=why").code == 0
    assert typed("maint").out == "Service:\n  ID:     web\n  Reason: why\n\n"
    assert typed("maint", "-disable", "-service=web").out == 'Maintenance of service "web" is disabled\n'
    assert typed("maint").out == ""
    assert typed("services", "deregister", "-id=web").code == 0
    assert typed("services", "deregister", str(tmp_path / "db.json")).code == 0
    assert typed("services", "deregister", "-id=web").code == 1


def test_a_watch_shows_what_is_there_or_calls_a_command_with_it(typed: Any, tmp_path: Path) -> None:
    typed("kv", "put", "watched", "one")
    (pair,) = [json.loads(typed("watch", "-type=key", "-key=watched").out)]
    assert (pair["Value"], pair["Session"]) == ("b25l", "")
    assert typed("watch", "-type=key", "-key=missing").out == "null\n"
    assert "consul" in json.loads(typed("watch", "-type=services").out)
    event = typed("event", "-name=deploy", "v2").out.split()[-1]
    assert json.loads(typed("watch", "-type=event", "-name=deploy").out)[0]["ID"] == event

    command = [sys.executable, "-m", "splitbrain.impl", "watch", "-type=key", "-key=watched"]
    seen = tmp_path / "seen"
    # It ends with the first command that fails.
    script = f"cat >>{seen}; test $(wc -l <{seen}) -lt 3"
    with subprocess.Popen([*command, script], cwd=ROOT, env=os.environ, stderr=subprocess.PIPE) as watching:
        count = 1
        while watching.poll() is None:
            if seen.exists() and seen.read_text().count("\n") == count:
                count += 1
                typed("kv", "put", "watched", f"value {count}")
        assert watching.returncode == 1
    assert len(seen.read_text().splitlines()) == 3


def test_the_agents_log_is_followed(typed: Any, agent: Any) -> None:
    command = [sys.executable, "-m", "splitbrain.impl", "monitor", "-log-json"]
    with subprocess.Popen(command, cwd=ROOT, env=os.environ, stdout=subprocess.PIPE) as following:
        assert following.stdout is not None
        done = threading.Event()

        def provoke() -> None:
            while not done.wait(0.05):
                agent("/v1/agent/reload", "PUT")

        provoker = threading.Thread(target=provoke)
        provoker.start()
        try:
            line = json.loads(following.stdout.readline())
            assert line.keys() == {"@level", "@message", "@module", "@timestamp"}
        finally:
            done.set()
            provoker.join()
            following.kill()


def test_figures_have_consuls_names(typed: Any, agent: Any) -> None:
    typed("kv", "put", "counted", "1")
    found = json.loads(agent("/v1/agent/metrics"))
    gauges = {one["Name"]: one["Value"] for one in found["Gauges"]}
    assert gauges["consul.server.isLeader"] == gauges["consul.autopilot.healthy"] == 1
    assert gauges["consul.state.kv_entries"] >= 1 and gauges["consul.runtime.alloc_bytes"] > 1e6
    samples = {(one["Name"], *one["Labels"].values()): one for one in found["Samples"]}
    assert samples["consul.api.http", "PUT", "v1_kv_"]["Count"] >= 1
    assert 0 < samples["consul.raft.commitTime",]["Min"] <= samples["consul.raft.commitTime",]["Mean"]
    text = agent("/v1/agent/metrics?format=prometheus").decode()
    assert "# TYPE consul_raft_apply counter\nconsul_raft_apply " in text
    assert re.search(r'^consul_api_http_count\{method="PUT",path="v1_kv_"\} \d+$', text, re.MULTILINE)


def test_prometheus_own_parser_reads_the_metrics(typed: Any, agent: Any) -> None:
    typed("kv", "put", "scraped", "1")
    families = list(text_string_to_metric_families(agent("/v1/agent/metrics?format=prometheus").decode()))
    by_name = {family.name: family for family in families}
    assert len(by_name) == len(families), "the samples of a metric must be adjacent"
    assert {family.type for family in families} == {"counter", "gauge", "summary"}
    assert [sample.value for sample in by_name["consul_server_isLeader"].samples] == [1]
    assert {"method": "PUT", "path": "v1_kv_"} in [one.labels for one in by_name["consul_api_http"].samples]


def test_servers_are_looked_after_as_the_operator_says(typed: Any) -> None:
    assert typed("operator", "autopilot", "set-config", "-min-quorum=3").out == "Configuration updated!\n"
    settings = typed("operator", "autopilot", "get-config").out
    assert "MinQuorum = 3\n" in settings and "CleanupDeadServers = true\n" in settings
    assert "Healthy:                      true\n" in typed("operator", "autopilot", "state").out
    assert json.loads(typed("operator", "autopilot", "state", "-format=json").out)["Healthy"] is True
    assert "Billable Service Instances Total: 0" in typed("operator", "usage", "instances").out


def test_a_state_is_saved_inspected_and_restored(typed: Any, tmp_path: Path) -> None:
    file = str(tmp_path / "backup.snap")
    typed("kv", "put", "app/one", "before")
    saved = typed("snapshot", "save", file)
    assert re.fullmatch(r"Saved the state at index \d+; its checksums match\n", saved.out)
    typed("kv", "put", "app/one", "after")
    assert typed("snapshot", "restore", file) == (0, "Restored snapshot\n", "")
    assert typed("kv", "get", "app/one").out == "before\n"
    shown = json.loads(typed("snapshot", "inspect", "-format=json", "-kvdetails", "-kvdepth=1", file).out)
    assert {"Name": "app", "Sum": 13, "Count": 1} in shown["StatsKV"]
    assert "pairs" in typed("snapshot", "inspect", file).out
    Path(file).write_bytes(Path(file).read_bytes()[:-1])
    assert typed("snapshot", "restore", file).code == typed("snapshot", "inspect", file).code == 1
    assert typed("snapshot", "save", str(tmp_path / "none" / "file")).code == 1


def test_files_are_checked_before_an_agent_has_to_start_with_them(typed: Any, tmp_path: Path) -> None:
    file = tmp_path / "agent.json"
    file.write_text('{"data_dir": "/tmp/data", "bind_addr": "127.0.0.1"}')
    assert typed("validate", str(file)) == (0, "The configuration has no errors\n", "")
    assert typed("validate", "-quiet", str(tmp_path)) == (0, "", "")
    file.write_text('{"data_dir": 1}')
    code, _, why = typed("validate", str(file))
    assert code == 1 and "data_dir" in why


@pytest.mark.parametrize("place", ["flag", "file", "variable"])
def test_a_token_is_sent_from_where_it_is(
    place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, typed: Any
) -> None:
    """What is said on the command line comes first."""
    from splitbrain.impl.commands._base import Command
    from splitbrain.impl.commands._client import CLIENT_FLAGS, Client

    file = tmp_path / "token"
    file.write_text("of the file\n")
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", "of the variable")
    given = {"flag": ["-token=of the flag"], "file": [f"-token-file={file}", "-token=x"], "variable": []}[
        place
    ]
    client = Client(Command("", "", flags=CLIENT_FLAGS).parse_arguments(given))
    assert client._headers["X-Consul-Token"] == f"of the {place}"


def test_a_key_that_could_not_be_read_back_is_not_written(typed: Any) -> None:
    """`kv get` and `kv delete` drop the slash."""
    code, _, why = typed("kv", "put", "/slash", "1")
    assert code == 1 and "remove the leading slash" in why


def test_help_may_follow_other_flags(typed: Any) -> None:
    assert typed("kv", "get", "-recurse", "--help") == typed("kv", "get", "-h")
    assert typed("kv", "put", "help", "-h").out == "Wrote help\n"


def test_validate_takes_a_format_for_files_of_any_name(typed: Any, tmp_path: Path) -> None:
    """Tools such as Ansible validate a temporary file."""
    (tmp_path / "source").write_text('data_dir = "data"\nbind_addr = "127.0.0.1"')
    assert typed("validate", "-config-format=hcl", str(tmp_path / "source")).code == 0
