"""Serf alone: agents that know by gossip who of them lives. Needs Debian's serf (0.9.4) or a newer one.

Its parameters are memberlist's, of the profile "local" (memberlist, config.go; serf, agent/config.go).
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping

from splitbrain.harness.systems import MembershipBounds, Options, Promise, System
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.known import Known, lacking
from splitbrain.harness.worlds import Cluster

PROBE_INTERVAL = 1.0
AWARENESS_MAX = 8
"""So many times longer an agent takes for each probe that has reason to doubt itself."""
SUSPICION_MULT = 3
SUSPICION_MAX_TIMEOUT_MULT = 6
PUSH_PULL_INTERVAL = 15.0
TCP_TIMEOUT = 1.0
RECONNECT_INTERVAL = 5.0
"""By default half a minute."""
SLACK = 1.0
"""For messages on their way, and to ask."""

KNOWN = (
    Known(
        "All agents detect a killed agent and see it return; the report has the detection times",
        "--workload=gossip --nemesis=kill:one --nodes=3 --rate=10 --time-limit=30",
        "valid",
        "https://www.serf.io/docs/internals/gossip.html",
    ),
    Known(
        "Views agree after 20% packet loss; the report counts false positives (members seen as failed)",
        "--workload=gossip --nemesis=network:loss --nodes=5 --rate=10 --time-limit=30",
        "valid",
        "https://arxiv.org/abs/1707.00788",
    ),
)


class Serf(System):
    """One agent on each node."""

    name = "serf"

    def promises(self, options: Options) -> Mapping[str, Promise]:
        bounds = self.membership_bounds(options)
        return {
            "gossip": Promise(
                f"A dead agent is seen failed by all others within {bounds.detect:.1f} s, a live one never, "
                f"and all agents agree again within {bounds.converge:.1f} s after a heal",
                "Serf documentation, gossip protocol; memberlist's parameters",
            )
        }

    def missing(self, options: Options) -> str | None:
        return lacking({"serf": "serf"}, {})

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        configuration = {
            "node_name": node,
            "bind": f"{cluster.address(node)}:7946",
            "profile": "local",
            "retry_join": [cluster.address(other) for other in options.nodes if other != node],
            "retry_interval": "1s",
            "reconnect_interval": f"{RECONNECT_INTERVAL:g}s",
            "snapshot_path": f"{cluster.home(node)}/data/snapshot",
        }
        await cluster.write(node, "serf.json", json.dumps(configuration).encode())
        agent = [*(options.agent or ["serf"]), "agent", f"-config-file={cluster.home(node)}/serf.json"]
        await cluster.start(node, agent, {})

    async def settled(self, cluster: Cluster, options: Options) -> bool:
        """Whether every agent knows all others. (The checker judges how long that took.)"""
        views = [await self.members(cluster, options, node) for node in options.nodes]
        return all(view == dict.fromkeys(options.nodes, "alive") for view in views)

    async def version(self, cluster: Cluster, options: Options) -> str:
        said = (await cluster.run(options.nodes[0], ["serf", "version"])).stdout.decode()
        return said.partition("\n")[0].removeprefix("Serf v")

    async def members(self, cluster: Cluster, options: Options, node: str) -> dict[str, str]:
        done = await cluster.run(node, ["timeout", "2", "serf", "members", "-format=json"])
        if done.returncode:
            raise Refused((done.stderr or done.stdout).decode().strip() or "the agent does not answer")
        members = json.loads(done.stdout)["members"]
        return {one["name"]: "left" if one["status"] == "leaving" else one["status"] for one in members}

    def membership_bounds(self, options: Options) -> MembershipBounds:
        """The protocol's worst cases, for datagrams that are not lost.

        Detection: each member is probed once in two rounds over the others at the latest (SWIM, section 4.3),
        and suspected for as long as nobody confirms it (memberlist, suspicion.go). Convergence: whoever has
        lost others tries one of them at each interval (serf.go, reconnect); over that connection each side
        learns that it is thought dead, is suspected, and refutes it; who missed that hears of it at a
        push/pull.
        """
        n = len(options.nodes)
        probing = (2 * (n - 1) - 1) * AWARENESS_MAX * PROBE_INTERVAL
        suspicion = SUSPICION_MULT * max(1.0, math.log10(n)) * PROBE_INTERVAL * SUSPICION_MAX_TIMEOUT_MULT
        reconnecting = RECONNECT_INTERVAL + TCP_TIMEOUT
        return MembershipBounds(
            detect=probing + suspicion + SLACK,
            converge=reconnecting + suspicion + PUSH_PULL_INTERVAL + SLACK,
            formula=(
                f"detect = probing {probing:g} s + longest suspicion {suspicion:g} s + {SLACK:g} s, "
                f"converge = reconnecting {reconnecting:g} s + longest suspicion + push/pull interval "
                f"{PUSH_PULL_INTERVAL:g} s + {SLACK:g} s"
            ),
        )

    def recovery_bound(self, options: Options) -> float:
        return 5.0  # an agent answers as soon as it runs
