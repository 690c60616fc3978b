"""Earlier releases of proconsul: their programs, taken from git history, and samples of their data.

`python -m tests.support.proconsul_releases COMMIT` runs a release and writes its sample to
`tests/impl/releases/COMMIT/`: a data directory with a snapshot and a log behind it, and the responses that
the release gave from that data.
"""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import sys
import tempfile
from base64 import b64encode
from pathlib import Path

import pytest

from tests.support.addresses import subnet
from tests.support.processes import ROOT, Process, await_true

FIRST = "ba1630d"
PREVIOUS = "d0c180e"
SAMPLES = ROOT / "tests/impl/releases"

SAMPLE_FLAGS = ("-server", "-bootstrap", "-node=sample")
SNAPSHOTS_OFTEN = {"raft_snapshot_threshold": 10, "raft_snapshot_interval": "100ms", "raft_trailing_logs": 2}
TOKEN = "00000000-0000-4000-8000-000000000001"
ACL = {"enabled": True, "default_policy": "allow", "enable_token_persistence": True}

KV_PATHS = (
    *("/v1/kv/?recurse", "/v1/kv/missing", "/v1/kv/?keys&separator=/"),
    *(
        f"/v1/kv/{part}/{rest}"
        for part in ("snapshot", "log")
        for rest in ("?recurse", "tree/?recurse", "deleted?recurse", "flags")
    ),
)
"""Reads whose indexes depend on pairs, on tombstones, and on the index of the table."""


def check_out(commit, directory):
    """Return a program that runs the release's `proconsul`. Skip the test if git lacks the release."""
    try:
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        pytest.skip(f"release {commit} is not in git history here: use a full clone")
    source = directory / commit
    source.mkdir()
    subprocess.run(["tar", "-x"], input=archive, cwd=source, check=True)
    module = "impl" if commit == FIRST else "splitbrain.impl"
    # -P keeps the current directory, which may be the working tree, off the import path.
    python = f"PYTHONPATH={shlex.quote(str(source))} exec {shlex.quote(sys.executable)} -P"
    imported = subprocess.check_output(f"{python} -c 'import {module} as m; print(m.__file__)'", shell=True)
    assert imported.decode().startswith(str(source))
    program = directory / f"proconsul-{commit}"
    program.write_text(f'#!/bin/sh\n{python} -m {module} "$@"\n')
    program.chmod(0o755)
    return (str(program),)


def config_flag(directory, settings):
    """Write a configuration file, and return the flag that names it."""
    path = directory / "config.json"
    path.write_text(json.dumps(settings))
    return f"-config-file={path}"


def send(agent, method, path, body=None, status=200):
    """Send a request that must have `status`, and return the response's body."""
    encoded = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    found, response = agent.request(method, path, encoded, timeout=60)
    assert found == status, (path, response)
    return response


def write_keys(agent, prefix):
    """Use every kind of key/value command of the first release, including some that are refused."""

    def operation(verb, key, **fields):
        return {"KV": {"Verb": verb, "Key": f"{prefix}/{key}", "Value": b64encode(b"txn").decode(), **fields}}

    kv = f"/v1/kv/{prefix}"
    for key in ("plain", "deleted", "deleted-cas", "deleted-txn", "tree/a", "tree/b", "%E2%98%83"):
        send(agent, "PUT", f"{kv}/{key}", key.encode())
    send(agent, "PUT", f"{kv}/flags?flags={2**64 - 1}", bytes(range(256)))
    assert send(agent, "PUT", f"{kv}/empty?cas=0", b"") == b"true"
    assert send(agent, "PUT", f"{kv}/plain?cas=1", b"refused") == b"false"
    index = json.loads(send(agent, "GET", f"{kv}/deleted-cas"))[0]["ModifyIndex"]
    assert send(agent, "DELETE", f"{kv}/deleted-cas?cas={index}") == b"true"
    send(agent, "DELETE", f"{kv}/tree/?recurse")
    send(agent, "PUT", "/v1/txn", [operation("cas", "txn", Index=0), operation("delete", "deleted-txn")])
    send(agent, "PUT", "/v1/txn", [operation("set", "undone"), operation("get", "missing")], status=409)
    send(agent, "DELETE", f"{kv}/deleted")


def read_all(agent, paths=KV_PATHS):
    """Return the status, index and body of each path."""
    responses = {}
    for path in paths:
        status, headers, body = agent.exchange(
            "GET", f"{path}{'&' if '?' in path else '?'}consistent", None, 60
        )
        responses[path] = [status, headers["X-Consul-Index"], json.loads(body) if status == 200 else None]
    return responses


def await_snapshot(agent):
    """Return when a server with `SNAPSHOTS_OFTEN` has a snapshot of all that it has applied so far."""
    applied = _raft_index(agent, "applied_index")

    def has_snapshot():
        send(agent, "DELETE", "/v1/kv/missing")  # grows the log, and changes nothing
        return _raft_index(agent, "last_snapshot_index") >= applied

    await_true(has_snapshot, "a snapshot", 60)


def set_agent_token(agent):
    """Make the agent persist a token, as soon as the leader has created `TOKEN`."""
    path, body = f"/v1/agent/token/agent?token={TOKEN}", json.dumps({"Token": TOKEN}).encode()
    await_true(lambda: agent.request("PUT", path, body, 60)[0] == 200, "the token is accepted", 60)


def _write_other_features(agent):
    """Use what the first release lacks. Return the paths that show the result."""
    set_agent_token(agent)
    send(agent, "PUT", "/v1/agent/service/register", {"Name": "web", "Port": 80, "Tags": ["sample"]})
    send(agent, "PUT", "/v1/catalog/register", {"Node": "external", "Address": "192.0.2.1"})
    session = json.loads(send(agent, "PUT", "/v1/session/create", {"Node": "external", "NodeChecks": []}))[
        "ID"
    ]
    assert send(agent, "PUT", f"/v1/kv/lock?acquire={session}", b"held") == b"true"
    send(agent, "POST", "/v1/query", {"Name": "find-web", "Service": {"Service": "web"}})
    return ("/v1/session/list", f"/v1/query?token={TOKEN}", f"/v1/acl/token/self?token={TOKEN}")


def write_sample(commit, directory):
    program, host = check_out(commit, directory), f"{subnet()}.1"
    secured = {
        "acl": ACL | {"tokens": {"initial_management": TOKEN}},
        "encrypt": b64encode(bytes(32)).decode(),
    }
    settings = {} if commit == FIRST else secured
    flags = [*SAMPLE_FLAGS, config_flag(directory, settings | SNAPSHOTS_OFTEN)]
    agent = Process(directory / "agent", host, flags, program=program)
    sample = SAMPLES / commit
    sample.mkdir(parents=True)
    try:
        agent.await_serving(60)
        paths = KV_PATHS if commit == FIRST else KV_PATHS + _write_other_features(agent)
        write_keys(agent, "snapshot")
        await_snapshot(agent)
        agent.stop()
        config_flag(directory, settings)
        if commit != FIRST:
            peer = {"id": (agent.data_dir / "node-id").read_text().strip(), "address": f"{host}:8300"}
            (agent.data_dir / "peers.json").write_text(json.dumps([peer]))
        agent.start()
        agent.await_serving(60)
        write_keys(agent, "log")
        (sample / "responses.json").write_text(json.dumps(read_all(agent, paths), indent=1) + "\n")
        if commit != FIRST:
            (sample / "backup.snap").write_bytes(send(agent, "GET", f"/v1/snapshot?token={TOKEN}"))
        agent.stop()
    finally:
        agent.kill()
    shutil.copytree(agent.data_dir, sample / "data", ignore=shutil.ignore_patterns(".lock"))


def _raft_index(agent, name):
    return int(json.loads(send(agent, "GET", "/v1/agent/self"))["Stats"]["raft"][name])


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        write_sample(sys.argv[1], Path(temporary))
