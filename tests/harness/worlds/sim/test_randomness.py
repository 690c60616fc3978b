"""Keyed chance and departures: what is drawn at one place does not depend on what else was drawn."""

from __future__ import annotations

import math
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.worlds import ORDINARY, Shape
from splitbrain.harness.worlds.sim.departures import IoFault, IoFaultInjector
from splitbrain.harness.worlds.sim.randomness import RandomStream

SEEDS = st.integers(0, 2**64)
POSITIONS = st.integers(0, 2**60)


@given(seed=SEEDS, position=POSITIONS, draw=st.integers(0, 7), limit=st.integers(1, 10**12))
def test_a_draw_is_a_function_of_seed_purpose_and_position(
    seed: int, position: int, draw: int, limit: int
) -> None:
    stream, again = RandomStream(seed, "purpose"), RandomStream(seed, "purpose")
    again.draw_bits(position + 1)
    assert stream.draw_bits(position, draw) == again.draw_bits(position, draw)
    assert 0 <= stream.draw_bits(position, draw) < 2**64
    assert 0.0 <= stream.draw_uniform(position, draw) < 1.0
    assert 0 <= stream.draw_integer_below(limit, position, draw) < limit


@given(seed=SEEDS, position=POSITIONS)
def test_draws_of_other_seeds_purposes_positions_and_numbers_are_others(seed: int, position: int) -> None:
    stream = RandomStream(seed, "purpose")
    drawn = {stream.draw_bits(position, draw) for draw in range(8)}
    drawn |= {stream.draw_bits(position + 1, draw) for draw in range(8)}
    drawn |= {
        RandomStream(seed + 1, "purpose").draw_bits(position),
        RandomStream(seed, "another").draw_bits(position),
    }
    assert len(drawn) == 18


def test_draws_are_spread_evenly() -> None:
    stream = RandomStream(7, "dice")
    throws = [stream.draw_integer_below(6, position) for position in range(60_000)]
    expected = 10_000
    chi_squared = sum((throws.count(face) - expected) ** 2 / expected for face in range(6))
    assert chi_squared < 20.5  # 5 degrees of freedom: exceeded by chance once in a thousand seeds
    mean = math.fsum(stream.draw_uniform(position) for position in range(60_000)) / 60_000
    assert abs(mean - 0.5) < 0.005


SHAPE = Shape(lost=0.2, twice=0.2, late=0.2, delay_ms_max=80)


def drawn(seed: int, place: str, count: int) -> dict[tuple[str, int], IoFault]:
    departures = IoFaultInjector(seed)
    for number in range(count):
        departures.decide_fault(place, number, SHAPE)
    return departures.happened


def test_departures_come_as_often_as_the_shape_says() -> None:
    happened = list(drawn(3, "n1>n2 datagram", 30_000).values())
    for kind in ("lost", "twice", "late"):
        assert sum(departure.kind == kind for departure in happened) == pytest.approx(6000, abs=250)
    delays = [departure.delay_ns for departure in happened if departure.kind != "lost"]
    assert 0 <= min(delays) < 1_000_000
    assert 79_000_000 < max(delays) < 80_000_000
    assert {departure.delay_ns for departure in happened if departure.kind == "lost"} == {0}


def test_what_happens_to_a_packet_is_one_thing_or_nothing() -> None:
    Shape(lost=0.7, twice=0.2, late=0.1)
    wrong: tuple[tuple[dict[str, Any], str], ...] = (
        ({"lost": 1.5}, "lost is a probability, not 1.5"),
        ({"lost": 0.6, "twice": 0.3, "late": 0.3}, "exclude each other: their shares add up to 1.2"),
        ({"late": 0.5, "delay_ms_max": -1.0}, "delay_ms_max must be 0 or more, not -1"),
        ({"latency_ms": -1.0}, "latency_ms must be 0 or more, not -1"),
        ({"rate_kbit": -1.0}, "rate_kbit must be 0 or more, not -1"),
        ({"protocol": "icmp"}, "protocol is tcp or udp, not 'icmp'"),
    )
    for fields, why in wrong:
        with pytest.raises(ValueError, match=why):
            Shape(**fields)


def test_nothing_departs_from_an_ordinary_shape() -> None:
    departures = IoFaultInjector(3)
    assert all(departures.decide_fault("n1>n2 datagram", number, ORDINARY) is None for number in range(1000))
    assert departures.happened == {}


@given(seed=st.integers(0, 2**32), skipped=st.sets(st.integers(0, 49)))
def test_what_is_drawn_at_a_place_does_not_depend_on_what_was_drawn_elsewhere(
    seed: int, skipped: set[int]
) -> None:
    whole = drawn(seed, "n1>n2 datagram", 50)
    departures = IoFaultInjector(seed)
    for number in range(50):
        departures.decide_fault("n2>n1 datagram", number, SHAPE)
        if number not in skipped:
            departures.decide_fault("n1>n2 datagram", number, SHAPE)
    ours = {at: departure for at, departure in departures.happened.items() if at[0] == "n1>n2 datagram"}
    assert ours == {at: departure for at, departure in whole.items() if at[1] not in skipped}


@given(seed=st.integers(0, 2**32), taken_out=st.integers(0, 49))
def test_a_list_without_one_departure_leaves_all_others_as_they_were(seed: int, taken_out: int) -> None:
    listed = drawn(seed, "n1>n2 datagram", 50)
    shorter = {at: departure for at, departure in listed.items() if at[1] != taken_out}
    again = IoFaultInjector(seed + 1, shorter)
    for number in range(50):
        again.decide_fault("n1>n2 datagram", number, ORDINARY)
    assert again.happened == shorter


def test_of_a_list_only_that_counts_as_happened_which_did() -> None:
    listed = {("n1>n2 datagram", 3): IoFault("lost"), ("n1>n2 datagram", 99): IoFault("lost")}
    departures = IoFaultInjector(0, listed)
    for number in range(10):
        departures.decide_fault("n1>n2 datagram", number, SHAPE)
    assert departures.happened == {("n1>n2 datagram", 3): IoFault("lost")}
