"""The part of a system file's adapter that adds, removes and replaces members.

A change may take effect although its action fails or times out. So `members` decides whether it is done, and
only the answers of a majority count: a node that is cut off may list the members of long ago.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.actions import Action
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.leader import list_named_nodes
from splitbrain.harness.systems.described.services import WithServices
from splitbrain.harness.systems.described.setup import repeat_until_done
from splitbrain.harness.systems.described.templates import fill_words, format_value
from splitbrain.harness.systems.support.queries import query_nodes, use_client
from splitbrain.harness.worlds import Cluster

_ATTEMPT_SECONDS = 10.0
_LIST_SECONDS = 3.0
_RETRY_SECONDS = 0.5
_MISTAKE_SECONDS = 5.0
_HAND_OVER_SECONDS = 5.0
_CHANGE_SECONDS = 40.0
"""How long a replacement may wait for other faults to end, besides the file's `recovery`."""


def _name(cluster: Cluster, node: str) -> dict[str, object]:
    """Return the placeholders with which an action names a member."""
    return {"member": node, "member_address": cluster.address(node)}


class WithMembership(WithServices):
    """The methods of `Reconfigurable` and `Resizable`."""

    def __init__(self, description: Description) -> None:
        super().__init__(description)
        assert description.membership is not None
        self._membership = description.membership
        self.can_transfer_leadership = bool(self._membership.hand_over)
        self._joined_at: tuple[Cluster, float] | None = None

    async def await_members(self, cluster: Cluster, options: Options, timeout: float) -> None:
        """Wait until each node lists all members, so that a mistake shows before a run. Raises SetupError."""
        last = self._membership.members[-1]

        async def attempt(node: str) -> None:
            text = await self._fetch_listing(cluster, options, node)
            if absent := sorted({*options.nodes} - {*list_named_nodes(cluster, text)}):
                shown = last.credentials.hide(text)[:200]
                raise Indeterminate(f"{node} lists neither the name nor the address of {absent[0]}: {shown}")

        for node in options.nodes:
            await repeat_until_done(last.place, partial(attempt, node), timeout, _MISTAKE_SECONDS)

    async def are_all_servers_members(self, cluster: Cluster, options: Options) -> bool:
        # A member is listed before it has the data, and the file has no word for that.
        if self._joined_at is not None and self._joined_at[0] is cluster:
            since = asyncio.get_running_loop().time() - self._joined_at[1]
            if since < self.description.failover_seconds:
                return False
        listed = await self._fetch_members(cluster, options, options.nodes)
        return all({*listed.get(node, ())} >= {*options.nodes} for node in options.nodes)

    async def try_leadership_transfer(self, cluster: Cluster, options: Options, node: str) -> bool:
        leader = await self.fetch_leader_node(cluster, options)
        if leader is None or not self._membership.hand_over:
            return False
        if leader != node:
            await self._perform(cluster, options, self._membership.hand_over, leader, _name(cluster, node))
        async for _ in Polls(_HAND_OVER_SECONDS, _RETRY_SECONDS):
            if await self.fetch_leader_node(cluster, options) == node:
                return True
        return False

    async def remove_and_wipe_node(self, cluster: Cluster, options: Options, node: str) -> None:
        membership = self._membership
        await self._change(cluster, options, node, membership.remove, is_member=False)
        await cluster.wipe(node)
        saved: dict[str, object] = {}
        if membership.join and not membership.starts_first:
            saved = await self._change(cluster, options, node, membership.join, is_member=True)
            if any(name not in saved for action in membership.join for name in action.save):
                return await self.remove_and_wipe_node(cluster, options, node)  # the response was lost
        arguments = self._fill_arguments(cluster, options, node, saved)
        await self.rejoin(cluster, options, node, saved, arguments=arguments)
        if membership.starts_first:
            await self._change(cluster, options, node, membership.join, is_member=True)
        self._joined_at = cluster, asyncio.get_running_loop().time()
        return None

    async def announce_node(self, cluster: Cluster, options: Options, node: str) -> None:
        membership, launcher = self._membership, self._get_launcher(cluster, options)
        change = partial(self._change, cluster, options, node, seconds=_ATTEMPT_SECONDS)
        launcher.follow_members(options)
        await cluster.wipe(node)
        saved: dict[str, object] = {}
        if membership.join and not membership.starts_first:
            saved = await change(membership.join, is_member=True)
            if any(name not in saved for action in membership.join for name in action.save):
                await change(membership.remove, is_member=False)
                raise Indeterminate(f"{membership.join[0].place}: its response was lost")
        launcher.replicas[node].reset(saved, self._fill_arguments(cluster, options, node, saved))

    async def admit_node(self, cluster: Cluster, options: Options, node: str) -> None:
        membership = self._membership
        if membership.starts_first:
            await self._change(
                cluster, options, node, membership.join, is_member=True, seconds=_ATTEMPT_SECONDS
            )
        listed = await self._fetch_members(cluster, options, options.nodes)
        agreeing = [one for one, members in listed.items() if {*members} >= {*options.nodes}]
        if node not in agreeing or 2 * len(agreeing) <= len(options.nodes):
            raise Refused(f"{membership.members[-1].place} does not list {node} on itself and a majority")
        self._joined_at = cluster, asyncio.get_running_loop().time()

    async def remove_node(self, cluster: Cluster, options: Options, node: str) -> None:
        actions = self._membership.remove
        await self._change(cluster, options, node, actions, is_member=False, seconds=_ATTEMPT_SECONDS)
        others = tuple(one for one in options.nodes if one != node)
        self._get_launcher(cluster, options).follow_members(replace(options, nodes=others))

    def _fill_arguments(
        self, cluster: Cluster, options: Options, node: str, saved: Mapping[str, object]
    ) -> Sequence[str]:
        """Return what the command of a new member has in addition. `saved` comes from `join`."""
        context, contact = self.get_context(cluster, options), self.find_contact(cluster, options, node)
        values = {**context.list_values(node), **context.saved, "first": cluster.address(contact), **saved}
        return fill_words(self._membership.arguments, values)

    async def _change(
        self,
        cluster: Cluster,
        options: Options,
        node: str,
        actions: Sequence[Action],
        *,
        is_member: bool,
        seconds: float | None = None,
    ) -> dict[str, object]:
        """Perform the actions on each other node in turn, until a majority agrees about the node.

        Return what they have saved. Raises Indeterminate.
        """
        others = [one for one in options.nodes if one != node]
        given = _name(cluster, node)
        needed = min(len(options.nodes) // 2 + 1, len(others))
        saved: dict[str, object] = {}
        seconds = seconds or _CHANGE_SECONDS + self.description.recovery_seconds
        why = "too few members answer"
        was_tried = False
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                for turn in itertools.count():
                    listed = await self._fetch_members(cluster, options, others)
                    behind = [one for one, members in listed.items() if (node in members) != is_member]
                    if len(listed) - len(behind) >= needed:
                        if not (is_member or was_tried):
                            limit = min(_ATTEMPT_SECONDS, seconds / 4)
                            await self._remove_unlisted(cluster, options, actions, [*listed], given, limit)
                        return saved
                    # The change of one member reaches the others by itself, but not at once.
                    if behind and (len(behind) == len(listed) or turn % 4 == 3):
                        values, was_tried = dict(given), True
                        try:
                            await self._perform(cluster, options, actions, behind[turn % len(behind)], values)
                            saved = {name: one for name, one in values.items() if name not in given}
                            why = f"it succeeded, but `members` {'lacks' if is_member else 'has'} {node}"
                        except (Refused, Indeterminate, OSError) as error:
                            why = str(error).removeprefix(actions[0].place).lstrip(": ") or "no response"
                    await asyncio.sleep(_RETRY_SECONDS)
        raise Indeterminate(f"{actions[0].place} had no effect in {seconds:g} s: {why}")

    async def _remove_unlisted(
        self,
        cluster: Cluster,
        options: Options,
        actions: Sequence[Action],
        nodes: Sequence[str],
        given: dict[str, object],
        seconds: float,
    ) -> None:
        """Remove a node that `members` has dropped by itself, as a list of caught-up members does.

        The removal may also keep failing, if the system has really forgotten the node.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                for other in itertools.cycle(nodes):
                    with suppress(Refused, Indeterminate, OSError):
                        return await self._perform(cluster, options, actions, other, dict(given))
                    await asyncio.sleep(_RETRY_SECONDS)
        return None

    async def _perform(
        self,
        cluster: Cluster,
        options: Options,
        actions: Sequence[Action],
        node: str,
        values: dict[str, object],
    ) -> None:
        """Perform the actions. `values` gains what they save."""
        async with use_client(self.open_performer(cluster, options), _ATTEMPT_SECONDS) as performer:
            await performer.run_in_turn(actions, values, lambda one, known: performer.send(one, node, known))

    async def _fetch_members(
        self, cluster: Cluster, options: Options, nodes: Sequence[str]
    ) -> dict[str, list[str]]:
        """Return the members that each of the nodes lists. An answer without the node itself is no list."""
        running = filter(cluster.is_process_running, nodes)
        texts = await query_nodes(running, partial(self._fetch_listing, cluster, options), OSError)
        listed = {node: list_named_nodes(cluster, text) for node, text in texts.items()}
        return {node: members for node, members in listed.items() if node in members}

    async def _fetch_listing(self, cluster: Cluster, options: Options, node: str) -> str:
        actions = self._membership.members
        return format_value(
            await self.perform_actions(cluster, options, actions, node, timeout=_LIST_SECONDS)
        )
