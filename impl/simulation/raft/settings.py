"""The settings of a simulated Raft run (cluster, faults and client load), and random mixtures of them.

Messages are lost, duplicated, delayed and therefore reordered. Links are cut for a while, in one direction or
both. Servers are paused. They lose power at random times, soon after being elected, and at crash points:
before a sync, after the sync, or after sending the messages that waited for it. State machines lag, snapshots
are taken, the membership changes, leadership is transferred, and clocks drift.

Raft must tolerate all of this, provided that clock drift stays within the lease's margin and that synced data
is kept.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from random import Random
from typing import Literal

from splitbrain.impl.raft.types import MILLISECOND_NS, Config

RecordKind = Literal["vote", "term", "entries", "snapshot"]
"""The content of a write. A `vote` is for another server; a candidate's own vote is part of its `term`."""


Moment = Literal["written", "synced", "sent"]


@dataclass(frozen=True, slots=True)
class PowerCut:
    """A rule for injecting power cuts. Whenever a server writes a record of the kind `record`, it loses power
    with `probability`, at the step that `when` names:

    - `written`: before the sync completes. The write is lost, and earlier unsynced writes may be too.
    - `synced`: the write is durable, but the messages that waited for it have not been sent.
    - `sent`: those messages have just been sent.
    """

    record: RecordKind
    when: Moment
    probability: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Faults:
    """The fault rates of a run: probabilities, and mean intervals in nanoseconds (0 means never)."""

    loss: float = 0.0
    duplication: float = 0.0
    delay_ns_min: int = 0
    delay_ns_max: int = 2 * MILLISECOND_NS
    late: float = 0.0
    """The probability that a message takes up to a hundred times as long."""
    sync_ns_max: int = 2 * MILLISECOND_NS
    apply_ns_max: int = 0
    """The maximum time that the state machine takes to apply one batch."""
    partitions: int = 0
    """The number of network partitions in a run."""
    crash_interval_ns: int = 0
    leader_life_ns_max: int = 0
    """The maximum time before a new leader loses power or is temporarily partitioned."""
    leader_crash_share: float = 0.5
    """The probability that it loses power, and is not partitioned."""
    power_cuts: tuple[PowerCut, ...] = ()
    pause_interval_ns: int = 0
    membership_interval_ns: int = 0
    membership_at_election: float = 0.0
    """The probability that a new leader immediately receives a membership change."""
    transfer_interval_ns: int = 0
    snapshot_interval_ns: int = 0
    clock_ppm_max: int = 0
    """The maximum drift of each clock, in parts per million."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientLoad:
    """The client load: mean intervals between requests, in nanoseconds."""

    proposal_interval_ns: int = 3 * MILLISECOND_NS
    """The mean interval between proposals. A quarter of them are bursts of nine commands."""
    read_interval_ns: int = 7 * MILLISECOND_NS


FAST_CONFIG = Config(
    heartbeat_timeout_ns=100 * MILLISECOND_NS,
    election_timeout_ns=100 * MILLISECOND_NS,
    leader_lease_timeout_ns=50 * MILLISECOND_NS,
    heartbeat_interval_ns=10 * MILLISECOND_NS,
    commit_timeout_ns=5 * MILLISECOND_NS,
    append_entries_max=4,
    append_bytes_max=64,
    append_in_flight_max=3,
    snapshot_chunk_bytes=7,
    trailing_entries=5,
)
"""A configuration with short timeouts and small limits, so that short runs reach every limit."""

CLOCK_PPM_MAX = 300_000
"""The largest clock drift that `FAST_CONFIG` tolerates. A lease of 50 ms must end before an election timeout
of 100 ms on any other clock, so the ratio of two clock rates must stay below 2."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SimulationParameters:
    """The parameters of a run, other than its seed and the classes under test."""

    servers: int = 5
    """The number of initial voters."""
    nonvoters: int = 0
    """The number of initial non-voters."""
    spares: int = 0
    """The number of empty servers that membership changes may add."""
    config: Config = FAST_CONFIG
    faults: Faults = Faults()
    load: ClientLoad = ClientLoad()


Focus = Literal["elections", "commits", "snapshots", "members", "leases"]
FOCUSES: tuple[Focus, ...] = ("elections", "commits", "snapshots", "members", "leases")


def draw_random_parameters(random: Random, focus: Focus | None = None) -> SimulationParameters:
    """Return random run parameters, in which each kind of fault is off, rare or common (swarm testing).

    Each kind is drawn independently. `focus` names a part of Raft, such as "elections", and the faults that
    stress that part are more likely to be on. The rates suit `FAST_CONFIG` and runs of about two seconds.
    """
    focus = focus or random.choice(FOCUSES)
    votes, logs, snapshots, members, leases = (focus == each for each in FOCUSES)

    def draw_rate_or_zero(*values: float, common: bool = False) -> float:
        """Draw the rate of one kind of fault: either one of `values`, or 0, which turns the fault off.

        The probability of 0 is 0.2 if `common`, and 0.75 otherwise.
        """
        return random.choice(values) if random.random() < (0.8 if common else 0.25) else 0

    def draw_interval_ns(*milliseconds: int, common: bool = False) -> int:
        return int(draw_rate_or_zero(*milliseconds, common=common)) * MILLISECOND_NS

    def draw_power_cuts(record: RecordKind, common: bool) -> list[PowerCut]:
        often = 0.02 if record == "entries" else 0.3
        return [
            PowerCut(record, "written", draw_rate_or_zero(often / 10, often / 3, often, common=common)),
            PowerCut(record, "synced", draw_rate_or_zero(often / 10, often / 3)),
            PowerCut(record, "sent", draw_rate_or_zero(often / 10, often / 3, often, common=common)),
        ]

    faults = Faults(
        loss=draw_rate_or_zero(0.02, 0.1, common=votes),
        duplication=draw_rate_or_zero(0.05, 0.3, common=snapshots),
        delay_ns_max=random.choice((2, 2, 10, 25)) * MILLISECOND_NS,
        late=draw_rate_or_zero(0.02, 0.1, common=votes or snapshots),
        sync_ns_max=random.choice((1, 1, 5, 25)) * MILLISECOND_NS,
        apply_ns_max=draw_interval_ns(1, 20, 100),
        partitions=int(draw_rate_or_zero(2, 4, 8, common=leases or logs or members)),
        crash_interval_ns=draw_interval_ns(3000, 1000, 300, common=votes),
        leader_life_ns_max=draw_interval_ns(500, 150, 30, common=logs or votes or members),
        power_cuts=(
            *draw_power_cuts("vote", votes),
            *draw_power_cuts("term", common=False),
            *draw_power_cuts("entries", logs),
            *draw_power_cuts("snapshot", snapshots),
        ),
        pause_interval_ns=draw_interval_ns(1500, 500, 250, common=leases),
        membership_interval_ns=draw_interval_ns(300, 100, 20, common=members),
        membership_at_election=draw_rate_or_zero(0.1, 0.3, 1.0, common=members),
        transfer_interval_ns=draw_interval_ns(700, 200, common=members),
        snapshot_interval_ns=draw_interval_ns(100, 20, 5, common=snapshots),
        clock_ppm_max=random.choice((CLOCK_PPM_MAX,) if leases else (0, 1000, CLOCK_PPM_MAX)),
    )
    config = replace(
        FAST_CONFIG,
        election_timeout_ns=random.choice((100, 400)) * MILLISECOND_NS,
        append_entries_max=random.choice((1, 4, 64)),
        append_in_flight_max=random.choice((1, 3, 16)),
        snapshot_chunk_bytes=random.choice((7, 1000)),
        trailing_entries=random.choice((0, 5, 50)),
    )
    return SimulationParameters(
        servers=random.choice((3, 3, 4, 5)),
        nonvoters=random.choice((1, 2) if leases else (0, 0, 0, 1)),
        spares=random.choice((1, 2) if members else (0, 0, 0, 1)),
        config=config,
        faults=faults,
        load=ClientLoad(
            proposal_interval_ns=random.choice((5, 20, 60)) * MILLISECOND_NS,
            read_interval_ns=random.choice((7, 30)) * MILLISECOND_NS,
        ),
    )


def focus_on_faults(
    parameters: SimulationParameters, kinds: Collection[str], random: Random
) -> SimulationParameters:
    """Return the parameters with dense faults of the given kinds, among "cut", "crash" and "pause".

    The other kinds are off. The drawn delays, losses and operators' actions stay, because any run has those.
    Most runs have short reigns and frequent snapshots.
    """
    drawn = parameters.faults
    has_cuts, has_crashes = "cut" in kinds, "crash" in kinds
    faults = replace(
        drawn,
        partitions=random.choice((2, 4, 8)) if has_cuts else 0,
        crash_interval_ns=random.choice((1000, 300)) * MILLISECOND_NS if has_crashes else 0,
        power_cuts=drawn.power_cuts if has_crashes else (),
        pause_interval_ns=random.choice((500, 250)) * MILLISECOND_NS if "pause" in kinds else 0,
        leader_life_ns_max=random.choice((0, 300, 100, 30)) * MILLISECOND_NS
        if has_cuts or has_crashes
        else 0,
        snapshot_interval_ns=random.choice((0, 100, 20, 5)) * MILLISECOND_NS,
        leader_crash_share=0.5 if has_cuts and has_crashes else float(has_crashes),
    )
    # A light load is cheap, and lets a deposed leader's log be the longer one.
    load = ClientLoad(
        proposal_interval_ns=random.choice((10, 30, 100)) * MILLISECOND_NS,
        read_interval_ns=30 * MILLISECOND_NS,
    )
    return replace(parameters, faults=faults, load=load)
