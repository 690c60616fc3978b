"""The nftables commands with which the agent closes its pod's network.

A NetworkPolicy cannot do that: some network plugins ignore it, and any other policy can allow more. The rules
have no lease, because the pod ends with the run.
"""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from splitbrain.harness.worlds.kubernetes.cuts import get_family
from splitbrain.harness.worlds.links.nft import Nftables, NftablesError

_TABLE = "inet splitbrain_egress"


def close_network(nft: Nftables, addresses: Sequence[str]) -> list[str]:
    """Apply `format_closure`, and return the IPv4 addresses blocked so far. Raises NftablesError."""
    try:
        nft.run(format_closure(addresses))
        return re.findall(r"\d+(?:\.\d+){3}", nft.run(f"list set {_TABLE} blocked"))
    except NftablesError as error:
        raise NftablesError(f"egress cannot be denied here; use --egress=allow: {error}") from error


def format_closure(addresses: Sequence[str]) -> str:
    """Return the commands that let the pod reach only these addresses, its DNS servers and the API server."""
    allowed = [
        "oif lo",
        "ct direction reply",  # to the kubelet's probes, for example
        "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert, nd-router-solicit }",
        *(f"{get_family(one)} daddr {one}" for one in addresses),
        *_list_cluster_services(),
    ]
    return "\n".join(
        [
            f"add table {_TABLE}",
            f"add set {_TABLE} blocked {{ type ipv4_addr; flags dynamic; size 1024; }}",
            f"add chain {_TABLE} output {{ type filter hook output priority 0; }}",
            f"flush chain {_TABLE} output",
            *(f"add rule {_TABLE} output {match} accept" for match in allowed),
            f"add rule {_TABLE} output meta l4proto {{ 6, 17 }} add @blocked {{ ip daddr }}",
            f"add rule {_TABLE} output meta l4proto 6 reject with tcp reset",
            f"add rule {_TABLE} output drop",
        ]
    )


@cache
def _list_cluster_services() -> list[str]:
    return sorted(
        f"{get_family(one)} daddr {one} meta l4proto {{ 6, 17 }} th dport {port}"
        for one, port in set(_find_cluster_services())
    )


def _find_cluster_services() -> Iterator[tuple[str, int]]:
    with suppress(OSError):
        for server in re.findall(
            r"^nameserver\s+([\w.:]+)", Path("/etc/resolv.conf").read_text(), re.MULTILINE
        ):
            yield server, 53
    with suppress(OSError, KeyError):  # some hosted clusters give a name
        host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
        yield from ((str(found[4][0]), port) for found in socket.getaddrinfo(host, port))
