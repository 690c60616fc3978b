"""The sizes and counts that tests shrink, so that a short run takes paths that production seldom takes.

They come from the configuration section `test_sizes`, which is deliberately absent from the manual: tiny
sizes make an agent slow. Any combination must keep it correct. No timeout is here, because the promised
bounds follow from the timeouts.

Source: the randomized knobs of FoundationDB's simulation (Zhou et al., SIGMOD 2021, section 4).
"""

from __future__ import annotations

from dataclasses import dataclass, fields, replace
from typing import TypeVar

from splitbrain.impl import gossip, raft

_Config = TypeVar("_Config", raft.Config, gossip.Config)


@dataclass(frozen=True, slots=True, kw_only=True)
class Sizes:
    """Overrides of the agent's sizes and counts. Each one that is 0 leaves the usual value in force."""

    # The fields of `raft.Config` with the same names.
    append_bytes_max: int = 0
    snapshot_chunk_bytes: int = 0
    trailing_bytes: int = 0

    # The fields of `gossip.Config` with the same names, in both pools.
    packet_bytes_max: int = 0
    """A broadcast that does not fit into a packet is never sent."""
    queue_depth_max: int = 0
    event_buffer: int = 0
    gossip_nodes: int = 0

    # The constants with the same names in `storage` and `server.driver`.
    segment_bytes: int = 0
    snapshot_bytes: int = 0
    large_state_rows: int = 0
    applied_at_once: int = 0
    applied_bytes_at_once: int = 0

    yield_us: int = 0
    """The microseconds that pass whenever the driver's background work yields to the event loop. In the
    simulator a yield otherwise takes no time, so no message could arrive between two steps of that work."""

    link_waiting_max: int = 0
    """The Raft messages that wait for a connection (`server.links`)."""
    lost_chunk: int = 0
    """The number, from 0, of a snapshot's chunk that links often drop, so that faults meet open transfers."""
    rpc_calls_max: int = 0
    """The calls in progress on a connection, except blocking queries, which would starve the others."""
    rpc_part_bytes: int = 0
    rpc_cached_results_max: int = 0
    gossip_streams_max: int = 0
    """The incoming streams that a pool serves at a time (`server.pool`)."""
    restore_part_bytes: int = 0
    """The size of the log entries that carry an operator's snapshot (`features.snapshot`)."""
    read_bytes: int = 0
    """The most bytes that one read from a connection returns (`net.short_reads`)."""

    def apply_to(self, config: _Config) -> _Config:
        """Return the configuration of a core, with the overrides that are named like its fields."""
        sizes = {one.name: size for one in fields(config) if (size := getattr(self, one.name, 0))}
        return replace(config, **sizes)


USUAL_SIZES = Sizes()
