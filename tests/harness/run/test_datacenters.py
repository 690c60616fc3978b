"""Several datacenters in one run: who is where, and how far they are from each other."""

from __future__ import annotations

import pytest

from splitbrain.harness import options as run_options
from splitbrain.harness.options import WrongOption, resolve, validate
from splitbrain.harness.systems import Options

NODES = ("n1", "n2", "n3", "n4", "n5", "n6")


def parsed(*words: str) -> run_options.Options:
    return run_options.build_parser().parse_args(["--world=sim", *words])


def test_each_datacenter_has_as_many_nodes_and_servers() -> None:
    options = Options(NODES, servers=1, datacenters=3)
    assert [options.get_datacenter_of(node) for node in NODES] == ["dc1", "dc1", "dc2", "dc2", "dc3", "dc3"]
    assert [one.nodes for one in options.split_by_datacenter()] == [("n1", "n2"), ("n3", "n4"), ("n5", "n6")]
    assert options.restrict_to_datacenter_of("n4") == Options(("n3", "n4"), servers=1)


def test_only_what_goes_from_one_to_another_takes_longer() -> None:
    distances = Options(NODES, servers=3, datacenters=2, wan_latency=20.0).compute_wan_latencies()
    assert len(distances) == 18
    assert {shape.latency_ms for shape in distances.values()} == {20.0}
    assert ("n1", "n3") not in distances and ("n1", "n4") in distances
    assert Options(NODES, servers=3, datacenters=2).compute_wan_latencies() == {}


def test_nodes_and_servers_are_counted_in_each() -> None:
    names = ["n11", "n12", "n13", "n21", "n22", "n23", "n31", "n32", "n33"]
    assert resolve.list_node_names(parsed("--datacenters=3")) == names
    assert len(resolve.list_node_names(parsed("--datacenters=3", "--nodes=5"))) == 15
    validate.validate_options(parsed("--datacenters=3", "--nodes=5", "--servers=5"))


@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        (["--datacenters=2", "--system=etcd"], "--datacenters=2: etcd can have 1 at most"),
        (["--datacenters=2", "--servers=4"], "--servers=4: there are only 3 nodes in each datacenter"),
        (["--wan-latency=20"], "--wan-latency: there is one datacenter; add more, as in --datacenters=3"),
        (
            ["--datacenters=2", "--containers=a,b,c", "--world=docker"],
            "--datacenters=2: 3 nodes cannot be divided evenly among them",
        ),
    ],
)
def test_what_cannot_be_is_told(words: list[str], complaint: str) -> None:
    with pytest.raises(WrongOption) as told:
        validate.validate_options(parsed(*words))
    assert str(told.value) == complaint
