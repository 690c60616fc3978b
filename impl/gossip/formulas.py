"""Timeouts and limits that depend on the gossip parameters and the cluster size.

Rules
-----
1. Durations are integer nanoseconds. n is the number of members in the pool, including this agent.
2. The functions give exactly memberlist's results.
"""

from __future__ import annotations

import math

from .config import MILLISECOND

PUSH_PULL_SCALE_THRESHOLD = 32
"""The cluster size above which the push/pull interval grows (memberlist util.go)."""


def compute_retransmit_limit(multiplier: int, n: int) -> int:
    """Return how many times each node sends a broadcast in a pool of `n` members: multiplier × ceil(log10(n +
    1)).

    Source: memberlist util.go `retransmitLimit`; SWIM section 4.1 asks for λ·log n.
    """
    # The number of decimal digits is exactly that logarithm, without rounding errors at powers of ten.
    return multiplier * len(str(n)) if n > 0 else 0


def compute_query_timeout_ns(gossip_interval_ns: int, n: int) -> int:
    """Return how long a query accepts responses in a pool of `n` members: gossip interval × 16 × ceil(log10(n
    + 1)).

    Source: serf query.go `DefaultQueryTimeout`, config.go `QueryTimeoutMult`.
    """
    return gossip_interval_ns * 16 * len(str(n))


def compute_suspicion_timeout_min_ns(multiplier: int, n: int, probe_interval_ns: int) -> int:
    """Return the minimum suspicion timeout in a pool of `n` members: multiplier × max(1, log10 n) × probe
    interval.

    Source: memberlist util.go `suspicionTimeout`, which truncates the logarithm to three decimals.
    """
    scale_thousandths = int(1000 * max(1.0, math.log10(max(1, n))))
    return multiplier * scale_thousandths * probe_interval_ns // 1000


def compute_expected_confirmations(multiplier: int, n: int) -> int:
    """Return how many other members must confirm a suspicion to reduce its timeout to the minimum.

    That is `multiplier` − 2, where `multiplier` is `Config.suspicion_multiplier`. The result is 0 if a pool
    of `n` members does not have that many besides this agent and the suspect. Source: memberlist state.go
    `suspectNode`.
    """
    expected = multiplier - 2
    return 0 if n - 2 < expected else expected


def compute_suspicion_timeout_ns(confirmations: int, expected: int, min_ns: int, max_ns: int) -> int:
    """Return the suspicion timeout, which falls from `max_ns` to `min_ns` as `confirmations` rises to
    `expected`.

    The formula is max − (max − min)·ln(confirmations + 1)/ln(expected + 1), rounded down to milliseconds and
    at least `min_ns`. The result is `min_ns` if no confirmation is expected. Source: Lifeguard section IV.B;
    memberlist suspicion.go `remainingSuspicionTime`.
    """
    if expected < 1:
        return min_ns
    fraction = math.log(confirmations + 1) / math.log(expected + 1)
    raw_ms = (max_ns - fraction * (max_ns - min_ns)) / MILLISECOND
    return max(min_ns, math.floor(raw_ms) * MILLISECOND)


def compute_push_pull_interval_ns(base_ns: int, n: int) -> int:
    """Return the time between a node's push/pull exchanges in a pool of `n` members.

    It is `base_ns` for up to 32 members, and base × (ceil(log2 n − log2 32) + 1) for more. Source: memberlist
    util.go `pushPullScale`.
    """
    if n <= PUSH_PULL_SCALE_THRESHOLD:
        return base_ns
    return base_ns * (math.ceil(math.log2(n) - math.log2(PUSH_PULL_SCALE_THRESHOLD)) + 1)


def compute_reconnect_probability(failed: int, alive: int) -> float:
    """Return the probability that a node tries to reconnect to a failed member when its reconnect timer
    fires.

    It is the number of `failed` members divided by the number of `alive` members, and at most 1. The cluster
    as a whole then tries each failed member about once per interval. Source: serf.go `reconnect`.
    """
    return min(1.0, failed / max(1, alive))
