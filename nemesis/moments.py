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
fault waits for its moment until the time limit (`nemesis.tracks`). The faults share one
schedule, so a fault that waits also prolongs any other fault that is active.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.kinds import KILL, get_fault_kind
from splitbrain.harness.faults.plan import Place
from splitbrain.harness.faults.plan_text import parse_place
from splitbrain.harness.faults.timeline import AWAIT_MOMENT, is_fault_start
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import Reconfigurable
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.test import Environment, Nemesis, Package
from splitbrain.harness.worlds import Cluster, InjectionError, SetupError, node_logs
from splitbrain.harness.worlds.instants import await_idle
from splitbrain.nemesis import targets
from splitbrain.nemesis.factory import NemesisError
from splitbrain.nemesis.schedule import PostponedSchedule
from splitbrain.nemesis.tracks import Track, TriggeredSchedule

ELECTION, ACTION, LOG = "election", "action", "log:"

MOMENT_TIMEOUT_SECONDS = 5.0
"""How long a fault waits for its moment. An election is over by then."""
_POLL_SECONDS = 0.01
LOG_POLL_SECONDS = 0.001
"""How often the logs are polled. The work that a line announces may be over within milliseconds."""
ACTION_SECONDS = 0.1
"""How long after its start an action still counts as a moment."""


def parse_moment_option(text: str) -> tuple[str, float]:
    """Split a value of `--moment` into the awaited event and the longest delay after it, in seconds.

    For example, "log+0.05:TEXT" gives ("log:TEXT", 0.05). Raises NemesisError.
    """
    place = parse_place(text)
    return place.label, place.jitter


def delay_faults_until_trigger_event(
    moment: Place | str, composed: Package, parts: Sequence[Package]
) -> Package:
    """Return a copy of the package `composed` in which each fault waits for an event, such as an election,
    before it starts.

    `moment` is the value of `--moment`, which names the event. `parts` are the packages that `composed` was
    composed of.
    """
    actions = [part for part in parts if all(get_fault_kind(name).operator_action for name in part.kinds)]
    faults = [part for part in parts if part not in actions and part.generator is not None]
    name = (parse_place(moment) if isinstance(moment, str) else moment).event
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
        generator=TriggeredSchedule(
            (
                Track(gen.any_of(*(part.generator for part in actions))),
                Track(gen.any_of(*(part.generator for part in faults)), waits=True),
            )
        ),
        spare={kind: spare for part in actions for kind, spare in part.spare.items()},
    )


class EventTriggeredNemesis:
    """A wrapper that delays each fault of a nemesis until the event that `--moment` names.

    Operations whose `f` is in `exempt` are not delayed.
    """

    def __init__(self, nemesis: Nemesis, moment: Place | str, exempt: frozenset[str] = frozenset()) -> None:
        """Wrap `nemesis`. Raises NemesisError if `moment` is invalid."""
        self.fs = nemesis.fs
        self._nemesis = nemesis
        self._place = parse_place(moment) if isinstance(moment, str) else moment
        self._moment = self._place.label
        self._exempt = exempt
        self._logs: LogFollower | None = None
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
        if "moment" in given:
            return await repeat_at_moment(self._nemesis, environment, operation)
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
                    logged = logged or await LogFollower(environment.cluster).await_line(self._place.text)
                    environment = replace(environment, one=logged)
        except TimeoutError:
            note |= {
                "note": f"{self._moment} did not come within {MOMENT_TIMEOUT_SECONDS:g} s",
                "missed": True,
            }
        done = await start_at_moment(self._nemesis, environment, operation, self._place, note, began)
        return {**done, "moment": self._moment}

    async def _await_trigger_event(self, environment: Environment, seconds: float) -> dict[str, Any]:
        began, nodes = self._action
        if self._moment != ACTION:
            logs = self._logs = self._logs or LogFollower(environment.cluster)
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    self._logged = await logs.await_line(self._place.text)
        elif nodes and asyncio.get_running_loop().time() - began <= ACTION_SECONDS:
            self._logged, self._action = environment.random.choice(nodes), (-math.inf, ())
        else:
            await asyncio.sleep(seconds)
        return {"awaited": self._moment, "node": self._logged}


async def start_at_moment(
    nemesis: Nemesis,
    environment: Environment,
    operation: Operation,
    place: Place | None,
    note: Mapping[str, Any],
    began: float | None = None,
) -> dict[str, Any]:
    """Start a fault after the place's jitter. `began` is the loop's time of its invocation, if earlier."""
    loop = asyncio.get_running_loop()
    began = loop.time() if began is None else began
    if place and place.jitter and "missed" not in note:
        await asyncio.sleep(environment.random.uniform(0.0, place.jitter))
    await await_idle()
    waited = loop.time() - began
    completion: dict[str, Any] = await nemesis.invoke(environment, operation)
    # Without `waited`, a fault begins at its completion: after it has waited for a leader, too.
    waited = waited + completion["waited"] if "waited" in completion else loop.time() - began
    return {**completion, "waited": round(waited, 9), **note}


async def repeat_at_moment(nemesis: Nemesis, environment: Environment, operation: Operation) -> Any:
    """Replay a recorded fault that waited for a moment, with the election that it caused."""
    given = operation.value
    if "deposed" in given:
        await _replay_election(environment, given)
    names = ("moment", "missed", "deposed", *(["waited"] if "deposed" in given else []))
    order = {name: one for name, one in given.items() if name not in names}
    repeated = await nemesis.invoke(environment, msgspec.structs.replace(operation, value=order))
    return {**repeated, "waited": 0.0, **{name: given[name] for name in names if name in given}}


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


class LogFollower:
    """Follows the logs of all nodes, like `tail -f`. It sees only the lines that are written after its
    creation."""

    def __init__(self, cluster: Cluster) -> None:
        self._paths = {node: cluster.get_log_path(node) for node in cluster.nodes}
        self._read = {node: _get_file_size(path) for node, path in self._paths.items()}

    async def await_line(self, text: str) -> str:
        """Wait until `text` appears in the log of any node, and return that node."""
        while True:
            for node in self.iter_loggers(text):
                return node
            await asyncio.sleep(LOG_POLL_SECONDS)

    def iter_loggers(self, text: str) -> Iterator[str]:
        """Yield the nodes that have logged `text` since their logs were last read."""
        for node, path in self._paths.items():
            if _get_file_size(path) == self._read[node]:
                continue
            self._read[node] = node_logs.find_resume_offset(path, self._read[node])
            new = _read_from_offset(path, self._read[node])
            self._read[node] += new.rfind(b"\n") + 1  # the last line may be incomplete
            if text.encode(errors="replace") in new:
                yield node


def _get_file_size(log: Path) -> int:
    try:
        return log.stat().st_size
    except FileNotFoundError:
        return 0


def _read_from_offset(log: Path, start: int) -> bytes:
    if _get_file_size(log) <= start:
        return b""
    with log.open("rb") as file:
        file.seek(start)
        return file.read()
