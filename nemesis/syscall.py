"""`syscall` holds or kills at one write, sync, rename, unlink or mkdir. `syscall-error` makes it fail.

The nemesis knows nothing about the system. It draws among the pairs of a call and a class of files that the
victims' services have really made. Each pair is equally likely, however rare it is, until its faults miss.
If the run's first faults all miss, frequent pairs are likelier until one hits, so that something is tested.
A plan may name pairs instead, as in at="call:recovery sync wal/#.log". They then take turns.

A fault has one of three phases:

    running     it is armed on the running node
    recovery    the node is killed and starts again at once, so the fault hits while it reads its disk
    catch-up    the same after a longer absence, so the fault hits while the node fetches what it has missed

A node that a fault has killed restarts a moment later. By default, each fault of the usual schedule is
replaced by several short ones.

A scenario records the exact call. This value means the third write to a log file of n1:

    {"nodes": ["n1"], "call": "write", "file": "wal/#.log", "ordinal": 3, "action": "hold-kill", "hold": 0.02}
"""

from __future__ import annotations

import asyncio
import math
import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from itertools import cycle, filterfalse, product
from random import Random
from typing import Any, Literal

import msgspec

from splitbrain.harness.errors import describe_exception
from splitbrain.harness.faults.file_calls import (
    ANY_FILE,
    CAPABILITY_BY_CALL,
    ERROR_ACTIONS,
    Call,
    FileCallCount,
    SyscallFault,
)
from splitbrain.harness.faults.kinds import SYSCALL, SYSCALL_ERROR, FaultKind
from splitbrain.harness.faults.places import note_places
from splitbrain.harness.generator import Operation
from splitbrain.harness.records.options import map_services
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import (
    Exit,
    InjectionError,
    SetupError,
    SyscallFaultCluster,
    make_unsupported_error,
)
from splitbrain.nemesis import targets
from splitbrain.nemesis.crash_point import BOOT_SECONDS
from splitbrain.nemesis.effects import restart_nodes
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.offers import NemesisOptions, Offer, TargetList, UnknownTarget
from splitbrain.nemesis.values import SyscallFaultValue

RUNNING, RECOVERY, CATCH_UP = PHASES = ("running", "recovery", "catch-up")

ACTIONS = ("hold-kill", "hold-kill", "hold-kill", "kill", "hold")
"""The actions of `syscall`, in proportion. A hold before a kill exposes what other threads do too early."""

_HOLD_SECONDS = {"hold-kill": (0.005, 0.02, 0.05, 0.2), "hold": (0.02, 0.2, 1.0, 3.0)}
"""The other threads need time to get ahead of a held one, but in a long hold they may save its data too."""
_USUAL_CALLS: tuple[Call, ...] = ("write", "sync", "rename")
"""The calls that are worth waiting for although no node has made them yet, and that fail by default."""
_PLACE = re.compile(rf"(?:({'|'.join(PHASES)}) )?({'|'.join(CAPABILITY_BY_CALL)}) (.{{1,4096}})")
_ORDINAL_MAX = 100
_FIRST_MISSES_MAX = 2
"""After so many misses without any hit, a pair is drawn in proportion to its calls."""
_SETUP_CALLS_MAX = 10
"""A call that each node has made more often than this before the first fault is part of its steady work."""


class SyscallNemesis:
    """The nemesis that delays or fails a system call on a file, or kills the node at that call.

    The value of its start operation is [target, action, phase], such as ["leader", "kill", "running"]. It may
    also be a `nemesis.values.SyscallFaultValue`, which specifies every detail of the fault. Each run
    needs its own instance.
    """

    def __init__(self, kind: FaultKind, calls: Sequence[Call], places: Sequence[str] = ()) -> None:
        """Create a nemesis whose faults each hit one of `calls`, such as "write" or "sync", at random."""
        self.fs = frozenset({kind.start_operation_name, kind.stop_operation_name})
        self._kind = kind
        self._calls = calls
        self._catch_up_seconds = 0.0
        self._places = cycle([_PLACE.findall(place)[0] for place in places])
        """The phase, call and file of each place that the plan names."""
        self._phase = RUNNING
        self._noted: defaultdict[str, set[str]] = defaultdict(set)
        self._plans: dict[str, SyscallFaultValue] = {}
        """The active fault of each node."""
        self._down_after_fault: set[str] = set()
        """The nodes with an active fault that has already caused an exit."""
        self._ever_hit: set[str] = set()
        self._at_first_startup: Counter[tuple[Call, str]] | None = None
        """The start-up calls before the first fault. Many only create files, and a restart lacks them."""
        self._before_first_fault: Counter[tuple[Call, str]] = Counter()
        """The other calls before the first fault. They include the creation of tables, streams or queues."""
        self._misses: Counter[tuple[Call, str, bool]] = Counter()
        """The misses in a row of each call and file, with and without a restart."""
        self._stopped_faults = 0
        self._has_fired = False
        self._restarts: dict[asyncio.Task[None], bool] = {}
        """Each pending restart, and whether it has begun."""
        self._restart_error: str | None = None
        self._is_subscribed = False

    def fit_to_faults(self, shortest_seconds: float) -> None:
        """Keep a node down for half of a fault in the phase "catch-up", so that it has something to fetch."""
        self._catch_up_seconds = round(shortest_seconds / 2, 3)

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster = environment.cluster
        if not isinstance(cluster, SyscallFaultCluster):
            raise make_unsupported_error(cluster, *(CAPABILITY_BY_CALL[call] for call in self._calls))
        if operation.f == self._kind.stop_operation_name:
            return await self._stop_faults(environment, cluster)
        if not self._is_subscribed:
            self._is_subscribed = True
            environment.cluster.on_exit(lambda exit_: self._handle_exit(environment, cluster, exit_))
        given = operation.value
        target = given if isinstance(given, Mapping) else given[0]
        nodes, note = await targets.choose_nodes(environment, target)
        if isinstance(given, Mapping):
            plan = msgspec.convert({**given, "nodes": nodes}, SyscallFaultValue)
        else:
            counts = await self._survey_calls(environment, cluster, nodes)
            phase, *pair = next(self._places, ("",))
            self._phase = phase or (given[2] if counts else RUNNING)
            if phase == CATCH_UP and len(nodes) == len(environment.cluster.nodes):
                nodes = [environment.random.choice(nodes)]  # the others must get ahead
            plan = self._draw_fault_plan(environment, nodes, given[1], self._phase, counts, pair)
            for node in nodes:
                place = _format_place(self._phase, plan.call, plan.file)
                note_places(environment.cluster.get_log_path(node), tried=[(place, plan.action)])
            if nodes and not counts and "write" in self._calls:
                note["unwritten"] = nodes
        await asyncio.gather(*(self._arm_fault(environment, cluster, node, plan) for node in nodes))
        return {
            "target": targets.get_target_name(target),
            **{name: value for name, value in msgspec.structs.asdict(plan).items() if value is not None},
            "step": _describe_plan(plan),
            **note,
        }

    async def _survey_calls(
        self, environment: Environment, cluster: SyscallFaultCluster, victims: Sequence[str]
    ) -> list[FileCallCount]:
        """Note the places of the nodes that the fault may hit. Return the calls of the victims' services."""
        services = map_services(environment.cluster.nodes, environment.options.roles)
        nodes = [node for node in services if node in victims or node not in environment.spared]
        surveys = await asyncio.gather(*map(cluster.count_file_calls, nodes))
        counts = [count for survey in surveys for count in survey]
        places, victim_services = self._map_reached_places(counts), {services[node] for node in victims}
        possible: set[tuple[Call, str]] = set()
        for node, survey in zip(nodes, surveys, strict=True):
            made = {(count.call, count.file) for count in survey}
            reached = {place for place, pair in places.items() if pair in made}
            note_places(environment.cluster.get_log_path(node), reached=reached - self._noted[node])
            self._noted[node] |= reached
            if services[node] in victim_services:
                possible |= made
        return [count for count in counts if (count.call, count.file) in possible]

    def _map_reached_places(self, counts: Sequence[FileCallCount]) -> dict[str, tuple[Call, str]]:
        """Return the calls since the first fault by place. A rare one is attributed to a recent catch-up."""
        running = self._count_calls_in_phase(counts, RUNNING) - self._before_first_fault
        reached = {}
        for phase, pairs in ((RUNNING, running), (RECOVERY, self._count_calls_in_phase(counts, RECOVERY))):
            for pair in pairs:
                is_catch_up = self._phase == CATCH_UP and not self._before_first_fault[pair]
                reached[_format_place(CATCH_UP if is_catch_up else phase, *pair)] = pair
        return reached

    def _draw_fault_plan(
        self,
        environment: Environment,
        nodes: list[str],
        action: Any,
        phase: str,
        counts: Sequence[FileCallCount],
        pair: Sequence[Any] = (),
    ) -> SyscallFaultValue:
        """Choose at random the details of a fault on `nodes`.

        The details are the system call, the class of files, which occurrence of the call is hit, how long the
        call is delayed, and how long a killed node stays down. `counts` says how often the nodes have made
        each call so far, so that the fault can aim at a call that is likely to occur.
        """
        random, cluster = environment.random, environment.cluster
        totals = self._count_calls_in_phase(counts, phase)
        call, file = pair or self._draw_call_and_file(totals, phase, len(cluster.nodes), random)
        # The node must be likely to make so many calls while the fault lasts.
        processes = len(cluster.exits) + (0 if phase == RECOVERY else len(cluster.nodes))
        per_process = totals[call, file] / max(1, processes)
        ordinal_max = min(_ORDINAL_MAX, per_process if phase == RECOVERY else math.sqrt(per_process))
        absence = {RECOVERY: BOOT_SECONDS[0], CATCH_UP: self._catch_up_seconds}
        return SyscallFaultValue(
            nodes=nodes,
            call=call,
            file=file,
            ordinal=int((1 + int(ordinal_max)) ** random.random()),
            action=action,
            hold=random.choice(_HOLD_SECONDS.get(action, (0.0,))),
            boot=round(random.uniform(*BOOT_SECONDS), 3),
            absence=absence.get(phase),
        )

    def _draw_call_and_file(
        self, totals: Counter[tuple[Call, str]], phase: str, node_count: int, random: Random
    ) -> tuple[Call, str]:
        """Choose a system call and a class of files, given how often the nodes have made each in `phase`."""
        seen = sorted(pair for pair in totals if pair[0] in self._calls)
        # A call that no node has made yet, such as the rename of a first snapshot, gets its share too.
        usual = [call for call in self._calls if call in _USUAL_CALLS] or self._calls
        unseen = [(call, ANY_FILE) for call in usual if all(call != other for other, _ in seen)]
        weights = {pair: 1 / (1 + self._misses[(*pair, phase != RUNNING)]) for pair in [*seen, *unseen]}
        if phase != RECOVERY:
            # A set-up may write dozens of files that are never touched again, so they get one share in all.
            most = _SETUP_CALLS_MAX * node_count
            of_setup = [pair for pair in seen if totals[pair] <= min(self._before_first_fault[pair], most)]
            for pair in of_setup:
                weights[pair] /= len(of_setup)
        if seen and not self._has_fired and self._stopped_faults >= _FIRST_MISSES_MAX:
            weights = {pair: weights[pair] * totals[pair] for pair in seen}
        return random.choices([*weights], [*weights.values()])[0]

    def _count_calls_in_phase(self, counts: Sequence[FileCallCount], phase: str) -> Counter[tuple[Call, str]]:
        """Sum the nodes' `counts` by (system call, class of files), keeping the calls that belong to `phase`.

        For "running", those are the calls outside start-up. For "recovery", they are the calls during the
        start-up after a restart. For "catch-up", they are both.
        """
        at_startup: Counter[tuple[Call, str]] = Counter()
        later: Counter[tuple[Call, str]] = Counter()
        for count in counts:
            at_startup[count.call, count.file] += count.at_startup
            later[count.call, count.file] += count.later
        if self._at_first_startup is None:
            self._at_first_startup, self._before_first_fault = at_startup, later
        at_restarts = at_startup - self._at_first_startup
        return {RUNNING: +later, RECOVERY: at_restarts, CATCH_UP: at_restarts + later}[phase]

    async def _arm_fault(
        self, environment: Environment, cluster: SyscallFaultCluster, node: str, plan: SyscallFaultValue
    ) -> None:
        if plan.absence is not None:
            await environment.cluster.kill(node)
        self._plans[node] = plan
        self._ever_hit.add(node)
        self._down_after_fault.discard(node)
        fault = SyscallFault(plan.call, plan.file, plan.ordinal, plan.action, plan.hold)
        await cluster.arm_syscall_fault(node, fault)
        if plan.absence is not None:
            self._schedule_restart(environment, cluster, node, plan.absence)

    def _handle_exit(self, environment: Environment, cluster: SyscallFaultCluster, exit_: Exit) -> None:
        """Schedule the restart of a node whose process has exited because of a system call fault.

        A node is restarted only once per fault, because after an injected error it may never start
        successfully again.
        """
        node, is_caused = exit_.node, exit_.expected or self._kind.safety_only
        if is_caused and node in self._plans and node not in self._down_after_fault:
            self._down_after_fault.add(node)
            self._schedule_restart(environment, cluster, node, self._plans[node].boot)

    def _schedule_restart(
        self, environment: Environment, cluster: SyscallFaultCluster, node: str, delay: float
    ) -> None:
        async def restart_after_delay() -> None:
            await asyncio.sleep(delay)
            # If another fault has killed the node meanwhile, that fault decides when it returns.
            if cluster.has_syscall_fault(node) and node not in environment.taken:
                self._restarts[task] = True
                await environment.start(node)

        def record_result(task: asyncio.Task[None]) -> None:
            del self._restarts[task]
            if not task.cancelled() and (error := task.exception()) is not None:
                why = str(error) if isinstance(error, SetupError) else describe_exception(error)
                self._restart_error = f"{node} did not restart after its fault at a system call: {why}"

        task = asyncio.get_running_loop().create_task(restart_after_delay())
        self._restarts[task] = False
        task.add_done_callback(record_result)

    async def _stop_faults(self, environment: Environment, cluster: SyscallFaultCluster) -> dict[str, Any]:
        """Disarm all faults, and restart the nodes that they have left down.

        Return the history fields `nodes` (the restarted nodes), `fired` (the outcome of each fault that
        triggered, by node) and `missed` (the other nodes). Raises InjectionError if a restart has failed.
        """
        plans, self._plans = self._plans, {}
        for task, has_begun in self._restarts.items():
            if not has_begun:  # a cancelled start would obstruct the next one
                task.cancel()
        if self._restarts:
            await asyncio.wait(self._restarts)
        if self._restart_error is not None:
            raise InjectionError(self._restart_error)
        own = {node for node in plans if cluster.has_syscall_fault(node)}
        outcomes = await asyncio.gather(*map(cluster.disarm_syscall_fault, plans))
        fired = {node: outcome for node, outcome in zip(plans, outcomes, strict=True) if outcome is not None}
        self._stopped_faults += bool(plans)
        self._has_fired |= bool(fired)
        for node, plan in plans.items():
            key = plan.call, plan.file, plan.absence is not None
            self._misses[key] = 0 if node in fired else self._misses[key] + 1
            if node in fired:
                place = _format_place(self._phase, plan.call, plan.file)
                note_places(environment.cluster.get_log_path(node), hit=[place])
        if self._kind.safety_only:  # a node may exit long after its error
            last_exits = {exit_.node: exit_ for exit_ in environment.cluster.exits}
            own |= {node for node in self._ever_hit & last_exits.keys() if not last_exits[node].expected}
        own -= environment.taken
        down = [
            node
            for node in environment.cluster.nodes
            if node in own and not environment.cluster.is_process_running(node)
        ]
        return {
            "nodes": await restart_nodes(environment, down),
            "fired": fired,
            "missed": [node for node in plans if node not in fired],
        }


def _format_place(phase: str, call: Call, file: str) -> str:
    return f"call:{phase} {call} {file}"


def _describe_plan(plan: SyscallFaultValue) -> str:
    """Return a phrase for reports, such as "hold-kill at write 3 of wal/#.log after a restart"."""
    file = "any file" if plan.file == ANY_FILE else plan.file
    restart = "" if plan.absence is None else " after a restart"
    return f"{plan.action} at {plan.call} {plan.ordinal} of {file}{restart}"


def build_syscall_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for faults that delay a system call, or kill the node during one."""
    return _build_offer(SYSCALL, ACTIONS, options)


def build_syscall_error_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for system calls that fail. A node may exit, but must lose no data."""
    return _build_offer(SYSCALL_ERROR, ERROR_ACTIONS, options)


def _build_offer(kind: FaultKind, actions: Sequence[str], options: NemesisOptions) -> Offer:
    """Return the nemesis and targets for one `kind` of system call fault, with the given `actions`.

    Each name in `options.words` restricts one of the random choices: the nodes ("leader"), the action
    ("kill"), the phase ("recovery") or the system call ("sync"). Raises UnknownTarget for any other name.
    """
    victims = targets.filter_targets_by_cluster_size(options.node_count, *targets.PROCESS_TARGETS)
    known = [*victims, *dict.fromkeys(actions), *PHASES, *CAPABILITY_BY_CALL]
    for name in options.words:
        if name not in known:
            raise UnknownTarget(f"no target {name!r}; there are {', '.join(known)}")
    places = options.place.split("|") if options.place else []
    for place in filterfalse(_PLACE.fullmatch, places):
        raise UnknownTarget(
            f'no call {place[:80]!r}; `at` takes a call and a file, as in "call:sync wal/#.log", and the '
            f"calls are {', '.join(CAPABILITY_BY_CALL)}"
        )

    def select_requested_targets(possible: Sequence[Any], default: Sequence[Any] = ()) -> Sequence[Any]:
        return [one for one in possible if one in options.words] or default or possible

    calls = select_requested_targets([*CAPABILITY_BY_CALL], _USUAL_CALLS * kind.safety_only)
    calls = [_PLACE.findall(place)[0][1] for place in places] or calls
    choices = product(
        select_requested_targets(victims, ("leader", "one", "one", "all")),
        select_requested_targets(actions),
        select_requested_targets(PHASES, (RUNNING,) if places else (RUNNING, RUNNING, RUNNING, RECOVERY)),
    )
    specifications = [list(choice) for choice in choices]
    # A node needs a long fault to fall behind. Otherwise each piece is another try at a rare call.
    phases = [*options.words, *(_PLACE.findall(place)[0][0] for place in places)]
    form: Literal["separate", "pieces"] = "separate" if CATCH_UP in phases else "pieces"
    nemesis = SyscallNemesis(kind, calls, places)
    return build_offer(
        TargetList(kind.name, options.without_words().select(specifications), form=form),
        capabilities=frozenset({"kill", *(CAPABILITY_BY_CALL[call] for call in calls)}),
        nemesis=nemesis,
        fit_to_faults=nemesis.fit_to_faults,
        colour="#8c510a",
    )
