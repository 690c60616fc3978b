"""A cluster in virtual time with clients that propose and read, and with faults at random times.

    simulation = Simulation(seed, draw_random_parameters(Random(seed)))
    simulation.run(2000 * MILLISECOND_NS)                       checks safety; raises PropertyViolated
    simulation.heal_and_check_liveness(5000 * MILLISECOND_NS)   then checks liveness

`settings` describes the faults, and `invariants` the properties that are checked.

Does not verify
---------------
- That the real shell carries out effects in the required order. The simulated shell always does.
- Clock drift beyond the lease's margin, disks that lose synced data, and forged messages. Raft guarantees
  nothing in these cases.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

from splitbrain.impl.raft.core import Raft
from splitbrain.impl.raft.errors import ProposalRefused
from splitbrain.impl.raft.membership import (
    AddNonvoter,
    AddVoter,
    ConfigurationChange,
    DemoteVoter,
    RemoveServer,
)
from splitbrain.impl.raft.messages import Snapshot
from splitbrain.impl.raft.types import Role
from splitbrain.impl.simulation.raft.cluster import (
    ChecksumStateMachine,
    Cluster,
    ReplicatedStateMachine,
    SimulatedServer,
    make_placeholder_address,
)
from splitbrain.impl.simulation.raft.settings import SimulationParameters

BACKLOG_MAX = 100
"""Clients stop proposing while a leader has more than this many uncommitted entries."""


class Simulation(Cluster):
    """A simulated Raft cluster with clients that send requests, and with randomly injected faults."""

    def __init__(
        self,
        seed: int,
        setting: SimulationParameters,
        *,
        core: type[Raft] = Raft,
        machine: Callable[[], ReplicatedStateMachine] = ChecksumStateMachine,
    ) -> None:
        super().__init__(seed, setting, core=core, machine=machine)
        self._load = setting.load
        self._leader_faults = self.make_random("fates of leaders")
        self._proposals = 0
        self._requests = 0

    def run(self, duration_ns: int) -> None:
        """Run clients and inject faults for `duration_ns`."""
        faults, load = self.faults, self._load
        # The strings are seeds. Changing one would change which seeds find the known bugs.
        for interval_ns, action, purpose in (
            (load.proposal_interval_ns, self._propose_commands, "_propose"),
            (load.read_interval_ns, self._start_client_read, "_read"),
            (faults.crash_interval_ns, self._crash_random_servers, "_crash_some"),
            (faults.pause_interval_ns, self._pause_random_server, "_pause_one"),
            (
                faults.membership_interval_ns,
                self._try_random_membership_change,
                "_try_random_membership_change",
            ),
            (faults.transfer_interval_ns, self._transfer_leadership, "_transfer"),
            (faults.snapshot_interval_ns, self._take_snapshot_on_random_server, "_snapshot_one"),
        ):
            if interval_ns:
                self._schedule_repeatedly(interval_ns, self.now_ns + duration_ns, action, purpose)
        random = self.make_random("partitions")
        slot_ns = duration_ns // max(1, faults.partitions)
        for number in range(faults.partitions):
            cut_ns = self.now_ns + number * slot_ns + int(random.random() * slot_ns * 0.5)
            heal_ns = cut_ns + int((0.2 + 0.8 * random.random()) * slot_ns * 0.5)
            self.schedule(cut_ns, _call_action, self._inject_random_partition, random)
            self.schedule(heal_ns, _call_action, self._heal_partition, random)
        self.advance_time(duration_ns)

    def _schedule_repeatedly(
        self, interval_ns: int, end_ns: int, action: Callable[[Random], None], purpose: str
    ) -> None:
        """Schedule `action` at random intervals, with a mean of `interval_ns`, until `end_ns`.

        `purpose` seeds the action's random generator, so changing that string changes the runs of all seeds.
        """

        def run_action(random: Random) -> None:
            if self.now_ns < end_ns:
                action(random)
                schedule_next()

        def schedule_next() -> None:
            self.schedule(
                self.now_ns + 1 + int(random.random() * 2 * interval_ns), _call_action, run_action, random
            )

        random = self.make_random(purpose)
        schedule_next()

    def _pick_leader(self, random: Random) -> tuple[SimulatedServer, Raft] | None:
        """Return a random server that considers itself leader, with its core, or None if there is no such
        server. A later leader may already have replaced it."""
        leaders = self.list_leaders()
        return leaders[int(random.random() * len(leaders))] if leaders else None

    # ---- Clients

    def _propose_commands(self, random: Random) -> None:
        leader = self._pick_leader(random)
        count = 9 if random.random() < 0.25 else 1
        if leader is None:
            return
        server, core = leader
        if core.last_index - core.commit_index > BACKLOG_MAX:
            return
        now_ns = server.to_local_time_ns(self.now_ns)
        for _ in range(count):
            self._proposals += 1
            try:
                core.propose(server.machine.make_command(self._proposals), now_ns)
            except ProposalRefused:
                break
        self.run_effects(server, core)

    def _start_client_read(self, random: Random) -> None:
        leader = self._pick_leader(random)
        if leader is not None:
            self._start_read_on_leader(*leader)

    def _start_read_on_leader(self, server: SimulatedServer, core: Raft) -> None:
        if server.core is core and core.role is Role.LEADER:
            self._requests += 1
            server.reads[self._requests] = self.committed_index
            core.read_index(self._requests, server.to_local_time_ns(self.now_ns))
            self.run_effects(server, core)

    # ---- Faults of servers

    def on_elected(self, server: SimulatedServer, core: Raft) -> None:
        """Inject the configured faults for a newly elected leader: schedule its crash or isolation, and
        possibly propose a membership change at once."""
        faults, random = self.faults, self._leader_faults
        if faults.leader_life_ns_max:
            life_ns = int(random.random() * faults.leader_life_ns_max)
            self.schedule(self.now_ns + life_ns, self._crash_or_isolate_leader, server, server.life)
        if random.random() < faults.membership_at_election:
            self._propose_membership_change(server, core, random)

    def _crash_or_isolate_leader(self, server: SimulatedServer, boot_count: int) -> None:
        """Inject a random fault into the leader `server`: crash it, cut its outgoing links, or cut all links
        to and from it.

        `boot_count` is the server's boot count when the fault was scheduled. Do nothing if the server has
        crashed since then, or is no longer the leader.
        """
        if server.core is None or server.life != boot_count or server.core.role is not Role.LEADER:
            return
        self.reached["leaders deposed"] += 1
        random = self._leader_faults.random
        if random() < self.faults.leader_crash_share:
            self.crash_and_restart_later(server, int(random() * (len(server.disk.writing) + 1)))
            return
        links = [(server.id, other) for other in self.list_other_servers(server.id)]
        if random() < 0.7:
            links += [(other, server.id) for other in self.list_other_servers(server.id)]
        self.cut_links(links)
        duration_ns = int(random() * 4 * self.config.heartbeat_timeout_ns)
        self.schedule(self.now_ns + duration_ns, _call_action, self.restore_links, links)

    def _crash_random_servers(self, random: Random) -> None:
        """Cut the power of the leader, of one or two random servers, or of all servers."""
        count = random.choice((1, 1, 1, 2, len(self.servers)))
        servers = random.sample(list(self.servers.values()), count)
        leader = self._pick_leader(random)
        if leader and count == 1 and random.random() < 0.7:
            servers = [leader[0]]
        for server in servers:
            survivors = int(random.random() * (len(server.disk.writing) + 1))
            down_ns = int(random.random() * 2 * self.config.heartbeat_timeout_ns)
            if server.core is not None:
                self.reached["crashes"] += 1
                self.crash(server, survivors)
                self.restart_later(server, down_ns)

    def _pause_random_server(self, random: Random) -> None:
        """Pause the leader or a random server for a random time.

        If the server still considers itself leader when it resumes, its first input is a client's read, which
        tests for stale reads.
        """
        leader = self._pick_leader(random) if random.random() < 0.5 else None
        server, core = leader or random.choice(self.list_running_servers() or [(None, None)])
        duration_ns = int(random.random() * 6 * self.config.heartbeat_timeout_ns)
        if server is not None:
            self.reached["pauses"] += 1
            server.resume_ns = self.now_ns + duration_ns
            self.schedule(server.resume_ns, self._start_read_on_leader, server, core)

    # ---- Faults of links

    def _inject_random_partition(self, random: Random) -> None:
        """Replace the current network partition with a random one.

        There are three kinds: a split of the cluster into two groups, a cut of random links, and a one-way
        cut of all the leader's links (either incoming or outgoing).
        """
        names = list(self.servers)
        self.reached["partitions"] += 1
        match random.randrange(4):
            case 0 | 1:
                side = {name: random.random() < 0.5 for name in names}
                links = [(a, b) for a in names for b in names if side[a] != side[b]]
            case 2:
                links = [(a, b) for a in names for b in names if random.random() < 0.25]
            case _:
                leader = self._pick_leader(random)
                one = leader[0].id if leader else random.choice(names)
                deaf = random.random() < 0.5
                links = [(other, one) if deaf else (one, other) for other in names]
        self.heal()
        self.cut_links(links)

    def _heal_partition(self, random: Random) -> None:
        self.heal()

    # ---- Operator actions

    def _try_random_membership_change(self, random: Random) -> None:
        leader = self._pick_leader(random)
        if leader is not None:
            self._propose_membership_change(*leader, random)

    def _propose_membership_change(self, server: SimulatedServer, core: Raft, random: Random) -> None:
        """Propose a random membership change to a leader."""
        name = random.choice(list(self.servers))
        address = make_placeholder_address(name)
        choices: list[ConfigurationChange] = [AddVoter(name, address), AddNonvoter(name, address)]
        if len(core.configuration.voters) > 2:
            choices += [RemoveServer(name), DemoteVoter(name)]
        try:
            core.propose_configuration(random.choice(choices), server.to_local_time_ns(self.now_ns))
        except ProposalRefused:
            return
        self.reached["membership changes"] += 1
        self.run_effects(server, core)

    def _transfer_leadership(self, random: Random) -> None:
        leader = self._pick_leader(random)
        if leader is not None:
            server, core = leader
            try:
                core.transfer_leadership(None, server.to_local_time_ns(self.now_ns))
            except ProposalRefused:
                return
            self.reached["transfers"] += 1
            self.run_effects(server, core)

    def _take_snapshot_on_random_server(self, random: Random) -> None:
        """Make a random running server take a snapshot of its applied state. Do nothing if that server has
        stored, or is writing, a snapshot that is at least as recent."""
        live = self.list_running_servers()
        if not live:
            return
        server, core = live[int(random.random() * len(live))]
        index = server.applied_index
        snapshots = [server.disk.snapshot]
        snapshots += [
            write if isinstance(write, Snapshot) else write.snapshot for write in server.disk.writing
        ]
        if index > max(snapshot.index if snapshot else 0 for snapshot in snapshots):
            data = server.machine.encode_snapshot()
            self.start_write(server, Snapshot(index, core.term_at(index), core.configuration_at(index), data))


def _call_action(action: Callable[[Any], object], argument: Any) -> None:
    action(argument)
