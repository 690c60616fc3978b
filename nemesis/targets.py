"""Resolves a target to nodes, at the time of the fault.

The targets are `one`, `minority`, `majority`, `leader`, `next-leader`, `all` and `datacenter`. They name no
node, so a test fits any cluster. A user may also name one node, and a scenario names nodes with the
`{"nodes": [...]}` of a recorded fault.

`leader` waits briefly for a leader, and `next-leader` first waits briefly for the present one to step down.
If no leader is known, each replica is hit in turn. If the target's nodes are dead, another node is hit. The
history records both.
A node that does not claim to survive the fault (`Environment.spared`) is hit only if it is named.
The same holds for a third-party service under `AIMED_KINDS`.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.survival import AIMED_KINDS, Survival
from splitbrain.harness.support.waiting import Polls
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.addresses import explain_fixed_addresses
from splitbrain.harness.systems.declared import list_replicated_nodes, list_third_party_nodes, names_leader
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import InjectionError
from splitbrain.harness.worlds.instants import await_idle
from splitbrain.nemesis.grudges import compute_majority_size
from splitbrain.nemesis.offers import LEADER, NEXT_LEADER
from splitbrain.nemesis.sequences import POSITION

PROCESS_TARGETS = ("leader", "one", "minority", "majority", "all")
DATACENTER = "datacenter"
"""The target that means all nodes of a random datacenter."""

ALL_DOWN = "all_down"
"""The field that is true in the completion of a fault that found no running node."""

NO_LINK = "no two nodes claim to survive the fault"

LEADER_TIMEOUT_SECONDS = 3.0
"""The seconds to wait for a leader. An election that is under way is over by then."""

LEADER_POLL_SECONDS = 0.1

_REIGNS = (0.0, 0.1, 1.0)
"""The upper bounds, in seconds, of the time from a next leader's election to its fault. They are about the
time that a message takes on fast and on slow links."""


def choose_datacenter(environment: Environment) -> Options:
    """Return the options of the datacenter that a fault should affect.

    That is `environment.where` if it is set, and otherwise a random datacenter.
    """
    if environment.where is not None:
        return environment.where
    apart = environment.options.split_by_datacenter()
    # Draw only if there is a choice, so that the seeds of one datacenter keep their meaning.
    return environment.random.choice(apart) if len(apart) > 1 else apart[0]


def pin_datacenter(environment: Environment) -> Environment:
    """Choose a datacenter, and return an environment that is pinned to it, so that `choose_datacenter` always
    returns the same one."""
    return environment if environment.where else replace(environment, where=choose_datacenter(environment))


def spare_nodes(environment: Environment, kind: str, value: Any = None) -> Environment:
    """Return an environment that spares the nodes which do not survive the fault `kind`.

    `value` selects a variant, as for `get_fault_kind`.
    """
    survival = Survival(environment.options.roles.survives)
    spared = survival.find_spared_nodes(environment.cluster.nodes, kind, value)
    if get_fault_kind(kind).changes_addresses:
        fixed = frozenset(explain_fixed_addresses(environment.system, environment.options))
        spared = fixed if spared | fixed >= {*environment.cluster.nodes} else spared | fixed
    if kind in AIMED_KINDS:
        more = spared.union(list_third_party_nodes(environment.system, environment.options))
        spared = spared if more >= {*environment.cluster.nodes} else more
    if spared == environment.spared:
        return environment
    return replace(environment, spared=spared, one=None if environment.one in spared else environment.one)


def list_candidates(environment: Environment, nodes: Sequence[str] | None = None) -> Sequence[str]:
    """Return those of `nodes` that the fault may draw. If there is none, return all that it may draw."""
    allowed = [node for node in nodes or () if node not in environment.spared]
    return [*filter(environment.roster.is_present, allowed)] or list_link_ends(environment)


def list_link_ends(environment: Environment, named: Any = None) -> Sequence[str]:
    """Return the nodes between which a fault may draw links: the candidates, and the node `named`."""
    present = filter(environment.roster.is_present, environment.cluster.nodes)
    return [node for node in present if node not in environment.spared or node == named]


def list_target_servers(environment: Environment) -> Sequence[str]:
    """Return the servers of the datacenter that a fault hits."""
    where = choose_datacenter(environment)
    return list_candidates(environment, where.nodes[: where.servers])


async def choose_leader(environment: Environment, target: str = LEADER) -> tuple[str, dict[str, Any]]:
    """Wait for a leader. Return its name, and extra fields to record in the history.

    If `target` is `next-leader`, first wait briefly for the current leader to step down, and return soon
    after the next election. If it does not step down, return the current leader.
    """
    environment = pin_datacenter(environment)
    if target != LEADER:
        await _await_leader_loss(environment)
    found = await _await_leader(environment)
    if target != LEADER:
        await asyncio.sleep(environment.random.random() * environment.random.choice(_REIGNS))
    await await_idle()
    return found


def choose_node_preferring_running(environment: Environment) -> str:
    """Choose the single node that a network fault with the target "one" hits. Prefer a running node."""
    candidates, random = list_candidates(environment), environment.random
    node = environment.one or random.choice(candidates)
    running = [*filter(environment.cluster.is_process_running, candidates)]
    return node if node in running or not running else random.choice(running)


def is_numbered_server_target(environment: Environment, target: str) -> bool:
    """Return whether the target is a position, such as `node-2`, and not the name of a node."""
    return target not in environment.cluster.nodes and re.fullmatch(rf"{POSITION}#?\d+", target) is not None


def resolve_numbered_server_target(environment: Environment, target: str) -> str:
    """Return the server for a target of the form `node-N`. For example, `node-2` is the second server.

    Servers are counted within the fault's datacenter. If `--moment` has already chosen a node
    (`environment.one`), return that node instead.
    """
    possible = list_target_servers(environment)
    return (
        environment.one
        or possible[(int(target.removeprefix(POSITION).removeprefix("#")) - 1) % len(possible)]
    )


def choose_datacenter_nodes(environment: Environment) -> Sequence[str]:
    """Return the nodes of a random datacenter."""
    where = environment.random.choice(environment.options.split_by_datacenter())
    return list_candidates(environment, where.nodes)


async def _await_leader(environment: Environment) -> tuple[str, dict[str, Any]]:
    """Wait for a leader. Return its name, and extra fields to record in the history.

    If no leader is known in time, return the next replica instead, with a note that says so.
    """
    cluster = environment.cluster
    # An adapter without `fetch_leader_node` never names one, so waiting would only shorten the fault.
    named = names_leader(environment.system)
    why = "no leader was known" if named else "the system names no leader"
    try:
        async with asyncio.timeout(LEADER_TIMEOUT_SECONDS if named else 0):
            async for _ in Polls(math.inf, LEADER_POLL_SECONDS):
                node = await fetch_current_leader(environment)
                if node in environment.spared:
                    why = f"the leader {node} does not claim to survive the fault"
                    break
                if node in cluster.nodes:
                    return node, {}
                if node is not None:
                    nodes = ", ".join(cluster.nodes)
                    raise InjectionError(
                        f"the system's `fetch_leader_node` returned {node!r}, not None or one of {nodes}"
                    )
    except TimeoutError:
        pass
    possible = list_target_servers(environment)
    running = [node for node in possible if cluster.is_process_running(node)]
    replicas = [*filter(list_replicated_nodes(environment.options).__contains__, running)]
    node = environment.active.get_shared(_Rotation).take(replicas or running or possible, environment.random)
    return node, {"note": f"{why}; the next replica was taken"} if len(cluster.nodes) > 1 else {}


class _Rotation(list[str]):
    """The nodes that have stood in for an unknown leader, the latest last."""

    def take(self, nodes: Sequence[str], random: Random) -> str:
        """Return the node that has waited longest for its turn."""
        fresh = [node for node in nodes if node not in self]
        node = random.choice(fresh) if fresh else min(nodes, key=self.index)
        self[:] = [*(other for other in self if other != node), node]
        return node


async def _await_leader_loss(environment: Environment) -> None:
    """Wait briefly until the present leader, if there is one, has lost its leadership."""
    present = await fetch_current_leader(environment)
    try:
        async with asyncio.timeout(LEADER_TIMEOUT_SECONDS):
            while present is not None:
                await asyncio.sleep(LEADER_POLL_SECONDS)
                if await fetch_current_leader(environment) != present:
                    break
    except TimeoutError:
        pass


async def fetch_current_leader(environment: Environment) -> str | None:
    """Return the leader of the datacenter that a fault hits, or None if the system names none in time."""
    return await environment.lookups.find_leader(
        environment.system, environment.cluster, choose_datacenter(environment)
    )


async def describe_nodes_without_disk_writes(
    environment: Environment, nodes: Sequence[str]
) -> dict[str, Any]:
    """Return {"unwritten": [...]} with those of `nodes` that have never written to disk, or {} if all have.

    The result is recorded in the history, because a fault cannot make such a node lose data.
    """
    found = [node for node in nodes if not await environment.cluster.has_written_to_disk(node)]
    return {"unwritten": found} if found else {}


def filter_targets_by_cluster_size(nodes: int, *possible: str) -> list[str]:
    """Return the targets in `possible` that a cluster of `nodes` nodes allows. "minority" needs at least
    three nodes."""
    return [target for target in possible if nodes >= 3 or target != "minority"]


def get_target_name(target: Any) -> Any:
    """Return the name of a fault's target, such as "leader", for the history.

    Normally `target` is that name, and is returned unchanged. In a replay, `target` is the dict that the
    original run recorded. The result is then `target["target"]`, or the string "given" if that key is
    missing.
    """
    return target.get("target", "given") if isinstance(target, Mapping) else target


async def choose_nodes(
    environment: Environment, target: str | Mapping[str, Any], even_if_down: Collection[str] = ()
) -> tuple[list[str], dict[str, Any]]:
    """Resolve a target, such as "leader" or "minority", to running nodes.

    Return the nodes in the cluster's order, and extra fields to record in the history. The nodes in
    `even_if_down` need not run, if they are named or another node of the target runs.
    """
    environment = pin_datacenter(environment)
    cluster, random = environment.cluster, environment.random
    possible = list_target_servers(environment)
    note: dict[str, Any] = {}
    if environment.victims is not None:
        target = {"nodes": environment.victims}
    if isinstance(target, Mapping):
        chosen = target["nodes"]
    elif target in (LEADER, NEXT_LEADER):
        node, note = await choose_leader(environment, target)
        chosen = [node]
    elif target == "one":
        chosen = [environment.one or random.choice(list_candidates(environment))]
    elif is_numbered_server_target(environment, str(target)):
        chosen = [resolve_numbered_server_target(environment, target)]
    elif target == "minority":
        chosen = random.sample(possible, len(possible) - compute_majority_size(len(possible)))
    elif target == "majority":
        chosen = random.sample(possible, compute_majority_size(len(possible)))
    elif target == DATACENTER:
        chosen = choose_datacenter_nodes(environment)
    elif target == "all":
        chosen = list_candidates(environment)
    elif target in cluster.nodes:
        chosen = [target]
    else:
        raise ValueError(f"no such target: {target!r}; there are {', '.join(PROCESS_TARGETS)}, {DATACENTER}")
    hit = [
        node
        for node in filter(environment.roster.is_present, cluster.nodes)
        if node in chosen and (cluster.is_process_running(node) or node in even_if_down)
    ]
    if isinstance(target, Mapping) or target in hit or any(map(cluster.is_process_running, hit)):
        return hit, note
    running = [*filter(cluster.is_process_running, list_candidates(environment))]
    if not running:
        return [], {"note": "no node was running", ALL_DOWN: True}
    others = [node for node in running if node in possible] or running
    why = "no process ran there any more" if chosen else "so few servers have no minority"
    return [random.choice(others)], {"note": f"{why}; another node was chosen"}
