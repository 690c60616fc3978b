"""The files that Consul and proconsul agents read: configuration, certificates and overlays."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Any

import msgspec

from splitbrain.harness.systems import Options
from splitbrain.harness.systems.clients import Refused
from splitbrain.harness.systems.consul_api.features import get_config_style, get_features
from splitbrain.harness.systems.consul_api.syntax import draw_config_files
from splitbrain.harness.worlds import Cluster

EMPTY_OVERLAYS: Mapping[str, bytes] = {"overlay.hcl": b"\n", "overlay.json": b"{}"}
"""The files that an agent with the feature `overlay` reads last. Every start empties them."""


class AgentFiles:
    """The writer of all agents' files. It lets a workload notice that a fault has rewritten them."""

    def __init__(self) -> None:
        self.versions = Counter[str]()
        """A number for each node that changes before and after its configuration is written."""
        self.editing: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        """The lock that a workload's client holds while it changes a node and observes the effect."""
        self._writing: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def write_config(
        self, cluster: Cluster, options: Options, node: str, config: Mapping[str, Any], serial: int
    ) -> list[str]:
        """Write a node's files, and return the agent's arguments. `serial` numbers its certificate."""
        home, features = cluster.get_home_directory(node), get_features(options)
        if style := get_config_style(options):
            files, arguments = draw_config_files(config, home, f"{style}/{node}")
        else:
            files = {"config.json": msgspec.json.format(msgspec.json.encode(config))}
            arguments = ["-config-file", f"{home}/config.json"]
        if "tls" in features:
            files |= build_certificate_files(options, node, serial)
        if "overlay" in features:
            files |= EMPTY_OVERLAYS
            arguments += [f"-config-file={home}/{name}" for name in EMPTY_OVERLAYS]
        self.versions[node] += 1
        async with self._writing[node]:
            for name, data in files.items():
                await cluster.write(node, name, data)
            self.versions[node] += 1
        return arguments

    async def write_overlay(
        self, cluster: Cluster, node: str, files: Mapping[str, bytes], version: int
    ) -> None:
        """Replace a running agent's overlays. Raises `Refused` unless its files still have `version`,
        because a broken overlay would stop an agent that is starting."""
        async with self._writing[node]:
            if self.versions[node] != version:
                raise Refused(f"{node} was restarted or reloaded")
            for name, data in {**EMPTY_OVERLAYS, **files}.items():
                await cluster.write(node, name, data)


def build_certificate_files(options: Options, node: str, serial: int) -> dict[str, bytes]:
    """Return a node's certificate, its key and the CA's certificate, by file name."""
    from splitbrain.harness.systems.support import certificates

    is_server = node in options.restrict_to_datacenter_of(node).nodes[: options.servers]
    name = f"{'server' if is_server else 'client'}.{options.get_datacenter_of(node)}.consul"
    return {
        "ca.pem": certificates.issue_certificate(certificates.AUTHORITY),
        "agent.pem": certificates.issue_certificate(name, serial),
        "agent-key.pem": certificates.format_private_key(name),
    }
