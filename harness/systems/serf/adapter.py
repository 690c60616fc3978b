"""The adapter for Serf, a gossip membership agent. It needs Debian's serf (0.9.4) or a newer version.

The constants are those of memberlist's "local" profile (memberlist, config.go; serf, agent/config.go).
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping

from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.promises import describe_membership_promise
from splitbrain.harness.support.remedies import describe_missing_dependency
from splitbrain.harness.systems import MembershipBounds, Options, Promise, System
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.worlds import Cluster

PROBE_INTERVAL = 1.0
AWARENESS_MAX = 8
"""The largest factor by which an agent that suspects its own health stretches its probe interval."""
SUSPICION_MULT = 3
SUSPICION_MAX_TIMEOUT_MULT = 6
PUSH_PULL_INTERVAL = 15.0
TCP_TIMEOUT = 1.0
RECONNECT_INTERVAL = 5.0
"""Seconds between attempts to reconnect to failed members. Serf's default is 30."""
SLACK = 1.0
"""Seconds allowed for messages in flight and for querying an agent."""

KNOWN = (
    KnownResult(
        "All agents detect a killed agent and see it return; the report has the detection times",
        "--workload=gossip --nemesis=kill:one --nodes=3 --rate=10 --time-limit=30",
        "valid",
        "https://www.serf.io/docs/internals/gossip.html",
    ),
    KnownResult(
        "Views agree after 20% packet loss; the report counts false positives (members seen as failed)",
        "--workload=gossip --nemesis=network:loss --nodes=5 --rate=10 --time-limit=30",
        "valid",
        "https://arxiv.org/abs/1707.00788",
    ),
)


class Serf(System):
    """A Serf cluster with one agent on each node."""

    name = "serf"

    def promises(self, options: Options) -> Mapping[str, Promise]:
        bounds = self.membership_bounds(options)
        return {
            "gossip": Promise(
                describe_membership_promise(bounds),
                "Serf documentation, gossip protocol; memberlist's parameters",
            )
        }

    def find_setup_problem(self, options: Options) -> str | None:
        return describe_missing_dependency({"serf": "serf"}, {})

    async def start(self, cluster: Cluster, options: Options, node: str) -> None:
        configuration = {
            "node_name": node,
            "bind": f"{cluster.address(node)}:7946",
            "profile": "local",
            "retry_join": [cluster.address(other) for other in options.nodes if other != node],
            "retry_interval": "1s",
            "reconnect_interval": f"{RECONNECT_INTERVAL:g}s",
            "snapshot_path": f"{cluster.get_home_directory(node)}/data/snapshot",
        }
        await cluster.write(node, "serf.json", json.dumps(configuration).encode())
        agent = [
            *(options.agent or ["serf"]),
            "agent",
            f"-config-file={cluster.get_home_directory(node)}/serf.json",
        ]
        await cluster.start(node, agent, {})

    async def has_finished_recovering(self, cluster: Cluster, options: Options) -> bool | Unsettled:
        """Return whether every agent sees all agents as alive.

        Whether they converged quickly enough is not tested here, but by the workload's checker.
        """

        async def explain(node: str) -> str:
            view = await self.read_member_statuses(cluster, options, node)
            for other in options.nodes:
                if view.get(other) != "alive":
                    return f"sees {other} as {view[other]}" if other in view else f"does not know {other}"
            return next((f"knows the extra member {one}" for one in view if one not in options.nodes), "")

        return await find_unsettled_node(options.nodes, explain)

    async def fetch_running_version(self, cluster: Cluster, options: Options) -> str:
        output = (await cluster.run(options.nodes[0], ["serf", "version"])).stdout.decode()
        return output.partition("\n")[0].removeprefix("Serf v")

    async def read_member_statuses(self, cluster: Cluster, options: Options, node: str) -> dict[str, str]:
        done = await cluster.run(node, ["timeout", "2", "serf", "members", "-format=json"])
        if done.returncode:
            raise Refused((done.stderr or done.stdout).decode().strip() or "the agent does not answer")
        members = json.loads(done.stdout)["members"]
        return {one["name"]: "left" if one["status"] == "leaving" else one["status"] for one in members}

    def membership_bounds(self, options: Options) -> MembershipBounds:
        """Return the longest that Serf may take to detect a failure, and to converge after a partition.

        Both bounds assume that no datagram is lost.

        Detection: each member is probed at least once in two rounds (SWIM, section 4.3). If no other agent
        confirms the failure, the member then stays suspect for the maximum timeout (memberlist,
        suspicion.go).

        Convergence: each agent periodically reconnects to one failed member (serf.go, reconnect). Both then
        learn that they were declared dead, and announce that they are alive. An agent that misses the
        announcement catches up at its next full state exchange (push/pull).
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

    def get_max_recovery_seconds(self, options: Options) -> float:
        return 5.0  # an agent responds as soon as it runs
