"""Upper bounds on the times of proconsul's gossip, in nanoseconds, for a pool of n members.

Each is a sum of worst cases, which its docstring lists. They hold for healthy processes on a network that
loses no more packets than the retransmissions make up for.
"""

import math

from splitbrain.impl.gossip.config import Config
from splitbrain.impl.gossip.formulas import (
    compute_expected_confirmations,
    compute_push_pull_interval_ns,
    compute_retransmit_limit,
    compute_suspicion_timeout_min_ns,
)


def compute_suspicion_timeout_max_ns(config: Config, n: int) -> int:
    """Return the maximum suspicion timeout, which applies if no member confirms the suspicion."""
    min_ns = compute_suspicion_timeout_min_ns(config.suspicion_multiplier, n, config.probe_interval_ns)
    if compute_expected_confirmations(config.suspicion_multiplier, n) == 0:
        return min_ns
    return config.suspicion_max_timeout_multiplier * min_ns


def compute_broadcast_duration_ns(config: Config, n: int) -> int:
    """Return the time for a broadcast to reach all members and leave all queues, if no packet is lost.

    It is the sum of these gossip rounds:

    1. ceil(log(n) / log(gossip_nodes + 1)) until all n nodes have the broadcast.
    2. ceil(retransmit limit / gossip_nodes) for the last node's retransmissions.
    3. One more, because the nodes' tickers are not aligned.

    Source: SWIM section 4.1 (infection in O(log n) periods).
    """
    reach = math.ceil(math.log(max(2, n)) / math.log(config.gossip_nodes + 1))
    drain = math.ceil(compute_retransmit_limit(config.retransmit_multiplier, n) / config.gossip_nodes)
    return (reach + drain + 1) * config.gossip_interval_ns


def compute_dissemination_bound_ns(config: Config, n: int) -> int:
    """Return the time for an update to reach all members, even those that missed every broadcast of it.

    It is `compute_broadcast_duration_ns` plus one push/pull interval, after which each node has exchanged its
    full state.
    """
    return compute_broadcast_duration_ns(config, n) + compute_push_pull_interval_ns(
        config.push_pull_interval_ns, n
    )


def compute_failure_detection_bound_ns(config: Config, n: int) -> int:
    """Return the time from a member's crash until all connected live members see it as failed.

    1. A prober reaches every target within 2(n − 1) − 1 probe intervals: the target may be first in one round
       and last in the next.
    2. The failed probe lasts one probe interval, which a bad awareness score stretches to at most
       `awareness_max_multiplier` intervals.
    3. The suspicion lasts at most the maximum suspicion timeout.
    4. The update is disseminated, by a push/pull if its broadcasts ran out.
    5. A push/pull only makes the member suspect, so a node that learns of the failure that way waits for a
       suspicion timeout of its own.

    Source: SWIM section 4.3 (round robin), Lifeguard section IV, memberlist state.go.
    """
    probe_intervals = 2 * max(1, n - 1) - 1 + config.awareness_max_multiplier
    return (
        probe_intervals * config.probe_interval_ns
        + 2 * compute_suspicion_timeout_max_ns(config, n)
        + compute_dissemination_bound_ns(config, n)
    )


def compute_convergence_bound_ns(config: Config, n: int, cut_ns: int, dead: int = 0) -> int:
    """Return the time from the healing of a two-way partition until all live members see each other as alive.

    If the partition (`cut_ns`) was shorter than a probe interval plus the minimum suspicion timeout, no
    member was declared failed. A suspect learns of the suspicion from a probe, or at the latest from gossip
    after it is declared dead. The bound is one maximum suspicion timeout plus the dissemination of the
    refutation.

    After a longer partition, a node must contact a member that it considers failed. Gossip to the dead
    (`gossip_to_the_dead_ns`) often does that within a second, but only while broadcasts are queued, so a
    checker cannot rely on it. Only Serf's reconnect is guaranteed. An attempt in progress at the heal may
    hang for `stream_timeout_ns`, and the next one starts `reconnect_interval_ns` later. On the smaller side
    every tick makes an attempt (failed ≥ alive). Failed members are tried in turn, so each of the `dead`
    members that really crashed wastes at most one attempt. In the successful push/pull, each side learns that
    it is considered dead. Each member is then suspected and refutes, and the refutation is disseminated. If a
    suspicion expires before the refutation arrives, the member refutes again.

    Source: serf.go `reconnect`, which picks failed members at random rather than in turn.
    """
    refuted = compute_suspicion_timeout_max_ns(config, n) + compute_dissemination_bound_ns(config, n)
    shortest_death_ns = config.probe_interval_ns + compute_suspicion_timeout_min_ns(
        config.suspicion_multiplier, n, config.probe_interval_ns
    )
    if cut_ns < shortest_death_ns:
        return refuted
    return (dead + 1) * (config.stream_timeout_ns + config.reconnect_interval_ns) + refuted
