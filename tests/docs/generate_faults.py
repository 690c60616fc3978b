"""Writes the table of each world's faults into docs/reference/faults.md.

    python -m tests.docs.generate_faults

It asks the worlds as `splitbrain doctor` does, on a pretended machine that lacks nothing.
"""

import re
from pathlib import Path
from unittest.mock import patch

from splitbrain import nemesis
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.worlds.docker import cluster as docker
from splitbrain.harness.worlds.kubernetes.world import Kubernetes
from splitbrain.harness.worlds.netns import cluster as netns
from splitbrain.harness.worlds.sim import Sim
from splitbrain.harness.worlds.ssh import cluster as ssh
from splitbrain.nemesis.catalogue import list_all_factories

PAGE = Path(__file__).parents[2] / "docs/reference/faults.md"
VARIANTS = (
    "network:held",
    "network:resets",
    "disk:stalled",
    "partition:client",
    "network:client",
    "request:client",
)


def list_capabilities():
    compose = docker.Docker()
    compose.options["compose"] = "compose.yaml"
    containers = docker.Docker()
    containers.options["containers"] = "n1"
    features = docker._SupportedFeatures(*[None] * len(docker._SupportedFeatures._fields))
    with (
        patch.object(netns, "_detect_features", return_value=netns._SupportedFeatures(None)),
        patch.object(docker.Docker, "_detect_features", return_value=features),
        patch.object(docker.Docker, "_explain_missing_disk_faults", return_value=None),
    ):
        worlds = {"`netns`": netns.Netns(), "`docker`": docker.Docker(), "Compose": compose}
        worlds["`--containers`"] = containers
        worlds["`kubernetes`"] = Kubernetes()
        found = {name: one.capabilities | one.detect_extra_capabilities() for name, one in worlds.items()}
    hosts = ssh.CAPABILITIES | ssh._find_extra_capabilities([], own_clocks=False)
    return found | {"`ssh`": hosts, "`sim`": Sim.capabilities}


def has_fault(capabilities, name):
    try:
        nemesis.build_package(
            name, capabilities=capabilities, nodes=5, timing=nemesis.FaultTiming(60), seed=0
        )
    except nemesis.NemesisError:
        return False
    return True


def render():
    worlds, rows = list_capabilities(), {}
    kinds = [name for name in list_all_factories() if not get_fault_kind(name).operator_action]
    for name in sorted({*kinds, "crash-images", *VARIANTS}):
        cells = tuple("yes" if has_fault(one, name) else "no" for one in worlds.values())
        assert "yes" in cells, name
        rows.setdefault(cells, []).append(f"`{name}`")
    lines = [["faults", *worlds], ["---"] * (len(worlds) + 1)]
    lines += [[", ".join(rows[cells]), *cells] for cells in sorted(rows, reverse=True)]
    table = "".join(f"| {' | '.join(line)} |\n" for line in lines)
    page, count = re.subn(r"^\| faults \|.*\n(\|.*\n)*", table, PAGE.read_text(), flags=re.MULTILINE)
    assert count == 1
    return page


if __name__ == "__main__":
    PAGE.write_text(render())
