"""The validated contents of a system file."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from splitbrain.harness.systems.described.administration import Administration
from splitbrain.harness.systems.described.credentials import Credentials
from splitbrain.harness.systems.described.deployment import Deployment
from splitbrain.harness.systems.described.guarantees import Guarantees
from splitbrain.harness.systems.described.reading import Count
from splitbrain.harness.systems.described.traffic import Traffic


class HuntTable(msgspec.Struct, forbid_unknown_fields=True):
    """The `[hunt]` table. Its keys are those of `SearchSpace`."""

    nodes: list[Count] = []
    events: dict[str, str] = {}
    moments: dict[str, str] = {}


@dataclass(frozen=True)
class Description(Deployment, Traffic, Guarantees, Administration):
    """The values of all parts. Each part has a module with its keys, its values and its reader."""

    file: str = ""
    text: str = field(default="", repr=False, compare=False)
    content: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)
    """The file's TOML, with the keys of its presets."""
    name: str = "compose"
    hunt: HuntTable = field(default_factory=HuntTable)
    options: Mapping[str, Any] = field(default_factory=dict)
    """The run options that the file implies, such as `compose`, by name."""
    credentials: Credentials = field(default_factory=Credentials)
    warnings: Sequence[str] = ()
    """The likely mistakes that do not keep the file from running."""

    def select_options(self, chosen: Mapping[str, Any]) -> dict[str, Any]:
        """Return those of `options` that the user's `chosen` ones do not replace."""
        replaced = {name for name, value in chosen.items() if value}
        if replaced & {"compose", "manifests", "containers", "pods", "image", "hosts"}:
            replaced |= {"compose", "manifests", "image", "share"}
        if replaced & {"containers", "pods"}:
            replaced.add("services")
        kept = self.options.keys() - replaced
        if not any(
            chosen.get(name) or name in kept for name in ("compose", "manifests", "containers", "pods")
        ):
            replaced.add("tls")  # the file's requests speak TLS themselves
        return {name: value for name, value in self.options.items() if name not in replaced}
