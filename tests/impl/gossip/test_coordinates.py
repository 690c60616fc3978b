"""Vivaldi, by the numbered rules of `gossip/coordinates.py`, and on networks with a known geometry."""

from __future__ import annotations

import math
import random
from collections.abc import Callable
from itertools import combinations, permutations
from statistics import mean, median

import pytest

from splitbrain.impl.gossip import LAN
from splitbrain.impl.gossip.config import MILLISECOND, SECOND
from splitbrain.impl.gossip.coordinates import Coordinate, CoordinateCache, Vivaldi, VivaldiConfig
from splitbrain.impl.gossip.errors import MalformedMessage
from splitbrain.impl.simulation.gossip.pool import Pool

Truth = Callable[[int, int], float]
"""Seconds between two nodes, by their numbers."""


def place(*vector: float, error: float = 1.0, **tuning: float) -> Vivaldi:
    """Return an estimator at `vector`, without height or gravity unless `tuning` sets them."""
    config = VivaldiConfig(dimensions=len(vector), **{"height_min": 0.0, "gravity_rho": math.inf, **tuning})
    node = Vivaldi(random.Random(1), config)
    node.coordinate = Coordinate(vector, error)
    return node


# --- one probe


@pytest.mark.parametrize(("adjustment", "expected"), [(0, 8), (2, 10), (-7, 1), (-8, 8)])
def test_a_distance_adds_both_heights_and_stays_positive(adjustment: float, expected: float) -> None:
    one, other = Coordinate((3, 0), height=1, adjustment=adjustment), Coordinate((0, 4), height=2)
    assert one.distance_to(other) == other.distance_to(one) == expected


@pytest.mark.parametrize("measured_ms", [20, 50, 90])
@pytest.mark.parametrize(("ours", "theirs"), [(0.9, 0.1), (0.2, 0.6)])
def test_a_probe_moves_a_node_by_its_share_of_the_uncertainty(
    measured_ms: int, ours: float, theirs: float
) -> None:
    node = place(0.03, 0.04, error=ours, force_share=0.5, error_share=0.1, adjustment_window=1)
    node.update("origin", Coordinate((0, 0), theirs), measured_ms * MILLISECOND)
    measured, weight = measured_ms / 1000, ours / (ours + theirs)
    distance = 0.05 + 0.5 * weight * (measured - 0.05)
    assert node.coordinate.vector == pytest.approx((0.6 * distance, 0.8 * distance))
    assert node.coordinate.error == pytest.approx(ours + 0.1 * weight * (abs(0.05 / measured - 1) - ours))
    assert node.coordinate.adjustment == pytest.approx((measured - distance) / 2)


@pytest.mark.parametrize("measured_ms", [0, 80])
def test_nodes_in_one_place_separate_by_the_same_step(measured_ms: int) -> None:
    node = place(0, 0, force_share=0.5)
    node.update("twin", node.coordinate, measured_ms * MILLISECOND)
    assert math.hypot(*node.coordinate.vector) == pytest.approx(measured_ms / 4000, abs=1e-6)


def test_the_median_of_a_peers_last_three_probes_counts_until_it_is_forgotten() -> None:
    def probe(node: Vivaldi, peer: str, measured_ms: int) -> int:
        """A certain peer and a full step put the node at exactly the filtered distance."""
        node.coordinate = Coordinate((1.0,), 1.0)
        node.update(peer, Coordinate((0.0,)), measured_ms * MILLISECOND)
        return round(node.coordinate.vector[0] * 1000)

    for samples in permutations((4, 30, 55, 6000)):
        node = place(0, force_share=1)
        assert [probe(node, "a", one) for one in samples][2:] == [median(samples[:3]), median(samples[1:])]
        assert probe(node, "b", 1) == 1
        node.forget_node("a")
        assert probe(node, "a", 2) == 2


@pytest.mark.parametrize("offset", [-3.0, 1.0, 2.0])
def test_gravity_grows_with_the_square_of_the_distance(offset: float) -> None:
    node = place(offset, 0, gravity_rho=10)
    node.update("relaxed", Coordinate((offset, 0.04), 1.0), 40 * MILLISECOND)
    assert node.coordinate.vector == pytest.approx((offset - math.copysign(offset**2 / 100, offset), 0))


@pytest.mark.parametrize(
    ("fields", "round_trip_ns", "why"),
    [
        *(({}, one, "not within") for one in (-1, 10 * SECOND + 1)),
        *(({"vector": one}, 1, "dimensions") for one in ((), (1, 1))),
        *(
            (fields, 1, "not finite")
            for one in (math.nan, math.inf, -math.inf)
            for fields in ({"vector": (one,)}, {"error": one}, {"height": one}, {"adjustment": one})
        ),
    ],
)
def test_an_invalid_probe_changes_nothing(fields: dict, round_trip_ns: int, why: str) -> None:
    node = place(0.5)
    with pytest.raises(ValueError, match=why):
        node.update("peer", Coordinate(**{"vector": (1,), **fields}), round_trip_ns)
    assert node.coordinate == place(0.5).coordinate


def test_a_space_needs_a_dimension() -> None:
    with pytest.raises(ValueError, match="dimension"):
        place()


def test_an_overflow_causes_one_reset() -> None:
    node = Vivaldi(random.Random(1), VivaldiConfig(dimensions=1))
    initial = node.coordinate
    node.update("far", Coordinate((1e300,)), MILLISECOND)
    assert (node.resets, node.coordinate) == (1, initial)
    for _ in range(30):
        node.update("near", Coordinate((0.002,)), MILLISECOND)
    assert node.resets == 1 and node.coordinate.is_finite


# --- whole networks


def embed(truth: Truth, count: int, rounds: int, **tuning: int) -> list[Vivaldi]:
    """Return the nodes after `rounds` probes each. As in SWIM, they go through shuffled lists of peers."""
    draw = random.Random(1)
    nodes = [Vivaldi(draw, VivaldiConfig(**tuning)) for _ in range(count)]
    probes = [(one, other, round(truth(one, other) * SECOND)) for one, other in permutations(range(count), 2)]
    for _ in range(rounds // (count - 1)):
        draw.shuffle(probes)
        for one, other, round_trip_ns in probes:
            nodes[one].update(str(other), nodes[other].coordinate, round_trip_ns)
    return nodes


def relative_errors(nodes: list[Vivaldi], truth: Truth) -> list[float]:
    return [
        abs(nodes[one].coordinate.distance_to(nodes[other].coordinate) / truth(one, other) - 1)
        for one, other in combinations(range(len(nodes)), 2)
    ]


def helix(one: int, other: int) -> float:
    return math.dist(*((0.020 * math.cos(i), 0.020 * math.sin(i), 0.004 * i) for i in (one, other)))


def racks(one: int, other: int) -> float:
    """Two nodes to a rack, and two racks to a site."""
    return 0.0005 if one // 2 == other // 2 else 0.002 if one // 4 == other // 4 else 0.030


def detour(one: int, other: int) -> float:
    """One bad route breaks the triangle inequality, so no space fits."""
    return 0.080 if {one, other} == {0, 1} else helix(one, other)


@pytest.mark.parametrize(("truth", "count"), [(helix, 12), (racks, 12)])
def test_a_network_that_fits_the_space_is_learned_within_a_percent(truth: Truth, count: int) -> None:
    errors = relative_errors(embed(truth, count, 2000), truth)
    assert mean(errors) < 0.001 and max(errors) < 0.01


def test_one_bad_route_leaves_most_estimates_usable() -> None:
    assert median(relative_errors(embed(detour, 16, 300), detour)) < 0.075


def test_a_slow_access_link_becomes_height() -> None:
    def truth(one: int, other: int) -> float:
        return 0.020 * abs(one - other) + 0.030 * (3 in (one, other))

    nodes = embed(truth, 7, 900, dimensions=1)
    inner = nodes[1:-1]  # at the ends, height and position are interchangeable
    assert [one.coordinate.height for one in inner] == pytest.approx([0, 0, 0.030, 0, 0], abs=0.0009)
    assert max(relative_errors(nodes, truth)) < 0.002


REGIONS = {
    "virginia": {"oregon": 60, "ireland": 70, "tokyo": 150, "são paulo": 115},
    "oregon": {"ireland": 125, "tokyo": 100, "são paulo": 175},
    "ireland": {"tokyo": 210, "são paulo": 180},
    "tokyo": {"são paulo": 260},
    "são paulo": {},
}
"""Milliseconds there and back, as they are measured between clouds."""


def world(one: int, other: int) -> float:
    """Three servers in each region."""
    here, there = (list(REGIONS)[node // 3] for node in sorted((one, other)))
    return REGIONS[here][there] / 1000 if here != there else 0.001


def test_servers_of_five_regions_know_in_five_minutes_how_far_they_are() -> None:
    nodes = embed(world, 15, 60)  # one probe in 5 s, as on a WAN
    found = [
        abs(node.coordinate.distance_to(nodes[other].coordinate) / world(number, other) - 1)
        for number, node in enumerate(nodes)
        for other in range(number)
        if number // 3 != other // 3
    ]
    assert median(found) < 0.10


# --- in acks


def test_an_ack_tells_a_coordinate_as_serf_writes_it() -> None:
    """Read by the real one in test_real_serf.py."""
    payload = CoordinateCache("a", random.Random(1)).encode_ack_payload()
    vector = b"\xa3Vec\x98" + 8 * (b"\xcb" + bytes(8))
    assert payload.startswith(b"\x01\x84" + vector + b"\xa5Error\xcb")


@pytest.mark.parametrize(
    ("payload", "why"),
    [
        (b"\x02\x80", "version 2"),
        (b"\x01\x81", "coordinate"),
        (b"\x01\xc0", "coordinate"),
        (b"\x01\x80" + bytes(600), "602 bytes"),
    ],
)
def test_what_is_no_coordinate_in_an_ack_is_malformed(payload: bytes, why: str) -> None:
    with pytest.raises(MalformedMessage, match=why):
        CoordinateCache("a", random.Random(1)).record_ack("b", MILLISECOND, payload)


def test_a_pool_learns_its_distances_by_its_probes_and_forgets_who_is_gone() -> None:
    pool = Pool(1, latency_ns=(5 * MILLISECOND, 5 * MILLISECOND))
    names = pool.start_and_join_agents(5)
    pool.run(120 * SECOND)
    first = pool.get_core("n1")
    for name in names:
        told, real = first.get_member_coordinate(name), pool.get_core(name).coordinate
        assert told is not None and math.dist(told.vector, real.vector) < 0.001
        assert name == "n1" or first.coordinate.distance_to(told) == pytest.approx(0.010, rel=0.2)
    pool.kill("n5")
    pool.run_until(lambda: pool.is_status_seen_by_all("n5", "failed"), 120 * SECOND)
    assert first.get_member_coordinate("n5") is not None
    pool.deliver_input("n1", lambda core, now_ns: core.force_leave("n5", True, now_ns))
    pool.run(LAN.broadcast_timeout_ns)
    assert all(pool.get_core(name).get_member_coordinate("n5") is None for name in pool.list_live_agents())
