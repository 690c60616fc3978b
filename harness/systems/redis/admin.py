"""An operator's access to Redis servers: commands over RESP2, and the validation of settings.

The harness polls every node several times a second, so it speaks the protocol itself and starts no redis-cli.
"""

from __future__ import annotations

import asyncio
import re
import shlex
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Any

from splitbrain.harness.support.secrecy import note_secrets
from splitbrain.harness.systems.clients import Indeterminate, Refused
from splitbrain.harness.systems.support.streams import open_stream
from splitbrain.harness.worlds import Cluster, ClusterOfContainers

PORT = 6379
SENTINEL_PORT = 26379
TIMEOUT_SECONDS = 1.0
LOOKUP_SECONDS = 0.2
"""The timeout for asking a node which is the master. A paused node would otherwise delay every fault."""

_READS: Mapping[str, Sequence[Any]] = {
    "string": ("GET",),
    "list": ("LRANGE", 0, -1),
    "set": ("SMEMBERS",),
    "zset": ("ZRANGE", 0, -1, "WITHSCORES"),
    "hash": ("HGETALL",),
    "stream": ("XRANGE", "-", "+"),
}
"""For each type that workloads use, the command that reads a whole value, without its key."""


async def send_command(
    cluster: Cluster, node: str, *command: Any, port: int = PORT, timeout: float = TIMEOUT_SECONDS
) -> Any:
    """Send one command to the node, and return its reply.

    Raises Refused if the node is down or replies with an error, and Indeterminate if no reply arrives.
    """
    return (await send_commands(cluster, node, [command], port=port, timeout=timeout))[0]


async def send_commands(
    cluster: Cluster,
    node: str,
    commands: Sequence[Sequence[Any]],
    *,
    port: int = PORT,
    timeout: float = TIMEOUT_SECONDS,
) -> list[Any]:
    """Send the commands over one connection, and return their replies.

    Raises Refused if the node is down or replies with an error, and Indeterminate if no reply arrives.
    """
    password = await read_password(cluster, node) if port == PORT else None
    login = [("AUTH", password)] if password else []
    try:
        async with asyncio.timeout(timeout):
            reader, writer = await open_stream(cluster, node, port)
            try:
                writer.write(b"".join(map(_encode_command, [*login, *commands])))
                if login:
                    with suppress(
                        Refused
                    ):  # a server without a password rejects AUTH, and serves all the same
                        await _read_reply(reader)
                return [await _read_reply(reader) for _ in commands]
            finally:
                writer.close()
    except (OSError, EOFError) as error:  # TimeoutError is an OSError
        raise Indeterminate(f"{node}: no reply to {commands[-1][0]}") from error


async def read_password(cluster: Cluster, node: str) -> str | None:
    """Return the password in the environment of the node's container, if it has one."""
    if not isinstance(cluster, ClusterOfContainers):
        return None
    password = await cluster.read_variable(node, "REDIS_PASSWORD") or await cluster.read_variable(
        node, "VALKEY_PASSWORD"
    )
    note_secrets([password or ""])  # it may come from a file in the container
    return password


async def read_keys(cluster: Cluster, node: str, pattern: str, *, in_cluster: bool = False) -> dict[str, Any]:
    """Return the keys that match `pattern` and their values, as stored on this node. This works on replicas
    too."""
    # Without READONLY, a replica in a cluster redirects every read to its master.
    prelude = [("READONLY",)] * in_cluster

    async def send_reads(commands: Sequence[Sequence[Any]]) -> list[Any]:
        return (await send_commands(cluster, node, [("PING",), *prelude, *commands], timeout=5))[
            1 + in_cluster :
        ]

    (keys,) = await send_reads([("KEYS", pattern)])
    types = dict(zip(keys, await send_reads([("TYPE", key) for key in keys]), strict=True))
    readable = [key for key in keys if types[key] in _READS]
    values = await send_reads([(_READS[types[key]][0], key, *_READS[types[key]][1:]) for key in readable])
    found = dict(zip(readable, values, strict=True))
    for key in readable:
        if types[key] == "set":
            found[key].sort()
        elif types[key] == "hash":
            found[key] = _parse_pairs(found[key])
        elif types[key] == "stream":
            stream, groups = await send_reads([("XINFO", "STREAM", key), ("XINFO", "GROUPS", key)])
            found[f"{key} (last ID)"] = _parse_pairs(stream)["last-generated-id"]
            for group in map(_parse_pairs, groups):
                state = f"{group['pending']} pending, delivered up to {group['last-delivered-id']}"
                found[f"{key} (group {group['name']})"] = state
    # The times themselves may differ: before Redis 7, each replica computes its own.
    lives = await send_reads([("TTL", key) for key in readable])
    return found | {f"{key} (expires)": True for key, ttl in zip(readable, lives, strict=True) if ttl >= 0}


def _parse_pairs(reply: Sequence[Any]) -> dict[str, Any]:
    return dict(sorted(zip(reply[::2], reply[1::2], strict=True)))


def format_settings_as_flags(settings: Mapping[str, str]) -> list[str]:
    """Return the server's arguments for the settings. A value may have several words, as in "save=60 1"."""
    return [word for name, value in settings.items() for word in (f"--{name}", *(value.split() or [""]))]


@cache
def find_server_setting_error(program: tuple[str, ...], name: str, value: str) -> str | None:
    """Run the server program with one setting, and return an error message if it rejects the setting.

    Return None otherwise. The server exits right after it has parsed its arguments, so errors that it would
    find later in its startup are not detected.
    """
    # The server reads its arguments in order, so the invalid port at the end keeps it from starting.
    command = [*program, *format_settings_as_flags({name: value}), "--port", "none"]
    with tempfile.TemporaryDirectory() as directory:
        try:
            result = subprocess.run(
                command,
                capture_output=True,
                text=True,
                errors="replace",
                cwd=directory,
                timeout=30,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired):
            return None
    found = re.search(r">>> '(.*)'\n(.*)", result.stderr + result.stdout)
    if found is None or re.fullmatch(r'port "?none"?', found[1]):
        return None
    return f"{shlex.join(program)} rejects the setting {name}={value}: {found[2]}"


def _encode_command(command: Sequence[Any]) -> bytes:
    words = [str(word).encode(errors="surrogateescape") for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


async def _read_reply(reader: asyncio.StreamReader) -> Any:
    line = (await reader.readuntil(b"\r\n"))[:-2].decode(errors="replace")
    kind, rest = line[:1], line[1:]
    if kind == "-":
        raise Refused(rest)
    if kind == "+":
        return rest
    if kind == ":":
        return int(rest)
    if int(rest) < 0:
        return None
    if kind == "$":
        return (await reader.readexactly(int(rest) + 2))[:-2].decode(errors="surrogateescape")
    return [await _read_reply(reader) for _ in range(int(rest))]
