"""`proconsul kv`: read, write, delete, export and import keys.

Source: Consul, command/kv.
"""

from __future__ import annotations

import base64
import binascii
import json
import posixpath
from collections.abc import Mapping
from typing import Any

from splitbrain.impl.commands._base import (
    Arguments,
    Command,
    CommandFailed,
    Flag,
    InvalidUsage,
    print_line,
    read_data_argument,
)
from splitbrain.impl.commands._client import HTTP_FLAGS, Client, ErrorResponse

CAS = Flag("cas", "Only if the key has the given -modify-index.", False)
MODIFY_INDEX = Flag("modify-index", "The expected index for -cas. 0: the key must not exist.", 0, "index")


def _parse_key_argument(arguments: Arguments) -> str:
    """Return the optional KEY argument, without a leading slash."""
    words = arguments.require_positional_arguments(0, 1)
    return words[0].removeprefix("/") if words else ""


def _fetch_from_kv_store(client: Client, key: str, **query: Any) -> Any:
    try:
        return client.get_json_or_none(f"/v1/kv/{key}", **query)
    except ErrorResponse as error:
        raise CommandFailed(f"the request to the agent failed: {error}") from error


def _run_kv_get(arguments: Arguments) -> None:
    key = _parse_key_argument(arguments)
    if not key and not (arguments["recurse"] or arguments["keys"]):
        raise CommandFailed("KEY is required")
    client = Client(arguments)
    if arguments["keys"] and not arguments["recurse"]:
        for name in _fetch_from_kv_store(client, key, keys="", separator=arguments["separator"]) or ():
            print_line(name)
        return
    found = _fetch_from_kv_store(client, key, recurse="" if arguments["recurse"] else None)
    if arguments["recurse"]:
        shown = [_format_kv_pair(pair, arguments, named=True) for pair in found or ()]
        if shown:
            print_line((b"\n\n" if arguments["detailed"] else b"\n").join(shown))
    elif not found:
        raise CommandFailed(f"there is no key {key}")
    else:
        print_line(_format_kv_pair(found[0], arguments, named=False))


def _format_kv_pair(pair: Mapping[str, Any], arguments: Arguments, *, named: bool) -> bytes:
    only_key = arguments["keys"] and arguments["recurse"]
    encoded = (pair["Value"] or "").encode()
    value = encoded if arguments["base64"] else base64.b64decode(encoded)
    key = pair["Key"].encode()
    if not arguments["detailed"]:
        return bytes(key if only_key else key + b":" + value if named else value)
    about = {name: pair[name] for name in ("CreateIndex", "Flags", "Key", "LockIndex", "ModifyIndex")}
    about["Session"] = pair.get("Session") or "-"
    lines = [f"{name:<17}{text}".encode() for name, text in about.items()]
    return b"\n".join(lines if only_key else [*lines, f"{'Value':<17}".encode() + value])


def _run_kv_put(arguments: Arguments) -> None:
    if not arguments.words:
        raise CommandFailed("KEY is required")
    key, *data = arguments.require_positional_arguments(1, 2)
    if key.startswith("/"):
        raise CommandFailed(f"remove the leading slash from the key {key}")
    value = read_data_argument(data[0]) if data else b""
    if arguments["base64"]:
        try:
            value = base64.b64decode(value, validate=True)
        except ValueError as error:
            raise CommandFailed(f"DATA is not base 64: {error}") from error
    session, acquires, releases = arguments["session"], arguments["acquire"], arguments["release"]
    if (acquires or releases) and not session:
        raise CommandFailed("-acquire and -release need -session")
    query: dict[str, Any] = {"flags": arguments["flags"] or None}
    what, failure = "Wrote", "cannot write"
    if arguments["cas"]:
        query["cas"] = arguments["modify-index"]
        failure = f"{key} is unchanged: it does not have that -modify-index"
        if not arguments["modify-index"]:
            failure = f"{key} is unchanged: it exists, and -modify-index=0 only creates"
    elif acquires:
        query["acquire"], what, failure = session, "Locked", "the session did not get the lock"
    elif releases:
        query["release"], what, failure = session, "Unlocked", "the session does not hold the lock"
    try:
        done = Client(arguments).request_json("PUT", f"/v1/kv/{key}", value, **query)
    except ErrorResponse as error:
        raise CommandFailed(f"cannot write the key: {error}") from error
    if not done:
        raise CommandFailed(f"{failure}")
    print_line(f"{what} {key}")


def _run_kv_delete(arguments: Arguments) -> None:
    key, cas, index, recurse = (
        _parse_key_argument(arguments),
        arguments["cas"],
        arguments["modify-index"],
        arguments["recurse"],
    )
    if not key and not recurse:
        raise CommandFailed("KEY is required")
    if cas and not index:
        raise CommandFailed("-cas needs a -modify-index above 0 to delete a key")
    if index and not cas:
        raise CommandFailed("-modify-index needs -cas")
    if recurse and cas:
        raise CommandFailed("-cas and -recurse exclude each other")
    query = {"recurse": "" if recurse else None, "cas": index if cas else None}
    try:
        done = Client(arguments).request_json("DELETE", f"/v1/kv/{key}", **query)
    except ErrorResponse as error:
        raise CommandFailed(f"cannot delete {key}: {error}") from error
    if not done:
        raise CommandFailed(f"{key} is not deleted: it does not have that -modify-index")
    print_line(f"Deleted all keys under {key}" if recurse else f"Deleted {key}")


def _run_kv_export(arguments: Arguments) -> None:
    found = _fetch_from_kv_store(Client(arguments), _parse_key_argument(arguments), recurse="") or ()
    entries = [{"key": pair["Key"], "flags": pair["Flags"], "value": pair["Value"] or ""} for pair in found]
    print_line(json.dumps(entries, indent="\t", ensure_ascii=False))


def _run_kv_import(arguments: Arguments) -> None:
    if not arguments.words:
        raise InvalidUsage("DATA is required")
    (argument,) = arguments.require_positional_arguments(1)
    if not argument:
        raise InvalidUsage("DATA is empty")
    client = Client(arguments)
    try:
        entries = [
            (one["key"], one.get("flags", 0), one.get("value", ""))
            for one in json.loads(read_data_argument(argument))
        ]
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise CommandFailed(f"DATA is not an export: {error}") from error
    for key, flags, encoded in entries:
        try:
            value = base64.b64decode(encoded, validate=True)
        except (binascii.Error, TypeError, ValueError) as error:
            raise CommandFailed(f"the value of {key} is not base 64: {error}") from error
        name = posixpath.normpath(posixpath.join(arguments["prefix"], key.lstrip("/"))) + "/" * key.endswith(
            "/"
        )
        try:
            client.request_json("PUT", f"/v1/kv/{name}", value, flags=flags)
        except ErrorResponse as error:
            raise CommandFailed(f"cannot write {name}: {error}") from error
        print_line(f"Imported: {name}")


COMMANDS = (
    Command("kv", "Read and write keys"),
    Command(
        "kv get",
        "Read a key, or all keys with a prefix",
        _run_kv_get,
        "[KEY_OR_PREFIX]",
        "Writes the key's value as it is, and exits with 1 if there is no such key.",
        (
            Flag("base64", "Show values in base 64.", False),
            Flag("detailed", "Show indexes, flags and session as well.", False),
            Flag("keys", "List only the names of keys with this prefix, up to the next separator.", False),
            Flag("recurse", "Read all keys with this prefix.", False),
            Flag("separator", "With -keys: the separator at which keys are cut.", "/", "text"),
            *HTTP_FLAGS,
        ),
    ),
    Command(
        "kv put",
        "Write a key",
        _run_kv_put,
        "KEY [DATA]",
        "Writes DATA to the key. @FILE reads the data from a file, and - from standard input.",
        (
            CAS,
            Flag("flags", "An opaque number to store with the key.", 0, "number"),
            Flag("base64", "DATA is in base 64.", False),
            MODIFY_INDEX,
            Flag("session", "The session that locks or unlocks the key.", value="id"),
            Flag("acquire", "Lock the key for the -session.", False),
            Flag("release", "Unlock the key, which the -session holds.", False),
            *HTTP_FLAGS,
        ),
    ),
    Command(
        "kv delete",
        "Delete a key, or all keys with a prefix",
        _run_kv_delete,
        "KEY_OR_PREFIX",
        flags=(CAS, MODIFY_INDEX, Flag("recurse", "Delete all keys with this prefix.", False), *HTTP_FLAGS),
    ),
    Command(
        "kv export",
        "Export keys and values as JSON",
        _run_kv_export,
        "[KEY_OR_PREFIX]",
        "Prints all keys with this prefix in the format of `kv import`, which Consul reads, too.",
        HTTP_FLAGS,
    ),
    Command(
        "kv import",
        "Import keys and values from JSON",
        _run_kv_import,
        "DATA",
        "DATA is the output of `kv export`. @FILE reads it from a file, and - from standard input.",
        (Flag("prefix", "Put this prefix before all keys.", value="key"), *HTTP_FLAGS),
    ),
)
