"""The moments at which a fault can start, in place of a random time. `nemesis.aiming` waits for them.

    election        right after a new leader is elected. To cause the election, the leader hands over, or is
                    killed and restarted at once
    log:TEXT        when a line with TEXT appears in a node's log; the target `one` means that node
    action          when an operator's action has begun; the target `one` means a node of the action

With `+SECONDS` after the name, as in `log+0.05:TEXT`, each fault follows its moment by a random delay of up
to that time.
"""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.faults.kinds import KILL
from splitbrain.harness.faults.plan import Place, Trigger
from splitbrain.harness.faults.plan_text import parse_place
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.generator import Operation
from splitbrain.harness.records import node_files
from splitbrain.harness.systems import Reconfigurable
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.test import Environment, Nemesis
from splitbrain.harness.worlds import Cluster, InjectionError, SetupError
from splitbrain.harness.worlds.instants import await_idle
from splitbrain.nemesis import targets
from splitbrain.nemesis.membership import can_transfer_leadership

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


def build_trigger(moment: Place, is_action: bool, actions: Sequence[bool]) -> Trigger | None:
    """Return the trigger that `--moment` gives to a fault, or None if the fault keeps its times.

    `actions` tells for each fault of the run whether it is an operator's action. An action may be what logs
    the line. So in a run with both, the actions keep their times, and the others wait until the time limit.
    """
    if moment.event == ELECTION or all(actions) or not any(actions):
        return Trigger(at=moment, timeout=MOMENT_TIMEOUT_SECONDS, seen_on=("all",))
    return None if is_action else Trigger(at=moment, seen_on=("all",))


def describe_missed_moment(awaited: str, timeout: float | None) -> dict[str, Any]:
    """Return the fields of a start whose moment did not come."""
    return {"note": f"{awaited} did not come" + (f" within {timeout:g} s" if timeout else ""), "missed": True}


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


async def cause_election(environment: Environment) -> dict[str, Any]:
    """Depose the leader, and return as soon as another node leads.

    The result has the fields for the fault's start. With its "deposed", a replay can repeat the election.
    """
    note: dict[str, Any] = {}
    try:
        async with asyncio.timeout(MOMENT_TIMEOUT_SECONDS) as limit:
            await _replace_leader(environment, note, limit)
    except TimeoutError:
        note |= describe_missed_moment(ELECTION, MOMENT_TIMEOUT_SECONDS)
    return note


async def _replace_leader(environment: Environment, note: dict[str, Any], limit: asyncio.Timeout) -> None:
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
        heir = environment.random.choice(others) if can_transfer_leadership(system) and others else None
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
    if not Survival(environment.options.roles.survives).is_survived(leader, KILL.name):
        return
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

    def copy(self) -> LogFollower:
        """Return a follower that continues from the same positions, without moving this one."""
        other = copy.copy(self)
        other._read = dict(self._read)
        return other

    def iter_loggers(self, text: str) -> Iterator[str]:
        """Yield the nodes that have logged `text` since their logs were last read."""
        for node, path in self._paths.items():
            if _get_file_size(path) == self._read[node]:
                continue
            self._read[node] = node_files.find_resume_offset(path, self._read[node])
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
