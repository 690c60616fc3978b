"""`request` hits one request on one connection: it loses the response, delays the request, resets the
connection, or kills the caller. Its variant `error` refuses all requests to its victims while it lasts.

Each fault waits for the first request at its place. Unless the user names requests exactly, the faults take
turns among those that have just been sent. Otherwise the most frequent one would get nearly all. The links
take turns first, and then the requests of each. Only the first fault on any request of the client hits the
very next one, because a scripted test is about to send it.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import cycle
from random import Random
from typing import Any, Protocol, runtime_checkable

import msgspec

from splitbrain.harness.faults.kinds import REQUEST
from splitbrain.harness.faults.places import note_places
from splitbrain.harness.faults.requests import ACTIONS, ALL_ACTIONS, CLIENT, ERROR, KILL_CALLER, RequestPlace
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.generator import Operation
from splitbrain.harness.records.options import Roles
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Link, make_unsupported_error
from splitbrain.harness.worlds.capabilities import CLIENT_LINKS, REQUEST_FAULTS
from splitbrain.harness.worlds.cluster import CallWatchingCluster
from splitbrain.harness.worlds.links.refusals import ERRORS
from splitbrain.nemesis import targets
from splitbrain.nemesis.effects import restart_nodes
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.offers import NemesisOptions, Offer, TargetList, UnknownTarget
from splitbrain.nemesis.planned import is_client_own_name, list_suggested_targets
from splitbrain.nemesis.unblocking import unblock_clients
from splitbrain.nemesis.values import RequestFaultValue

_ROUND_SECONDS = 3.0
"""How long a fault takes to return all its errors, until the faults' length is known."""
_RECENT_SECONDS = 2.0
_POLL_SECONDS = 0.01


@runtime_checkable
class _RefusingCluster(Protocol):
    """A cluster that can answer requests with errors, like `worlds.real.call_watching.CallWatching`."""

    async def refuse_requests(
        self, links: Sequence[Link], pattern: str, errors: Sequence[str], round_seconds: float
    ) -> list[tuple[str, int, str]]: ...

    async def stop_refusing_requests(self) -> dict[str, Any]: ...


@dataclass(slots=True)
class _ArmedFault:
    action: str
    nodes: Sequence[str]
    began: float
    place: RequestPlace
    killer: asyncio.Task[None] | None = None
    unblocker: asyncio.Task[list[str]] | None = None


class _Turns:
    """A count of how often each action has met each link and each place."""

    def __init__(self) -> None:
        self._links: Counter[tuple[str, tuple[str, str]]] = Counter()
        self._places: Counter[tuple[str, RequestPlace]] = Counter()

    def take(
        self, action: str, places: Sequence[RequestPlace], lag: Callable[[RequestPlace], float]
    ) -> RequestPlace:
        """Choose and count the least tried place of the least tried link. `lag` adds to a place's tries."""
        place = min(
            places, key=lambda one: (self._links[action, one.link], self._places[action, one] + lag(one))
        )
        self._links[action, place.link] += 1
        self._places[action, place] += 1
        return place


class RequestNemesis:
    """The nemesis for faults on single requests. Each run needs its own instance.

    The value of its start operation is a target, or a `nemesis.values.RequestFaultValue`.
    """

    fs = frozenset({REQUEST.start_operation_name, REQUEST.stop_operation_name})

    def __init__(
        self,
        actions: Sequence[str],
        places: Sequence[RequestPlace],
        errors: Sequence[str] = (),
        round_seconds: float = _ROUND_SECONDS,
    ) -> None:
        self._errors, self._round_seconds = errors, round_seconds
        self._actions, self._places = cycle(actions), places
        self._turns, self._given_turns = _Turns(), _Turns()
        self._armed: _ArmedFault | None = None
        self._has_begun = False

    def fit_to_faults(self, shortest_seconds: float) -> None:
        """Let each fault have time for all errors."""
        self._round_seconds = max(0.001, round(shortest_seconds, 3))

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        cluster = environment.cluster
        if not isinstance(cluster, CallWatchingCluster):
            raise make_unsupported_error(cluster, REQUEST_FAULTS)
        stopped = await self._stop(environment, cluster)
        if operation.f == REQUEST.stop_operation_name:
            return stopped
        victims, note = await targets.choose_nodes(environment, operation.value)
        recent = {
            _name_place(environment, *one) for one in await cluster.list_recent_requests(_RECENT_SECONDS)
        }
        errors, round_seconds = self._errors, self._round_seconds
        if isinstance(operation.value, Mapping):
            given = msgspec.convert(operation.value, RequestFaultValue)
            action, place = given.action, RequestPlace.parse(given.place)
            errors, round_seconds = given.errors, given.round_seconds
        else:
            action = next(self._actions)
            if action == KILL_CALLER and environment.victims is None and operation.value not in victims:
                spared = targets.spare_nodes(environment, REQUEST.name, {"action": action}).spared
                victims = [node for node in victims if node not in spared]
            possible = [one for one in sorted(recent) if _list_links(environment, one, action, victims)]
            place = self._take_turn(environment, action, possible)
        self._has_begun = True
        links = _list_links(environment, place, action, victims)
        unblocker = None
        if action != ERROR:
            nodes = sorted({caller if caller in victims else callee for caller, callee in links})
            await cluster.arm_request_fault(action, links, place.request)
        elif isinstance(cluster, _RefusingCluster):
            nodes = sorted({callee if callee in victims else caller for caller, callee in links})
            blocked = await cluster.refuse_requests(links, place.request, errors, round_seconds)
            unblocker = asyncio.create_task(unblock_clients(environment.cluster, blocked))
            note |= {"errors": [*errors], "round_seconds": round_seconds}
        else:
            raise make_unsupported_error(environment.cluster, REQUEST_FAULTS)
        now = asyncio.get_running_loop().time()
        self._armed = armed = _ArmedFault(action, nodes, now, place, unblocker=unblocker)
        if action == KILL_CALLER:
            armed.killer = asyncio.create_task(self._kill_at_hit(environment, cluster))
        everywhere = environment.cluster.nodes
        note_places(
            environment.cluster.get_log_path(everywhere[0]),
            reached=[f"request:{one}" for one in recent if _list_links(environment, one, "", everywhere)],
            tried=[] if action == ERROR else [(f"request:{place}", action)],
        )
        return {
            "target": targets.get_target_name(operation.value),
            "nodes": nodes,
            "step": f"{action} at {place}",
            "action": action,
            "place": str(place),
            **note,
        }

    def _take_turn(
        self, environment: Environment, action: str, recent: Sequence[RequestPlace]
    ) -> RequestPlace:
        if action == ERROR:
            return self._given_turns.take(action, self._places or [RequestPlace("*")], lambda _: 0.0)
        if self._places:
            given = self._given_turns.take(action, self._places, lambda _: 0.0)
            if (given.request, given.caller) == ("*", CLIENT) and not self._has_begun:
                return given
            names = sorted({one.request for one in recent if _is_within(environment, one, given)})
            if given.request in names or not names:  # the name of an HTTP request may itself end in *
                return given
            recent = [given._replace(request=name) for name in names]
        return self._turns.take(
            action, recent or [RequestPlace("*")], lambda one: one.handicap + environment.random.random() / 2
        )

    async def _kill_at_hit(self, environment: Environment, cluster: CallWatchingCluster) -> None:
        while self._armed is not None:
            if call := await cluster.fetch_hit_call(0.0, disarm=False):
                await environment.cluster.kill(call["caller"])
                return
            await asyncio.sleep(_POLL_SECONDS)

    async def _stop(self, environment: Environment, cluster: CallWatchingCluster) -> dict[str, Any]:
        armed, self._armed = self._armed, None
        if armed is not None and armed.unblocker is not None and isinstance(cluster, _RefusingCluster):
            still_blocked = await armed.unblocker
            summary = await cluster.stop_refusing_requests()
            missed = [] if summary["fired"] else armed.nodes
            return {"nodes": [], **summary, "still_blocked": still_blocked, "missed": missed}
        if armed is not None and armed.killer is not None:
            await armed.killer
        if armed is None or (call := await cluster.fetch_hit_call(armed.began, disarm=True)) is None:
            return {"nodes": [], "fired": {}, "missed": armed.nodes if armed else []}
        caller, callee, request = call["caller"], call["callee"], call["request"]
        killed = [caller] * (armed.action == KILL_CALLER)
        if killed and environment.cluster.is_process_running(caller):  # the request came after the last poll
            await environment.cluster.kill(caller)
        await restart_nodes(environment, killed)
        victim, place = (
            caller if caller in armed.nodes else callee,
            _name_place(environment, caller, callee, request),
        )
        # A table of 0.3.0 knows the call by its turn or size, and must not count that place as missed.
        places = (
            {place} if "*" in armed.place.request else {place, place._replace(request=armed.place.request)}
        )
        note_places(environment.cluster.get_log_path(victim), hit=[f"request:{one}" for one in places])
        hit = RequestPlace(request, caller, callee)
        outcome = {
            **hit._asdict(),
            "after": max(0.0, call["sent"]),
            "killed": bool(killed),
            "description": ACTIONS[armed.action].format(hit),
        }
        return {"nodes": killed, "fired": {victim: outcome}, "missed": []}


def _name_place(environment: Environment, caller: str, callee: str, request: str) -> RequestPlace:
    """Return the place of a request, which is the same for all replicas of a service."""
    services = {node: name for name, nodes in environment.options.roles.services.items() for node in nodes}
    return RequestPlace(request, services.get(caller, caller), services.get(callee, callee))


def _is_within(environment: Environment, place: RequestPlace, pattern: RequestPlace) -> bool:
    links, wanted = (_list_links(environment, one, "", environment.cluster.nodes) for one in (place, pattern))
    return fnmatchcase(place.request, pattern.request) and not {*links}.isdisjoint(wanted)


def _list_links(
    environment: Environment, place: RequestPlace, action: str, victims: Sequence[str]
) -> list[Link]:
    """Return the place's links that have a victim at one end. Only a victim is killed.

    Only a victim answers with errors, unless the place names the callee.
    """
    hits_callers = action != ERROR or bool(place.callee)

    def list_ends(name: str) -> list[str]:
        named = environment.options.list_replicas(name)
        return [one for one in (*environment.cluster.nodes, CLIENT) if not name or one in named]

    return [
        (caller, callee)
        for caller in list_ends(place.caller)
        for callee in list_ends(place.callee)
        if caller != callee
        and ((caller in victims and hits_callers) or (callee in victims and action != KILL_CALLER))
    ]


def list_request_ends(nodes: Sequence[str], roles: Roles) -> list[str]:
    """Return what a place may name: the services and the nodes that get faults, and last the clients."""
    services = [name for name, replicas in roles.services.items() if {*replicas} & {*nodes}]
    return [*dict.fromkeys([*services, *nodes]), CLIENT]


def _move_to_client(place: RequestPlace) -> RequestPlace:
    if place.caller not in ("", CLIENT):
        raise UnknownTarget(f"the target {CLIENT} is the caller; remove it, or `from {place.caller}`")
    return place._replace(caller=CLIENT)


def build_request_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for faults on single requests.

    Each of `options.words` is an action, an error, a victim, or `client` as the caller. Raises UnknownTarget
    for any other word.
    """
    roles = targets.filter_targets_by_cluster_size(options.node_count, *targets.PROCESS_TARGETS)
    *names, _ = list_request_ends(options.nodes, options.roles)
    words = [word for item in options.words for word in item.split(":")]
    is_on_client = CLIENT in words and is_client_own_name(options)
    words = [word for word in words if not (is_on_client and word == CLIENT)]
    errors = [word for word in words if word.upper() in ERRORS and word not in names]
    words = [word for word in words if word not in errors]
    if errors and ERROR not in words:
        raise UnknownTarget(f"{errors[0]} needs the variant {ERROR}, as in request:{ERROR}:{errors[0]}")
    for word in words:
        if word not in (*ALL_ACTIONS, *roles, *names):
            variants = map(str.lower, ERRORS) if ERROR in words else ALL_ACTIONS
            known = [*variants, *list_suggested_targets(roles, options)]
            raise UnknownTarget(f"no target {word!r}; there are {', '.join(known)}")
    places = [RequestPlace.parse(text) for text in options.place.split("|") if text]
    if not all(place.request for place in places):
        raise UnknownTarget("each `at` needs a request's name, or * for any")
    if is_on_client:
        places = [*map(_move_to_client, places or [RequestPlace("*")])]
    has_client_caller = any(place.caller == CLIENT for place in places)
    if KILL_CALLER in words and has_client_caller:
        raise UnknownTarget(f"a {CLIENT} cannot be killed; use reset")
    for end in (end for place in places for end in (place.caller, place.callee)):
        if names and end not in ("", CLIENT, *names):
            raise UnknownTarget(
                f"{end!r} is no node or service that gets faults; there are {', '.join(names)}, {CLIENT}"
            )
    victims = [
        node for one in words if one not in ALL_ACTIONS for node in options.roles.services.get(one, [one])
    ]
    offered = TargetList(
        REQUEST.name,
        options.with_words(*victims or ["all"]).select(roles),
        needs_election=False,
        is_frequent=ERROR not in words,
    )
    actions = [word for word in words if word in ALL_ACTIONS] or random.sample([*ACTIONS], len(ACTIONS))
    may_kill = Survival(options.roles.survives).list_survivors(
        [node for node in victims if node in options.nodes] or options.nodes,
        REQUEST.name,
        {"action": KILL_CALLER},
    )
    if is_on_client or (options.nodes and not may_kill and KILL_CALLER not in words):
        actions = [action for action in actions if action != KILL_CALLER]
    needs = {REQUEST_FAULTS}
    # In a world without the clients' own links, `from client` still hits client libraries and programs.
    if is_on_client or (
        has_client_caller and is_client_own_name(options) and CLIENT_LINKS in options.capabilities
    ):
        needs.add(CLIENT_LINKS)
    nemesis = RequestNemesis(actions, places, [*map(str.upper, errors)])
    return build_offer(
        offered,
        capabilities=frozenset(needs),
        nemesis=nemesis,
        fit_to_faults=nemesis.fit_to_faults,
        colour="#c51b7d",
    )
