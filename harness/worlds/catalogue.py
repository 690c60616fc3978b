"""The built-in worlds by name. Register a new world here, and its `WorldTraits` in `records.world_traits`."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from dataclasses import replace

from splitbrain.harness.records.world_traits import BUILT_IN_TRAITS, WorldTraits

WORLDS: Mapping[str, str] = {
    "netns": "splitbrain.harness.worlds.netns.cluster:Netns",
    "docker": "splitbrain.harness.worlds.docker.cluster:Docker",
    "kubernetes": "splitbrain.harness.worlds.kubernetes.world:Kubernetes",
    "ssh": "splitbrain.harness.worlds.ssh.cluster:Ssh",
    "sim": "splitbrain.harness.worlds.sim:Sim",
    "memory": "splitbrain.harness.worlds.memory:Memory",
}
"""The import path of each built-in world."""


def get_world_traits(name: str | None) -> WorldTraits:
    """Return the traits of the world that options or a record name. Imports nothing.

    A user's `module:Class` declares them in the class attribute `traits`. It has the defaults if that is
    absent or of another type, or if the module is not loaded. It cannot be the simulator, because
    sweeps and replays create that world themselves.
    """
    if name is not None and name in BUILT_IN_TRAITS:
        return BUILT_IN_TRAITS[name]
    module, _, class_name = (name or "").partition(":")
    declared = getattr(getattr(sys.modules.get(module), "__dict__", {}).get(class_name), "traits", None)
    return replace(declared, is_simulated=False) if isinstance(declared, WorldTraits) else WorldTraits()


def find_world_of_system(system: str) -> str | None:
    """Return the name of the only built-in world in which the system runs, or None if it has a choice."""
    return next((name for name, traits in BUILT_IN_TRAITS.items() if traits.only_system == system), None)
