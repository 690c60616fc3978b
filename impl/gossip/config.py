"""Gossip parameters: memberlist's and Serf's defaults for three kinds of network.

Rules
-----
1. Durations are integer nanoseconds.
2. Only protocol parameters belong here. Values that also depend on the cluster's size are in `formulas`.

Source: memberlist config.go (`DefaultLANConfig`, `DefaultWANConfig`, `DefaultLocalConfig`), serf/config.go
(`DefaultConfig`).
"""

from __future__ import annotations

from dataclasses import dataclass, replace

MILLISECOND = 1_000_000
SECOND = 1000 * MILLISECOND
MINUTE = 60 * SECOND
HOUR = 60 * MINUTE
QUEUE_DEPTH_MAX = 4096


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """The parameters of one gossip pool. The defaults come from Serf and from memberlist's LAN
    configuration."""

    probe_interval_ns: int = 1 * SECOND
    """One member is probed per interval; the interval stretches with the awareness score (Lifeguard)."""
    probe_timeout_ns: int = 500 * MILLISECOND
    """How long to wait for the ack of a direct ping before starting indirect probes."""
    indirect_checks: int = 3
    """How many members are asked to probe the target indirectly (SWIM's k)."""
    suspicion_multiplier: int = 4
    """Scales the minimum suspicion timeout, within which a suspect must refute."""
    suspicion_max_timeout_multiplier: int = 6
    """The timeout of an unconfirmed suspicion, as a multiple of the minimum timeout (Lifeguard)."""
    awareness_max_multiplier: int = 8
    """The largest factor by which the awareness score stretches the probe interval: the worst score plus
    1."""
    gossip_interval_ns: int = 200 * MILLISECOND
    gossip_nodes: int = 3
    gossip_to_the_dead_ns: int = 30 * SECOND
    """How long dead members still receive gossip, so that they can refute their death."""
    retransmit_multiplier: int = 4
    """Scales how often a broadcast is sent by each node."""
    push_pull_interval_ns: int = 30 * SECOND
    """The time between full state exchanges with a random live member. It grows above 32 members."""
    stream_timeout_ns: int = 10 * SECOND
    """How long an exchange over a stream may take (memberlist: TCPTimeout)."""
    packet_bytes_max: int = 1400
    """The maximum size of a datagram, including piggybacked broadcasts (memberlist: UDPBufferSize)."""
    dead_node_reclaim_ns: int = 0
    """How long a node must be dead before another address may take its name; 0 is never (Consul: 30 s)."""

    reap_interval_ns: int = 15 * SECOND
    reconnect_interval_ns: int = 30 * SECOND
    reconnect_timeout_ns: int = 24 * HOUR
    """A failed member is reaped after this long (Consul: 72 h)."""
    tombstone_timeout_ns: int = 24 * HOUR
    """A member that left is reaped after this long."""
    recent_intent_timeout_ns: int = 5 * MINUTE
    """How long join and leave intents of unknown members are kept."""
    broadcast_timeout_ns: int = 5 * SECOND
    """How long a leaving agent waits for each broadcast (its leave intent, then its death) to be sent."""
    leave_propagate_delay_ns: int = 1 * SECOND
    """How long a leaving agent stays up after its broadcasts, so that they can propagate (Consul: 3 s)."""
    queue_depth_max: int = QUEUE_DEPTH_MAX
    """How many of Serf's intents, and how many user events and queries, may wait to be gossiped."""
    event_buffer: int = 512
    """User events are de-duplicated within this many ticks of their Lamport clock."""
    user_event_bytes_max: int = 512


LAN = Config(dead_node_reclaim_ns=30 * SECOND, reconnect_timeout_ns=72 * HOUR)

WAN = replace(
    LAN,
    stream_timeout_ns=30 * SECOND,
    suspicion_multiplier=6,
    push_pull_interval_ns=60 * SECOND,
    probe_timeout_ns=3 * SECOND,
    probe_interval_ns=5 * SECOND,
    gossip_nodes=4,
    gossip_interval_ns=500 * MILLISECOND,
    gossip_to_the_dead_ns=60 * SECOND,
)
