"""`membership`: adds, removes, replaces, restarts and renames nodes while the system serves.

    replace     a node loses its disk, and joins as a new member
    restart     nodes are stopped gracefully and restarted, one after the other
    hand-over   leadership is transferred to another server
    rename      a node restarts under another name
    move        two servers exchange their disks, and thereby their addresses
    clone       a server loses its disk and uses another server's identity until it is replaced. This needs a
                run without other faults: if the original could be dead, a clone would look like a move

These are made only if they are named, or by `swarm`:

    replace-minority   the largest minority of the servers loses its disks at once
    restart-minority   such a minority is stopped gracefully at once, and stays away for some seconds
    leave              the leader is stopped gracefully, and is given leadership back while it leaves

`add` and `remove` are made only if they are named. They are in `nemesis.resizing`.

While the last replaced server is not yet a full member, a replacement becomes a restart, because no system
has to survive a second loss of disks by then. The adapter implements the changes
(`harness.systems.Reconfigurable`, and `Renamable` from `rename` on).
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, contextmanager
from dataclasses import replace
from random import Random
from typing import Any

from splitbrain.harness.faults.kinds.operators import ONLY_RESTARTED, RESIZES
from splitbrain.harness.faults.kinds.record import SUBSTITUTE
from splitbrain.harness.generator import Operation
from splitbrain.harness.systems import Reconfigurable
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError
from splitbrain.nemesis import effects, resizing, targets
from splitbrain.nemesis.factory import build_offer
from splitbrain.nemesis.offers import NemesisOptions, Offer, TargetList, UnknownTarget, select_targets

CHANGES = ("replace", "restart", "hand-over", "rename", "move", "clone")
ONLY_BY_NAME = {"replace-minority": "minority", "restart-minority": "minority", "leave": "leader"}
"""The target of each change that is made only on request."""
OF_SERVERS = frozenset({"hand-over", "move", "clone", "leave"})
"""The changes that never apply to a client agent."""
OF_SEVERAL = frozenset({"restart", "replace-minority", "restart-minority"})
"""The changes that apply to every node of their target."""
OF_TWO = frozenset({"move", "clone"})
LOSES_A_DISK = frozenset({"replace", "clone", "replace-minority"})
NO_HAND_OVER = "no hand-over"
"""Among a run's capabilities, says that the adapter cannot transfer leadership. It names the lack, because
the capabilities that earlier releases stored say nothing about hand-overs."""

ABSENCE_SECONDS = 6.0
"""How long a stopped minority stays away. The others have declared it dead and reacted by then."""
SETTLE_SECONDS = 1.5
"""How long a cluster must have been complete to lose several disks: its last change may be uncommitted."""
_HAND_BACK_TRIES, _HAND_BACK_SECONDS = 5, 0.03


class MembershipNemesis:
    """The nemesis for membership changes. The value of `start-membership` is [target, change].

    `start-membership` performs the whole change. `stop-membership` only cleans up: it replaces a node that
    was cloned from another, and finishes a change that failed half-way.
    """

    fs = frozenset({"start-membership", "stop-membership"})

    def __init__(self, named: Collection[str] = (), first_size: int = 0) -> None:
        self._resizer = resizing.Resizer(first_size, alternates=RESIZES.issubset(named))
        self._named = named
        """The changes that the user has asked for by name. A restart in their place does not count."""
        self._lost: list[str] = []
        """The nodes that have lost their disks and are not yet replaced."""
        self._stopped: list[str] = []
        """The nodes that are stopped for a change."""

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        async with AsyncExitStack() as reservations:
            return await self._start_or_stop_fault(environment, operation, reservations)

    async def _start_or_stop_fault(
        self, environment: Environment, operation: Operation, reservations: AsyncExitStack
    ) -> Any:
        if operation.f == "stop-membership":
            unfinished = [*self._lost, *self._stopped]
            await reservations.enter_async_context(effects.reserve_nodes(environment, unfinished))
            for node in list(self._lost):
                await environment.cluster.kill(node)
                await self._replace_node(environment, node)
            for node in list(self._stopped):  # a change failed half-way
                await self._start_node(environment, node)
            return await resizing.finish_changes(environment)
        given, system = operation.value, environment.system
        target, change = (given, given["change"]) if isinstance(given, Mapping) else given
        if change in RESIZES:
            return await self._resizer.start(environment, operation, change)
        target_name = targets.get_target_name(target) if isinstance(given, Mapping) else f"{change} {target}"
        loop = asyncio.get_running_loop()
        begun = loop.time()
        nodes, note = await targets.choose_nodes(environment, target)
        waited = round(loop.time() - begun, 9)
        if isinstance(given, Mapping):  # in a move or a clone, the order says which node is which
            nodes.sort(key=list(given["nodes"]).index)
        if not isinstance(given, Mapping) or given["nodes"]:  # a change that hit no node is repeated as such
            nodes = self._choose_nodes(environment, nodes, change)
        await reservations.enter_async_context(effects.reserve_nodes(environment, nodes))
        environment.plans.append((loop.time(), operation.f, {"change": change, "nodes": nodes}))
        done, wiped = change, nodes if change in OF_SEVERAL else nodes[:1]
        why = (
            await self._explain_unsafe_disk_loss(environment, wiped)
            if change in LOSES_A_DISK and nodes
            else ""
        )
        if change in OF_TWO and len(nodes) == 1:
            why = why or "no other server was running"
        if change == "hand-over" and not can_transfer_leadership(system):
            why = "the system cannot hand its leadership over"
        if why:
            done, note = "restart", {"note": f"{why}: {ONLY_RESTARTED}"}
            note |= {SUBSTITUTE: done} if change in self._named else {}
        if done != "hand-over" or len(nodes) != 1:
            await self._apply_membership_change(environment, system, done, nodes)
        elif failure := await _hand_over(environment, system, nodes[0]):
            note = {"note": failure, "done": []}
        return {"target": target_name, "change": change, "nodes": nodes, "waited": waited, **note}

    def _choose_nodes(self, environment: Environment, nodes: list[str], change: str) -> list[str]:
        """Choose the nodes that a membership change applies to, preferably from `nodes`.

        A change in `OF_SEVERAL` applies to all of `nodes`. A move or a clone applies to two nodes, and any
        other change to one.
        """
        if change in OF_SEVERAL:
            return nodes
        cluster = environment.cluster
        if change not in OF_SERVERS:
            return (nodes or [*filter(cluster.is_process_running, targets.list_candidates(environment))])[:1]
        home = (
            environment.options.restrict_to_datacenter_of(nodes[0])
            if nodes
            else targets.choose_datacenter(environment)
        )
        servers = [
            node for node in home.nodes[: home.servers] if node in nodes or node not in environment.spared
        ]
        running = [*filter(cluster.is_process_running, servers)]
        nodes = [node for node in nodes if node in running] or running
        if change not in OF_TWO:
            return nodes[:1]
        others = nodes[1:2] or [node for node in running if node not in nodes]
        return nodes[:1] + environment.random.sample(others, min(1, len(others)))

    async def _apply_membership_change(
        self, environment: Environment, system: Any, change: str, nodes: Sequence[str]
    ) -> None:
        """Apply the membership change named `change`, such as "replace", to the nodes. Raises if it fails."""
        cluster = environment.cluster
        match change, nodes:
            case "replace" | "replace-minority", _:
                for node in nodes:
                    await cluster.kill(node)
                    self._lost.append(node)
                for node in nodes:
                    await self._replace_node(environment, node)
            case "restart-minority", [_, *_]:
                await asyncio.gather(*(self._stop_node(environment, node) for node in nodes))
                await asyncio.sleep(ABSENCE_SECONDS)
                for node in nodes:
                    await self._start_node(environment, node)
            case "leave", [node]:
                await asyncio.gather(self._stop_node(environment, node), self._hand_back(environment, node))
                await self._start_node(environment, node)
            case "rename", [node]:
                await self._stop_node(environment, node)
                system.assign_generated_name(node)
                await self._start_node(environment, node)
            case "move", [node, other]:
                self._stopped += [node, other]
                await asyncio.gather(cluster.kill(node), cluster.kill(other))
                await cluster.swap_disks_of_nodes(node, other)
                system.record_disk_swap(node, other)
                await self._start_node(environment, node)
                await self._start_node(environment, other)
            case "clone", [node, other]:
                await cluster.kill(node)
                self._lost.append(node)
                with _convert_errors_to_injection_error(f"{node} cannot be made a clone of {other}"):
                    await system.impersonate(cluster, environment.options, node, other)
                await environment.start(node)
            case _:
                for node in nodes:
                    await self._stop_node(environment, node)
                    await self._start_node(environment, node)

    async def _hand_back(self, environment: Environment, node: str) -> None:
        """Try to make the leaving `node` the leader again, so that it has to commit its own removal."""
        for _ in range(_HAND_BACK_TRIES):
            await asyncio.sleep(_HAND_BACK_SECONDS)
            if not environment.cluster.is_process_running(node):
                return
            if await _hand_over(environment, environment.system, node) is None:
                return

    async def _stop_node(self, environment: Environment, node: str) -> None:
        self._stopped.append(node)
        await environment.cluster.resume(node)  # a paused process does not handle the signal to stop
        await environment.cluster.stop(node)

    async def _start_node(self, environment: Environment, node: str) -> None:
        if not environment.cluster.is_process_running(node):
            await environment.start(node)
        self._stopped.remove(node)

    async def _replace_node(self, environment: Environment, node: str) -> None:
        """Remove the stopped node from the cluster, wipe its data, and start it as a new member."""
        system: Any = environment.system
        with _convert_errors_to_injection_error(f"{node} cannot be replaced"):
            await system.remove_and_wipe_node(environment.cluster, environment.options, node)
        await environment.start(node)
        self._lost.remove(node)

    async def _explain_unsafe_disk_loss(self, environment: Environment, nodes: Sequence[str]) -> str:
        """Return why the cluster could not survive the loss of these nodes' disks, or "" if it could."""
        home, system = environment.options.restrict_to_datacenter_of(nodes[0]), environment.system
        servers = home.nodes[: home.servers]
        if nodes[0] not in servers:
            return ""
        if len(servers) <= 2 * len(nodes):
            return "too few servers to lose a disk"
        if environment.roster.list_undecided():
            return "a node is being added or removed"
        assert isinstance(system, Reconfigurable)
        try:
            whole = await system.are_all_servers_members(environment.cluster, home)
            if whole and len(nodes) > 1:
                await asyncio.sleep(SETTLE_SECONDS)
                whole = await system.are_all_servers_members(environment.cluster, home)
        except (Refused, Indeterminate, OSError):
            whole = False
        return "" if whole else "not every server is a full member"


@contextmanager
def _convert_errors_to_injection_error(what: str) -> Iterator[None]:
    """Turn an error of the adapter into an InjectionError whose message begins with `what`."""
    try:
        yield
    except (Refused, Indeterminate, OSError) as error:
        raise InjectionError(f"{what}: {str(error) or 'no answer in time'}") from error


async def _hand_over(environment: Environment, system: Any, node: str) -> str | None:
    """Try to make a node the leader. Return None on success, and otherwise what went wrong."""
    failure = f"{node} was not made the leader"
    options = environment.options.restrict_to_datacenter_of(node)
    try:
        return None if await system.try_leadership_transfer(environment.cluster, options, node) else failure
    except (Refused, Indeterminate, OSError) as error:  # there may be no leader
        return f"{failure} ({str(error) or type(error).__name__})"


def can_transfer_leadership(system: object) -> bool:
    return isinstance(system, Reconfigurable) and bool(getattr(system, "can_transfer_leadership", True))


def list_membership_limits(system: object) -> set[str]:
    """Return the capabilities that rule out some of the changes of a `Reconfigurable` adapter."""
    is_limited = isinstance(system, Reconfigurable) and not can_transfer_leadership(system)
    return {NO_HAND_OVER} if is_limited else set()


def _select_other_changes(
    changes: Sequence[Any], words: Sequence[str], nodes: Sequence[str]
) -> Sequence[Any]:
    """Return the changes that are named beside `add` or `remove`."""
    try:
        return select_targets(changes, words) if words else ()
    except UnknownTarget as error:
        raise UnknownTarget(f"{error}, and the members and spare nodes {', '.join(nodes)}") from None


def build_membership_offer(options: NemesisOptions, random: Random) -> Offer:
    """Return the nemesis and targets for membership changes."""
    nodes, capabilities = options.node_count, options.capabilities
    specifications = [["one", "replace"], ["leader", "replace"], ["all", "restart"]]
    if NO_HAND_OVER not in capabilities:
        specifications.append(["one", "hand-over"])
    elif "hand-over" in options.words:
        raise UnknownTarget(
            "the system cannot hand its leadership over; leave `hand-over` out, or add `hand_over` to a "
            "system file's [membership]"
        )
    if "identity" in capabilities:
        specifications += [["one", "rename"], ["one", "move"]]
        specifications += [[target, one] for one, target in ONLY_BY_NAME.items() if one in options.words]
        if options.is_alone:
            specifications.append(["leader", "clone"])
    if nodes < 3:
        specifications = [one for one in specifications if one[1] not in LOSES_A_DISK | OF_TWO]
    named, always = options.words, ["leader", "replace"]
    if resizes := resizing.list_specifications(named, options.nodes):
        # A target that is named beside these changes is theirs, and selects no other change.
        others = [word for word in named if word not in RESIZES and not any(word in one for one in resizes)]
        specifications = [*resizes, *_select_other_changes(specifications, others, options.nodes)]
        options = replace(options, words=(), narrows=False)
        always = resizes[0]
    reorder = resizing.alternate if RESIZES.issubset(named) else None
    try:
        offered = TargetList("membership", options.select(specifications), always, reorder=reorder)
    except UnknownTarget as error:
        raise UnknownTarget(f"{error}, {', '.join(sorted(RESIZES))}") from None
    several = [one for one in specifications if one[0] == "minority"]
    if several and not options.is_alone:
        # Once other faults have begun, the cluster is seldom complete enough to spare a minority. An even
        # cluster gets the absence, because removing its dead servers would shrink its quorum.
        offered = replace(offered, opening=several[0 if nodes % 2 else -1])
    return build_offer(
        offered,
        capabilities=frozenset({"membership"}),
        nemesis=MembershipNemesis(named, nodes),
        colour="#17becf",
    )
