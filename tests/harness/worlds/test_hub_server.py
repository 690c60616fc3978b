"""Clusters whose hubs are forked from a server."""

from contextlib import closing

import psutil

from splitbrain.harness.worlds.netns import cluster as netns
from tests.support.privileges import require_real_processes


def test_hubs_are_forked_until_the_server_is_gone(tmp_path, monkeypatch):
    require_real_processes()
    monkeypatch.setattr(netns, "_hub_server", None)
    world = netns.Netns()

    async def find_parent_of_hub():
        cluster = await world.open(["n1", "n2"], tmp_path)
        try:
            await cluster.run("n2", ["sh", "-c", "uname -n >name"])
            assert await cluster.read("n2", "name") == b"n2\n"
            hub = psutil.Process(cluster._helper.pid)
            parent, inits = hub.ppid(), hub.children(recursive=True)
        finally:
            await cluster.close()
        assert inits and not any(process.is_running() for process in inits)
        return parent

    with closing(netns.start_hub_server()) as server:
        assert [world.run(find_parent_of_hub()) for _ in range(2)] == [server.process.pid] * 2
    assert world.run(find_parent_of_hub()) == psutil.Process().pid


def test_the_servers_probe_finds_the_same_features_and_none_once_it_is_gone(monkeypatch):
    require_real_processes()
    monkeypatch.setattr(netns, "_hub_server", None)
    problem, *features = netns._detect_features()
    assert problem is None
    with closing(netns.start_hub_server()) as server:
        assert server.probe(timeout=60) == features
    assert server.probe(timeout=60) is None
