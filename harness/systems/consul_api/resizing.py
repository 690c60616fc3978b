"""The steps with which a Consul or proconsul cluster grows and shrinks. Each raises unless it is done.

A new server joins by gossip, and autopilot makes it a voter. A running server is removed by leaving, because
the leader adds every live server again.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

import msgspec

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.consul_api.features import RECOVERY_TOKEN
from splitbrain.harness.systems.consul_api.http import call_agent
from splitbrain.harness.worlds import Cluster

_UNUSED_KEY = "/v1/kv/ready"
_CONFIGURATION = "/v1/operator/raft/configuration"
_REQUEST_SECONDS = 1.0


async def confirm_voter(cluster: Cluster, options: Options, node: str) -> None:
    """Confirm that the node runs, and has a vote in a committed configuration."""
    await _confirm_vote(cluster, options, node, via=node, expected=True)


async def remove_server(cluster: Cluster, options: Options, node: str, name: str) -> None:
    """Let the server leave, and confirm that no committed configuration has it. Gossip calls it `name`."""
    if cluster.is_process_running(node):
        # Without a leader, it would exit and keep its vote.
        await _fetch_votes(cluster, options, node)
        await call_agent(cluster, options, node, "PUT", "/v1/agent/leave", token=RECOVERY_TOKEN)
        raise Refused(f"{node} is still leaving")
    for other in filter(cluster.is_process_running, options.nodes):
        with suppress(Refused, Indeterminate, OSError):
            if cluster.address(node) in await _fetch_votes(cluster, options, other):
                path = f"/v1/agent/force-leave/{name}"
                await call_agent(cluster, options, other, "PUT", path, timeout=_REQUEST_SECONDS)
                break
            return await _confirm_vote(cluster, options, node, via=other, expected=None)
    raise Refused(f"no leader has confirmed a configuration without {node}")


async def _confirm_vote(
    cluster: Cluster, options: Options, node: str, *, via: str, expected: bool | None
) -> None:
    """Confirm whether the node votes. None stands for a node that the configuration lacks."""

    async def compare() -> None:
        if (await _fetch_votes(cluster, options, via)).get(cluster.address(node)) != expected:
            raise Refused(f"{node} is not a voter yet" if expected else f"{node} is still a peer")

    await compare()
    # The leader shows its latest configuration. A later write proves that this one is committed.
    await call_agent(cluster, options, via, "DELETE", _UNUSED_KEY, timeout=_REQUEST_SECONDS)
    await compare()


async def _fetch_votes(cluster: Cluster, options: Options, via: str) -> Mapping[str, bool]:
    """Return whether each peer votes, by its address, as the leader has it."""
    answer = await call_agent(cluster, options, via, "GET", _CONFIGURATION, timeout=_REQUEST_SECONDS)
    peers = msgspec.json.decode(answer.body)["Servers"]
    return {peer["Address"].rpartition(":")[0]: peer["Voter"] for peer in peers}
