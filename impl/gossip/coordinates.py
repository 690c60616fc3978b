"""Vivaldi network coordinates: positions in a space whose distances estimate round-trip times.

Rules
-----
1. Each probe moves the probing agent as if a spring connected it to the target, with the round-trip time as
   its rest length. An agent with a higher error estimate moves further.
2. A coordinate also has a height, which models the access link, and an adjustment, which models the latency
   that no Euclidean space can express. The adjustment is derived from the mean of the recent errors.
3. A latency filter replaces each round-trip time with the median of the last few to that node.
4. A weak gravity pulls toward the origin, so that the coordinates do not drift away together.
5. Non-finite coordinates are rejected. An agent whose own coordinate becomes non-finite resets it.

Times in this module are seconds, as on the wire.

Difference from Serf: a reset also clears the recent errors. Otherwise a non-finite error would cause further
resets for as long as it stayed in the window.

Sources: Dabek, Cox, Kaashoek, Morris: Vivaldi (SIGCOMM 2004); Ledlie, Gardner, Seltzer: Network Coordinates
in the Wild (NSDI 2007); hashicorp/serf, coordinate/ and serf/ping_delegate.go.
"""

from __future__ import annotations

import random
from dataclasses import dataclass
from math import dist, hypot, isfinite

import msgspec

from .errors import MalformedMessage

ZERO = 1e-6
"""The lower bound for round-trip times, distances and errors that are used as divisors."""
ROUND_TRIP_NS_MAX = 10_000_000_000

PAYLOAD_VERSION = 1
PAYLOAD_BYTES_MAX = 512
"""The size limit of an ack's payload, which is stored per node. A normal payload has 130 bytes."""


class Coordinate(msgspec.Struct, frozen=True, gc=False, rename="pascal"):
    """A network coordinate. It is serialized with Serf's field names."""

    vector: tuple[float, ...] = msgspec.field(name="Vec", default=())
    error: float = 0.0
    """The estimated relative error of distances computed from this coordinate."""
    adjustment: float = 0.0
    height: float = 0.0

    @property
    def is_finite(self) -> bool:
        return isfinite(sum(self.vector) + self.error + self.adjustment + self.height)

    def is_compatible_with(self, other: Coordinate) -> bool:
        """Return whether both coordinates have the same number of dimensions."""
        return len(self.vector) == len(other.vector)

    def distance_to(self, other: Coordinate) -> float:
        """Return the estimated round-trip time in seconds. Raises ValueError if the dimensions differ."""
        distance = dist(self.vector, other.vector) + self.height + other.height
        adjusted = distance + self.adjustment + other.adjustment
        return adjusted if adjusted > 0 else distance


@dataclass(frozen=True, slots=True, kw_only=True)
class VivaldiConfig:
    """The parameters of the Vivaldi algorithm. The defaults are Serf's."""

    dimensions: int = 8
    error_max: float = 1.5
    """The initial and maximum error estimate."""
    error_share: float = 0.25
    """The maximum weight of one measurement in the error estimate (Vivaldi: c_e)."""
    force_share: float = 0.25
    """The maximum fraction of the prediction error by which one measurement moves an agent (Vivaldi: c_c)."""
    adjustment_window: int = 20
    height_min: float = 10e-6
    round_trips_kept: int = 3
    gravity_rho: float = 150.0
    """The scale of gravity in seconds: its force is (distance from the origin / rho) squared."""


class Vivaldi:
    """The estimator of one agent's coordinate, updated with measured round-trip times."""

    def __init__(self, random: random.Random, tuning: VivaldiConfig = VivaldiConfig()) -> None:
        if tuning.dimensions < 1:
            raise ValueError("a coordinate has at least one dimension")
        self.resets = 0
        self._random = random
        self._tuning = tuning
        self._round_trips: dict[str, tuple[float, ...]] = {}
        self._reset_coordinate()

    def _reset_coordinate(self) -> None:
        tuning = self._tuning
        self.coordinate = Coordinate((0.0,) * tuning.dimensions, tuning.error_max, 0.0, tuning.height_min)
        self._errors = [0.0] * tuning.adjustment_window
        self._next_error = 0

    def forget_node(self, node: str) -> None:
        """Drop the round-trip samples of `node`, if there are any."""
        self._round_trips.pop(node, None)

    def update(self, node: str, other: Coordinate, round_trip_ns: int) -> None:
        """Update the coordinate with a round trip to `node`, whose coordinate is `other`.

        Raises ValueError if `other` or the round-trip time is invalid.
        """
        here, tuning = self.coordinate, self._tuning
        if not here.is_compatible_with(other):
            raise ValueError(f"its coordinate has {len(other.vector)} dimensions, ours {len(here.vector)}")
        if not other.is_finite:
            raise ValueError("its coordinate is not finite")
        if not 0 <= round_trip_ns <= ROUND_TRIP_NS_MAX:
            raise ValueError(f"a round trip of {round_trip_ns} ns is not within 0 to {ROUND_TRIP_NS_MAX}")
        measured = self._record_and_smooth_round_trip(node, round_trip_ns / 1e9)

        round_trip, expected = max(measured, ZERO), here.distance_to(other)
        weight = here.error / max(here.error + other.error, ZERO)
        change = tuning.error_share * weight
        relative_error = abs(expected - round_trip) / round_trip
        error = min(change * relative_error + (1 - change) * here.error, tuning.error_max)
        vector, height = self._apply_force(other, tuning.force_share * weight * (round_trip - expected))

        # The adjustment is computed from the error of the unadjusted distance.
        self._errors[self._next_error] = measured - dist(vector, other.vector) - height - other.height
        self._next_error = (self._next_error + 1) % len(self._errors)
        adjustment = sum(self._errors) / (2 * len(self._errors))

        vector, height = self._apply_gravity(vector, height, adjustment)
        self.coordinate = Coordinate(vector, error, adjustment, height)
        if not self.coordinate.is_finite:
            self.resets += 1
            self._reset_coordinate()

    def _record_and_smooth_round_trip(self, node: str, round_trip: float) -> float:
        """Record a round-trip time to `node`, and return the median of the recent round-trip times to that
        node."""
        kept = (*self._round_trips.get(node, ()), round_trip)[-self._tuning.round_trips_kept :]
        self._round_trips[node] = kept
        return sorted(kept)[len(kept) // 2]

    def _apply_force(self, other: Coordinate, force: float) -> tuple[tuple[float, ...], float]:
        """Return the vector and height that this agent's coordinate has after moving `force` seconds away
        from `other`. A negative `force` moves it closer."""
        vector, height = self.coordinate.vector, self.coordinate.height
        distance = dist(vector, other.vector)
        if distance <= ZERO:  # The positions coincide, so move in a random direction.
            return tuple(
                [a + force * b for a, b in zip(vector, self._draw_unit_vector(), strict=True)]
            ), height
        share = force / distance
        height = max(height + (height + other.height) * share, self._tuning.height_min)
        return tuple([a + (a - b) * share for a, b in zip(vector, other.vector, strict=True)]), height

    def _apply_gravity(
        self, vector: tuple[float, ...], height: float, adjustment: float
    ) -> tuple[tuple[float, ...], float]:
        """Return `vector` and `height` moved slightly toward the origin, which keeps the coordinates from
        drifting.

        The pull grows with the square of the distance from the origin. `adjustment` is the coordinate's
        correction term, which is added to that distance.
        """
        tuning, distance = self._tuning, hypot(*vector)
        if distance <= ZERO:
            return vector, height
        raw = distance + height + tuning.height_min
        away = (raw + adjustment if raw + adjustment > 0 else raw) / tuning.gravity_rho
        share = -away * away / distance
        height = max(height + (height + tuning.height_min) * share, tuning.height_min)
        return tuple([a + a * share for a in vector]), height

    def _draw_unit_vector(self) -> tuple[float, ...]:
        """Return a random unit vector."""
        while True:
            drawn = [self._random.random() - 0.5 for _ in self.coordinate.vector]
            length = hypot(*drawn)
            if length > ZERO:
                return tuple([one / length for one in drawn])


class CoordinateCache:
    """An agent's own coordinate, and the coordinates that probed nodes reported in their acks."""

    def __init__(self, name: str, random: random.Random) -> None:
        self._name = name
        self._vivaldi = Vivaldi(random)
        self._payloads: dict[str, bytes] = {}
        """The latest ack payload of each node. They are decoded on demand, because few are ever requested."""
        self._payload = b""
        self._payload_of: Coordinate | None = None

    @property
    def own_coordinate(self) -> Coordinate:
        return self._vivaldi.coordinate

    def encode_ack_payload(self) -> bytes:
        """Return this agent's coordinate, encoded as the payload of an ack.

        It is encoded with msgspec. That is safe only because a coordinate has no field of type bytes: Go's
        msgpack decoder refuses msgspec's encoding of such fields.
        """
        own = self.own_coordinate
        if self._payload_of is not own:
            self._payload, self._payload_of = bytes((PAYLOAD_VERSION,)) + _encode(own), own
        return self._payload

    def record_ack(self, node: str, round_trip_ns: int, payload: bytes) -> None:
        """Record the round-trip time and the payload of an ack from `node`.

        Raises MalformedMessage if the payload cannot be decoded, and ValueError if the measurement is
        invalid.
        """
        if not payload:
            return  # The node has coordinates disabled.
        self._vivaldi.update(node, _decode_coordinate(payload), round_trip_ns)
        self._payloads[node] = payload

    def get(self, node: str) -> Coordinate | None:
        """Return the coordinate of `node`, or None if it has not reported one."""
        if node == self._name:
            return self.own_coordinate
        payload = self._payloads.get(node)
        return None if payload is None else _decode_coordinate(payload)

    def forget_node(self, node: str) -> None:
        """Drop the coordinate and the round-trip samples of `node`, which has been removed from the pool."""
        self._payloads.pop(node, None)
        self._vivaldi.forget_node(node)


_encode = msgspec.msgpack.Encoder().encode
_decoder = msgspec.msgpack.Decoder(Coordinate)


def _decode_coordinate(payload: bytes) -> Coordinate:
    """Decode the coordinate in an ack's payload. Raises MalformedMessage."""
    if len(payload) > PAYLOAD_BYTES_MAX:
        raise MalformedMessage(f"an ack's payload of {len(payload)} bytes")
    if payload[0] != PAYLOAD_VERSION:
        raise MalformedMessage(f"version {payload[0]} of an ack's payload: only {PAYLOAD_VERSION} is known")
    try:
        return _decoder.decode(payload[1:])
    except (msgspec.MsgspecError, RecursionError) as error:
        raise MalformedMessage(f"the coordinate in an ack: {error}") from None
