"""The conformance suite on pods, and the ways in which a fault on Kubernetes can miss without an error."""

import asyncio
import json
import re
import sys
import time
from unittest.mock import patch

import pytest

from splitbrain.harness.worlds import Exit, SetupError, Shape, conformance
from splitbrain.harness.worlds.conformance.suite import ALL_LINKS, NODES, ProbeClient
from splitbrain.harness.worlds.kubernetes.world import Kubernetes
from tests.harness.worlds.conformance_cases import mark_conformance_checks
from tests.harness.worlds.kubernetes.objects import (
    PROBE,
    create_world,
    describe_service,
    describe_workload,
    write_manifests,
)
from tests.harness.worlds.kubernetes.private_cluster import kubectl

pytestmark = pytest.mark.nightly

CHECKS = conformance.list_applicable_checks(Kubernetes(), Kubernetes().detect_extra_capabilities())
INAPPLICABLE = {
    "files_that_are_written_to_a_node_can_be_read_from_it",
    "written_files_appear_in_the_home_directory",
    "an_exit_record_mentions_background_processes",
    "a_program_that_does_not_exist_is_an_error",
    "stop_kills_a_process_that_ignores_sigterm",
    "closing_ends_everything_and_may_be_repeated",
    "closing_the_cluster_kills_background_processes",
    "disks_can_be_swapped_and_wiped",
    "run_returns_the_commands_output_and_exit_code",
    "a_command_that_does_not_end_is_killed",
}
"""The checks that choose a node's program or files, or run a command on a node that is down."""
ISOLATED = {link for link in ALL_LINKS if "n1" in link}
LIST_SOCKETS = "print(open('/proc/net/tcp').read())"
MASQUERADING = "10.78.0.9"
"""An external address of n2's Service. kube-proxy treats it as it treats a ClusterIP with `masqueradeAll`."""


@pytest.fixture(scope="module")
def opened(kubernetes, tmp_path_factory):
    directory = tmp_path_factory.mktemp("probes")
    workloads = [
        describe_workload("n1", securityContext={"runAsUser": 1000, "runAsNonRoot": True}),
        describe_workload("n2"),
        describe_workload("n3", kind="Deployment"),
    ]
    world = create_world(manifests=write_manifests(directory, *workloads, describe_service("n2", 7002)))
    with asyncio.Runner() as runner:
        cluster = runner.run(world.open(NODES, directory))
        change = json.dumps({"spec": {"externalIPs": [MASQUERADING]}})
        kubectl(f"--namespace=splitbrain-{cluster.run_name}", "patch", "service/n2", f"--patch={change}")
        cluster._service_addresses.append(MASQUERADING)  # manifests cannot have one, so it counts as outside
        runner.run(cluster._close_network())
        yield runner, cluster
        runner.run(cluster.close())


@pytest.fixture
def run_check(opened, kubernetes):
    """Return a function that runs a check on the shared pods, which are down at first."""
    runner, cluster = opened

    async def start(node, argv, env):
        if cluster.is_process_running(node):
            raise SetupError(f"{node} runs already")
        await cluster.start_again(node)

    def find_volumes(node):
        uid = cluster._replicas[node].pod["metadata"]["uid"]
        return kubernetes.parent / f"var-lib/kubelet/pods/{uid}/volumes/kubernetes.io~empty-dir"

    async def read(node, name):
        return (find_volumes(node) / name).read_bytes()  # also while the node is down

    async def reset(node):
        await cluster.kill(node)
        cluster.get_log_path(node).write_text("")
        for file in find_volumes(node).glob("data/*"):
            file.unlink()

    async def run(body):
        await asyncio.gather(cluster.cut([]), cluster.shape({}), *map(reset, NODES))
        cluster.exits.clear()
        with patch.multiple(cluster, start=start, read=read):
            await body(ProbeClient(cluster, PROBE))

    return lambda body: runner.run(run(body))


@pytest.mark.parametrize(
    "check",
    mark_conformance_checks(one for one in CHECKS if one.name not in INAPPLICABLE),
)
def test_it_conforms(run_check, check):
    run_check(check.body)


@pytest.mark.parametrize("link", [("n1", "n2"), ("n2", "n1")], ids="-".join)
@pytest.mark.parametrize("service", ["n2", MASQUERADING])
def test_a_cut_holds_through_a_service(run_check, link, service):
    async def check(probes):
        await probes.start()
        async with asyncio.timeout(60):
            while not all([await probes.ask(node, "dial", "old", service) for node in ("n1", "n3")]):
                pass
        # An established connection to port 7002, from the machine's address 10.77.0.1
        sockets = (await probes.cluster.run("n2", [sys.executable, "-c", LIST_SOCKETS])).stdout
        assert bool(re.search(rb":1B5A 01004D0A:.... 01", sockets)) == (service == MASQUERADING)
        began = time.monotonic()
        await probes.cluster.cut([link])
        print(f"the cut took {time.monotonic() - began:.3f} s")
        assert not await probes.ask("n1", "exchange", "old", "during", 0.5)
        assert not await probes.ask("n1", "dial", "new", service)
        assert await probes.ask("n3", "exchange", "old", "during", 10)
        assert await probes.cluster.count_dropped_packets()
        await probes.cluster.cut([])
        assert await probes.ask("n1", "exchange", "old", "after", 10)

    run_check(check)


@pytest.mark.parametrize("service", ["n2", MASQUERADING])
def test_the_count_shows_whether_a_delay_reached_a_service(run_check, service):
    async def check(probes):
        await probes.start()
        cluster, links = probes.cluster, [("n1", "n2"), ("n2", "n1")]
        async with asyncio.timeout(60):
            while not await probes.ask("n1", "dial", "old", service):
                pass
        await cluster.take_shaped_packet_count()
        await cluster.shape(dict.fromkeys(links, Shape(latency_ms=1000)))
        await cluster.send_probes("ignored", links, 3)
        is_delayed = not await probes.ask("n1", "exchange", "old", "during", 0.9)
        await cluster.shape({})
        assert (await cluster.take_shaped_packet_count() > 0) == is_delayed == (service != MASQUERADING)
        await cluster.stop("n2")
        await probes.start("n2")
        assert await cluster.take_shaped_packet_count() is None

    run_check(check)


@pytest.mark.parametrize("node", ["n2", "n3"], ids=["StatefulSet", "Deployment"])
def test_a_cut_and_a_client_follow_a_replaced_pod(run_check, node):
    async def check(probes):
        await probes.start()
        cluster, old = probes.cluster, probes.cluster.address(node)
        client = await cluster.create_client_in_network(conformance.clients.AsyncClient, old)
        await cluster.cut(ISOLATED)
        await cluster.stop(node)
        await probes.start(node)
        assert cluster.address(node) != old
        await probes.assert_only_links_work(set(ALL_LINKS) - ISOLATED)
        assert await client.send_request("environment", "PROBE_OF") == node
        assert cluster.exits == [Exit(node, "exit status 0", expected=True)]

    run_check(check)


def test_a_kill_gives_no_warning_and_outlasts_the_kubelets_restart(run_check):
    async def check(probes):
        await probes.start()
        cluster = probes.cluster
        status = cluster._replicas["n2"]._status
        await cluster.cut([("n3", "n2")])
        await cluster.kill("n2")
        restarted = (
            f"--for=jsonpath={{.status.containerStatuses[0].restartCount}}={status['restartCount'] + 1}"
        )
        namespace = f"--namespace=splitbrain-{cluster.run_name}"
        await asyncio.to_thread(kubectl, namespace, "wait", "pod/n2-0", restarted)
        assert "Exit Code:    137" in kubectl(namespace, "describe", "pod/n2-0")
        assert await cluster.is_paused("n2")
        assert "asked to stop" not in cluster.get_log_path("n2").read_text()
        assert await probes.is_refusing_connections("n2")
        # The helper and the clients' path have survived both the kill and the refusal.
        await probes.start("n2")
        await cluster.cut([])
        await probes.assert_only_links_work(ALL_LINKS)

    run_check(check)


def test_a_pod_that_another_program_deletes_is_lost_and_no_crash(run_check):
    async def check(probes):
        await probes.start()
        exits = asyncio.Queue()
        probes.cluster.on_exit(exits.put_nowait)
        kubectl(f"--namespace=splitbrain-{probes.cluster.run_name}", "delete", "pod/n2-0", "--wait=false")
        assert (await exits.get()).lost
        await probes.cluster.start_again("n2")
        await probes.assert_only_links_work(ALL_LINKS)

    run_check(check)


def test_commands(run_check):
    async def check(probes):
        cluster = probes.cluster
        assert (await cluster.run("n1", ["true"])).returncode == 255
        await probes.start("n1")
        done = await cluster.run("n1", ["sh", "-c", "id -u; echo no >&2; exit 4"])
        assert (done.returncode, done.stdout, done.stderr) == (4, b"1000\n", b"no\n")
        with pytest.raises(TimeoutError):
            await cluster.run("n1", ["sleep", "1000"], timeout=0.3)
        with pytest.raises(SetupError):
            await cluster.run("n1", ["/no/such/program"])

    run_check(check)
