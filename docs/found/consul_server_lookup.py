"""Show that Consul's servers cannot reach a leader that has taken over the address of a former member.

    python3 consul_server_lookup.py /path/to/consul [swap]

One server is replaced by a new one at its address, or with `swap`, two servers exchange their addresses.
It needs only Python's standard library, and runs three servers on 127.0.0.1 to 127.0.0.3 (Linux). The exit
code is 1 if a server cannot reach the leader after two minutes.
"""

# ruff: noqa: T201

import json
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

HOSTS = ("127.0.0.1", "127.0.0.2", "127.0.0.3")
PORTS = {"http": 18500, "server": 18300, "serf_lan": 18301, "serf_wan": -1, "dns": -1, "grpc": -1}
OPENER = build_opener(ProxyHandler({}))


def call(host, path):
    """Return the decoded response, or the error's text."""
    try:
        with OPENER.open(f"http://{host}:{PORTS['http']}/v1/{path}", timeout=10) as response:
            return json.load(response)
    except HTTPError as error:
        return error.read().decode()
    except OSError as error:
        return str(error)


def start(directory, host, name, disk):
    config = {
        "server": True,
        "bootstrap_expect": 3,
        "node_name": name,
        "data_dir": str(directory / disk),
        "bind_addr": host,
        "client_addr": host,
        "ports": PORTS,
        "retry_join": HOSTS,
        "retry_interval": "1s",
        "disable_update_check": True,
        "performance": {"raft_multiplier": 1},
    }
    (directory / f"{disk}.json").write_text(json.dumps(config))
    with (directory / f"{disk}.log").open("a") as log:
        command = [sys.argv[1], "agent", f"-config-file={directory}/{disk}.json"]
        return subprocess.Popen(command, stdout=log, stderr=log)


def read_from_all():
    """Return the error of a consistent read on each server that cannot serve one."""
    responses = {host: call(host, "catalog/nodes?consistent") for host in HOSTS}
    return {host: response for host, response in responses.items() if isinstance(response, str)}


def await_voters():
    for _ in range(120):
        raft = call(HOSTS[0], "operator/raft/configuration")
        if isinstance(raft, dict) and sum(one["Voter"] for one in raft["Servers"]) == 3:
            return
        time.sleep(1)
    sys.exit("the cluster has no three voters")


def find_leader():
    for _ in range(60):
        if (host := call(HOSTS[0], "status/leader").partition(":")[0]) in HOSTS:
            return HOSTS.index(host)
        time.sleep(1)
    sys.exit("no leader was elected")


def watch(seconds):
    """Print each change of the errors. Return whether all servers serve in the end."""
    begun, last = time.monotonic(), None
    while time.monotonic() < begun + seconds:
        if (errors := read_from_all()) != last:
            print(f"{time.monotonic() - begun:3.0f} s: {errors or 'all servers serve'}", flush=True)
        last = errors
        time.sleep(1)
    return not last


def stop(*servers):
    for server in servers:
        server.kill()
        server.wait()


def main(directory):
    servers = [start(directory, host, name, name) for host, name in zip(HOSTS, "abc", strict=True)]
    try:
        await_voters()
        if sys.argv[2:] == ["swap"]:
            stop(*servers[1:])
            servers[1:] = start(directory, HOSTS[1], "c", "c"), start(directory, HOSTS[2], "b", "b")
            time.sleep(5)
            moved = (1, 2)
        else:
            stop(servers[2])
            servers[2] = start(directory, HOSTS[2], "d", "d")
            time.sleep(30)  # the old member is declared dead, and the new one becomes a voter
            moved = (2,)
        while (leader := find_leader()) not in moved:  # force elections until a newcomer wins
            servers[leader].send_signal(signal.SIGSTOP)
            time.sleep(3)
            servers[leader].send_signal(signal.SIGCONT)
            time.sleep(3)
        print(f"{HOSTS[leader]} leads")
        return watch(120)
    finally:
        stop(*servers)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        sys.exit(not main(Path(temporary)))
