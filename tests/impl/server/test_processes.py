"""Agents as processes, as users start them: killed, stopped, and in trouble with the machine."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import signal
import socket
import stat
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from splitbrain.impl.__main__ import main
from tests.support import addresses
from tests.support.processes import Process, await_true

ROOT = Path(__file__).parents[3]
FULL_DISK_BYTES = 300_000

OK, BROKEN_INPUT, MACHINE_ERROR = 0, 65, 71


Launch = Callable[..., Process]


@pytest.fixture
def subnet() -> str:
    """Loopback addresses that no other test uses."""
    return addresses.subnet()


@pytest.fixture
def launch(tmp_path: Path, subnet: str) -> Iterator[Launch]:
    """Start an agent: `launch(number, *flags)`. All are killed in the end."""
    processes: list[Process] = []

    def start(number: int, *flags: str, limit_bytes: int | None = None) -> Process:
        process = Process(tmp_path / f"n{number}", f"{subnet}.{number}", list(flags), limit_bytes)
        processes.append(process)
        return process

    yield start
    for process in processes:
        process.kill()


@pytest.fixture
def servers(launch: Launch, subnet: str) -> list[Process]:
    """Three servers that serve."""
    joins = [f"-retry-join={subnet}.{number}" for number in (1, 2, 3)]
    found = [launch(number, "-server", "-bootstrap-expect=3", *joins) for number in (1, 2, 3)]
    for server in found:
        server.await_serving()
    return found


def alone(launch: Launch, **options: int) -> Process:
    """A cluster of one server."""
    server = launch(1, "-server", "-bootstrap", **options)
    server.await_serving()
    return server


# --- Killed


def test_nothing_acknowledged_is_lost_when_the_leader_is_killed(servers: list[Process]) -> None:
    leader_host = servers[0].leader_host()
    leader = next(server for server in servers if server.host == leader_host)
    survivors = [server for server in servers if server is not leader]
    acknowledged: list[str] = []
    over = threading.Event()

    def write(writer: int) -> None:
        number = 0
        while not over.is_set():
            key = f"{writer}-{number}"
            if survivors[writer % 2].put(key, key.encode()):
                acknowledged.append(key)
            number += 1

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, writer) for writer in range(4)]
        try:
            await_true(lambda: len(acknowledged) > 50, "some are written")
            leader.kill()
            before = len(acknowledged)
            await_true(lambda: len(acknowledged) > before + 50, "and some again without the old leader")
        finally:
            over.set()
        for writer in writers:
            writer.result()
    for key in acknowledged:
        assert survivors[0].get(key) == key.encode()
    leader.start()
    leader.await_serving()
    last = acknowledged[-1]
    await_true(
        lambda: leader.request("GET", f"/v1/kv/{last}?raw&stale")[1] == last.encode(),
        "it has caught up itself",
    )


def test_nothing_acknowledged_is_lost_when_all_are_killed_at_once(servers: list[Process]) -> None:
    with ThreadPoolExecutor() as pool:
        pending = [pool.submit(servers[n % 3].put, f"key{n}", b"%d" % n) for n in range(60)]
        await_true(lambda: sum(future.done() for future in pending) > 20, "some are written")
        for server in servers:
            server.process.kill()
        acknowledged = [n for n, future in enumerate(pending) if future.result()]
    for server in servers:
        server.kill()
        server.start()
    servers[0].await_serving()
    for n in acknowledged:
        assert servers[0].get(f"key{n}") == b"%d" % n


# --- Stopped


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_ends_a_server_within_ten_seconds(launch: Launch, number: signal.Signals) -> None:
    server = alone(launch)
    server.put("key", b"value")
    server.process.send_signal(number)
    assert server.ended() == OK
    assert server.last_words() == ""


def test_a_client_agent_leaves_when_it_is_terminated_and_when_the_api_says_so(
    launch: Launch, subnet: str
) -> None:
    server = alone(launch)
    terminated, told = (launch(number, f"-retry-join={subnet}.1") for number in (2, 3))
    for client in (terminated, told):
        client.await_serving()
    terminated.process.terminate()
    assert told.request("PUT", "/v1/agent/leave")[0] == 200
    assert terminated.ended() == OK
    assert told.ended() == OK
    members = json.loads(server.request("GET", "/v1/agent/members")[1])
    assert {member["Name"]: member["Status"] for member in members} == {"n1": 1, "n2": 3, "n3": 3}


# --- In trouble with the machine


@pytest.mark.parametrize(("port", "kind"), [(8500, "TCP"), (8300, "TCP"), (8301, "TCP"), (8301, "UDP")])
def test_a_port_in_use_is_named_with_the_flags_to_change_it(
    launch: Launch, subnet: str, port: int, kind: str
) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM if kind == "TCP" else socket.SOCK_DGRAM) as other:
        other.bind((f"{subnet}.1", port))
        if kind == "TCP":
            other.listen()
        server = launch(1, "-server", "-bootstrap")
        assert server.ended() == MACHINE_ERROR
    assert "in use" in server.last_words()
    assert str(port) in server.last_words()
    assert "-port" in server.last_words()
    assert "Traceback" not in server.log


def test_a_full_disk_ends_the_agent_and_nothing_unwritten_is_acknowledged(launch: Launch) -> None:
    """A limit on the size of files stands for a full disk: a write fails in the middle of a record."""
    server = alone(launch, limit_bytes=FULL_DISK_BYTES)
    value = b"v" * 10_000
    acknowledged = []
    for number in range(FULL_DISK_BYTES // len(value) + 10):
        if not server.put(f"key{number}", value):
            break
        acknowledged.append(number)
    assert 0 < len(acknowledged) <= FULL_DISK_BYTES // len(value)
    assert server.ended() == MACHINE_ERROR
    assert "File too large" in server.last_words()
    assert "make room" in server.last_words()
    server.start(limit_bytes=10 * FULL_DISK_BYTES)
    server.await_serving()
    for number in acknowledged:
        assert server.get(f"key{number}") == value


def test_a_torn_tail_is_cut_and_told_and_damage_further_up_is_refused_with_file_and_offset(
    launch: Launch,
) -> None:
    server = alone(launch)
    for number in range(20):
        assert server.put(f"key{number}", b"v" * 100)
    server.kill()
    log = next(path for path in server.data_dir.iterdir() if path.name.startswith("log-"))
    os.truncate(log, log.stat().st_size - 3)
    server.start()
    server.await_serving()
    assert "torn tail" in server.log
    assert server.get("key0") == b"v" * 100
    server.kill()
    damaged = bytearray(log.read_bytes())
    damaged[len(damaged) // 2] ^= 0x10
    log.write_bytes(damaged)
    server.start()
    assert server.ended() == BROKEN_INPUT
    assert log.name in server.last_words()
    assert "offset" in server.last_words()
    assert "Traceback" not in server.log


def test_a_data_directory_that_cannot_be_made_is_named(launch: Launch, tmp_path: Path) -> None:
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "data").write_text("not a directory")
    server = launch(1, "-server", "-bootstrap")
    assert server.ended() == MACHINE_ERROR
    assert str(tmp_path / "n1" / "data") in server.last_words()
    assert "-data-dir" in server.last_words()


def test_a_data_directory_of_a_running_agent_is_refused(launch: Launch, subnet: str) -> None:
    server = alone(launch)
    second = Process(
        server.directory.parent / "n2", f"{subnet}.2", ["-server", f"-data-dir={server.data_dir}"]
    )
    try:
        assert second.ended() == MACHINE_ERROR
        assert f"in use by process {server.process.pid}" in second.last_words()
        assert server.put("key", b"value")
    finally:
        second.kill()


def test_the_operator_looks_at_the_servers_and_changes_them_by_commands(servers: list[Process]) -> None:
    def operator(*words: str) -> tuple[int, str]:
        command = [sys.executable, "-m", "splitbrain.impl", "operator", "raft", *words]
        address = {"CONSUL_HTTP_ADDR": f"{servers[0].host}:8500"}
        done = subprocess.run(
            command, cwd=ROOT, env=os.environ | address, capture_output=True, text=True, check=False
        )
        return done.returncode, done.stdout + done.stderr

    code, table = operator("list-peers")
    rows = [line.split() for line in table.splitlines()[1:]]
    assert code == 0 and {row[0] for row in rows} == {"n1", "n2", "n3"}
    leader = servers[0].leader_host()
    assert [row[2] for row in rows if row[3] == "leader"] == [f"{leader}:8300"]
    heir = next(row for row in rows if row[3] == "follower")
    assert operator("transfer-leader", f"-id={heir[1]}") == (0, "Success\n")
    assert f"{servers[0].leader_host()}:8300" == heir[2]
    code, why = operator("remove-peer", f"-address={leader}:8300")
    assert code == 1 and "is alive, and would be added again" in why
    assert operator("explode")[0] == 1
    assert operator("list-peers", "-http-addr=127.0.0.1:1") == (
        1,
        "no agent answers at http://127.0.0.1:1: [Errno 111] Connection refused\n",
    )


def test_how_servers_are_looked_after_is_read_and_written_as_consul_has_it(launch: Launch) -> None:
    server = alone(launch)
    path = "/v1/operator/autopilot/configuration"
    status, body = server.request("GET", path)
    said = json.loads(body)
    assert status == 200 and said["ServerStabilizationTime"] == "10s"
    changed = {"MinQuorum": 3, "ServerStabilizationTime": "1m30s"}
    assert server.request("PUT", path, json.dumps(changed).encode()) == (200, b"true")
    said = json.loads(server.request("GET", path)[1])
    assert said["MinQuorum"] == 3 and said["ServerStabilizationTime"] == "1m30s"
    assert server.request("PUT", f"{path}?cas=1", b"{}") == (200, b"false")
    assert server.request("PUT", path, b'{"MinQuorum": -1}')[0] == 400
    status, body = server.request("GET", "/v1/operator/autopilot/health")
    health = json.loads(body)
    assert (status, health["Healthy"], health["FailureTolerance"]) == (200, True, 0)
    (one,) = health["Servers"]
    state = json.loads(server.request("GET", "/v1/operator/autopilot/state")[1])
    assert (state["Leader"], state["Voters"]) == (one["ID"], [one["ID"]])


def test_a_command_runs_on_one_machine_at_a_time_and_ends_with_its_lock(
    launch: Launch, tmp_path: Path
) -> None:
    server = alone(launch)
    await_true(lambda: json.loads(server.request("GET", "/v1/catalog/nodes")[1]) != [], "its node is known")

    def lock(*words: str) -> subprocess.Popen[str]:
        command = [sys.executable, "-m", "splitbrain.impl", "lock", f"-http-addr={server.host}:8500", *words]
        return subprocess.Popen(command, cwd=ROOT, stderr=subprocess.PIPE, text=True)

    def ended(one: subprocess.Popen[str]) -> tuple[int, str]:
        said = one.communicate(timeout=60)[1]
        return one.returncode, said

    counted = tmp_path / "count"
    counted.write_text("0")
    script = f"n=$(cat {counted}); sleep 0.3; echo $((n + 1)) >{counted}"
    running = [lock("job", script) for _ in range(3)]
    assert [ended(one)[0] for one in running] == [0, 0, 0]
    assert counted.read_text() == "3\n"
    assert ended(lock("job", "exit", "7")) == (0, "the command failed: exit status 7\n")
    assert ended(lock("-child-exit-code", "job", "exit 7"))[0] == 2

    held = lock("job", f"echo in >{counted}; exec sleep 1000")
    await_true(lambda: counted.read_text() == "in\n", "the command runs")
    assert ended(lock("-try=1ms", "job", "true")) == (1, "no lock on job after 0.001s\n")
    for session in json.loads(server.request("GET", "/v1/session/list")[1]):
        server.request("PUT", f"/v1/session/destroy/{session['ID']}")
    assert ended(held) == (1, "the lock is lost: ending the command\n")
    assert ended(lock("job"))[0] == 1


def test_configuration_files_are_read_again_and_wrong_ones_change_nothing(
    launch: Launch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "agent.json"

    def write(level: str, *services: str, **others: object) -> None:
        check = {"ttl": "1h"}
        defined = [{"name": name, "check": check} for name in services]
        file.write_text(json.dumps({"log_level": level, "services": defined, **others}))

    write("info", "old", "both")
    server = launch(1, "-server", "-bootstrap", f"-config-file={file}")
    server.await_serving()

    def services() -> set[str]:
        local, catalog = (
            json.loads(server.request("GET", f"/v1/{path}/services")[1]) for path in ("agent", "catalog")
        )
        assert local.keys() == catalog.keys() - {"consul"}
        return set(local)

    assert server.request("PUT", "/v1/agent/service/register", b'{"Name": "own"}')[0] == 200
    assert server.request("PUT", "/v1/agent/check/pass/service:both")[0] == 200
    write("warn", "both", "new", session_ttl_min="1s")
    told = "The configuration is reloaded\nRestart the agent to apply the changes to session_ttl_min\n"
    assert main(["reload", f"-http-addr={server.host}:8500"]) == 0
    assert capsys.readouterr().out == told
    assert services() == {"both", "new", "own"}
    checks = json.loads(server.request("GET", "/v1/agent/checks")[1])
    assert {id_: one["Status"] for id_, one in checks.items()} == {
        "service:both": "passing", "service:new": "critical"
    }  # fmt: skip
    assert "[WARN]  agent: restart the agent to apply the changes to session_ttl_min" in server.log
    assert "read the configuration again" not in server.log

    write("info", "new", retry_interval="soon")
    status, why = server.request("PUT", "/v1/agent/reload")
    assert status == 500 and b"was not reloaded: " in why and b"agent.json: retry_interval: " in why
    assert services() == {"both", "new", "own"}
    write("info", "new")
    server.process.send_signal(signal.SIGHUP)
    await_true(lambda: "read the configuration again" in server.log, "it has heard")
    await_true(lambda: services_are(server, {"consul", "new", "own"}), "the catalog knows")


def test_agents_find_each_other_by_ipv6_and_answer_on_a_unix_socket(tmp_path: Path) -> None:
    ports = free_ports(4)
    agents = []
    try:
        for number, (server_port, gossip_port) in enumerate((ports[:2], ports[2:])):
            (tmp_path / f"{number}.hcl").write_text(
                f"""
                bind_addr  = "::1"
                data_dir   = "{tmp_path}/data{number}"
                node_name  = "n{number}"
                server     = {str(number == 0).lower()}
                retry_join = ["[::1]:{ports[1]}"]
                addresses {{ http = "unix://{tmp_path}/{number}.sock" }}
                unix_sockets {{ mode = "0600" }}
                ports {{ server = {server_port}  serf_lan = {gossip_port}  serf_wan = -1  dns = -1 }}
                """
            )
            flags = [f"-config-file={tmp_path}/{number}.hcl", *(["-bootstrap"] if number == 0 else [])]
            agents.append(
                subprocess.Popen([sys.executable, "-m", "splitbrain.impl", "agent", *flags], cwd=ROOT)
            )
        client = tmp_path / "1.sock"
        await_true(
            lambda: asked(client, "/v1/status/leader") == f"[::1]:{ports[0]}", "the client knows the leader"
        )
        await_true(lambda: len(asked(client, "/v1/catalog/nodes") or ()) == 2, "both are in the catalog")
        assert client.stat().st_mode & 0o777 == 0o600
    finally:
        for agent in agents:
            agent.terminate()
        for agent in agents:
            agent.wait()
    assert not client.exists()


def free_ports(count: int) -> list[int]:
    """Of ::1, free at this moment."""
    with contextlib.ExitStack() as stack:
        taken = [stack.enter_context(socket.socket(socket.AF_INET6)) for _ in range(count)]
        for one in taken:
            one.bind(("::1", 0))
        return [one.getsockname()[1] for one in taken]


def asked(path: Path, target: str) -> Any:
    """What an agent answers on its unix socket; None if it does not yet."""
    with socket.socket(socket.AF_UNIX) as connection:
        try:
            connection.connect(str(path))
            connection.sendall(f"GET {target} HTTP/1.1\r\nConnection: close\r\nHost: x\r\n\r\n".encode())
            answer = http.client.HTTPResponse(connection)
            answer.begin()
            return json.loads(answer.read()) if answer.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None


def services_are(server: Process, names: set[str]) -> bool:
    return set(json.loads(server.request("GET", "/v1/catalog/services")[1])) == names


def test_an_operator_secures_a_cluster_by_commands_alone(
    launch: Launch,
    subnet: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Keys and certificates made, used, and exchanged; and none of them is shown to anybody."""
    monkeypatch.chdir(tmp_path)

    def said(*words: str) -> str:
        code = main(words)
        told = capsys.readouterr()
        assert code == 0, told
        return told.out

    def certify(days: int) -> None:
        """New ones in the place of the old."""
        for old in tmp_path.glob("*.pem"):
            old.unlink()
        said("tls", "ca", "create")
        said("tls", "cert", "create", "-server", f"-additional-ipaddress={subnet}.1", f"-days={days}")
        said("tls", "cert", "create", "-cli")

    key, other = said("keygen").strip(), said("keygen").strip()
    certify(10)
    assert stat.S_IMODE((tmp_path / "dc1-server-consul-0-key.pem").stat().st_mode) == 0o600
    door = {
        "ca_file": str(tmp_path / "consul-agent-ca.pem"),
        "cert_file": str(tmp_path / "dc1-server-consul-0.pem"),
        "key_file": str(tmp_path / "dc1-server-consul-0-key.pem"),
        "verify_incoming": True,
        "verify_outgoing": True,
    }
    tls = {"defaults": door, "internal_rpc": {"verify_server_hostname": True}}
    (tmp_path / "agent.json").write_text(json.dumps({"encrypt": key, "ports": {"https": 8501}, "tls": tls}))
    server = launch(1, "-server", "-bootstrap", f"-config-file={tmp_path / 'agent.json'}")
    server.await_serving()

    monkeypatch.setenv("CONSUL_HTTP_ADDR", f"{server.host}:8501")
    monkeypatch.setenv("CONSUL_HTTP_SSL", "true")
    monkeypatch.setenv("CONSUL_CACERT", "consul-agent-ca.pem")
    assert main(["members"]) == 1, "who has no certificate is not answered"
    monkeypatch.setenv("CONSUL_CLIENT_CERT", "dc1-cli-consul-0.pem")
    monkeypatch.setenv("CONSUL_CLIENT_KEY", "dc1-cli-consul-0-key.pem")
    assert "alive" in said("members")
    for change in (f"-install={other}", f"-use={other}", f"-remove={key}"):
        said("keyring", change)
    assert f"WAN:\n  {other} [1/1]\n\ndc1 (LAN):\n  {other} [1/1]" in said("keyring", "-list")

    certify(20)
    assert main(["members"]) == 1, "the agent has the old ones"
    assert server.request("PUT", "/v1/agent/reload")[0] == 200
    assert "alive" in said("members")
    assert main(["keyring", "-use=nonsense"]) == 1
    shown = [
        server.log,
        *(str(server.request("GET", f"/v1/agent/{path}")[1]) for path in ("self", "metrics")),
    ]
    assert not [text for text in shown if key in text or other in text or "PRIVATE" in text]
