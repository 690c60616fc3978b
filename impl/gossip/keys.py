"""The internal Serf queries that list and change the keyrings of a pool.

Source: serf keymanager.go, internal_query.go.
"""

from __future__ import annotations

from base64 import b64encode
from dataclasses import dataclass

from . import wire
from .encryption import Keyring
from .errors import MalformedMessage
from .wire import FieldReader

LIST, INSTALL, USE, REMOVE = ("_serf_list-keys", "_serf_install-key", "_serf_use-key", "_serf_remove-key")
"""The names of the queries."""

CHANGES = {INSTALL: Keyring.with_key, USE: Keyring.with_primary_key, REMOVE: Keyring.without_key}
"""For each query name, the function that returns the changed keyring or raises KeyringError."""

_REQUEST, _RESPONSE = b"\x07", b"\x08"

KEYS_PER_RESPONSE_MAX = 14
"""The number of keys that always fit into a response. (Serf finds the limit by trial.)"""


@dataclass(frozen=True, slots=True)
class KeyringResponse:
    """One agent's response to a keyring query."""

    succeeded: bool
    message: str = ""
    """An error or a warning; empty if there is none."""
    keys: tuple[str, ...] = ()
    """The installed keys in base64. Only the response to a list query has them."""
    primary: str = ""


def encode_keyring_request(key: bytes) -> bytes:
    return _REQUEST + wire.encode_msgpack({"Key": key})


def decode_keyring_request(payload: bytes) -> bytes:
    """Return the key in a keyring query's payload. Raises MalformedMessage."""
    if payload[:1] != _REQUEST:
        raise MalformedMessage("the payload is not a key request")
    return FieldReader("key request", wire.decode_msgpack(payload[1:])).read_bytes(
        "Key", wire.PACKET_BYTES_MAX
    )


def encode_keyring_response(report: KeyringResponse) -> bytes:
    fields = {
        "Result": report.succeeded,
        "Message": report.message,
        "Keys": list(report.keys) or None,
        "PrimaryKey": report.primary,
    }
    return _RESPONSE + wire.encode_msgpack(fields)


def decode_keyring_response(payload: bytes) -> KeyringResponse:
    """Decode the response to a keyring query. Raises MalformedMessage."""
    if payload[:1] != _RESPONSE:
        raise MalformedMessage("the payload is not a key response")
    fields = FieldReader("key response", wire.decode_msgpack(payload[1:]))
    keys = fields.read_raw("Keys") or []
    if not isinstance(keys, list) or not all(isinstance(key, bytes) and key.isascii() for key in keys):
        raise fields.make_error("Keys", "is not an array of keys")
    names = tuple(key.decode() for key in keys)
    return KeyringResponse(
        fields.read_boolean("Result"), fields.read_text("Message"), names, fields.read_text("PrimaryKey")
    )


def build_key_list_response(keyring: Keyring) -> KeyringResponse:
    """Return this agent's response to a query for its installed keys. It lists at most
    `KEYS_PER_RESPONSE_MAX` of them."""
    keys = [b64encode(key).decode() for key in keyring.keys]
    message = ""
    if len(keys) > KEYS_PER_RESPONSE_MAX:
        message = f"only {KEYS_PER_RESPONSE_MAX} of {len(keys)} keys fit into the response"
    return KeyringResponse(True, message, tuple(keys[:KEYS_PER_RESPONSE_MAX]), keys[0])
