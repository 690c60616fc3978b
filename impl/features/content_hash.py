"""The content hash of a local service, for hash-based blocking queries (`/v1/agent/service/ID?hash=`).

The hash equals Consul's, except for proxies. Consul hashes the fields of its Go struct, independent of the
order of fields and map entries.

Source: Consul, agent/agent_endpoint.go; github.com/mitchellh/hashstructure (version 1).
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable, Mapping
from typing import Any

WORD = 2**64 - 1


def compute_content_hash(shown: Mapping[str, Any]) -> str:
    """Return the hexadecimal content hash of a service, given its JSON object `shown`."""
    native = (shown.get("Connect") or {}).get("Native")
    addresses = shown.get("TaggedAddresses") or {}
    fields = {
        **{name: shown.get(name) or "" for name in ("Kind", "ID", "Service", "Address", "SocketPath")},
        **dict.fromkeys(("ContentHash", "PeerName"), ""),
        **dict.fromkeys(("CreateIndex", "ModifyIndex"), 0),
        "Tags": list(shown["Tags"]),
        "Meta": dict(shown["Meta"]),
        "Port": shown["Port"],
        "TaggedAddresses": {name: _GoStruct("ServiceAddress", one) for name, one in addresses.items()},
        "Weights": _GoStruct("AgentWeights", shown["Weights"]),
        "EnableTagOverride": shown["EnableTagOverride"],
        # A nil pointer hashes as the number 0.
        "Connect": _GoStruct("AgentServiceConnect", {"Native": True, "SidecarService": 0}) if native else 0,
        "Proxy": json.dumps(shown["Proxy"], sort_keys=True) if shown.get("Proxy") else 0,
    }
    return f"{_hash_value(_GoStruct('AgentService', fields)):x}"


class _GoStruct:
    def __init__(self, name: str, fields: Mapping[str, Any]) -> None:
        self.name = name
        self.fields = fields


def _hash_value(value: Any) -> int:
    match value:
        case bool():
            return _hash_fnv1(bytes([value]))
        case int():
            return _hash_fnv1(struct.pack("<Q", value % 2**64))
        case str():
            return _hash_fnv1(value.encode())
        case list():
            hashed = 0
            for one in value:
                hashed = _combine_ordered_hashes(hashed, _hash_value(one))
            return hashed
        case dict():
            return _hash_unordered_items(value.items())
        case _GoStruct():
            return _hash_value(value.name) ^ _hash_unordered_items(value.fields.items())
    raise TypeError(f"cannot hash {value!r}")


def _hash_unordered_items(items: Iterable[tuple[str, Any]]) -> int:
    hashed = 0
    for name, value in items:
        hashed ^= _combine_ordered_hashes(_hash_value(name), _hash_value(value))
    return hashed


def _combine_ordered_hashes(first: int, second: int) -> int:
    return _hash_fnv1(struct.pack("<QQ", first, second))


def _hash_fnv1(data: bytes) -> int:
    """Return the 64-bit FNV-1 hash of `data`."""
    hashed = 0xCBF29CE484222325
    for byte in data:
        hashed = (hashed * 0x100000001B3 & WORD) ^ byte
    return hashed
