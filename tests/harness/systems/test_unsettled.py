"""A system that has not settled names the node and the condition, and a slow adapter is not cut off."""

import asyncio
from dataclasses import replace
from functools import partial

import pytest

from splitbrain.harness.registry import create_system
from splitbrain.harness.run.replicas import compare_replicas
from splitbrain.harness.systems import System
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.memory import MemoryCluster
from splitbrain.harness.worlds.sim.loop import SimulatedLoop
from tests.support.clusters import options_of, run_on, wait_until

OPTIONS = options_of(3)
FOREVER = 1e6


class Slow(System):
    """A system whose queries take the given seconds, one after another. The last duration repeats."""

    name = "slow"

    def __init__(self, *seconds, result=True):
        self.seconds, self.result = list(seconds), result

    def promises(self, options):
        return {}

    def get_max_recovery_seconds(self, options):
        return 3.0

    async def start(self, cluster, options, node):
        await cluster.start(node, [node], {})

    async def has_finished_recovering(self, cluster, options):
        await asyncio.sleep(self.seconds.pop(0) if self.seconds[1:] else self.seconds[0])
        return self.result

    def list_replica_nodes(self, options):
        return options.nodes

    async def read_local_replica(self, cluster, options, node):
        await asyncio.sleep(self.seconds[0])
        return {}


def run_in_virtual_time(system, directory, use):
    async def main():
        cluster = MemoryCluster(OPTIONS.nodes, directory)
        for node in OPTIONS.nodes:
            await system.start(cluster, OPTIONS, node)
        return await use(cluster)

    return SimulatedLoop().run(main())


def start(system, directory):
    run_in_virtual_time(system, directory, lambda cluster: system.await_ready(cluster, OPTIONS, 60))


@pytest.mark.parametrize("seconds", [(2.1,), (20,), (FOREVER, 0)])
def test_start_up_waits_for_a_slow_query_and_repeats_one_that_hangs(tmp_path, seconds):
    start(Slow(*seconds), tmp_path)


@pytest.mark.parametrize(
    ("system", "message"),
    [
        (
            Slow(0, result=Unsettled("has no master", "n3")),
            r"^n3 .*: n3 has no master\nThe other nodes: .*\n  n3\| started: n3",
        ),
        (Slow(0, result=Unsettled("is down", "the proxy")), "^n1 .*: the proxy is down"),
        (Slow(3, result=Unsettled("there is no leader")), "60 s: there is no leader"),
        (Slow(0, result=False), "slow has not settled"),
        (Slow(FOREVER), "`has_finished_recovering` did not return"),
    ],
)
def test_a_failed_start_up_gives_the_reason(tmp_path, system, message):
    with pytest.raises(SetupError, match=message):
        start(system, tmp_path)


@pytest.mark.parametrize(
    ("seconds", "reason"), [(15, None), (FOREVER, "`read_local_replica` did not return within 20 s")]
)
def test_a_slow_read_of_a_replica_gets_more_time(tmp_path, seconds, reason):
    system = Slow(seconds)
    compare = partial(compare_replicas, system, options=OPTIONS, seconds=3, on_bug=pytest.fail)
    assert run_in_virtual_time(system, tmp_path, compare).get("silent", {}).get("n1") == reason


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (None, "n2 waits for n3"),
        (TimeoutError(), "n3 does not respond"),
        (Indeterminate("connection\nreset"), "n3 does not respond (connection reset)"),
        (Refused("loading"), "n3 refuses requests (loading)"),
    ],
)
def test_a_failing_node_is_named_before_those_that_wait_for_it(error, text):
    async def explain(node):
        if node == "n3" and error:
            raise error
        return "waits for n3" if node == "n2" else ""

    result = asyncio.run(find_unsettled_node(OPTIONS.nodes, explain))
    assert not result and str(result) == text


@pytest.mark.nightly(keep=2)
@pytest.mark.parametrize(
    "name",
    [
        "redis",
        "etcd",
        "postgres",
        "serf",
        "nats",
        "redis-cluster",
        "pysyncobj",
        "zookeeper",
        "mongodb",
        "rabbitmq",
        "galera",
    ],
)
def test_a_built_in_adapter_names_a_paused_node(tmp_path, name):
    system, options = (
        create_system(name),
        replace(options_of(6 if name == "redis-cluster" else 3), reads="stale"),
    )
    if problem := system.find_setup_problem(options):
        pytest.skip(problem)

    async def use(cluster):
        query = partial(system.has_finished_recovering, cluster, options)

        async def is_paused_node_named():  # the others may need an election first
            result = await query()
            assert isinstance(result, Unsettled)
            return result.node == "n3"

        await wait_until(query)
        await cluster.pause("n3")
        await wait_until(is_paused_node_named)
        await cluster.resume("n3")
        await wait_until(query)

    run_on(system, options, tmp_path, use)


@pytest.mark.parametrize(
    ("is_known", "step", "is_brief"), [(True, 0, True), (True, 1, False), (False, 0, False)]
)
def test_only_a_known_divergence_that_lag_cannot_explain_ends_the_wait(tmp_path, is_known, step, is_brief):
    system, reads = Slow(0), []

    async def read(cluster, options, node):
        reads.append(node)
        return {"x": (node, 1 + step * options.nodes.index(node))}

    system.read_local_replica = read
    compare = partial(compare_replicas, system, options=OPTIONS, seconds=30, on_bug=print, is_known=is_known)
    assert (run_in_virtual_time(system, tmp_path, compare)["waited"] < 30) == is_brief
    assert reads.count("n1") < 30
