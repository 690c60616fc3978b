"""Maelstrom's command-line options, as the adapter's settings: `--setting=NAME=VALUE`."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from itertools import combinations
from typing import Annotated, Literal, get_args

import msgspec


class Settings(msgspec.Struct, frozen=True):
    set: Literal["broadcast", "g-set"] = "broadcast"
    """The Maelstrom workload whose messages `--workload=set` sends."""
    topology: Literal["grid", "line", "total", "tree2", "tree3", "tree4"] = "grid"
    model: str = "strict-serializable"
    """The consistency model of transactions."""
    availability: Literal["any", "total"] = "any"
    convergence: Annotated[float, msgspec.Meta(gt=0, le=20)] = 10.0
    """Seconds between the last write and the final reads."""
    first: Literal["n0", "n1"] = "n1"
    """Maelstrom counts nodes from n0. For programs that rely on it, the last node takes that name."""

    @classmethod
    def parse(cls, values: Mapping[str, str] | None) -> Settings:
        """Parse the settings. Raises ValueError for a wrong value."""
        values = values or {}
        for field in msgspec.structs.fields(cls):
            try:
                msgspec.convert(values.get(field.name, field.default), field.type, strict=False)
            except msgspec.ValidationError:
                choices = [one for one in get_args(field.type) if isinstance(one, str)]
                wanted = f"one of {', '.join(choices)}" if choices else "a number of seconds, up to 20"
                raise ValueError(f"--setting={field.name}={values[field.name]}: must be {wanted}") from None
        return msgspec.convert(values, cls, strict=False)

    def map_node_ids(self, nodes: Sequence[str]) -> dict[str, str]:
        """Return a mapping from the harness's node names to the nodes' IDs in Maelstrom's messages.

        The entries are in the order in which the `init` message lists the IDs.
        """
        if self.first == "n1":
            return {node: node for node in nodes}
        return {nodes[-1]: "n0"} | {node: node for node in nodes[:-1]}

    def build_topology(self, names: Sequence[str]) -> dict[str, list[str]]:
        """Return each node's neighbours, for the `topology` message."""
        found: dict[str, list[str]] = {name: [] for name in names}
        for low, high in combinations(range(len(names)), 2):
            if self._are_neighbours(low, high, len(names)):
                found[names[low]].append(names[high])
                found[names[high]].append(names[low])
        return found

    def _are_neighbours(self, low: int, high: int, count: int) -> bool:
        match self.topology:
            case "total":
                return True
            case "line":
                return high == low + 1
            case "grid":
                side = math.ceil(math.sqrt(count))
                return high == low + side or (high == low + 1 and high % side != 0)
        return low == (high - 1) // int(self.topology.removeprefix("tree"))
