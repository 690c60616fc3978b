"""Whole runs on a real kubelet."""

import json
import sys

import pytest
import yaml

from tests.harness.worlds.kubernetes.objects import (
    describe_job,
    describe_service,
    describe_workload,
    write_manifests,
)
from tests.harness.worlds.kubernetes.private_cluster import CONTEXT, HERE, start_cluster
from tests.support.commands import SPLITBRAIN, get_only_run, require_programs, run, run_test

ROOT = HERE.parents[3]
CLUSTER = f"--kube-context={CONTEXT}"
ETCD = ("--system=etcd", f"--manifests={ROOT}/docs/examples/kubernetes/etcd.yaml")
FAULTS = "--nemesis=partition,kill:leader"

STORE = """
import http.server, pathlib
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        file = pathlib.Path("data", self.path.replace("/", "-"))
        if self.command == "PUT":
            pathlib.Path("data/new").write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
            pathlib.Path("data/new").rename(file)
        self.send_response(200 if file.exists() else 404)
        self.end_headers()
        self.wfile.write(file.read_bytes() if file.exists() else b"")
    do_PUT = do_GET
http.server.HTTPServer(("", 8080), Handler).serve_forever()
"""
SYSTEM_FILE = """
manifests = "app.yaml"
services = ["store"]
port = 8080
promises = ["register"]
[http]
read = { request = "GET /{key}", missing = 404 }
write = { request = "PUT /{key}", body = "{value}" }
"""
SCRIPTED = """
import time, pytest

@pytest.mark.splitbrain(system="store.toml", time_limit=500)
def test_restarts(cluster):
    assert cluster.run("idle", "true").returncode == 0
    cluster.client("store").write("x", 1)
    waits = [0]
    while waits[-1] < 60:
        began = time.monotonic()
        cluster.restart("store")
        waits.append(time.monotonic() - began)
    cluster.wait_for_recovery()
    assert cluster.client("store").read("x") == 1
    print("waits", waits)
"""


def describe_proconsul(directory):
    command = [sys.executable, "-m", "splitbrain.impl", "agent", "-server", "-bootstrap-expect=3"]
    command += ["-data-dir=data", "-bind=$(ADDRESS)", "-client=0.0.0.0", "-retry-interval=1s"]
    command += ["-hcl=performance { raft_multiplier = 1 }", *(f"-retry-join=db-{i}.db" for i in range(3))]
    probe = {"startupProbe": {"tcpSocket": {"port": 8500}, "periodSeconds": 1, "failureThreshold": 120}}
    objects = (
        describe_workload("db", command, 3, container=probe),
        describe_service("db", 8301, clusterIP="None"),
    )
    return ("--system=proconsul", f"--manifests={write_manifests(directory, *objects)}")


def run_register(directory, *options):
    return get_only_run(run_test(directory, CLUSTER, "--workload=register", *options))


def assert_succeeds(command, directory):
    done = run(command, directory)
    print(done.stdout, done.stderr)
    assert done.returncode == 0


def test_etcd_is_valid_under_partitions_and_leader_kills(kubernetes, tmp_path):
    found = run_register(tmp_path, *ETCD, FAULTS, "--time-limit=20")
    assert found["outcome"] == "valid", found["summary"]
    logs = [log.read_text() for log in tmp_path.glob("store/latest/nodes/db-?/log")]
    assert any(
        "starting member" in log.partition("restarting member")[0]
        for log in logs
        if "restarting member" in log
    )
    assert "db-0 Started" in (tmp_path / "store/latest/nodes/Events/log").read_text()


@pytest.mark.nightly
def test_proconsul_is_valid_under_partitions_and_leader_kills(kubernetes, tmp_path):
    found = run_register(tmp_path, *describe_proconsul(tmp_path), FAULTS, "--time-limit=30")
    assert found["outcome"] == "valid", found["summary"]


@pytest.mark.nightly
@pytest.mark.parametrize("system", ["etcd", "proconsul"])
def test_stale_reads_are_caught(kubernetes, tmp_path, system):
    options = ETCD if system == "etcd" else describe_proconsul(tmp_path)
    found = run_register(tmp_path, *options, "--nemesis=partition", "--reads=stale", "--time-limit=30")
    assert found["outcome"] == "allowed", found["summary"]
    assert "Stale read" in (tmp_path / "store/latest/verdicts.json").read_text()


@pytest.mark.nightly
def test_etcd_survives_a_rolling_restart_pauses_and_bad_links(kubernetes, tmp_path):
    found = run_register(tmp_path, *ETCD, "--nemesis=terminate:rolling,pause,network", "--time-limit=45")
    assert found["outcome"] == "valid", found["summary"]


@pytest.mark.nightly
def test_a_network_fault_that_meets_no_packet_earns_no_pass(kubernetes, tmp_path):
    found = run_register(tmp_path, *ETCD, "--nemesis=network:udp", "--time-limit=10")
    assert found["outcome"] == "unknown"
    assert "No packet of the system met the network fault" in found["summary"]


@pytest.mark.nightly
def test_the_suite(kubernetes, tmp_path):
    options = [*describe_proconsul(tmp_path), CLUSTER, f"--store={tmp_path}/store"]
    assert_succeeds([sys.executable, "-m", "pytest", "harness/", "--nemesis=partition", *options], ROOT)


@pytest.mark.nightly
@pytest.mark.parametrize("command", ["hunt --trials=1", "night plan.toml"])
def test_hunts_and_nights(kubernetes, tmp_path, command):
    options = ["--workload=register", "--nemesis=partition", "--time-limit=10"]
    (tmp_path / "plan.toml").write_text('[[runs]]\nworkload = "register"')
    assert_succeeds([*SPLITBRAIN, *command.split(), *ETCD, CLUSTER, *options], tmp_path)
    runs = [json.loads(line) for line in (tmp_path / "store/runs.jsonl").read_text().splitlines()]
    assert ("kubernetes", "valid") in {(one["world"], one["outcome"]) for one in runs}


@pytest.mark.nightly
def test_a_chart_of_redis_with_its_password_in_a_secret(kubernetes, tmp_path):
    require_programs("helm", "redis-server")
    command = ["redis-server", "--requirepass", "$(REDIS_PASSWORD)", "--port", "{{ .Values.port }}"]
    redis = describe_workload("cache", command, container={"envFrom": [{"secretRef": {"name": "login"}}]})
    metadata = {"name": "login", "namespace": "{{ .Release.Namespace }}"}
    secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": metadata,
        "stringData": {"REDIS_PASSWORD": "a b"},
    }
    (tmp_path / "chart/templates").mkdir(parents=True)
    write_manifests(tmp_path / "chart/templates", redis, secret)
    (tmp_path / "chart/Chart.yaml").write_text(
        yaml.dump({"apiVersion": "v2", "name": "c", "version": "1.0.0"})
    )
    (tmp_path / "values.yaml").write_text("port: 7000")
    options = ("--system=redis", "--manifests=chart,values.yaml", "--ports=6379:7000", "--time-limit=4")
    found = run_register(tmp_path, *options)
    assert found["outcome"] == "valid", found["summary"]


@pytest.mark.nightly
def test_a_pod_that_keeps_exiting_ends_the_set_up_and_leaves_its_log(kubernetes, tmp_path):
    probe = {"readinessProbe": {"tcpSocket": {"port": 1}}}
    write_manifests(
        tmp_path, describe_workload("db", ["sh", "-c", "echo no licence; exit 3"], container=probe)
    )
    found = run_register(tmp_path, "--system=etcd", "--manifests=app.yaml")
    assert "main keeps exiting (exit status 3)" in str(found)
    assert "no licence" in (tmp_path / "store/latest/nodes/db/log").read_text()


@pytest.mark.nightly
def test_a_scripted_test_of_a_system_file_waits_for_the_default_back_off(
    tmp_path, tmp_path_factory, monkeypatch
):
    store = describe_workload("store", [sys.executable, "-c", STORE], kind="Deployment")
    write_manifests(tmp_path, store, describe_workload("idle"))
    (tmp_path / "store.toml").write_text(SYSTEM_FILE)
    (tmp_path / "test_store.py").write_text(SCRIPTED)
    with start_cluster(tmp_path_factory.mktemp("kubernetes"), back_off="300s") as config:
        monkeypatch.setenv("KUBECONFIG", str(config))
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        assert_succeeds([sys.executable, "-m", "pytest", "-s", "test_store.py", CLUSTER], tmp_path)


@pytest.mark.parametrize("is_blocked", [True, pytest.param(False, marks=pytest.mark.nightly)])
def test_a_job_that_fails_to_reach_outside_names_the_setting(shop, tmp_path, is_blocked):
    shop.kubectl("create", "service", "clusterip", "real", "--tcp=80")
    outside = shop.kubectl("get", "service", "real", "--output=jsonpath={.spec.clusterIP}")
    job = describe_job("migrate", f"nc -w 5 {outside} 80" if is_blocked else "false", hook="pre-install")
    db = describe_workload("db", ["sleep", "600"], container={"image": "busybox:1.37"})
    manifests = write_manifests(tmp_path, job, db)
    document = run_test(tmp_path, CLUSTER, "--system=etcd", f"--manifests={manifests}", "--workload=register")
    assert get_only_run(document)["outcome"] == "setup failed"
    assert "the Job migrate has failed" in document["text"]
    hint = f"the Job migrate was kept from {outside}. If it needs a host outside the run, use --egress=allow"
    assert (hint in document["text"], "--egress" in document["text"]) == (is_blocked, is_blocked)
