"""The server's fuzz targets, and the audit that a server must pass after malformed input."""

from __future__ import annotations

import gc
import gzip
import hashlib
import io
import struct
import tarfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import msgspec

from splitbrain.impl.acl import policy
from splitbrain.impl.acl.config import AclConfig, AgentTokenSecrets
from splitbrain.impl.config import HttpConfig
from splitbrain.impl.features import TABLES, snapshot
from splitbrain.impl.features.integrity import find_inconsistency
from splitbrain.impl.formats import snapshot_archive
from splitbrain.impl.server.frames import RAFT, RPC

from . import seeds
from .mutation import Mutator
from .sandbox import Sandbox

SERVER, LAN, WAN, HTTP, DNS = 8300, 8301, 8302, 8500, 8600

TRUSTING: dict[str, Any] = {
    "acl": AclConfig(
        enabled=True, tokens=AgentTokenSecrets(initial_management=seeds.TOKEN, default=seeds.TOKEN)
    ),
    "http": HttpConfig(blocked=("/v1/agent/leave",)),
}
"""ACLs are on, and a request without a token has the management token. It may not stop the agent."""
LOCKED: dict[str, Any] = {
    "acl": AclConfig(
        enabled=True, default_allows=False, tokens=AgentTokenSecrets(initial_management="unknown")
    ),
    "encrypt": "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0",
}


@dataclass(frozen=True)
class Target:
    send: Callable[[Sandbox, bytes], object]
    seeds: Callable[[], Iterator[bytes]]
    mutate: Callable[[Mutator, bytes], bytes] | None
    share: float
    """The percentage of all inputs that this target gets. Cheap targets get more."""
    settings: dict[str, Any] = field(default_factory=dict)
    lifetime: int | None = 5000
    """The number of inputs after which the server is audited and replaced, because valid writes make it
    grow."""

    def start(self) -> Sandbox:
        sandbox = Sandbox(**self.settings)
        for line, body in seeds.WRITES:
            request(sandbox, seeds.request(line, body))
        return sandbox

    def audit(self, sandbox: Sandbox) -> None:
        """Assert that the server has released its connections, has consistent state, and restarts from its
        disk."""
        sandbox.wait(20)
        if len(sandbox.connections) > 100:  # the loop drops cancelled timers by the hundred
            gc.collect()
            assert len(sandbox.connections) <= 100, f"{len(sandbox.connections)} closed connections are kept"
        assert sandbox.agent._driver is not None
        tables = sandbox.agent._driver.machine.store.tables
        rows = {table.schema.name: {table.schema.key(row): row for row in table} for table in tables}
        assert not find_inconsistency(rows), find_inconsistency(rows)
        sandbox.stop()
        Sandbox(sandbox.disk, **self.settings).stop()


def packet(sandbox: Sandbox, data: bytes) -> None:
    sandbox.datagram(WAN if b".dc" in data else LAN, data)


def stream(sandbox: Sandbox, data: bytes) -> bytes:
    return sandbox.stream(WAN if b".dc" in data else LAN, data)


def call(sandbox: Sandbox, data: bytes, kind: int = RPC) -> bytes:
    """Send the input to the RPC port. A msgpack array is framed first, and anything else is sent as it is."""
    if b"\x90" <= data[:1] <= b"\x9f":
        data = struct.pack(">BI", kind, len(data)) + data
    return sandbox.stream(SERVER, data)


def raft(sandbox: Sandbox, data: bytes) -> None:
    call(sandbox, data, RAFT)


def question(sandbox: Sandbox, data: bytes) -> None:
    if len(data) % 8:
        sandbox.datagram(DNS, data)
    else:
        sandbox.stream(DNS, len(data).to_bytes(2) + data)


def request(sandbox: Sandbox, data: bytes) -> bytes:
    """Send an HTTP request. The short form of `seeds.request` first gets a version and a Content-Length."""
    head, short, body = data.partition(b"\n\n")
    if short:
        line, *headers = head.split(b"\n")
        data = b"\r\n".join((line + b" HTTP/1.1", *headers, b"content-length: %d" % len(body), b"", body))
    return sandbox.stream(HTTP, data)


def rules(sandbox: Sandbox, data: bytes) -> None:
    with suppress(policy.PolicyError):
        policy.parse_policy(data.decode(errors="replace"))


def restore(sandbox: Sandbox, data: bytes) -> None:
    """Restore an archive with these rows and read them. Other inputs are spliced into the tar file."""
    try:
        rows, damage = msgspec.msgpack.decode(data, type=dict[str, list[msgspec.Raw]]), b""
    except (msgspec.MsgspecError, ValueError, RecursionError):
        rows, damage = {}, data
    names = [table.name for table in TABLES if table is not snapshot.PARTS]
    contents = [{"name": name, "rows": len(rows.get(name, ())), "index": 1} for name in names]
    header = {"version": 2, "last_applied": 1, "tables": contents}
    parts = map(msgspec.msgpack.encode, (header, *filter(None, map(rows.get, names))))
    tar = _tar(b"".join(struct.pack("<I", len(part)) + part for part in parts))
    at = sum(damage) % 4096
    body = gzip.compress(tar[:at] + damage + tar[at + len(damage) :], 1)
    if request(sandbox, b"PUT /v1/snapshot\n\n" + body).startswith(b"HTTP/1.1 200"):
        for path in "kv/?recurse", "catalog/nodes?near=a", "health/state/any", "session/list", "query":
            request(sandbox, seeds.request(f"GET /v1/{path}"))


def _tar(state: bytes) -> bytes:
    meta = b'{"Format": "proconsul"}'
    sums = "".join(
        f"{hashlib.sha256(content).hexdigest()}  {name}\n"
        for name, content in ((snapshot_archive.META, meta), (snapshot_archive.STATE, state))
    ).encode()
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        for name, content in (
            (snapshot_archive.META, meta),
            (snapshot_archive.STATE, state),
            (snapshot_archive.SUMS, sums),
        ):
            info = tarfile.TarInfo(name)
            info.size = len(content)
            tar.addfile(info, io.BytesIO(content))
    return out.getvalue()


_ENTRANCES = (packet, stream, call, question, request)


def outsider(sandbox: Sandbox, data: bytes) -> None:
    """Send the input without credentials, to the port that its first byte selects."""
    if data:
        _ENTRANCES[data[0] % len(_ENTRANCES)](sandbox, data[1:])


def _outsider_seeds() -> Iterator[bytes]:
    for number, made in enumerate(
        (seeds.packets, seeds.streams, seeds.calls, seeds.questions, seeds.requests)
    ):
        yield from (bytes((number,)) + seed for seed in made())
    yield b"\1\x0a\0\0\0\x30\1" + bytes(47)  # has the form of an encrypted stream


TARGETS = {
    "gossip-packets": Target(packet, seeds.packets, Mutator.gossip, 50),
    "gossip-streams": Target(stream, seeds.streams, Mutator.gossip, 5),
    "rpc": Target(call, seeds.calls, Mutator.msgpack, 12),
    "raft": Target(raft, seeds.raft, Mutator.msgpack, 15),
    "http": Target(request, seeds.requests, Mutator.http, 7, TRUSTING),
    "dns": Target(question, seeds.questions, None, 3, lifetime=None),
    "policies": Target(rules, seeds.policies, None, 2.9, lifetime=None),
    "snapshots": Target(restore, seeds.states, Mutator.msgpack, 0.1, lifetime=500),
    "outsider": Target(outsider, _outsider_seeds, None, 5, LOCKED, lifetime=None),
}
