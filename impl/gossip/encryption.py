"""Gossip encryption with memberlist's AES-GCM format.

Rules
-----
1. Keys have 16, 24 or 32 bytes. The first key of a keyring (the primary key) encrypts, and every key
   decrypts, so keys can be rotated without downtime.
2. An encrypted message is `version | nonce (12) | ciphertext | tag (16)`. Version 1 is written. Version 0,
   whose plaintext is padded (PKCS #7), is also read. The version is not authenticated: a message with a
   flipped version loses its end or has invalid padding, and then fails to parse.
3. A packet is encrypted as a whole. A stream holds one encrypted message after a header with its type and
   length, which is authenticated too.
4. Keyrings are immutable. A change returns a new keyring, which can be saved before it is used.

As in memberlist, there is no replay protection. Incarnations and Lamport clocks make replayed messages stale.

Source: memberlist security.go, keyring.go, net.go (`encryptLocalState`, `readStream`); serf
internal_query.go.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence

from . import wire
from .errors import MalformedMessage
from .stream import StreamReader
from .wire import MessageKind

OVERHEAD_BYTES = 29
"""The number of bytes that encryption adds to a message."""

_NONCE_BYTES = 12
_BLOCK_BYTES = 16
_PADDED, _UNPADDED = 0, 1
_HEADER_BYTES = 5


class KeyringError(ValueError):
    """An invalid key or keyring change."""


class Keyring:
    """The encryption keys of one pool. Nonces come from `random`, which must be cryptographically secure."""

    def __init__(self, keys: Sequence[bytes], random: random.Random) -> None:
        """Create a keyring. Raises KeyringError if `keys` is empty or a key has an invalid size."""
        # Imported lazily: it takes half as long to load as the agent, and most agents use no encryption.
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        if not keys:
            raise KeyringError("a keyring needs at least one key")
        if not all(len(key) in (16, 24, 32) for key in keys):
            raise KeyringError("an AES key has 16, 24 or 32 bytes")
        self.keys = tuple(dict.fromkeys(keys))
        """The keys, starting with the primary key."""
        self._random = random
        self._ciphers = [AESGCM(key) for key in self.keys]

    def __repr__(self) -> str:
        return f"Keyring({len(self.keys)} keys)"

    def with_key(self, key: bytes) -> Keyring:
        """Return a keyring with `key` added. Raises KeyringError if its size is invalid."""
        return Keyring([*self.keys, key], self._random)

    def with_primary_key(self, key: bytes) -> Keyring:
        """Return a keyring with `key` as its primary key. Raises KeyringError if `key` is not installed."""
        if key not in self.keys:
            raise KeyringError("the key is not installed")
        return Keyring([key, *self.keys], self._random)

    def without_key(self, key: bytes) -> Keyring:
        """Return a keyring without `key`. Raises KeyringError if it is the primary key."""
        if key == self.keys[0]:
            raise KeyringError("the key is primary: use another key before you remove it")
        return Keyring([one for one in self.keys if one != key], self._random)

    def encrypt(self, text: bytes, header: bytes = b"") -> bytes:
        """Encrypt `text` with the primary key.

        `header` is associated data: it is authenticated, but not included in the result.
        """
        nonce = self._random.randbytes(_NONCE_BYTES)
        return bytes((_UNPADDED,)) + nonce + self._ciphers[0].encrypt(nonce, text, header)

    def decrypt(self, data: bytes, header: bytes = b"") -> bytes:
        """Decrypt `data`, with `header` as associated data.

        Raises MalformedMessage if no installed key works.
        """
        from cryptography.exceptions import InvalidTag

        if len(data) < OVERHEAD_BYTES or data[0] > _UNPADDED:
            raise MalformedMessage("it is not encrypted, but this pool requires encryption")
        nonce, sealed = data[1 : 1 + _NONCE_BYTES], data[1 + _NONCE_BYTES :]
        for cipher in self._ciphers:
            try:
                text = cipher.decrypt(nonce, sealed, header)
            except InvalidTag:
                continue
            return text if data[0] == _UNPADDED else _remove_padding(text)
        raise MalformedMessage("no installed key can decrypt it")

    def encrypt_stream_message(self, message: bytes) -> bytes:
        """Encrypt `message` for sending over TCP, and prefix the result with its type and length."""
        header = bytes((MessageKind.ENCRYPT,)) + (len(message) + OVERHEAD_BYTES).to_bytes(4, "big")
        return header + self.encrypt(message, header)


class EncryptedStreamReader:
    """A `StreamReader` for pools with encryption, which decrypts the stream's message before parsing it."""

    def __init__(self, keyring: Callable[[], Keyring], *, required: bool) -> None:
        """Create a reader. `keyring` returns the current keyring. With `required`, plaintext is refused."""
        self._keyring = keyring
        self._required = required
        self._data = bytearray()
        self._plain: StreamReader | None = None

    def feed(self, data: bytes) -> wire.StreamMessage | None:
        """Add received bytes, and return the message once it is complete. Raises `MalformedMessage`."""
        if self._plain is not None:
            return self._plain.feed(data)
        self._data += data
        if not self._data:
            return None
        if self._data[0] != MessageKind.ENCRYPT:
            if self._required:
                raise MalformedMessage("it is not encrypted, but this pool requires encryption")
            self._plain = StreamReader()
            return self._plain.feed(bytes(self._data))
        header = bytes(self._data[:_HEADER_BYTES])
        size = int.from_bytes(header[1:], "big")
        if len(header) == _HEADER_BYTES and size > wire.STREAM_BYTES_MAX:
            raise MalformedMessage(f"stream of {size} bytes, over {wire.STREAM_BYTES_MAX}")
        if len(header) < _HEADER_BYTES or len(self._data) < _HEADER_BYTES + size:
            return None
        text = self._keyring().decrypt(bytes(self._data[_HEADER_BYTES : _HEADER_BYTES + size]), header)
        message = StreamReader().feed(text)
        if message is None:
            raise MalformedMessage("encrypted stream ends within its message")
        return message


def _remove_padding(text: bytes) -> bytes:
    """Remove PKCS #7 padding. Raises MalformedMessage if its length is invalid."""
    padding = text[-1] if text else 0
    if not 0 < padding <= min(_BLOCK_BYTES, len(text)):
        raise MalformedMessage("encrypted message with wrong padding")
    return text[:-padding]
