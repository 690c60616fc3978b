"""A cluster of Raft cores in one thread and in virtual time, with simulated disks, clocks and network.

    cluster = Cluster(seed, Setting(servers=3))
    cluster.advance_time(1000 * MILLISECOND_NS)
    leader = cluster.get_current_leader()
    cluster.partition([leader.id], cluster.list_other_servers(leader.id))
    cluster.advance_time(500 * MILLISECOND_NS)
    cluster.heal_and_check_liveness(within_ns=5000 * MILLISECOND_NS)

The properties in `invariants` are checked at every step, so any of these calls may raise PropertyViolated.
`Cluster` injects the setting's message, disk and clock faults. `Simulation` adds clients and the other
faults.

The seed, the setting, the classes under test and the calls made determine a run. Each purpose has its own
random generator, so removing one fault leaves the other draws unchanged until the runs diverge.

Verifies, besides the invariants
--------------------------------
- Liveness: once all faults have healed, the servers elect a leader, and every member applies a new entry.
- Message Storm: the servers do not answer messages with ever more messages.
"""

from __future__ import annotations

import heapq
import zlib
from collections import Counter, deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from random import Random
from typing import Any, Protocol

from splitbrain.impl.raft.core import Raft
from splitbrain.impl.raft.errors import ProposalRefused
from splitbrain.impl.raft.messages import Configuration, Entry, Message, Server, ServerId, Snapshot
from splitbrain.impl.raft.types import NEVER_NS, Effects, Role
from splitbrain.impl.simulation.raft.disk import Disk
from splitbrain.impl.simulation.raft.invariants import PropertyViolated, RaftInvariants
from splitbrain.impl.simulation.raft.settings import Faults, Moment, RecordKind, SimulationParameters

PPM = 1_000_000

QUEUE_MAX = 20_000
"""The limit on pending events. Only a message storm exceeds it."""


class ReplicatedStateMachine(Protocol):
    """The interface of the state machine that a simulated Raft cluster replicates."""

    def apply(self, entry: Entry) -> None:
        """Apply the next committed entry, of any kind."""

    def encode_snapshot(self) -> bytes:
        """Return the current state as bytes."""

    def restore(self, data: bytes) -> None:
        """Replace the state with a snapshot's."""

    def compute_digest(self) -> object:
        """Return a value that is equal for equal states. It is called after every entry."""

    def make_command(self, number: int) -> bytes:
        """Return an encoded command for a simulated client to propose. `number` counts the proposals, so
        that the commands can vary."""


class ChecksumStateMachine:
    """A state machine whose whole state is a running checksum of the entries that it has applied."""

    def __init__(self) -> None:
        self._value = 0

    def apply(self, entry: Entry) -> None:
        self._value = zlib.crc32(entry.data, self._value ^ entry.index)

    def encode_snapshot(self) -> bytes:
        return self._value.to_bytes(4, "big") * 4

    def restore(self, data: bytes) -> None:
        if data != data[:4] * 4:
            raise PropertyViolated("Equal States", f"a snapshot was assembled wrongly: {data!r}")
        self._value = int.from_bytes(data[:4], "big")

    def compute_digest(self) -> object:
        return self._value

    def make_command(self, number: int) -> bytes:
        return b"command %d" % number


@dataclass(slots=True, eq=False)
class SimulatedServer:
    """One simulated Raft server. Its disk survives crashes; its core and state machine exist only while it
    runs."""

    id: ServerId
    disk: Disk
    core: Raft | None = None
    life: int = 0
    machine: ReplicatedStateMachine = field(default_factory=ChecksumStateMachine)
    applied_index: int = 0
    applying: deque[Effects] = field(default_factory=deque)
    """The batches of committed entries and snapshots that wait to be applied."""
    wake_ns: int = NEVER_NS
    """When the server's next timer event is due, on its own clock."""
    resume_ns: int = 0
    """The server is paused until this global time."""
    clock_offset_ns: int = 0
    clock_rate: int = PPM
    reads: dict[int, int] = field(default_factory=dict)
    """For each pending read, the cluster's commit index when it was requested."""

    def to_local_time_ns(self, now_ns: int) -> int:
        """Convert a global time to this server's clock."""
        return self.clock_offset_ns + now_ns * self.clock_rate // PPM

    def to_global_time_ns(self, local_ns: int) -> int:
        """Return the first global time at which this server's clock reaches `local_ns`."""
        return -((self.clock_offset_ns - local_ns) * PPM // self.clock_rate)


class Cluster:
    """A simulated Raft cluster in virtual time."""

    def __init__(
        self,
        seed: int,
        setting: SimulationParameters,
        *,
        core: type[Raft] = Raft,
        machine: Callable[[], ReplicatedStateMachine] = ChecksumStateMachine,
    ) -> None:
        self.now_ns = 0
        self.config = setting.config
        self.faults = Faults()
        member_count = setting.servers + setting.nonvoters
        names = [f"n{number}" for number in range(1, member_count + setting.spares + 1)]
        self.servers = {name: SimulatedServer(name, Disk(self.config.trailing_entries)) for name in names}
        self.invariants = RaftInvariants(lambda name: self.servers[name].to_local_time_ns(self.now_ns))
        self.reached: Counter[str] = Counter()
        """Coverage counters: how often each fault and rare event occurred in this run."""
        self.events = 0
        """The number of events processed, as a measure of work."""
        self._seed = seed
        self._core = self.invariants.instrument_core_class(core)
        self._machine = machine
        self._network = self.make_random("network")
        self._disks = self.make_random("disks")
        self._queue: list[tuple[int, int, Callable[[Any, Any], None], Any, Any]] = []
        self._serial = 0
        self._cut: dict[tuple[ServerId, ServerId], None] = {}
        self._leaders = 0
        clocks = self.make_random("clocks")
        for server in self.servers.values():
            server.clock_rate += clocks.randint(-setting.faults.clock_ppm_max, setting.faults.clock_ppm_max)
        members = [
            Server(name, make_placeholder_address(name), voter=place < setting.servers)
            for place, name in enumerate(names[:member_count])
        ]
        self._bootstrap(Configuration(tuple(members)))
        self.faults = setting.faults

    def _bootstrap(self, members: Configuration) -> None:
        """Start all servers, and write the configuration `members` as the first log entry of each member.

        Then advance time until the entry is on their disks, so that no fault can occur before that.
        """
        for server in self.servers.values():
            core = self.start(server)
            if members.get(server.id) is not None:
                core.bootstrap(members)
                self.run_effects(server, core)
        self.advance_time(self.faults.sync_ns_max)

    # ---- Inspection

    @property
    def committed_index(self) -> int:
        """How many entries are committed."""
        return self.invariants.committed_index

    def list_running_servers(self) -> list[tuple[SimulatedServer, Raft]]:
        """Return each running server with its core."""
        return [(server, server.core) for server in self.servers.values() if server.core is not None]

    def list_leaders(self) -> list[tuple[SimulatedServer, Raft]]:
        """Return each running, unpaused server that considers itself leader, with its core."""
        return [
            (server, core)
            for server, core in self.list_running_servers()
            if core.role is Role.LEADER and self.now_ns >= server.resume_ns
        ]

    def get_current_leader(self) -> Raft:
        """Return the core of the leader with the highest term. There must be a leader."""
        return max((core for _, core in self.list_leaders()), key=lambda core: core.term)

    def list_other_servers(self, *names: ServerId) -> list[ServerId]:
        """Return the ids of all servers except `names`."""
        return [name for name in self.servers if name not in names]

    # ---- Time

    def advance_time(self, duration_ns: int) -> None:
        """Advance virtual time by `duration_ns`, processing the events that are due."""
        queue, pop = self._queue, heapq.heappop
        end_ns = self.now_ns + duration_ns
        while queue and queue[0][0] <= end_ns:
            self.now_ns, _, handler, subject, argument = pop(queue)
            handler(subject, argument)
            self.events += 1
            if len(queue) > QUEUE_MAX:
                raise PropertyViolated("Message Storm", f"{len(queue)} events are under way")
        self.now_ns = end_ns

    def schedule(
        self, when_ns: int, handler: Callable[[Any, Any], None], subject: Any, argument: Any
    ) -> None:
        """Schedule `handler(subject, argument)` for the global time `when_ns`."""
        self._serial += 1
        heapq.heappush(self._queue, (when_ns, self._serial, handler, subject, argument))

    def make_random(self, purpose: str) -> Random:
        """Return a random generator that is seeded by the run's seed and `purpose`."""
        return Random(f"{self._seed} {purpose}")

    def heal_and_check_liveness(self, within_ns: int) -> None:
        """Check liveness: heal all faults, propose a new command, and raise PropertyViolated unless every
        member applies it within `within_ns`."""
        self.faults = Faults()
        self.heal()
        for server in self.servers.values():
            if server.core is None:
                self.start(server)
        end_ns = self.now_ns + within_ns
        index, term = 0, 0
        while self.now_ns < end_ns:
            self.advance_time(self.config.heartbeat_interval_ns)
            if not self.list_leaders():
                continue
            leader = self.get_current_leader()
            server = self.servers[leader.id]
            if term != leader.term:
                try:
                    index = leader.propose(
                        server.machine.make_command(0), server.to_local_time_ns(self.now_ns)
                    )
                except ProposalRefused:
                    continue
                term = leader.term
                self.run_effects(server, leader)
            members = [self.servers[member.id] for member in leader.configuration.servers]
            if all(member.applied_index >= index for member in members):
                return
        states = [
            f"{core.id} is {core.role.value} in term {core.term}, "
            f"and has applied {core.applied_index} of {core.last_index} entries"
            for _, core in self.list_running_servers()
        ]
        raise PropertyViolated(
            "Liveness", f"no convergence within {within_ns / 1e9:g} s after the heal: {'; '.join(states)}"
        )

    # ---- Servers

    def start(self, server: SimulatedServer) -> Raft:
        """Start a server from what its disk holds."""
        restored = server.disk.read_state()
        server.life += 1
        random = self.make_random(f"server {_get_number(server.id)}, life {server.life}")
        # The monotonic clock has a new origin after each boot.
        server.clock_offset_ns = int(random.random() * 1e9) - self.now_ns * server.clock_rate // PPM
        server.machine = self._machine()
        server.applying.clear()
        server.applied_index = 0
        if restored.snapshot is not None:
            server.machine.restore(restored.snapshot.data)
            server.applied_index = restored.snapshot.index
        server.reads = {}
        server.wake_ns = NEVER_NS
        core = self._core(server.id, self.config, restored, random, server.to_local_time_ns(self.now_ns))
        server.core = core
        self.run_effects(server, core)
        return core

    def crash(self, server: SimulatedServer, survivors: int = 0) -> None:
        """Cut a server's power. Only the first `survivors` of its unsynced writes reach the disk."""
        server.core = None
        self.invariants.record_stop(server.id)
        server.disk.crash(survivors)

    def restart_later(self, server: SimulatedServer, down_ns: int) -> None:
        """Restart a crashed server after `down_ns`, unless it has been restarted by then."""
        self.schedule(self.now_ns + down_ns, self._restart_if_still_down, server, server.life)

    def _restart_if_still_down(self, server: SimulatedServer, boot_count: int) -> None:
        if server.core is None and server.life == boot_count:
            self.start(server)

    def crash_and_restart_later(self, server: SimulatedServer, survivors: int) -> None:
        """Crash a server and schedule its restart after a random delay.

        Only the first `survivors` of its unsynced writes reach the disk. Half of the delays are very short,
        so that the server returns while its peers still rely on the messages that it sent before the crash.
        """
        self.crash(server, survivors)
        at_once = self._disks.random() < 0.5
        down_ns = self._disks.random() * self.config.heartbeat_timeout_ns * (0.05 if at_once else 2)
        self.restart_later(server, int(down_ns))

    def on_elected(self, server: SimulatedServer, core: Raft) -> None:
        """Handle the election of a new leader. Subclasses may override this hook."""

    def run_effects(self, server: SimulatedServer, core: Raft) -> None:
        """Carry out the core's effects and schedule its next tick. Call this after every input."""
        effects = core.take_effects()
        if effects:
            for message in effects.send_now:
                self._send(message)
            if effects.must_sync or effects.send_after_sync:
                self.start_write(server, effects)
                if server.core is not core:
                    return
            if effects.apply or effects.snapshot is not None:
                self._queue_committed_entries(server, effects)
            for request, index in effects.reads:
                self.reached["reads"] += 1
                self.invariants.check_read_not_stale(server.id, server.reads.pop(request), index)
            for request in effects.reads_failed:
                del server.reads[request]
        if len(self.invariants.leaders) != self._leaders:
            self._leaders = len(self.invariants.leaders)
            self.on_elected(server, core)
        if core.deadline_ns < server.wake_ns:
            self._schedule_wakeup(server, core)

    def _schedule_wakeup(self, server: SimulatedServer, core: Raft) -> None:
        """Schedule a call of `core.tick` for the core's current deadline.

        The deadline is often postponed before that time comes. The call is then rescheduled.
        """
        server.wake_ns = core.deadline_ns
        self.schedule(
            max(self.now_ns, server.to_global_time_ns(server.wake_ns)), self._on_wakeup, server, core
        )

    def _on_wakeup(self, server: SimulatedServer, core: Raft) -> None:
        if server.core is not core:
            return
        if self.now_ns < server.resume_ns:
            self.schedule(server.resume_ns, self._on_wakeup, server, core)
            return
        now_ns = server.to_local_time_ns(self.now_ns)
        if now_ns < server.wake_ns:
            return  # This wakeup was superseded.
        server.wake_ns = NEVER_NS
        if now_ns >= core.deadline_ns:
            core.tick(now_ns)
            self.run_effects(server, core)
        elif core.deadline_ns != NEVER_NS:
            self._schedule_wakeup(server, core)

    # ---- Disks

    def start_write(self, server: SimulatedServer, write: Effects | Snapshot) -> None:
        """Queue a write on the server's simulated disk, and start a sync unless one is running. This may
        trigger an injected power cut.

        `write` is the core's `Effects` to persist, or a snapshot that the server took itself.
        """
        server.disk.writing.append(write)
        at_once = bool(self.faults.power_cuts) and self._disks.random() < 0.5
        if at_once and self._should_cut_power(server, write, "written"):
            self.crash_and_restart_later(server, int(self._disks.random() * len(server.disk.writing)))
        elif len(server.disk.writing) == 1:
            self._start_sync(server)

    def _start_sync(self, server: SimulatedServer) -> None:
        """Start one sync for all pending writes. Later writes wait for the next sync."""
        when_ns = self.now_ns + int(self._disks.random() * self.faults.sync_ns_max)
        self.schedule(when_ns, self._on_synced, server, (server.core, len(server.disk.writing)))

    def _on_synced(self, server: SimulatedServer, core_and_write_count: tuple[Raft, int]) -> None:
        core, count = core_and_write_count
        if server.core is not core:
            return
        if self.now_ns < server.resume_ns:
            self.schedule(server.resume_ns, self._on_synced, server, core_and_write_count)
            return
        if self.faults.power_cuts and self._maybe_crash_during_sync(server, count):
            return
        now_ns = server.to_local_time_ns(self.now_ns)
        for remaining in reversed(range(count)):
            write = server.disk.complete_oldest_write()
            if isinstance(write, Snapshot):
                self.reached["snapshots"] += 1
                core.compact(write)
                continue
            core.on_synced(write.batch, now_ns)
            for message in write.send_after_sync:
                self._send(message)
            if self.faults.power_cuts and self._should_cut_power(server, write, "sent"):
                self.crash_and_restart_later(server, remaining)
                return
        if server.disk.writing:
            self._start_sync(server)
        self.run_effects(server, core)

    def _maybe_crash_during_sync(self, server: SimulatedServer, count: int) -> bool:
        """Randomly cut the power during or just after a sync of `count` writes, and return whether it was
        cut."""
        for position in range(count):
            write = server.disk.writing[position]
            if self._should_cut_power(server, write, "written"):
                self.crash_and_restart_later(server, int(self._disks.random() * (position + 1)))
                return True
            if self._should_cut_power(server, write, "synced"):
                self.crash_and_restart_later(server, count)
                return True
        return False

    def _should_cut_power(self, server: SimulatedServer, write: Effects | Snapshot, when: Moment) -> bool:
        kind = _classify_write(server, write)
        fails = any(
            cut.record == kind and cut.when == when and self._disks.random() < cut.probability
            for cut in self.faults.power_cuts
        )
        if fails:
            self.reached[f"power cut: {kind} {when}"] += 1
        return fails

    # ---- State machines

    def _queue_committed_entries(self, server: SimulatedServer, effects: Effects) -> None:
        """Queue committed entries for the state machine, which may apply them after a delay."""
        server.applying.append(effects)
        if len(server.applying) > 1:
            return
        if self.faults.apply_ns_max:
            self._schedule_apply(server)
        else:
            self._apply_next_batch(server)

    def _schedule_apply(self, server: SimulatedServer) -> None:
        when_ns = self.now_ns + int(self._disks.random() * self.faults.apply_ns_max)
        self.schedule(when_ns, self._on_apply_timer, server, server.core)

    def _on_apply_timer(self, server: SimulatedServer, core: Raft) -> None:
        if server.core is core:
            self._apply_next_batch(server)
            if server.applying:
                self._schedule_apply(server)
            self.run_effects(server, core)

    def _apply_next_batch(self, server: SimulatedServer) -> None:
        effects = server.applying.popleft()
        machine, invariants = server.machine, self.invariants
        if effects.snapshot is not None:
            self.reached["snapshots installed"] += 1
            machine.restore(effects.snapshot.data)
            server.applied_index = effects.snapshot.index
            invariants.check_state_digest(server.id, server.applied_index, machine.compute_digest())
        for entry in effects.apply:
            machine.apply(entry)
            invariants.check_state_digest(server.id, entry.index, machine.compute_digest())
            server.applied_index = entry.index
        assert server.core is not None
        server.core.on_applied(server.applied_index)

    # ---- Network

    def cut_links(self, links: Iterable[tuple[ServerId, ServerId]]) -> None:
        """Drop all messages on these directed (source, target) links."""
        self._cut |= dict.fromkeys(links)

    def partition(self, *parts: Iterable[ServerId]) -> None:
        """Cut all links between servers in different groups. Each of `parts` is a group of server ids."""
        groups = [list(part) for part in parts]
        self.cut_links(
            (a, b) for one in groups for other in groups if one is not other for a in one for b in other
        )

    def restore_links(self, links: Iterable[tuple[ServerId, ServerId]]) -> None:
        """Restore these directed links."""
        for link in links:
            self._cut.pop(link, None)

    def heal(self) -> None:
        """Restore all links."""
        self._cut = {}

    def _send(self, message: Message) -> None:
        faults, random = self.faults, self._network.random
        if faults.loss and random() < faults.loss:
            self.reached["losses"] += 1
            return
        self._schedule_delivery(message)
        if faults.duplication and random() < faults.duplication:
            self.reached["duplicates"] += 1
            self._schedule_delivery(message)

    def _schedule_delivery(self, message: Message) -> None:
        faults, random = self.faults, self._network.random
        delay_ns = faults.delay_ns_min + int(random() * (faults.delay_ns_max - faults.delay_ns_min))
        if faults.late and random() < faults.late:
            delay_ns *= 1 + int(random() * 99)
        self.schedule(self.now_ns + delay_ns, self._deliver, self.servers[message.target], message)

    def _deliver(self, server: SimulatedServer, message: Message) -> None:
        core = server.core
        if core is None:
            return
        if self.now_ns < server.resume_ns:
            self.schedule(server.resume_ns, self._deliver, server, message)
        elif not self._cut or (message.source, message.target) not in self._cut:
            core.receive(message, server.to_local_time_ns(self.now_ns))
            self.run_effects(server, core)


def make_placeholder_address(name: ServerId) -> str:
    """Return a placeholder address for the server `name`."""
    return f"10.0.0.{_get_number(name)}:8300"


def _get_number(name: ServerId) -> str:
    return name.removeprefix("n")


def _classify_write(server: SimulatedServer, write: Effects | Snapshot) -> RecordKind | None:
    """Return the kind of record that `write` persists, or None if it persists nothing.

    Each configured `PowerCut` is triggered by one kind of record.
    """
    if isinstance(write, Snapshot) or write.snapshot is not None:
        return "snapshot"
    if write.hard_state is not None:
        assert server.core is not None
        return "term" if server.core.vote in (None, server.id) else "vote"
    return "entries" if write.entries else None
