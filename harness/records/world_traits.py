"""What general code may know of a world. It asks for these traits, and never compares the world's name."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, kw_only=True)
class WorldTraits:
    """The properties of a world that do not depend on its options. The defaults suit a user's own world."""

    is_simulated: bool = False
    """Whether this is the simulator: time is virtual, and a seed or a scenario repeats a run exactly."""
    has_processes: bool = True
    """Whether the nodes are real processes, which have clocks and disks and take time to start."""
    is_local: bool = False
    """Whether the nodes run this machine's programs on its processors, and need no image, host or project."""
    uses_other_machines: bool = False
    """Whether a run executes commands on other machines, which a stored file may ask only with `--trust`."""
    collects_assertions: bool = True
    """Whether the assertions that the system writes for `--assertions` reach the harness."""
    keeps_data_on_terminate: bool = True
    """Whether a node has all its files after the fault `terminate`. A new pod has empty volumes."""
    has_spare_nodes: bool = False
    """Whether a run gets as many nodes as it asks for, so that it can keep some for `membership:add`."""
    only_system: str | None = None
    """The one built-in system that runs in this world, and in no other."""
    description: str = field(default="", compare=False)
    """Where the nodes run, for a reader who does not know the world's name: "in Docker containers"."""


BUILT_IN_TRAITS: Mapping[str, WorldTraits] = {
    "netns": WorldTraits(is_local=True, has_spare_nodes=True, description="as real processes on one machine"),
    "docker": WorldTraits(description="in Docker containers"),
    "kubernetes": WorldTraits(
        uses_other_machines=True,
        collects_assertions=False,
        keeps_data_on_terminate=False,
        description="in Kubernetes pods",
    ),
    "ssh": WorldTraits(uses_other_machines=True, description="on machines reached over SSH"),
    "sim": WorldTraits(
        is_simulated=True, has_processes=False, has_spare_nodes=True, description="in the simulator"
    ),
    "memory": WorldTraits(has_processes=False, only_system="memory"),
}


def get_built_in_traits(name: str | None) -> WorldTraits:
    """Return the traits of a built-in world, and the defaults for any other name."""
    return BUILT_IN_TRAITS.get(name or "", WorldTraits())
