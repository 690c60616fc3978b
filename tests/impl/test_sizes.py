"""The section `test_sizes`, and the network with short reads."""

import asyncio
import json
from dataclasses import fields
from random import Random
from types import SimpleNamespace

import pytest

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.consul import Consul
from splitbrain.harness.systems.proconsul import Proconsul
from splitbrain.harness.systems.proconsul.search import draw_quick_settings
from splitbrain.harness.trust.settings import is_harmless_setting
from splitbrain.impl import gossip, raft
from splitbrain.impl.config import BrokenConfig
from splitbrain.impl.net.short_reads import NetworkWithShortReads
from splitbrain.impl.server import links
from splitbrain.impl.settings.load import load_agent_config
from splitbrain.impl.sizes import Sizes


def load(**config):
    return load_agent_config(["-dev", "-hcl", json.dumps(config)], {})[0]


def test_sizes_reach_the_cores_and_yield_to_documented_keys():
    sizes = {"gossip_nodes": 1, "packet_bytes_max": 400, "snapshot_chunk_bytes": 7}
    config = load(test_sizes=sizes, gossip_lan={"gossip_nodes": 9})
    assert (config.gossip_lan.gossip_nodes, config.gossip_wan.gossip_nodes) == (9, 1)
    assert config.gossip_lan.packet_bytes_max == config.gossip_wan.packet_bytes_max == 400
    assert config.test_sizes.apply_to(raft.Config()) == raft.Config(snapshot_chunk_bytes=7)
    assert load().gossip_wan == gossip.WAN


@pytest.mark.parametrize("sizes", [{"read_bytes": -1}, {"read_bytes": "many"}, {"reed_bytes": 1}])
def test_an_invalid_size_is_refused(sizes):
    with pytest.raises(BrokenConfig, match=r"test_sizes\.re"):
        load(test_sizes=sizes)


def test_seeds_draw_every_size_with_and_without_each_other_one():
    settings = [Proconsul().draw_random_settings(Random(seed)).get("test_sizes") for seed in range(300)]
    for seed in range(300):
        quick = draw_quick_settings(Random(seed), has_tiny_sizes=True, is_simulated=True)
        settings.append(quick.get("test_sizes"))
    assert None in settings
    assert all(is_harmless_setting(Proconsul(), "test_sizes", one) for one in filter(None, settings))
    drawn = [load(test_sizes=json.loads(one)).test_sizes for one in filter(None, settings)]
    names = [one.name for one in fields(Sizes)]
    for name in names:
        for other in set(names) - {name}:
            assert {bool(getattr(one, other)) for one in drawn if getattr(one, name)} == {False, True}


def test_other_programs_never_get_the_sizes():
    cluster = SimpleNamespace(address=lambda node: "10.0.0.1", get_home_directory=str)

    def is_given(system, **options):
        options = Options(("n1",), 1, extra={"test_sizes": '{"read_bytes":9}'}, **options)
        return "test_sizes" in system._build_config(cluster, options, "n1")

    assert is_given(Proconsul())
    assert not is_given(Proconsul(), agent=("old-proconsul",))
    assert not is_given(Consul())
    assert not any("test_sizes" in Consul().draw_random_settings(Random(seed)) for seed in range(50))


@pytest.mark.parametrize(
    ("closes", "expected"), [(False, [b"abc", b"def", b"g", "end"]), (True, [b"abc", "end"])]
)
def test_short_reads_ignore_the_boundaries_of_writes_and_stop_at_a_close(closes, expected):
    received, flow = [], []

    class Recorder(asyncio.Protocol):
        def data_received(self, data):
            received.append(data)

        def eof_received(self):
            received.append("end")

        def pause_writing(self):
            flow.append("pause")

        def resume_writing(self):
            flow.append("resume")

    async def connect(factory, address):
        protocol = factory()
        protocol.connection_made(SimpleNamespace(is_closing=lambda: closes and bool(received)))
        protocol.data_received(b"ab")
        protocol.data_received(b"cdefg")
        protocol.eof_received()
        await asyncio.sleep(0.02)

    asyncio.run(NetworkWithShortReads(SimpleNamespace(connect=connect), 3).connect(Recorder, ("", 0)))
    assert received == expected
    assert flow == ["pause", "resume"]


def test_links_drop_the_chosen_chunk_of_every_second_transfer(monkeypatch):
    sent = []
    monkeypatch.setattr(
        links._RaftLink, "send", lambda link, data: sent.append(raft.decode_message(data).offset)
    )
    sender = links.RaftLinks(None, lambda server: ("127.0.0.1", 1), Sizes(lost_chunk=1))
    for offset in (0, 2, 2, 4, 0, 2, 4, 0, 2):
        sender.send(raft.InstallSnapshot("a", "b", 1, 1, 1, raft.Configuration(), offset, b"..", False))
    assert sent == [0, 2, 4, 0, 2, 4, 0]
