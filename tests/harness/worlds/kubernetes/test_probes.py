"""The results of runs in which a liveness probe restarts a node."""

import sys

import pytest

from tests.harness.worlds.kubernetes.objects import describe_service, describe_workload, write_manifests
from tests.harness.worlds.kubernetes.private_cluster import CONTEXT
from tests.support.commands import get_only_run, run_test

pytestmark = [pytest.mark.nightly, pytest.mark.usefixtures("kubernetes")]

STORE = """
import http.server, os, pathlib, signal, socket, sys, threading, time
bug, peer = sys.argv[1:]
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
writes, is_stuck, is_alone = 0, False, False

def watch_peer():
    global is_stuck, is_alone
    beats, heard = socket.socket(type=socket.SOCK_DGRAM), None
    beats.bind(("", 7000))
    beats.settimeout(0.2)
    while True:
        try:
            beats.sendto(b"", (peer, 7000))
            beats.recv(1)
            is_stuck |= is_alone and bug == "after a partition"
            heard, is_alone = time.monotonic(), False
        except OSError:
            is_alone = heard is not None and time.monotonic() - heard > 1
        time.sleep(0.05)

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        global writes, is_stuck
        file, body = pathlib.Path("data", self.path.replace("/", "-")), b""
        if self.path == "/health":
            status = 500 if is_stuck or (is_alone and bug == "none") else 200
        elif self.command == "GET":
            status, body = (200, file.read_bytes()) if file.exists() else (404, b"")
        else:
            value, status = self.rfile.read(int(self.headers["Content-Length"])), 503 if is_stuck else 200
            if not is_stuck:
                pathlib.Path("data/new").write_bytes(value)
                pathlib.Path("data/new").rename(file)
                writes += 1
                is_stuck |= writes == 20 and bug == "after some writes" and not os.path.exists("data/once")
                if is_stuck:
                    pathlib.Path("data/once").touch()
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)
    do_PUT = do_GET

threading.Thread(target=watch_peer, daemon=True).start()
http.server.HTTPServer.request_queue_size = 1000
http.server.HTTPServer(("", 8080), Handler).serve_forever()
"""
SYSTEM_FILE = """
manifests = "app.yaml"
services = ["store", "witness"]
requests_to = ["store"]
port = 8080
promises = ["register"]
[http]
read = { request = "GET /{key}", missing = 404 }
write = { request = "PUT /{key}", body = "{value}" }
"""


def run_store(directory, bug, fault=None, seconds=None):
    health = {"httpGet": {"path": "/health", "port": 8080}, "periodSeconds": 2, "timeoutSeconds": 2}
    probes = {"livenessProbe": health, "startupProbe": health | {"failureThreshold": 60}}
    command = [sys.executable, "-IS", "-c", STORE]
    write_manifests(
        directory,
        describe_workload("store", [*command, bug, "witness"], container=probes),
        describe_workload("witness", [*command, "", "store"]),
        *(describe_service(name, 7000, clusterIP="None") for name in ("store", "witness")),
    )
    (directory / "store.toml").write_text(SYSTEM_FILE)
    plan = f'[[faults]]\nkind = "{fault}"\ntarget = "store"\nstart = "4s"\nduration = "{seconds}s"'
    (directory / "plan.toml").write_text(plan)
    options = "--system=store.toml", f"--nemesis={'plan.toml' if fault else 'none'}", "--time-limit=30"
    found = get_only_run(run_test(directory, f"--kube-context={CONTEXT}", "--rate=20", *options))
    notes = (directory / "store/latest/nodes/isolation.txt").read_text()
    assert "the kubelet restarted store" in notes, found["summary"]
    return found


def test_a_store_that_refuses_writes_until_its_restart_has_no_liveness(tmp_path):
    found = run_store(tmp_path, "after some writes")
    assert found["outcome"] == "no liveness", found["summary"]
    assert "store failed its probe" in found["summary"]


def test_a_restart_that_hides_a_failed_recovery_earns_no_pass(tmp_path):
    found = run_store(tmp_path, "after a partition", "partition", 4)
    assert found["outcome"] == "unknown", found["summary"]
    assert "may hide a node that never recovers" in found["summary"]


@pytest.mark.parametrize("fault", ["pause", "partition"])
def test_a_correct_store_whose_probe_fails_in_a_fault_is_valid(tmp_path, fault):
    found = run_store(tmp_path, "none", fault, 20)
    assert found["outcome"] == "valid", found["summary"]
    assert "Failed probes restarted store" in (tmp_path / "store/latest/verdicts.json").read_text()
