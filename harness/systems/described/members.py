"""The part of a system file's adapter that replaces members.

A change may take effect although its action fails or times out. So `members` decides whether it is done, and
only the answers of a majority count: a node that is cut off may list the members of long ago.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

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
_CHANGE_SECONDS = 40.0
"""How long a replacement may wait for other faults to end, besides the file's `recovery`."""


class WithMembership(WithServices):
    """The methods of `Reconfigurable`."""

    can_transfer_leadership = False

    def __init__(self, description: Description) -> None:
        super().__init__(description)
        assert description.membership is not None
        self._membership = description.membership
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
        context, contact = self.get_context(cluster, options), self.find_contact(cluster, options, node)
        values = {**context.list_values(node), **context.saved, "first": cluster.address(contact), **saved}
        arguments = fill_words(membership.arguments, values)
        await self.rejoin(cluster, options, node, saved, arguments=arguments)
        if membership.starts_first:
            await self._change(cluster, options, node, membership.join, is_member=True)
        self._joined_at = cluster, asyncio.get_running_loop().time()
        return None

    async def _change(
        self, cluster: Cluster, options: Options, node: str, actions: Sequence[Action], *, is_member: bool
    ) -> dict[str, object]:
        """Perform the actions on each other node in turn, until a majority agrees about the node.

        Return what they have saved. Raises Indeterminate.
        """
        others = [one for one in options.nodes if one != node]
        given: dict[str, object] = {"member": node, "member_address": cluster.address(node)}
        saved: dict[str, object] = {}
        seconds, why = _CHANGE_SECONDS + self.description.recovery_seconds, "too few members answer"
        was_tried = False
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                for turn in itertools.count():
                    listed = await self._fetch_members(cluster, options, others)
                    behind = [one for one, members in listed.items() if (node in members) != is_member]
                    if 2 * (len(listed) - len(behind)) > len(options.nodes):
                        if not (is_member or was_tried):
                            await self._remove_unlisted(cluster, options, actions, [*listed], given)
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
    ) -> None:
        """Remove a node that `members` has dropped by itself, as a list of caught-up members does.

        The removal may also keep failing, if the system has really forgotten the node.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(_ATTEMPT_SECONDS):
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
