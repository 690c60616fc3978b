"""How long a scripted test's requests wait for a node in the minority."""

import asyncio
from random import Random

import pytest

import splitbrain
from splitbrain import Indeterminate
from splitbrain.harness.active_faults import Effect
from splitbrain.harness.scripted.timeouts import is_in_minority, time_out_in_minority
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds.sim.loop import SimulatedLoop

NODES = ("n1", "n2", "n3", "n4", "n5")


def cut_between(side, other):
    return {link for one in side for two in other for link in [(one, two), (two, one)]}


@pytest.mark.parametrize(
    ("servers", "cut", "minority"),
    [
        pytest.param(5, set(), (), id="no cut"),
        pytest.param(5, cut_between(NODES[:2], NODES[2:]), NODES[:2], id="halves"),
        pytest.param(5, cut_between(NODES[:1], NODES[2:]), (), id="a path through n2"),
        pytest.param(3, cut_between(NODES[:2], NODES[2:]), NODES[2:], id="client agents have no vote"),
        pytest.param(2, cut_between(NODES[:1], NODES[1:]), (), id="a backup may take over"),
    ],
)
def test_a_node_is_in_the_minority_if_it_reaches_less_than_half_of_the_servers(servers, cut, minority):
    options = Options(NODES, servers=servers)
    assert tuple(node for node in NODES if is_in_minority(node, cut, options)) == minority


@pytest.mark.parametrize(
    ("fault", "options", "seconds"),
    [("isolate", {}, 2), ("isolate", {"op_timeout": 5}, 5), ("pause", {}, 5)],
)
def test_only_the_default_timeout_of_a_node_in_the_minority_is_shorter(tmp_path, fault, options, seconds):
    with splitbrain.start_cluster(world="sim", nodes=3, seed=1, store=tmp_path, **options) as cluster:
        leader = cluster.leader()
        follower = cluster.others(leader)[0]
        with getattr(cluster, fault)(follower):
            cluster.sleep(5)  # the follower forgets its leader, and then holds a request for 7 s
            with pytest.raises(Indeterminate, match=f"no answer within {seconds} s"):
                cluster.client(follower).write("x", 1)
            cluster.client(leader).write("y", 1)


def test_a_request_keeps_waiting_if_the_partition_heals_in_time():
    environment = Environment(None, Proconsul(), Options(NODES, servers=5), Random(0))
    environment.active.effects["partition"] = Effect(cut=frozenset(cut_between(NODES[:1], NODES[1:])))

    async def await_late_answer():
        asyncio.get_running_loop().call_later(1, environment.active.effects.clear)
        async with time_out_in_minority(environment, "n1"):
            return await asyncio.sleep(4, "answer")  # the shorter timeout is 2 s

    assert SimulatedLoop().run(await_late_answer()) == "answer"


class OwnSystem(Proconsul):
    """A system that is not built in."""


def test_a_users_own_system_has_the_whole_timeout_in_the_minority(tmp_path):
    system = f"{__name__}:OwnSystem"
    with splitbrain.start_cluster(system=system, world="sim", nodes=3, seed=1, store=tmp_path) as cluster:
        leader = cluster.leader()
        follower = cluster.others(leader)[0]
        with cluster.isolate(follower):
            cluster.sleep(5)  # the follower forgets its leader, and then holds a request for 7 s
            with pytest.raises(Indeterminate, match="no answer within 5 s"):
                cluster.client(follower).write("x", 1)
            cluster.client(leader).write("y", 1)
