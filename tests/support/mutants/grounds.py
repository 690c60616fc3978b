"""Seeded scenarios, called grounds, that the Raft and gossip cores must survive.

A ground is a function of a system's classes and a seed. If the system misbehaves, the ground raises
PropertyViolated (of Raft or gossip), RequirementViolated, or InvariantViolation, by which the Raft core stops
itself. Most grounds inject random faults. A *drill* is a scripted ground that tests one step of a protocol.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from splitbrain.impl.features import COMMANDS, TABLES
from splitbrain.impl.features.kv import Delete, Set
from splitbrain.impl.gossip import (
    LAN,
    Gossip,
    LogWarning,
    MemberChanged,
    SendDatagram,
    UserEvent,
    wire,
)
from splitbrain.impl.gossip.config import MILLISECOND, SECOND
from splitbrain.impl.gossip.swim import VERSIONS
from splitbrain.impl.gossip.wire import Ack, Alive, Dead, Ping
from splitbrain.impl.raft import AddVoter, ConfigurationChangeRefused, Entry, EntryKind, Raft, RemoveServer
from splitbrain.impl.raft.errors import ProposalRefused
from splitbrain.impl.raft.types import MILLISECOND_NS
from splitbrain.impl.simulation.gossip.invariants import GossipInvariants
from splitbrain.impl.simulation.gossip.invariants import PropertyViolated as GossipViolated
from splitbrain.impl.simulation.gossip.pool import Pool
from splitbrain.impl.simulation.raft.cluster import (
    ChecksumStateMachine,
    Cluster,
    ReplicatedStateMachine,
    make_placeholder_address,
)
from splitbrain.impl.simulation.raft.settings import (
    CLOCK_PPM_MAX,
    FAST_CONFIG,
    ClientLoad,
    Faults,
    Moment,
    PowerCut,
    SimulationParameters,
    draw_random_parameters,
)
from splitbrain.impl.simulation.raft.simulation import Simulation
from splitbrain.impl.state import StateMachine, encode_command
from tests.support import gossip_bounds


@dataclass(frozen=True, slots=True, kw_only=True)
class System:
    """The classes that make up a server. All are correct by default; a mutant replaces one with a buggy
    subclass."""

    raft: type[Raft] = Raft
    gossip: type[Gossip] = Gossip
    state: type[StateMachine] = StateMachine


Ground = Callable[[System, int], None]


class RequirementViolated(AssertionError):
    """A scenario's own requirement, other than an invariant, was violated. `name` identifies the
    requirement."""

    def __init__(self, name: str, text: str) -> None:
        super().__init__(f"{name}: {text}")
        self.name = name


# ---- Raft, under faults at random


def simulate(
    system: System,
    seed: int,
    setting: SimulationParameters,
    machine: Callable[[], ReplicatedStateMachine] = ChecksumStateMachine,
) -> None:
    """Inject faults for two seconds (twenty election timeouts), then require convergence within five
    seconds."""
    simulation = Simulation(seed, setting, core=system.raft, machine=machine)
    simulation.run(2000 * MILLISECOND_NS)
    simulation.heal_and_check_liveness(5000 * MILLISECOND_NS)


def mixed_faults(system: System, seed: int) -> None:
    """Simulate a random mix of faults, drawn by `draw_random_parameters`."""
    simulate(system, seed, draw_random_parameters(Random(f"{seed} swarm")))


IDLE = ClientLoad(proposal_interval_ns=40 * MILLISECOND_NS, read_interval_ns=50 * MILLISECOND_NS)
WRITES = ClientLoad(proposal_interval_ns=20 * MILLISECOND_NS, read_interval_ns=0)


def contested_elections(system: System, seed: int) -> None:
    """Leaders crash immediately, requests are delayed, and voters lose power during or just after a vote."""
    when: Moment = "written" if seed % 2 else "sent"
    faults = Faults(
        loss=0.1,
        late=0.1,
        delay_ns_max=10 * MILLISECOND_NS,
        sync_ns_max=5 * MILLISECOND_NS,
        leader_life_ns_max=30 * MILLISECOND_NS,
        power_cuts=(PowerCut("vote", when, 0.6),),
        transfer_interval_ns=100 * MILLISECOND_NS,
    )
    config = replace(FAST_CONFIG, election_timeout_ns=400 * MILLISECOND_NS)
    simulate(system, seed, SimulationParameters(servers=3, config=config, faults=faults, load=IDLE))


def short_reigns(system: System, seed: int) -> None:
    """Simulate leaders that fail before they have replicated their predecessors' entries, which are sent
    one at a time."""
    faults = Faults(delay_ns_max=10 * MILLISECOND_NS, leader_life_ns_max=60 * MILLISECOND_NS)
    config = replace(FAST_CONFIG, append_entries_max=1, append_in_flight_max=1, trailing_entries=50)
    simulate(system, seed, SimulationParameters(servers=3, config=config, faults=faults, load=WRITES))


def slow_disks(system: System, seed: int) -> None:
    """Simulate disks that are much slower than the network, with power cuts between a write and its sync."""
    faults = Faults(
        loss=0.1,
        sync_ns_max=40 * MILLISECOND_NS,
        leader_life_ns_max=150 * MILLISECOND_NS,
        power_cuts=(PowerCut("entries", "written", 0.05),),
    )
    simulate(system, seed, SimulationParameters(servers=3, faults=faults, load=WRITES))


def many_snapshots(system: System, seed: int) -> None:
    """Logs are compacted constantly. Paused servers need a snapshot while old messages still arrive."""
    simulate(system, seed, SNAPSHOTS)


def many_snapshots_of_a_store(system: System, seed: int) -> None:
    """Run the scenario of `many_snapshots` with the real state machine, whose keys are set and deleted."""
    simulate(system, seed, SNAPSHOTS, lambda: _KVMachine(system.state))


SNAPSHOTS = SimulationParameters(
    servers=3,
    config=replace(
        FAST_CONFIG,
        append_entries_max=64,
        append_in_flight_max=16,
        snapshot_chunk_bytes=100_000,
        trailing_entries=0,
    ),
    faults=Faults(
        late=0.1,
        delay_ns_max=10 * MILLISECOND_NS,
        apply_ns_max=10 * MILLISECOND_NS,
        pause_interval_ns=100 * MILLISECOND_NS,
        crash_interval_ns=1000 * MILLISECOND_NS,
        membership_interval_ns=100 * MILLISECOND_NS,
        snapshot_interval_ns=5 * MILLISECOND_NS,
    ),
    load=ClientLoad(proposal_interval_ns=5 * MILLISECOND_NS, read_interval_ns=0),
)


class _KVMachine:
    """The real key/value state machine, with commands that set and delete a few keys."""

    def __init__(self, state: type[StateMachine]) -> None:
        self._machine = state(TABLES, COMMANDS)

    def apply(self, entry: Entry) -> None:
        if entry.kind == EntryKind.COMMAND:
            self._machine.apply(entry.index, entry.data)
        else:
            self._machine.advance_last_applied(entry.index)

    def encode_snapshot(self) -> bytes:
        return self._machine.encode_snapshot()

    def restore(self, data: bytes) -> None:
        self._machine.restore(data)

    def compute_digest(self) -> object:
        return self._machine.compute_digest()

    def make_command(self, number: int) -> bytes:
        key = f"key {number * 7 % 5}"
        return encode_command(Delete(key) if number % 3 == 0 else Set(key, b"%d" % number))


def idle_observers(system: System, seed: int) -> None:
    """Simulate partitions with non-voters on both sides, while clients read."""
    load = ClientLoad(proposal_interval_ns=50 * MILLISECOND_NS, read_interval_ns=7 * MILLISECOND_NS)
    simulate(
        system, seed, SimulationParameters(servers=3, nonvoters=2, faults=Faults(partitions=8), load=load)
    )


def skewed_clocks(system: System, seed: int) -> None:
    """Clocks differ as much as the lease's margin allows, and leaders are paused or isolated."""
    faults = Faults(
        leader_life_ns_max=150 * MILLISECOND_NS,
        pause_interval_ns=100 * MILLISECOND_NS,
        clock_ppm_max=CLOCK_PPM_MAX,
    )
    load = ClientLoad(proposal_interval_ns=50 * MILLISECOND_NS, read_interval_ns=7 * MILLISECOND_NS)
    simulate(system, seed, SimulationParameters(servers=3, faults=faults, load=load))


def changing_members(system: System, seed: int) -> None:
    """Members are added and removed, even during partitions."""
    faults = Faults(
        leader_life_ns_max=60 * MILLISECOND_NS,
        membership_interval_ns=20 * MILLISECOND_NS,
        membership_at_election=1.0,
    )
    simulate(system, seed, SimulationParameters(servers=4, spares=1, faults=faults, load=WRITES))


def handing_over(system: System, seed: int) -> None:
    """Leaders constantly transfer leadership, even to unreachable servers."""
    faults = Faults(loss=0.1, transfer_interval_ns=50 * MILLISECOND_NS)
    simulate(system, seed, SimulationParameters(servers=3, faults=faults, load=IDLE))


def new_servers(system: System, seed: int) -> None:
    """Empty servers become members, and lose power while writing their first term."""
    faults = Faults(
        sync_ns_max=5 * MILLISECOND_NS,
        power_cuts=(PowerCut("term", "written", 0.5),),
        membership_interval_ns=100 * MILLISECOND_NS,
    )
    simulate(system, seed, SimulationParameters(servers=2, spares=3, faults=faults, load=WRITES))


# ---- Raft, drilled


STEADY = Faults(delay_ns_min=2 * MILLISECOND_NS, delay_ns_max=2 * MILLISECOND_NS, sync_ns_max=1)
"""All links and disks are alike."""


def a_leader_fails(system: System, seed: int) -> None:
    """Crash the leader of five servers with equal link delays, and require a new leader within six
    election timeouts."""
    cluster = Cluster(seed, SimulationParameters(servers=5, faults=STEADY), core=system.raft)
    cluster.advance_time(1000 * MILLISECOND_NS)
    _require(cluster.list_leaders(), "Liveness", "nobody leads after ten election timeouts")
    cluster.crash(cluster.servers[cluster.get_current_leader().id])
    cluster.advance_time(6 * cluster.config.election_timeout_ns)
    _require(cluster.list_leaders(), "Liveness", "nobody leads six election timeouts after the leader failed")


def leaders_that_leave(system: System, seed: int) -> None:
    """Each leader removes itself under 25% message loss, so its last entries may reach only one server."""
    load = ClientLoad(proposal_interval_ns=2 * MILLISECOND_NS, read_interval_ns=0)
    cluster = Simulation(
        seed, SimulationParameters(servers=4, faults=Faults(loss=0.25), load=load), core=system.raft
    )
    for _ in range(10):
        cluster.run(150 * MILLISECOND_NS)
        if not cluster.list_leaders():
            continue
        core = cluster.get_current_leader()
        absent = [name for name in cluster.servers if name not in core.configuration.voters]
        change = AddVoter(absent[0], make_placeholder_address(absent[0])) if absent else RemoveServer(core.id)
        with suppress(ProposalRefused):  # the last change may be under way
            _change_members(cluster, core.id, change)
    cluster.heal_and_check_liveness(5000 * MILLISECOND_NS)


def a_quiet_failover(system: System, seed: int) -> None:
    """The leader fails after writes have stopped. The next leader must still answer a read."""
    cluster = Simulation(seed, SimulationParameters(servers=3, faults=STEADY, load=WRITES), core=system.raft)
    cluster.run(1000 * MILLISECOND_NS)
    cluster.crash(cluster.servers[cluster.get_current_leader().id])
    cluster.advance_time(6 * cluster.config.election_timeout_ns)
    leader = cluster.get_current_leader()
    server = cluster.servers[leader.id]
    server.reads[0] = cluster.committed_index
    leader.read_index(0, server.to_local_time_ns(cluster.now_ns))
    cluster.run_effects(server, leader)
    cluster.advance_time(cluster.config.election_timeout_ns)
    _require(0 not in server.reads, "Liveness", f"{leader.id} leads, and answers no read while nobody writes")


def a_deaf_server_hears_again(system: System, seed: int) -> None:
    """A server can send but not receive for ten election timeouts. It must not disturb the leader."""
    cluster = Cluster(seed, SimulationParameters(servers=3, faults=STEADY), core=system.raft)
    cluster.advance_time(1000 * MILLISECOND_NS)
    leader, term = cluster.get_current_leader(), cluster.get_current_leader().term
    deaf = cluster.list_other_servers(leader.id)[0]
    cluster.cut_links((other, deaf) for other in cluster.list_other_servers(deaf))
    cluster.advance_time(10 * cluster.config.election_timeout_ns)
    cluster.heal()
    cluster.advance_time(5 * cluster.config.election_timeout_ns)
    undisturbed = leader in [core for _, core in cluster.list_leaders()] and leader.term == term
    _require(undisturbed, "Undisturbed Leader", f"{deaf} came back, and term {term} of {leader.id} ended")


def a_transfer_under_load(system: System, seed: int) -> None:
    """Transfer leadership while clients write more often than once per round trip. The transfer must finish
    within an election timeout."""
    load = ClientLoad(proposal_interval_ns=MILLISECOND_NS, read_interval_ns=0)
    cluster = Simulation(seed, SimulationParameters(servers=3, faults=STEADY, load=load), core=system.raft)
    cluster.run(1000 * MILLISECOND_NS)
    leader = cluster.get_current_leader()
    server = cluster.servers[leader.id]
    leader.transfer_leadership(None, server.to_local_time_ns(cluster.now_ns))
    cluster.run_effects(server, leader)
    cluster.run(cluster.config.election_timeout_ns)
    _require(cluster.get_current_leader() is not leader, "Liveness", f"{leader.id} could not hand over")


def two_leaders_change_members(system: System, seed: int) -> None:
    """Reproduce the bug in the published membership algorithm (Ongaro, raft-dev, 2015-07-10): two changes
    that are each safe alone.

    In a cluster of four, leader 1 adds server 5, and only 5 receives the entry. Servers 3 and 4 elect 2,
    which at once removes 1 and commits that with 3 alone. Then 4 and 5, which know nothing of that change,
    elect 1.
    """
    cluster = Cluster(seed, SimulationParameters(servers=4, spares=1, faults=STEADY), core=system.raft)
    cluster.advance_time(1000 * MILLISECOND_NS)
    one, five = cluster.get_current_leader().id, "n5"
    rest = cluster.list_other_servers(one, five)
    cluster.partition([one, five], rest)
    _change_members(cluster, one, AddVoter(five, make_placeholder_address(five)))
    while not any(server.id in rest for server, _ in cluster.list_leaders()):
        cluster.advance_time(MILLISECOND_NS // 10)
    two = cluster.get_current_leader().id
    _, four = (name for name in rest if name != two)
    cluster.partition([four], cluster.list_other_servers(four))
    try:
        _change_members(cluster, two, RemoveServer(one))
    except ConfigurationChangeRefused:
        return
    cluster.advance_time(40 * MILLISECOND_NS)
    cluster.heal()
    cluster.partition([one, four, five], [name for name in rest if name != four])
    cluster.advance_time(2000 * MILLISECOND_NS)


def _change_members(cluster: Cluster, name: str, change: AddVoter | RemoveServer) -> None:
    server = cluster.servers[name]
    assert server.core is not None
    server.core.propose_configuration(change, server.to_local_time_ns(cluster.now_ns))
    cluster.run_effects(server, server.core)


# ---- Gossip


def start_pool(system: System, seed: int, count: int, **options: Any) -> tuple[Pool, list[str], type[Gossip]]:
    """Start a converged pool of agents n1 to n`count` whose invariants are checked. Return the pool, the
    names, and the instrumented class for starting more agents."""
    core = GossipInvariants().instrument_core_class(system.gossip)
    pool = Pool(seed, **options)
    return pool, pool.start_and_join_agents(count, core), core


def news_in_any_order(system: System, seed: int) -> None:
    """Alive and dead messages are delayed, duplicated and reordered. The highest incarnation must win, and
    dead wins a tie (SWIM section 4.2)."""
    random = Random(f"{seed} news")
    core = GossipInvariants().instrument_core_class(system.gossip)(
        "n1", ("10.0.0.1", 7946), {}, LAN, Random(seed), 0
    )
    address = wire.pack_ip_address("10.0.0.2")
    news: list[Alive | Dead] = [Alive(1, "n2", address, 7946, b"", VERSIONS)]
    for _ in range(12):
        incarnation = random.randint(1, 8)
        if random.random() < 0.5:
            news.append(Alive(incarnation, "n2", address, 7946, b"", VERSIONS))
        else:
            news.append(Dead(incarnation, "n2", random.choice(("n3", "n4"))))
    # Whoever is not known cannot die: the first news that counts is of a life.
    random.shuffle(news)
    news.sort(key=lambda each: not isinstance(each, Alive) or each.incarnation > 1)
    for time_ns, each in enumerate([*news, random.choice(news)]):
        core.on_datagram(wire.encode_packet([wire.encode(each)], checksum=False), ("10.0.0.3", 7946), time_ns)
        core.take_effects()
    last = max(news, key=lambda each: (each.incarnation, isinstance(each, Dead)))
    member = core.get_member("n2")
    expected = "failed" if isinstance(last, Dead) else "alive"
    _require(member and member.status == expected, "Last Word", f"{last} was said last, believed is {member}")


def restart_after_many_lives(system: System, seed: int) -> None:
    """Kill a member that has a high incarnation, and restart it with the initial incarnation. Require that
    all members see it as alive again, well before they would forget its old record."""
    pool, _, core = start_pool(system, seed, 5)
    for number in range(100):
        pool.deliver_input(
            "n2", lambda agent, now_ns, number=number: agent.set_tags({"life": str(number)}, now_ns)
        )  # type: ignore[misc]
    pool.run(3 * SECOND)
    pool.kill("n2")
    _require_condition_within(
        pool,
        lambda: pool.is_status_seen_by_all("n2", "failed"),
        gossip_bounds.compute_failure_detection_bound_ns(LAN, 5),
        "Detection",
    )
    pool.start("n2", core=core)
    pool.join("n2", "n1")
    _require_condition_within(
        pool, pool.is_membership_converged, LAN.gossip_to_the_dead_ns // 3, "Convergence"
    )


def a_member_fails(system: System, seed: int) -> None:
    """Kill a member, and require that all others see it as failed within
    `gossip_bounds.compute_failure_detection_bound_ns`, without ever clearing their suspicion of it."""
    pool, _, _ = start_pool(system, seed, 4)
    pool.kill("n2")
    _require_condition_within(
        pool,
        lambda: pool.is_status_seen_by_all("n2", "failed"),
        gossip_bounds.compute_failure_detection_bound_ns(LAN, 4),
        "Detection",
    )
    _require(
        not pool.list_member_changes("cleared", "n2"),
        "No Doubt",
        "the suspicion of a dead member was taken back",
    )


def one_bad_link(system: System, seed: int) -> None:
    """Two members reach each other only indirectly. Neither may suspect the other."""
    pool, names, _ = start_pool(system, seed, 5)
    pool.partition(names[:1], names[1:2])
    pool.run(60 * SECOND)
    _require(
        not pool.list_member_changes("suspected"),
        "No False Suspicion",
        "a member is suspected because of one link",
    )


def late_acks(system: System, seed: int) -> None:
    """Require an agent to detect one dead peer among nine, although the other peers ack each ping so late
    that the ack arrives during the next probe."""
    core = GossipInvariants().instrument_core_class(system.gossip)(
        "n1", ("10.0.0.1", 7946), {}, LAN, Random(seed), 0
    )
    for number in range(2, 11):
        alive = Alive(1, f"n{number}", wire.pack_ip_address(f"10.0.0.{number}"), 7946, b"", VERSIONS)
        core.on_datagram(
            wire.encode_packet([wire.encode(alive)], checksum=False), (f"10.0.0.{number}", 7946), 0
        )
    acks: list[tuple[int, Ack]] = []
    while core.now_ns < gossip_bounds.compute_failure_detection_bound_ns(LAN, 10):
        now_ns = min([core.deadline_ns, *(due_ns for due_ns, _ in acks)])
        for due_ns, ack in acks:
            if due_ns <= now_ns:
                core.on_datagram(
                    wire.encode_packet([wire.encode(ack)], checksum=False), ("10.0.0.3", 7946), now_ns
                )
        acks = [each for each in acks if each[0] > now_ns]
        core.tick(now_ns)
        for effect in core.take_effects():
            if isinstance(effect, MemberChanged) and (effect.change, effect.member.name) == ("failed", "n2"):
                return
            if isinstance(effect, SendDatagram) and effect.to != ("10.0.0.2", 7946):
                pings = [each for each in wire.decode_packet(effect.data) if isinstance(each, Ping)]
                due_ns = now_ns + LAN.probe_interval_ns + 50 * MILLISECOND
                acks += [(due_ns, Ack(ping.sequence)) for ping in pings]
    raise RequirementViolated("Detection", "a dead member was not found out, because of others' late acks")


def a_deaf_member(system: System, seed: int) -> None:
    """A member receives nothing for forty seconds. It must slow down its accusations (Lifeguard)."""
    pool, names, _ = start_pool(system, seed, 20)
    pool.cut(names[1:], names[:1])
    pool.run(40 * SECOND)
    accused = [each for each in pool.list_member_changes("suspected") if each.node == "n1"]
    _require(len(accused) <= 12, "Slow to Accuse", f"a deaf member accused {len(accused)} others in 40 s")


def a_healed_partition(system: System, seed: int) -> None:
    """Partition the pool until each side has declared the other failed, then heal it. Require that all
    members see each other as alive again, with no new failures."""
    pool, names, _ = start_pool(system, seed, 6)
    pool.partition(names[:3], names[3:])
    _require_condition_within(
        pool,
        lambda: len(pool.list_member_changes("failed")) == 18,
        gossip_bounds.compute_failure_detection_bound_ns(LAN, 6),
        "Detection",
    )
    pool.run(10 * SECOND)
    pool.heal()
    before = len(pool.list_member_changes("failed"))
    _require_condition_within(
        pool,
        pool.is_membership_converged,
        gossip_bounds.compute_convergence_bound_ns(LAN, 6, 30 * SECOND),
        "Convergence",
    )
    after = len(pool.list_member_changes("failed"))
    _require(before == after, "No False Failure", "who is up and connected was declared failed after a heal")


def a_graceful_leave(system: System, seed: int) -> None:
    """A member announces that it leaves. All members must see it as left, not failed."""
    pool, _, _ = start_pool(system, seed, 5)
    pool.deliver_input("n2", lambda agent, now_ns: agent.leave(now_ns))
    pool.run(3 * SECOND)
    pool.kill("n2")
    _require_condition_within(pool, lambda: pool.is_status_seen_by_all("n2", "left"), 30 * SECOND, "Leaving")


def an_event_under_loss(system: System, seed: int) -> None:
    """A user event reaches nearly everyone by gossip alone, though a fifth of the packets is lost."""
    pool, names, _ = start_pool(system, seed, 30)
    pool.run(2 * SECOND)
    pool.loss = 0.2
    pool.deliver_input("n1", lambda agent, now_ns: agent.send_user_event("deploy", b"", False, now_ns))
    pool.run(2 * gossip_bounds.compute_broadcast_duration_ns(LAN, 30))
    reached = [each.node for each in pool.happened if isinstance(each.effect, UserEvent)]
    _require(len(reached) >= 0.9 * len(names), "Spread", f"an event reached {len(reached)} of {len(names)}")


def a_storm_of_events(system: System, seed: int) -> None:
    """Queue more than 255 short user events, the most that a packet's header can count, with packets large
    enough to hold them all. The packets must stay well-formed."""
    pool, names, _ = start_pool(system, seed, 3, config=replace(LAN, packet_bytes_max=60_000))
    for number in range(400):
        pool.deliver_input(
            "n1", lambda agent, now_ns, number=number: agent.send_user_event(str(number), b"", False, now_ns)
        )  # type: ignore[misc]
    pool.run(5 * SECOND)
    warnings = [each.effect.text for each in pool.happened if isinstance(each.effect, LogWarning)]
    _require(not warnings, "Well-Formed Packets", "; ".join(warnings[:1]))
    reached = len([each for each in pool.happened if isinstance(each.effect, UserEvent)])
    _require(reached >= 0.9 * 400 * len(names), "Spread", f"{reached} of {400 * len(names)} events arrived")


def a_name_is_claimed(system: System, seed: int) -> None:
    """Another node claims a live member's name. No member may accept the claim."""
    pool, _, _ = start_pool(system, seed, 4)
    claim = Alive(9, "n2", wire.pack_ip_address("10.9.9.9"), 7946, b"", VERSIONS)
    packet = wire.encode_packet([wire.encode(claim)], checksum=False)
    before = pool.get_core("n1").get_member("n2")
    pool.deliver_input("n1", lambda agent, now_ns: agent.on_datagram(packet, ("10.9.9.9", 7946), now_ns))
    pool.run(2 * SECOND)
    after = pool.get_core("n1").get_member("n2")
    same = before and after and before.address == after.address
    _require(same, "Name Ownership", f"the living {before} was replaced by {after}")


def a_name_moves(system: System, seed: int) -> None:
    """Make a member leave and rejoin from another address, and require that all members see it as alive
    again."""
    pool, _, core = start_pool(system, seed, 4)
    pool.deliver_input("n2", lambda agent, now_ns: agent.leave(now_ns))
    pool.run(10 * SECOND)
    pool.kill("n2")
    pool.start("n2", core=core, address=("10.9.9.9", 7946))
    pool.join("n2", "n1")
    _require_condition_within(
        pool,
        pool.is_membership_converged,
        gossip_bounds.compute_convergence_bound_ns(LAN, 4, 0),
        "Name Ownership",
    )


def _require_condition_within(pool: Pool, condition: Callable[[], bool], limit_ns: int, name: str) -> None:
    try:
        pool.run_until(condition, limit_ns)
    except AssertionError as error:
        if isinstance(error, GossipViolated):
            raise
        raise RequirementViolated(name, str(error)) from None


def _require(holds: object, name: str, text: str) -> None:
    if not holds:
        raise RequirementViolated(name, text)
