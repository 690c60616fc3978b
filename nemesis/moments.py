"""`--moment`: starts each fault at an event in the system, instead of at a random time.

    election        right after a new leader is elected. To cause the election, the leader hands over, or is
                    killed and restarted at once
    log:TEXT        when a line with TEXT appears in a node's log; the target `one` means that node
    action          when an operator's action has begun; the target `one` means a node of the action

With `+SECONDS` after the name, as in `log+0.05:TEXT`, each fault follows its moment by a random delay of up
to that time.

A fault begins to wait at its scheduled time. If the moment does not come soon, the fault starts without it,
and the history records that. The wait postpones the schedule and lengthens the run, so each fault keeps its
length. Clients keep working meanwhile.

An operator's action may be what logs the line. So in a run with both, the actions keep their times, and each
fault waits for its moment until the time limit (`MergedActionAndFaultSchedule`). The faults share one
schedule, so a fault that waits also prolongs any other fault that is active.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.kinds import KILL, get_fault_kind
from splitbrain.harness.faults.timeline import AWAIT_MOMENT, is_fault_start
from splitbrain.harness.generator import PENDING, Context, Generator, Operation, Step, nanoseconds
from splitbrain.harness.history import Op
from splitbrain.harness.systems import Reconfigurable
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.test import Environment, Nemesis, Package
from splitbrain.harness.worlds import Cluster, InjectionError, SetupError, node_logs
from splitbrain.harness.worlds.instants import await_idle
from splitbrain.nemesis import targets
from splitbrain.nemesis.factory import NemesisError
from splitbrain.nemesis.schedule import PostponedSchedule, compute_delayed_step

ELECTION, ACTION, LOG = "election", "action", "log:"

MOMENT_TIMEOUT_SECONDS = 5.0
"""How long a fault waits for its moment. An election is over by then."""
_POLL_SECONDS = 0.01
_LOG_POLL_SECONDS = 0.001
"""How often the logs are polled. The work that a line announces may be over within milliseconds."""
_WATCH_SECONDS = 1.0
"""The maximum duration of an `await-moment` operation. The run cannot end while one lasts."""
_ACTION_SECONDS = 0.1
"""How long after its start an action still counts as a moment."""


def parse_moment_option(text: str) -> tuple[str, float]:
    """Split a value of `--moment` into the awaited event and the longest delay after it, in seconds.

    For example, "log+0.05:TEXT" gives ("log:TEXT", 0.05). Raises NemesisError.
    """
    head, colon, line = text.partition(":")
    name, plus, delay = head.partition("+")
    moment = name + colon + line
    is_known = moment in (ELECTION, ACTION) or (moment.startswith(LOG) and moment != LOG)
    if not is_known or (plus and not re.fullmatch(r"\d{1,3}(\.\d+)?", delay)):
        raise NemesisError(
            f"no moment {text!r}; there are {ELECTION}, {ACTION}, and {LOG}TEXT for a line in a log "
            "(with a delay: log+0.05:TEXT)"
        )
    return moment, float(delay or 0)


def delay_faults_until_trigger_event(moment: str, composed: Package, parts: Sequence[Package]) -> Package:
    """Return a copy of the package `composed` in which each fault waits for an event, such as an election,
    before it starts.

    `moment` is the value of `--moment`, which names the event. `parts` are the packages that `composed` was
    composed of.
    """
    actions = [part for part in parts if all(get_fault_kind(name).operator_action for name in part.kinds)]
    faults = [part for part in parts if part not in actions and part.generator is not None]
    name, _ = parse_moment_option(moment)
    if name == ACTION and not (actions and faults):
        raise NemesisError(
            f"the moment {ACTION} needs an operator's action and a fault: maintenance,kill:one"
        )
    if name == ELECTION or not (actions and faults):
        generator = PostponedSchedule(gen.to_generator(composed.generator))
        return replace(composed, nemesis=EventTriggeredNemesis(composed.nemesis, moment), generator=generator)
    return replace(
        composed,
        nemesis=EventTriggeredNemesis(
            composed.nemesis, moment, frozenset(f for part in actions for f in part.nemesis.fs)
        ),
        generator=MergedActionAndFaultSchedule(
            actions=gen.any_of(*(part.generator for part in actions)),
            faults=gen.any_of(*(part.generator for part in faults)),
        ),
        spare={kind: spare for part in actions for kind, spare in part.spare.items()},
    )


class MergedActionAndFaultSchedule(msgspec.Struct, frozen=True):
    """A generator that merges a schedule of operator actions, such as maintenance, with a schedule of faults.

    The actions keep their planned times, but each fault waits for the event that `--moment` names. The
    nemesis performs one operation at a time, so a long wait would delay the actions. The wait is therefore
    split into short `await-moment` operations, each of which ends before the next action is due.
    """

    actions: Generator
    faults: Generator
    late: int = 0
    """Nanoseconds by which the faults are postponed."""
    waiting_since: int | None = None
    has_come: bool = False
    """Whether the moment has just come."""

    def op(self, context: Context) -> Step:
        action, fault = self.actions.op(context), compute_delayed_step(self.faults, context, self.late)
        action_ns, fault_ns = _get_step_time(action), _get_step_time(fault)
        if isinstance(action, tuple) and action_ns <= fault_ns and not self.has_come:
            return action[0], msgspec.structs.replace(self, actions=action[1])
        if not isinstance(fault, tuple):
            return PENDING if PENDING in (action, fault) else None
        operation, faults = fault
        if not is_fault_start(operation.f):
            return operation, msgspec.structs.replace(self, faults=faults)
        if self.has_come:
            return operation, MergedActionAndFaultSchedule(self.actions, faults, self.late)
        seconds = min(_WATCH_SECONDS, (action_ns - fault_ns) / 1e9)
        since = operation.time if self.waiting_since is None else self.waiting_since
        watch = msgspec.structs.replace(operation, f=AWAIT_MOMENT, value=seconds)
        return watch, msgspec.structs.replace(self, waiting_since=since)

    def update(self, context: Context, event: Op) -> Generator:
        actions, faults = self.actions.update(context, event), self.faults.update(context, event)
        if event.f == AWAIT_MOMENT and isinstance(event.value, Mapping) and event.value["node"] is not None:
            assert self.waiting_since is not None
            return MergedActionAndFaultSchedule(
                actions, faults, self.late + event.time - self.waiting_since, has_come=True
            )
        has_waited = is_fault_start(event.f) and isinstance(event.value, Mapping) and "moment" in event.value
        late = self.late + (nanoseconds(event.value["waited"]) if has_waited else 0)
        return msgspec.structs.replace(self, actions=actions, faults=faults, late=late)


def _get_step_time(step: Step) -> float:
    return step[0].time if isinstance(step, tuple) and step[0].time is not None else float("inf")


class EventTriggeredNemesis:
    """A wrapper that delays each fault of a nemesis until the event that `--moment` names.

    Operations whose `f` is in `exempt` are not delayed.
    """

    def __init__(self, nemesis: Nemesis, moment: str, exempt: frozenset[str] = frozenset()) -> None:
        """Wrap `nemesis`. Raises NemesisError if `moment` is invalid."""
        self.fs = nemesis.fs
        self._nemesis = nemesis
        self._moment, self._delay_max = parse_moment_option(moment)
        self._exempt = exempt
        self._logs: _LogFollower | None = None
        """The positions in the logs, shared by consecutive `await-moment` operations."""
        self._logged: str | None = None
        """The node at which the last `await-moment` operation saw the moment."""
        self._action: tuple[float, Sequence[str]] = (-math.inf, ())
        """The event loop's time at which the last operator's action began, and its nodes."""

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if operation.f == AWAIT_MOMENT:
            return await self._await_trigger_event(environment, operation.value)
        self._logs = None
        given = operation.value if isinstance(operation.value, Mapping) else {}
        if "deposed" in given:
            await _replay_election(environment, given)
        if "moment" in given:
            repeated = await self._nemesis.invoke(environment, operation)
            kept = ("moment", "missed", "deposed", *(["waited"] if "deposed" in given else []))
            return {**repeated, "waited": 0.0, **{name: given[name] for name in kept if name in given}}
        loop = asyncio.get_running_loop()
        if is_fault_start(operation.f) and operation.f in self._exempt:
            action = await self._nemesis.invoke(environment, operation)
            self._action = loop.time(), action["nodes"]
            return action
        if not is_fault_start(operation.f) or "nodes" in given:
            return await self._nemesis.invoke(environment, operation)
        began = loop.time()
        note: dict[str, Any] = {}
        environment = targets.pin_datacenter(environment)
        logged, self._logged = self._logged, None
        try:
            async with asyncio.timeout(MOMENT_TIMEOUT_SECONDS) as limit:
                if self._moment == ELECTION:
                    await _cause_election(environment, note, limit)
                else:
                    logged = logged or await _LogFollower(environment.cluster).await_line(
                        self._awaited_log_text
                    )
                    environment = replace(environment, one=logged)
        except TimeoutError:
            note |= {
                "note": f"{self._moment} did not come within {MOMENT_TIMEOUT_SECONDS:g} s",
                "missed": True,
            }
        if self._delay_max and "missed" not in note:
            await asyncio.sleep(environment.random.uniform(0.0, self._delay_max))
        await await_idle()
        waited = loop.time() - began
        completion: dict[str, Any] = await self._nemesis.invoke(environment, operation)
        # Without `waited`, a fault begins at its completion: after it has waited for a leader, too.
        waited = waited + completion["waited"] if "waited" in completion else loop.time() - began
        return {**completion, "moment": self._moment, "waited": round(waited, 9), **note}

    @property
    def _awaited_log_text(self) -> str:
        return self._moment.removeprefix(LOG)

    async def _await_trigger_event(self, environment: Environment, seconds: float) -> dict[str, Any]:
        began, nodes = self._action
        if self._moment != ACTION:
            logs = self._logs = self._logs or _LogFollower(environment.cluster)
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    self._logged = await logs.await_line(self._awaited_log_text)
        elif nodes and asyncio.get_running_loop().time() - began <= _ACTION_SECONDS:
            self._logged, self._action = environment.random.choice(nodes), (-math.inf, ())
        else:
            await asyncio.sleep(seconds)
        return {"awaited": self._moment, "node": self._logged}


async def _cause_election(environment: Environment, note: dict[str, Any], limit: asyncio.Timeout) -> None:
    """Depose the leader, and return as soon as another node leads.

    The details are stored in `note["deposed"]`, so that a replay can repeat the election.
    """
    system, cluster = environment.system, environment.cluster
    loop = asyncio.get_running_loop()
    began = loop.time()
    before = await targets.fetch_current_leader(environment)
    await await_idle()
    if before is not None:
        others = [
            node
            for node in targets.list_target_servers(environment)
            if cluster.is_process_running(node) and node != before
        ]
        heir = environment.random.choice(others) if isinstance(system, Reconfigurable) and others else None
        note["deposed"] = {"leader": before, "heir": heir, "after": round(loop.time() - began, 9)}
        no_fault = {"nodes": [], "moment": ELECTION, "waited": note["deposed"]["after"], **note}
        environment.plans.append((began, KILL.start_operation_name, no_fault))
        await _depose_leader(environment, before, heir, limit)
    while True:
        if await targets.fetch_current_leader(environment) not in (None, before):
            return
        await asyncio.sleep(_POLL_SECONDS)


async def _replay_election(environment: Environment, recorded: Mapping[str, Any]) -> None:
    """Replay an election from a recorded run: depose the same leader, and wait for the recorded time."""
    loop = asyncio.get_running_loop()
    deposed, due = recorded["deposed"], loop.time() + recorded["waited"]
    with suppress(TimeoutError):
        async with asyncio.timeout(MOMENT_TIMEOUT_SECONDS) as limit:
            await asyncio.sleep(deposed["after"])
            await await_idle()
            await _depose_leader(environment, deposed["leader"], deposed["heir"], limit)
    await asyncio.sleep(due - loop.time())
    await await_idle()


async def _depose_leader(
    environment: Environment, leader: str, successor: str | None, limit: asyncio.Timeout
) -> None:
    """Cause an election: hand the leadership to `successor` if possible, or else kill and restart `leader`.

    `limit` is the caller's timeout. It stands still from the kill to the end of the restart.
    """
    system, cluster = environment.system, environment.cluster
    if isinstance(system, Reconfigurable) and successor is not None:
        try:
            if await system.try_leadership_transfer(
                cluster, environment.options.restrict_to_datacenter_of(leader), successor
            ):
                return
        except (Refused, Indeterminate, OSError):
            pass  # the leader is unreachable, or cannot reach its successor
    if limit.expired():  # the adapter has swallowed the cancellation
        raise TimeoutError
    loop = asyncio.get_running_loop()
    deadline, began = limit.when(), loop.time()
    assert deadline is not None
    limit.reschedule(None)
    try:
        await cluster.kill(leader)
        await environment.start(leader)
    except (SetupError, TimeoutError) as error:
        raise InjectionError(
            f"{leader} was killed to cause an election, and did not restart: {error}"
        ) from error
    limit.reschedule(deadline + (loop.time() - began))


class _LogFollower:
    """Follows the logs of all nodes, like `tail -f`. It sees only the lines that are written after its
    creation."""

    def __init__(self, cluster: Cluster) -> None:
        self._paths = {node: cluster.get_log_path(node) for node in cluster.nodes}
        self._read = {node: _get_file_size(path) for node, path in self._paths.items()}

    async def await_line(self, text: str) -> str:
        """Wait until `text` appears in the log of any node, and return that node."""
        wanted = text.encode()
        while True:
            for node, path in self._paths.items():
                self._read[node] = node_logs.find_resume_offset(path, self._read[node])
                new = _read_from_offset(path, self._read[node])
                self._read[node] += new.rfind(b"\n") + 1  # the last line may be incomplete
                if wanted in new:
                    return node
            await asyncio.sleep(_LOG_POLL_SECONDS)


def _get_file_size(log: Path) -> int:
    return log.stat().st_size if log.exists() else 0


def _read_from_offset(log: Path, start: int) -> bytes:
    if _get_file_size(log) <= start:
        return b""
    with log.open("rb") as file:
        file.seek(start)
        return file.read()
