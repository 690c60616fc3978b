"""Vivaldi: what one probe does, and how well many of them place whole networks. As Serf's own tests demand.

Source: hashicorp/serf, coordinate/client_test.go, coordinate_test.go, performance_test.go, phantom.go.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable
from statistics import median

import pytest

from splitbrain.impl.gossip import LAN
from splitbrain.impl.gossip.config import MILLISECOND, SECOND
from splitbrain.impl.gossip.coordinates import Coordinate, CoordinateCache, Vivaldi, VivaldiConfig
from splitbrain.impl.gossip.errors import MalformedMessage
from splitbrain.impl.simulation.gossip.pool import Pool

Truth = Callable[[int, int], float]
"""Seconds between two nodes, by their numbers."""

SEED = 20
"""As the bounds of Serf's tests are, ours are of one run: another one is a little better or worse."""


def vivaldi(number: int = 0, **tuning: int) -> Vivaldi:
    return Vivaldi(random.Random(f"{SEED}/{number}"), VivaldiConfig(**tuning))


def at(*vector: float, height: float = 0.0, adjustment: float = 0.0, error: float = 1.5) -> Coordinate:
    return Coordinate(vector, error, adjustment, height)


# --- one probe


def test_a_distance_has_heights_and_an_adjustment_unless_that_is_larger_than_all_else() -> None:
    one, other = (-0.5, 1.3, 2.4), (1.2, -2.3, 3.4)
    apart = 4.104875150354758
    assert at(*one).distance_to(at(*other)) == pytest.approx(apart)
    assert at(*one, adjustment=-1e6).distance_to(at(*other)) == pytest.approx(apart)
    adjusted = at(*one, adjustment=0.1, height=0.7), at(*other, adjustment=0.2, height=0.1)
    assert adjusted[0].distance_to(adjusted[1]) == pytest.approx(apart + 0.3 + 0.8)


def test_who_is_farther_than_expected_is_moved_away_from() -> None:
    one = vivaldi(dimensions=3)
    one.update("above", at(0.0, 0.0, 0.001, height=10e-6), 2 * MILLISECOND)
    assert one.coordinate.vector[2] < 0.0


def test_two_in_one_place_part_in_any_direction() -> None:
    one = vivaldi(dimensions=3)
    one.update("other", one.coordinate, 10 * MILLISECOND)
    assert math.hypot(*one.coordinate.vector) == pytest.approx(0.25 * 0.5 * 0.01, rel=0.01)


def test_a_single_long_round_trip_is_not_believed() -> None:
    """The median of three is."""
    steady, disturbed = vivaldi(), vivaldi()
    there = at(*[0.1] * 8, height=10e-6)
    for round_trip_ms in (201, 200, 207):
        steady.update("a", there, round_trip_ms * MILLISECOND)
    for round_trip_ms in (201, 200, 1900):
        disturbed.update("a", there, round_trip_ms * MILLISECOND)
    assert steady.coordinate == disturbed.coordinate
    disturbed.forget_node("a")
    disturbed.update("a", there, 1900 * MILLISECOND)
    steady.update("a", there, 203 * MILLISECOND)
    assert disturbed.coordinate.distance_to(there) > steady.coordinate.distance_to(there) + 0.05


@pytest.mark.parametrize(
    ("there", "round_trip_ns", "why"),
    [
        (at(0.0, 0.0, 0.0), -1, "not within"),
        (at(0.0, 0.0, 0.0), 11 * SECOND, "not within"),
        (at(0.0, math.nan, 0.0), MILLISECOND, "not finite"),
        (at(0.0, 0.0, 0.0, height=math.inf), MILLISECOND, "not finite"),
        (at(0.0, 0.0, 0.0, error=math.nan), MILLISECOND, "not finite"),
        (at(0.0, 0.0, 0.0, adjustment=-math.inf), MILLISECOND, "not finite"),
        (at(0.0, 0.0), MILLISECOND, "dimensions"),
    ],
)
def test_what_makes_no_sense_changes_nothing(there: Coordinate, round_trip_ns: int, why: str) -> None:
    one = vivaldi(dimensions=3)
    before = one.coordinate
    with pytest.raises(ValueError, match=why):
        one.update("other", there, round_trip_ns)
    assert one.coordinate == before


def test_who_gets_to_where_nothing_is_finite_begins_anew_and_only_once() -> None:
    one = vivaldi(dimensions=3)
    beginning = one.coordinate
    one.update("far", at(1.7e308, 0.0, 0.0), MILLISECOND)
    assert (one.resets, one.coordinate) == (1, beginning)
    for _ in range(30):
        one.update("near", at(0.001, 0.0, 0.0), MILLISECOND)
    assert one.resets == 1 and one.coordinate.is_finite


# --- whole networks


def line(one: int, other: int) -> float:
    return abs(one - other) * 0.010


def grid(one: int, other: int) -> float:
    return math.dist(divmod(one, 5), divmod(other, 5)) * 0.010


def two_datacenters(one: int, other: int) -> float:
    return 0.001 if (one > 12) == (other > 12) else 0.011


def at_random(one: int, other: int) -> float:
    return random.Random(f"{sorted((one, other))}").gauss(0.100, 0.010)


def settle(nodes: list[Vivaldi], truth: Truth, rounds: int) -> None:
    """In each round each of them probes somebody."""
    chance = random.Random(SEED)
    away = [[round(truth(one, other) * 1e9) for other in range(len(nodes))] for one in range(len(nodes))]
    for _ in range(rounds):
        for number, node in enumerate(nodes):
            other = chance.randrange(len(nodes))
            if other != number:
                node.update(f"n{other}", nodes[other].coordinate, away[number][other])


def errors(nodes: list[Vivaldi], truth: Truth) -> tuple[float, float]:
    """Of all estimates, relative: the mean and the worst."""
    found = [
        abs(node.coordinate.distance_to(nodes[other].coordinate) - truth(number, other))
        / truth(number, other)
        for number, node in enumerate(nodes)
        for other in range(number)
    ]
    return sum(found) / len(found), max(found)


@pytest.mark.parametrize(
    ("truth", "count", "mean", "worst"),
    [
        (line, 10, 0.0031, 0.0130),
        (grid, 25, 0.0016, 0.0230),
        (two_datacenters, 25, 0.000060, 0.00048),
        (at_random, 25, 0.075, 0.33),
    ],
)
def test_estimates_are_as_good_as_serfs(truth: Truth, count: int, mean: float, worst: float) -> None:
    nodes = [vivaldi(number) for number in range(count)]
    settle(nodes, truth, 1000)
    found = errors(nodes, truth)
    assert found[0] <= mean and found[1] <= worst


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
    nodes = [vivaldi(number) for number in range(15)]
    settle(nodes, world, 60)  # one probe in 5 s, as on a WAN
    found = [
        abs(node.coordinate.distance_to(nodes[other].coordinate) / world(number, other) - 1)
        for number, node in enumerate(nodes)
        for other in range(number)
        if number // 3 != other // 3
    ]
    assert median(found) < 0.10


def test_who_is_as_far_from_everybody_is_above_them() -> None:
    """The others are on a circle, which two dimensions have room for."""

    def circle(one: int, other: int) -> float:
        if 0 in (one, other):
            return 0.2
        places = [(math.cos(turn), math.sin(turn)) for turn in (math.tau * one / 25, math.tau * other / 25)]
        return math.dist(*places) * 0.1

    nodes = [vivaldi(number, dimensions=2) for number in range(25)]
    settle(nodes, circle, 1000)
    first, *others = (node.coordinate.height for node in nodes)
    assert first >= 0.097 and max(others) <= 0.003
    found = errors(nodes, circle)
    assert found[0] <= 0.0028 and found[1] <= 0.064


def test_a_network_does_not_drift_away() -> None:
    """It is drawn to the origin, where it did not begin."""
    nodes = [vivaldi(number, dimensions=2) for number in range(4)]
    for node, corner in zip(nodes, ((0.0, 0.0), (0.0, 0.5), (0.5, 0.5), (0.5, 0.5)), strict=True):
        node.coordinate = at(*corner, height=10e-6)

    def away() -> float:
        axes = list(zip(*(node.coordinate.vector for node in nodes), strict=True))
        return math.hypot(*((min(axis) + max(axis)) / 2 for axis in axes))

    def square(one: int, other: int) -> float:
        return 0.5 * math.sqrt(2) if (one % 2, other % 2) == (0, 0) else 0.5

    settle(nodes, square, 1000)
    before = away()
    settle(nodes, square, 10_000)
    assert away() <= 0.8 * before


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
