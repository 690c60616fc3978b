"""memberlist's timings for a pool on one machine."""

from dataclasses import replace

from splitbrain.impl.gossip.config import LAN, MILLISECOND, SECOND

LOCAL = replace(
    LAN,
    stream_timeout_ns=1 * SECOND,
    indirect_checks=1,
    retransmit_multiplier=2,
    suspicion_multiplier=3,
    push_pull_interval_ns=15 * SECOND,
    probe_timeout_ns=200 * MILLISECOND,
    gossip_interval_ns=100 * MILLISECOND,
    gossip_to_the_dead_ns=15 * SECOND,
)
