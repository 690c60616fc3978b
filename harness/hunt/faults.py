"""Draws the faults of a trial: their types, their targets, their trigger (`--moment`) and their durations."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random

from splitbrain.harness.faults.kinds import (
    CLOCK,
    DISK,
    KILL,
    MAINTENANCE,
    MEMBERSHIP,
    NETWORK,
    PARTITION,
    PAUSE,
    POWER,
    SYSCALL,
    UPGRADE,
    get_fault_kind,
)
from splitbrain.harness.hunt.experience import TrialStatistics
from splitbrain.harness.hunt.fault_choices import (
    BRIEF,
    LONG,
    LONGEST,
    QUIET,
    SHORT_QUIET,
    FaultChooser,
    TrialFaults,
    needs_restart,
)
from splitbrain.harness.hunt.space import TrialSpace
from splitbrain.harness.hunt.speed import LONG_FAULT_SECONDS
from splitbrain.harness.options import Options, get_option_value, parse_options
from splitbrain.harness.store.night import EntryRecord
from splitbrain.nemesis.disk import STALLED
from splitbrain.nemesis.moments import ACTION, ELECTION, LOG
from splitbrain.nemesis.pause import HELD
from splitbrain.nemesis.schedule import CONSTANT
from splitbrain.nemesis.sequences import ROLLING, SEQUENCES, STRAGGLER, SUCCESSIVE
from splitbrain.nemesis.syscall import CATCH_UP, RECOVERY, RUNNING

_KIND_COUNTS = (1, 2, 2, 2, 3, 3, 3, 4)
_SYSCALL_PARTS = ((), ("hold-kill",), ("hold-kill", "write"), ("sync", "rename"))
"""The actions and calls to which a trial restricts `syscall`. Without "write", nodes run faster."""
_HELD_PAUSES = 10
_CRASH_LOOP_FAULTS = 30
_BACKLOG_CHANCE = 2 / 3
"""How often a crash loop has the highest load. Other bugs need a crash just after the last write."""
_LONG_PARTITIONS = 4
_OPENING_TRIALS = 4
"""A hunt on a system with slow failovers may get only a dozen trials. It begins with this many long
partitions, the most basic test, which also needs no expensive restart."""
_FAULTS_BESIDE_STRAGGLER = 10
_COMPANION_CHANCE = 1 / 2
"""How often a sequence runs beside another kind of fault."""
_AIMED_TRIALS_MIN = 3
"""How many of the first trials with held pauses always look for stale reads. A short hunt has no more."""
_AIMED_STALLS = 2
"""How many of the first trials with stalled disks look for leases that expire early."""


def draw_faults(
    space: TrialSpace,
    given: Options,
    nodes: int | None,
    experience: TrialStatistics,
    random: Random,
    style_quantile: float | None = None,
) -> TrialFaults:
    """Choose random faults for a trial on `nodes` nodes, respecting the user's options in `given`.

    First a fault pattern, such as flapping or back-to-back faults, is chosen from a weighted list.
    `style_quantile`, in [0, 1), is the position in that list. If it is None, or if the pattern at that
    position is not possible, a random pattern is used.
    """
    has_peers = (nodes or get_option_value(given, "nodes")) != 1
    draw = _FaultSampler(space, nodes, has_peers, experience, random)
    nemesis, moment = get_option_value(given, "nemesis"), get_option_value(given, "moment")
    if nemesis is not None:
        return replace(draw.draw_timing_for_faults(nemesis.split(",")), moment=moment or "")
    faults = draw.draw_independent_faults() if moment is not None else None
    needs_faults = any(get_option_value(given, name) for name in ("interval", "fault-duration", "upgrade-to"))
    is_slow = space.fault_seconds >= LONG_FAULT_SECONDS
    styles: dict[Callable[[], TrialFaults | None], int] = {
        draw.draw_independent_faults: 7,
        draw.draw_back_to_back_faults: 7,
        draw.draw_long_partitions: 6,
        draw.draw_straggler_and_leader_kills: 6,
        draw.draw_operator_actions: 4,
        draw.draw_flapping_faults: 4,
        draw.draw_fault_after_operator_action: 7,
        draw.draw_whole_cluster_kills: 2,
        # A single node has no peer to make up for what it loses, so its disk gets more attention.
        draw.draw_power_cut_on_slow_disk: 2 if has_peers else 16,
        draw.draw_disk_stalls: 3,
        draw.draw_pauses_with_held_messages: 6,
        draw.draw_message_holding_faults: 2,
        draw.draw_syscall_faults: 5 if has_peers else 12,
        draw.draw_syscall_fault_after_operator_action: 3,
        # A system with slow failovers has time for few crashes, and often relies on a leader's lease.
        draw.draw_crash_loop: 0 if is_slow else 7,
        draw.draw_overlapping_leader_pauses: 8 if is_slow else 1,
        draw.draw_fault_after_log_event: 2,
        draw.draw_faults_at_election: 1,
        draw.draw_no_faults: 0 if needs_faults else 2,
    }
    is_opening = experience.trial_count < _OPENING_TRIALS and is_slow
    if faults is None and style_quantile is not None and is_opening:
        faults = draw.draw_long_partitions()
    if faults is None and style_quantile is not None:
        tickets = [style for style, weight in styles.items() for _ in range(weight)]
        faults = tickets[int(style_quantile * len(tickets))]()
    while faults is None:
        faults = random.choices([*styles], [*styles.values()])[0]()
    upgrade = [UPGRADE.name] * (UPGRADE.name in space.kinds[nodes])
    faults = replace(faults, names=[*faults.names, *upgrade], moment=moment or faults.moment)
    return draw.maybe_add_clock_skew(faults)


class _FaultSampler(FaultChooser):
    """A random sampler of a trial's faults, with one method per fault pattern, such as flapping faults.

    A method returns None if the system, the world or the earlier trials rule out its pattern.
    """

    def draw_no_faults(self) -> TrialFaults:
        return self.draw_timing_for_faults([])

    def draw_independent_faults(self) -> TrialFaults:
        """Draw up to four fault types and perhaps some maintenance. They run independently, and may
        overlap."""
        kinds = self._draw_fault_kinds(self._kinds, self._random.choice(_KIND_COUNTS))
        names = [*map(self._add_random_target, kinds), *self._draw_maintenance_operations()]
        return self.draw_timing_for_faults(names, (*BRIEF, *BRIEF, *LONG, LONGEST))

    def draw_flapping_faults(self) -> TrialFaults | None:
        """Draw up to three fault types that start and stop faster than the system can react.

        Such faults interrupt requests, retransmissions and maintenance many times in one trial.
        """
        possible = [name for name in self._kinds if not needs_restart(get_fault_kind(name))]
        kinds = self._draw_fault_kinds(possible, 3)
        # The nemesis does one thing at a time. Looking for a leader, or waiting for maintenance on a paused
        # node, would hold up all other faults for seconds.
        names = [kind if kind == CLOCK.name or not self._has_peers else f"{kind}:one" for kind in kinds]
        names += [] if PAUSE.name in kinds else self._draw_maintenance_operations()
        return self.draw_timing_for_faults(names, BRIEF[:2], SHORT_QUIET[:3]) if kinds else None

    def draw_back_to_back_faults(self) -> TrialFaults | None:
        """Draw one fault type that is injected several times in quick succession. See `nemesis.sequences`.

        Some trials get a second type beside it, which does not isolate nodes.
        """
        if not self._isolating:
            return None
        [kind] = self._draw_fault_kinds(self._isolating, 1)
        sequence = self._random.choice([name for name in SEQUENCES if self._has_leader or name != SUCCESSIVE])
        names = [f"{kind}:{sequence}", *self._draw_maintenance_operations()]
        if self._random.random() < _COMPANION_CHANCE:
            # A second kind that takes nodes out would seldom leave a majority.
            others = [other for other in self._kinds if other not in self._isolating]
            names += map(self._add_random_target, self._draw_fault_kinds(others, 1))
        return self.draw_timing_for_faults(names, LONG[1:] if sequence == SUCCESSIVE else BRIEF + LONG)

    def draw_long_partitions(self) -> TrialFaults | None:
        """Draw partitions that outlast failure detection, without any restart.

        Nodes lose their connections, but keep their state and their clients. A restart would clear whatever
        the partition has left stuck.
        """
        if PARTITION.name not in self._kinds:
            return None
        name = PARTITION.name + self._random.choice(["", ":one", ":one"])
        return replace(self.draw_timing_for_faults([name], LONG[2:3], QUIET[2:5]), turns=_LONG_PARTITIONS)

    def draw_straggler_and_leader_kills(self) -> TrialFaults | None:
        """Draw kills of one leader after another, while a partition keeps one node out.

        A killed leader is deposed however soon it returns, so kills give the most elections in a trial.
        """
        if not {PARTITION.name, KILL.name} <= set(self._kinds):
            return None
        return TrialFaults(
            [f"{PARTITION.name}:{STRAGGLER}", f"{KILL.name}:{'leader' if self._has_leader else ROLLING}"],
            LONG[0],
            self._random.choice(QUIET[1:4]),
            anomaly="lost write",
            turns=_FAULTS_BESIDE_STRAGGLER,
            needs_spare_nodes=True,
        )

    def draw_operator_actions(self) -> TrialFaults | None:
        """Draw maintenance and membership changes in quick succession under load, on healthy nodes.

        Many operations require a healthy cluster, so they are mostly refused in the other patterns.
        """
        names = self._random.sample(self._maintenance, (len(self._maintenance) + 1) // 2)
        if MEMBERSHIP.name in self._kinds and (not names or self._random.random() < _COMPANION_CHANCE):
            names.append(self._add_random_target(MEMBERSHIP.name))
        if not names:
            return None
        return replace(self.draw_timing_for_faults(names, BRIEF[:2]), needs_load=True)

    def draw_whole_cluster_kills(self) -> TrialFaults | None:
        """Draw brief kills of all nodes at once."""
        kinds = self._draw_fault_kinds([kind for kind in self._isolating if get_fault_kind(kind).kills], 1)
        return self.draw_timing_for_faults([f"{kinds[0]}:all"], BRIEF, QUIET[2:]) if kinds else None

    def draw_power_cut_on_slow_disk(self) -> TrialFaults | None:
        """Draw brief power cuts together with slow disks.

        A slow disk widens the window between a write and its fsync, in which a power cut loses the write.
        """
        if not {POWER.name, DISK.name} <= set(self._kinds):
            return None
        target = (
            self._random.choice([":all", ":all", ":leader" if self._has_leader else ":one"])
            if self._has_peers
            else ""
        )
        names = [POWER.name + target, f"{DISK.name}:{CONSTANT}"]
        return replace(self.draw_timing_for_faults(names, BRIEF, QUIET[2:]), anomaly="lost write")

    def draw_disk_stalls(self) -> TrialFaults | None:
        """Draw disk stalls that last longer than a leader failover.

        Pausing a process stops all its threads, but a stall blocks only those that use the disk. The node's
        timers therefore keep firing, and act on outdated state.
        """
        if not self._space.can_stall_disks or not self._has_peers:
            return None
        names = [f"{DISK.name}:{STALLED}", *self._draw_maintenance_operations()]
        names += [] if self._has_leader else [f"{DISK.name}:one"]
        faults = self.draw_timing_for_faults(names, LONG[2:], QUIET[2:])
        is_aimed = self._experience.count_trials(names[0]) < _AIMED_STALLS
        return replace(faults, anomaly="early expiry" if is_aimed else None)

    def draw_pauses_with_held_messages(self) -> TrialFaults | None:
        """Draw process pauses that last longer than a leader failover, with the node's messages held back.

        When the node resumes, the held messages and new ones arrive in any order. Each pause tries only one
        of many orders, and mostly waits, so the trial is longer than others.
        """
        if not self._space.can_hold_messages or not self._has_peers or PAUSE.name not in self._kinds:
            return None
        target = "leader" if self._has_leader else "one"
        faults = self.draw_timing_for_faults([f"{PAUSE.name}:{HELD}{target}"], LONG[2:3], QUIET[:2])
        is_early = self._experience.count_trials(faults.nemesis) < _AIMED_TRIALS_MIN
        return replace(
            faults, anomaly="stale read" if is_early else self._draw_aim("stale read"), turns=_HELD_PAUSES
        )

    def draw_message_holding_faults(self) -> TrialFaults | None:
        """Draw network faults that hold back a node's messages, and deliver them late.

        They are often combined with maintenance or a membership change, which makes those messages outdated.
        """
        if not self._space.can_hold_messages or not self._has_peers:
            return None
        links = self._random.choice(["to-one", "from-one", "one", "leader" if self._has_leader else "pair"])
        names = [f"{NETWORK.name}:held=true+links={links}", *self._draw_maintenance_operations()]
        if MEMBERSHIP.name in self._kinds and self._random.random() < _COMPANION_CHANCE:
            names.append(self._add_random_target(MEMBERSHIP.name))
        return self.draw_timing_for_faults(names, BRIEF + LONG[:3], SHORT_QUIET[1:] + QUIET[1:3])

    def draw_syscall_faults(self) -> TrialFaults | None:
        """Draw faults that delay a node's file system call, or kill the node at such a call.

        They target one random phase: normal operation, recovery after a restart, or catching up with peers.
        """
        if SYSCALL.name not in self._kinds:
            return None
        phase = self._random.choice([RUNNING, RUNNING, RECOVERY, *[CATCH_UP] * 2 * self._has_peers])
        parts = [phase, *self._random.choice(_SYSCALL_PARTS), *["one"] * (phase == CATCH_UP)]
        names = [*(f"{SYSCALL.name}:{part}" for part in parts), *self._draw_maintenance_operations()]
        if phase == CATCH_UP:  # the node is down for half of the time
            return self.draw_timing_for_faults(names, LONG[2:], QUIET[:3])
        # A fault at a frequent call fires at once, and only a rare call needs time.
        durations = (BRIEF[2], BRIEF[2], LONG[0]) if phase == RUNNING else LONG[:2]
        faults = self.draw_timing_for_faults(names, durations, QUIET[:2])
        return replace(faults, anomaly="lost write" if phase == RUNNING else None)

    def draw_crash_loop(self) -> TrialFaults | None:
        """Draw kills at a sync, as fast as nodes can restart, under load.

        Each kill samples one state of a disk, and a race may spoil only one commit in a hundred.
        A single node would be down most of the time, so the loop needs peers that keep up the load.
        """
        if SYSCALL.name not in self._kinds or not self._has_peers:
            return None
        return TrialFaults(
            [f"{SYSCALL.name}:{part}" for part in ("one", RUNNING, "kill", "sync")],
            BRIEF[2],
            SHORT_QUIET[1],
            anomaly="lost write",
            turns=_CRASH_LOOP_FAULTS,
            needs_load=True,
            needs_backlog=self._random.random() < _BACKLOG_CHANCE,
        )

    def draw_overlapping_leader_pauses(self) -> TrialFaults | None:
        """Draw pauses of a leader and of its successor, each for longer than a failover.

        The first leader wakes up when no other node leads, and must notice that it has been deposed.
        """
        if not self._has_leader or PAUSE.name not in self._kinds:
            return None
        return TrialFaults([f"{PAUSE.name}:{SUCCESSIVE}"], 1.0, QUIET[2], anomaly="lost write")

    def draw_syscall_fault_after_operator_action(self) -> TrialFaults | None:
        """Draw a fault that hits a node at a file system call, just after the node has begun maintenance."""
        if SYSCALL.name not in self._kinds or not self._maintenance:
            return None
        action = self._draw_action_to_interrupt(self._maintenance)
        names = [f"{SYSCALL.name}:{part}" for part in ("one", RUNNING, *self._random.choice(_SYSCALL_PARTS))]
        line = self._space.moments.get(action.partition(":")[2])
        moment = LOG + line if line and not self._experience.is_log_trigger_unseen(line) else ACTION
        faults = self.draw_timing_for_faults([*names, action], LONG[:2], QUIET[2:-1])
        return replace(faults, moment=moment, anomaly=self._draw_aim("lost write"))

    def draw_fault_after_operator_action(self) -> TrialFaults | None:
        """Draw a fault that hits a node just after it has begun a maintenance operation or a membership
        change."""
        actions = [
            *self._maintenance,
            *[MEMBERSHIP.name] * (MEMBERSHIP.name in self._kinds and self._has_peers),
        ]
        if not actions or not self._isolating:
            return None
        action = self._draw_action_to_interrupt(actions)
        # A crash interrupts the work for good, and any other fault only delays it.
        killing = [kind for kind in self._isolating if get_fault_kind(kind).kills]
        [kind] = self._draw_fault_kinds(self._random.choice([killing or self._isolating, self._isolating]), 1)
        line = self._space.moments.get(action.partition(":")[2])
        if line and self._experience.is_log_trigger_unseen(line):
            line = None
        moment = self._add_random_delay(
            self._random.choice([ACTION, LOG + line, LOG + line]) if line else ACTION
        )
        target = "one" if self._random.random() < 3 / 4 or not get_fault_kind(kind).kills else "all"
        durations = BRIEF if get_fault_kind(kind).kills and self._random.random() < 3 / 4 else LONG[:-1]
        faults = self.draw_timing_for_faults([f"{kind}:{target}", action], durations, QUIET[2:-1])
        anomaly = self._draw_aim("lost write") if get_fault_kind(kind).kills else None
        return replace(faults, moment=moment, anomaly=anomaly)

    def draw_fault_after_log_event(self) -> TrialFaults | None:
        """Draw a fault that hits the node which has just logged an event, such as the end of a catch-up."""
        seen = [
            event
            for event, line in self._space.events.items()
            if event in self._experience.trials_by_event and not self._experience.is_log_trigger_unseen(line)
        ]
        if not seen or not self._isolating:
            return None
        event = self._random.choice(seen)
        model = min(
            self._shuffle_entries(self._experience.trials_by_event[event]),
            key=lambda one: len(_list_operator_actions(one)),
        )
        moment = self._add_random_delay(LOG + self._space.events[event])
        if actions := _list_operator_actions(model):
            [kind] = self._draw_fault_kinds(self._isolating, 1)
            return replace(
                self.draw_timing_for_faults([f"{kind}:one", *actions], BRIEF), moment=moment, model=model
            )
        # A node that comes back may be what logs the event. So the faults are of the model's kinds, and the
        # next one has to be waiting by then.
        causes = [kind for kind in self._isolating if kind in model.nemesis.replace(":", ",").split(",")]
        [kind] = self._draw_fault_kinds(causes or self._isolating, 1)
        duration = (get_option_value(parse_options(model.options), "fault-duration") or 0.0) / (
            self._space.fault_seconds or 1.0
        )
        duration = max(duration, LONG[1])
        return TrialFaults([f"{kind}:{ROLLING}"], duration, duration / 20, moment, model)

    def draw_faults_at_election(self) -> TrialFaults | None:
        if not self._isolating or not self._has_leader:
            return None
        names = [
            self._add_random_target(kind)
            for kind in self._draw_fault_kinds(self._isolating, self._random.randint(1, 2))
        ]
        # The run stands still while a fault waits for an election, so these faults are few.
        return replace(
            self.draw_timing_for_faults(names, quiets=QUIET[4:]), moment=self._add_random_delay(ELECTION)
        )


def _list_operator_actions(entry: EntryRecord) -> list[str]:
    """Return the maintenance operations and membership changes in a trial's `--nemesis`."""
    return [name for name in entry.nemesis.split(",") if name.startswith((MAINTENANCE.name, MEMBERSHIP.name))]
