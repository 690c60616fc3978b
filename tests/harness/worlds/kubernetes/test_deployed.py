"""Systems as they are deployed: with memory limits, Jobs, annotations and an unreliable API connection."""

import asyncio
import json
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing, suppress

import pytest

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.conformance.suite import ALL_LINKS, NODES, ProbeClient
from splitbrain.harness.worlds.kubernetes.api import Api
from tests.harness.worlds.kubernetes.namespaces import ECHO
from tests.harness.worlds.kubernetes.objects import (
    create_world,
    describe_job,
    describe_object,
    describe_service,
    describe_workload,
    write_manifests,
)
from tests.harness.worlds.kubernetes.private_cluster import CONTEXT, kubectl, wait_until
from tests.support.commands import require_programs

pytestmark = [pytest.mark.nightly, pytest.mark.usefixtures("kubernetes")]

REDIS = ["redis-server", "--protected-mode", "no", "--save", "", "--enable-debug-command", "yes"]
LIMITS = {"resources": {"limits": {"cpu": "500m", "memory": "128Mi"}}}
ASK_REDIS = """
import socket, sys
with socket.create_connection(("127.0.0.1", 6379)) as server:
    server.sendall(sys.argv[1].encode() + b"\\r\\n")
    print(server.recv(100).decode())
"""
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])), 20)"


@asynccontextmanager
async def start(directory, *objects, nodes=("db",), **options):
    world = create_world(manifests=write_manifests(directory, *objects), **options)
    cluster = await world.open(nodes, directory)
    try:
        yield cluster
    finally:
        await cluster.close()


def fetch(cluster, what):
    return json.loads(kubectl(f"--namespace=splitbrain-{cluster.run_name}", "get", what, "--output=json"))


def test_a_server_near_its_memory_limit_gets_no_helper(shop, tmp_path):
    async def adopt():
        cluster = await create_world(**shop.options).open(["n1"], tmp_path)
        await cluster.close()

    def ask(command):
        return shop.kubectl("exec", "db-0", "--", sys.executable, "-IS", "-c", ASK_REDIS, command)

    require_programs("redis-server")
    probe = {"readinessProbe": {"tcpSocket": {"port": 6379}, "periodSeconds": 1}}
    shop.create(describe_workload("db", REDIS, container=LIMITS | probe))
    asyncio.run(adopt())
    wait_until(shop.have_helpers_ended)
    assert "OK" in ask("DEBUG POPULATE 90000 k 1000")
    with pytest.raises(SetupError, match=r"uses 1\d\d MiB of its memory limit of 128 MiB.*--share=memory"):
        asyncio.run(asyncio.wait_for(adopt(), 120))
    assert "90000" in ask("DBSIZE")
    assert len(shop.get_pod("db-0")["spec"]["ephemeralContainers"]) == 1


def test_a_guaranteed_pod_stays_so_and_has_room_for_the_helper(tmp_path):
    async def check():
        async with start(tmp_path, describe_workload("db", ["sleep", "1000"], container=LIMITS)) as cluster:
            assert fetch(cluster, "pod/db-0")["status"]["qosClass"] == "Guaranteed"
            fill = f"data = b'x' * {112 << 20}"
            assert (await cluster.run("db", [sys.executable, "-IS", "-c", fill], 120)).returncode == 0
            await cluster.pause("db")
            assert await cluster.is_paused("db")
            await cluster.resume("db")

    asyncio.run(check())


def test_the_helper_removes_its_files(shop, kubernetes, tmp_path):
    def list_files():
        return {
            *kubernetes.parent.glob("var-lib/containerd/*.overlayfs/snapshots/*/fs/splitbrain/tools/agent")
        }

    async def list_uploaded_files():
        before = list_files()
        async with shop.adopt(tmp_path):
            return list_files() - before

    shop.deploy()
    uploaded = asyncio.run(list_uploaded_files())
    wait_until(shop.have_helpers_ended)
    assert len(uploaded) >= len(NODES)
    wait_until(lambda: not any(file.parents[1].exists() for file in uploaded), 60)


def test_the_run_begins_beside_a_job_that_never_ends(tmp_path, monkeypatch):
    monkeypatch.setattr("splitbrain.harness.worlds.kubernetes.sources._ENDLESS_JOB_SECONDS", 20.0)

    async def main():
        jobs = describe_job("load", "sleep 9999"), describe_job("migrate", "sleep 1")
        async with start(tmp_path, describe_workload("db"), *jobs) as cluster:
            return {one["metadata"]["name"]: one["status"] for one in fetch(cluster, "jobs")["items"]}

    statuses = asyncio.run(main())
    assert statuses["load"]["active"] == statuses["migrate"]["succeeded"] == 1


@pytest.mark.parametrize("hook", [None, "pre-install", "post-install"])
def test_a_failed_job_ends_the_set_up_and_leaves_its_log(tmp_path, hook):
    async def check():
        job = describe_job(
            "migrate", "sleep 5; echo migration failed; exit 1", hook, ttlSecondsAfterFinished=0
        )
        async with start(tmp_path, describe_workload("db"), job):
            pass

    with pytest.raises(SetupError, match=r"the Job migrate has failed: .* exit status 1 \(log: "):
        asyncio.run(check())
    assert (tmp_path / "Job-migrate/log").read_text() == "migration failed\n"


def test_hooks_complete_in_their_order_before_the_run(tmp_path):
    async def check():
        jobs = [
            describe_job("seed", "sleep 2", "post-install,post-upgrade"),
            describe_job("a-second", "sleep 2", "pre-install", 10),
            describe_job("b-first", "sleep 2", "pre-install", 9),
        ]
        async with start(
            tmp_path, describe_workload("db"), *jobs, describe_job("z", "false", suspend=True)
        ) as cluster:
            return {one["metadata"]["name"]: one for one in fetch(cluster, "jobs,statefulsets")["items"]}

    found, times = asyncio.run(check()), []
    for one in map(found.get, ("b-first", "a-second", "db", "seed")):
        times += [
            one["metadata"]["creationTimestamp"],
            *[one["status"].get("completionTime", "")] * (one["kind"] == "Job"),
        ]
    assert times == sorted(times)


def test_a_pre_install_hook_reaches_a_database_that_is_an_earlier_hook(tmp_path):
    async def check():
        async with start(tmp_path, db, describe_service("db", 80, clusterIP="None"), job):
            pass

    db = describe_workload("db", ["httpd", "-f", "-h", "/etc"], container={"image": "busybox:1.37"})
    db["metadata"]["annotations"] = {"helm.sh/hook": "pre-install", "helm.sh/hook-weight": "-1"}
    job = describe_job("migrate", "", "pre-install", image="python:test")
    pod = job["spec"]["template"]["spec"]
    pod["containers"][0]["command"] = [
        sys.executable,
        "-IS",
        "-c",
        f"{CONNECT}; print('migrated')",
        "db",
        "80",
    ]
    pod["restartPolicy"], job["spec"]["backoffLimit"] = "OnFailure", 100
    asyncio.run(check())
    assert (tmp_path / "Job-migrate/log").read_text().endswith("migrated\n")


def test_no_annotation_reaches_the_cluster_and_pods_read_theirs(tmp_path):
    async def check():
        async with start(tmp_path, workload, service, secret, policy) as cluster:
            stored = fetch(cluster, "pods,services,secrets,statefulsets")["items"]
            for metadata in (one["metadata"] for one in stored):
                assert not {*metadata.get("annotations", ()), *metadata.get("labels", ())} & {
                    *watched,
                    "tier",
                }
            assert "192.0.2.1" not in json.dumps(stored)
            assert await cluster.read("db", "/info/all") == b'note="a \\"b\\""\nprometheus.io/scrape="true"'
            assert (await cluster.run("db", ["sh", "-c", "echo $ZONE"])).stdout == b"east\n"
            assert len(fetch(cluster, "networkpolicies")["items"]) == 2

    watched = dns, replication, scraping = (
        "external-dns.alpha.kubernetes.io/hostname",
        "replicator.v1.mittwald.de/replicate-to",
        "prometheus.io/scrape",
    )
    spec = {"type": "ExternalName", "externalName": "test.example.org", "externalIPs": ["192.0.2.1"]}
    service = describe_object("Service", "legacy", annotations={dns: "db.example.org"}, spec=spec)
    secret = describe_object("Secret", "s", annotations={replication: "prod"})
    policy = describe_object("NetworkPolicy", "p", "networking.k8s.io/v1", spec={"podSelector": {}})
    reader = {
        "env": [{"name": "ZONE", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['zone']"}}}],
        "volumeMounts": [{"name": "info", "mountPath": "/info"}],
    }
    files = {"items": [{"path": "all", "fieldRef": {"fieldPath": "metadata.annotations"}}]}
    workload = describe_workload(
        "db", ["sleep", "1000"], container=reader, volumes=[{"name": "info", "downwardAPI": files}]
    )
    workload["spec"]["template"]["metadata"] = {
        "labels": {"app": "db", "zone": "east", "tier": "public"},
        "annotations": {scraping: "true", "note": 'a "b"'},
    }
    asyncio.run(check())
    assert "outside host test.example.org" in (tmp_path / "isolation.txt").read_text()


@pytest.mark.parametrize(
    "context", [{"seLinuxOptions": {"type": "spc_t"}}, {"seccompProfile": {"type": "Unconfined"}}], ids=min
)
def test_an_unconfined_container_is_refused_before_any_change(tmp_path, context):
    async def check():
        async with start(tmp_path, describe_workload("db", container={"securityContext": context})):
            pass

    with pytest.raises(SetupError, match=f"{min(context)}.* of the container main"):
        asyncio.run(check())


@pytest.mark.parametrize("egress", ["allow", None])
def test_only_allowed_egress_lets_pods_and_jobs_reach_another_namespace(shop, tmp_path, egress):
    async def check():
        async with start(tmp_path, *objects, job, nodes=NODES, egress=egress) as cluster:

            async def can_reach(host, port):
                done = await cluster.run("n1", [sys.executable, "-IS", "-c", CONNECT, host, port], 60)
                return done.returncode == 0

            assert await can_reach("kubernetes.default", "443")
            assert await can_reach(outside, "7002") == (egress == "allow")
            await cluster.stop("n2")
            await cluster.start_again("n2")
            await (probes := ProbeClient(cluster)).ask("n2", "pid")
            await probes.assert_only_links_work(ALL_LINKS)
            await cluster.cut(cut := {("n1", "n3")})
            await probes.assert_only_links_work(set(ALL_LINKS) - cut)
        assert cluster.blocked.keys() == (set() if egress else {outside})

    shop.create(
        describe_workload("db", container=(probe := {"readinessProbe": {"tcpSocket": {"port": 7002}}}))
    )
    outside = shop.get_pod("db-0")["status"]["podIP"]
    echo = f"{sys.executable} -IS -c '{ECHO}'"
    script = f"echo outside $({echo} {outside}); until {echo} n2 | grep echo; do sleep 1; done"
    job = describe_job("reach", script, image="python:test")
    objects = [*(describe_workload(node, container=probe) for node in NODES), describe_service("n2", 7002)]
    asyncio.run(check())
    assert (tmp_path / "Job-reach/log").read_text().split() == [
        "outside",
        *["echo"] * (1 + (egress == "allow")),
    ]


class FlakyProxy:
    """Relays connections to the API server, and drops them on demand."""

    def __init__(self, port):
        self.port, self.writers, self.tasks, self.is_down = port, set(), set(), False

    async def relay(self, reader, writer):
        if self.is_down:
            writer.transport.abort()
            return
        self.tasks.add(asyncio.current_task())
        responses, requests = await asyncio.open_connection("127.0.0.1", self.port)
        self.writers |= {writer, requests}
        with suppress(asyncio.CancelledError):
            await asyncio.gather(self.copy(reader, requests), self.copy(responses, writer))

    async def copy(self, reader, writer):
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                if writer in self.writers:
                    writer.write(data)
        if writer in self.writers:
            writer.close()

    async def reset_connections(self, seconds):
        self.is_down = True
        while self.writers:
            self.writers.pop().transport.abort()
        await asyncio.sleep(seconds)
        self.is_down = False


def test_faults_and_clients_outlast_dropped_api_connections(shop, kubernetes, tmp_path, monkeypatch):
    async def check():
        config = json.loads(kubernetes.read_text())
        place = config["clusters"][0]["cluster"]
        proxy = FlakyProxy(int(place["server"].rpartition(":")[2]))
        server = await asyncio.start_server(proxy.relay, "127.0.0.1", 0)
        place["server"] = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        (tmp_path / "config").write_text(json.dumps(config))
        with monkeypatch.context() as patch:
            patch.setenv("KUBECONFIG", str(tmp_path / "config"))
            async with shop.adopt(tmp_path) as cluster:
                await cluster.cut(cut := {("n1", "n2")})
                await cluster.pause("n3")
                for seconds in (0, 3):
                    paused = cluster.is_paused("n3")
                    assert (await asyncio.gather(proxy.reset_connections(seconds), paused))[1]
                await cluster.resume("n3")
                await ProbeClient(cluster).assert_only_links_work(set(ALL_LINKS) - cut)
                await asyncio.gather(proxy.reset_connections(3), cluster.stop("n3"))
                await cluster.start_again("n3")
                proxy.writers, silenced = set(), proxy.writers  # as by a NAT that forgets its connections
                assert await cluster.is_paused("n1") is False
                proxy.writers |= silenced
                await proxy.reset_connections(0)
                assert all(one.expected for one in cluster.exits)
        server.close()
        await proxy.reset_connections(0)

    shop.deploy(shareProcessNamespace=True)
    asyncio.run(check())
    assert "the connection to n1 broke" in (tmp_path / "isolation.txt").read_text()
    assert shop.can_reach("db-0", "db-1")
    wait_until(shop.have_helpers_ended)


def test_threads_can_connect_at_once_with_a_client_certificate():
    for _ in range(10):
        with closing(Api(CONTEXT, "default")) as api, ThreadPoolExecutor(16) as threads:
            assert all(threads.map(api.request, ["GET"] * 16, ["/version"] * 16))
