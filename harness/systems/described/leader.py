"""The part of a system file's adapter that finds the leader."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

from splitbrain.harness.support.waiting import require
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.described.actions import Action, Command
from splitbrain.harness.systems.described.base import DescribedPart
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.performer import list_hosts
from splitbrain.harness.systems.described.responses import MISSING
from splitbrain.harness.systems.described.templates import format_value
from splitbrain.harness.systems.support.queries import use_client
from splitbrain.harness.systems.system import LEADER_SECONDS
from splitbrain.harness.worlds import Cluster, SetupError

_STRAGGLER_SECONDS = 0.5
"""How long the other nodes may take after the first answer. A paused node would delay each fault."""
_LOOKUP_SECONDS = LEADER_SECONDS - 0.2
_COMMAND_POLL_SECONDS = 1.5
"""Each lookup starts a process on every node, which must not become the run's main load."""


def list_named_nodes(cluster: Cluster, text: str) -> list[str]:
    """Return the nodes whose name or address is a word of the text, or the start of a domain name in it."""
    words = {word.rstrip(".") for word in re.findall(r"[\w.-]+", text)}
    exact = [node for node in cluster.nodes if {node, cluster.address(node)} & words]
    return exact or [node for node in cluster.nodes if any(word.startswith(f"{node}.") for word in words)]


class WithLeader(DescribedPart):
    def __init__(self, description: Description) -> None:
        super().__init__(description)
        self._lookup: Sequence[Action] = description.leader or ()
        if any(isinstance(one, Command) for one in self._lookup):
            self.leader_poll_seconds = _COMMAND_POLL_SECONDS

    async def fetch_leader_node(self, cluster: Cluster, options: Options) -> str | None:
        """Return the leader that most nodes name, or None if there is a tie."""
        hosts, votes = self._list_asked_hosts(cluster, options), Counter[str]()
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _LOOKUP_SECONDS
        pending = {asyncio.create_task(self._ask(cluster, options, host)) for host in hosts}
        tasks = [*pending]
        try:
            while pending and loop.time() < deadline and 2 * max(votes.values(), default=0) <= len(hosts):
                done, pending = await asyncio.wait(
                    pending, timeout=deadline - loop.time(), return_when=asyncio.FIRST_COMPLETED
                )
                for task in done:
                    with suppress(Refused, Indeterminate, OSError):
                        named, _ = task.result()
                        votes.update(named if len(named) == 1 else ())
                        deadline = min(deadline, loop.time() + _STRAGGLER_SECONDS)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        most = votes.most_common(2)
        return most[0][0] if most and (len(most) == 1 or most[0][1] > most[1][1]) else None

    async def await_leader(self, cluster: Cluster, options: Options) -> None:
        """Wait until the file's `[leader]` names a node. Raises SetupError."""
        with suppress(TimeoutError):
            seconds = self.description.recovery_seconds
            return await require(lambda: self.fetch_leader_node(cluster, options), seconds, 0.1)
        last, host = self._lookup[-1], self._list_asked_hosts(cluster, options)[0]
        try:
            async with asyncio.timeout(_LOOKUP_SECONDS):
                named, text = await self._ask(cluster, options, host)
            seen = f"{host} answers {last.credentials.hide(text)[:200]}"
            seen += f", which names {len(named)} nodes" * (len(named) > 1)
        except (Refused, Indeterminate, OSError) as error:
            seen = str(error) or f"{host} does not answer within {_LOOKUP_SECONDS:g} s"
        raise SetupError(
            f"{last.place} finds no leader; `value` must be a node's name or address, or match "
            f"`equals` on one node ({seen})"
        )

    def _list_asked_hosts(self, cluster: Cluster, options: Options) -> Sequence[str]:
        service = self._lookup[-1].service
        return (service and list_hosts(cluster, service)) or options.nodes

    async def _ask(self, cluster: Cluster, options: Options, host: str) -> tuple[list[str], str]:
        """Return the nodes that the host's answer names, and that answer."""
        if not cluster.is_process_running(host):  # a command might still find its old state on the disk
            raise Refused(f"{host} is not running")
        async with use_client(self.open_performer(cluster, options)) as performer:
            reply = await performer.run_in_turn(
                self._lookup, {}, lambda action, known: performer.send(action, host, known)
            )
        if reply.meaning != "ok":
            raise reply.refuse()
        value = None if (found := reply.extract_value()) is MISSING else found
        text, expected = format_value(value), reply.action.equals
        if expected is None and value is not True:
            return list_named_nodes(cluster, text), text
        claims = expected is None or reply.is_expected(value)
        return [host] * (claims and host in cluster.nodes), text
