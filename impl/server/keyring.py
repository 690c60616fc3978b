"""The encryption keyring of one gossip pool: persisted on disk, and rotated while the agent runs.

Rules
-----
1. Without a key, nothing is encrypted and encrypted messages cannot be read.
2. The file lists all keys with the primary key first, as Consul's does. An existing file overrides the
   configured key, which may have been rotated out since.
3. A keyring change is on disk before the agent acknowledges it. A power cut leaves either the old keyring or
   the new one.
4. Keys are never logged.

Source: Consul, agent/keyring.go; serf internal_query.go.
"""

from __future__ import annotations

import asyncio
import logging
from base64 import b64decode, b64encode

import msgspec

from splitbrain.impl.config import AgentConfig, BrokenConfig
from splitbrain.impl.gossip import MalformedMessage, StreamReader, keys
from splitbrain.impl.gossip.encryption import EncryptedStreamReader, Keyring, KeyringError
from splitbrain.impl.gossip.keys import KeyringResponse
from splitbrain.impl.ports import Ports

FILES = {"lan": "serf/local.keyring", "wan": "serf/remote.keyring"}
FORMAT_VERSION = 1
"""Version 1 is Consul's plain list of keys, which has no place for a number."""

_NO_KEYRING = "this agent has no keyring to change: gossip encryption is off"
_NO_KEYS = "this agent has no keys: gossip encryption is off"


class GossipKeyring:
    """The keyring of the "lan" or "wan" pool, which encrypts and decrypts that pool's traffic."""

    def __init__(self, config: AgentConfig, ports: Ports, pool: str) -> None:
        self._config = config
        self._ports = ports
        self._file = FILES[pool]
        self._log = logging.getLogger(f"agent.serf.{pool}")
        self._changing = asyncio.Lock()
        self._keyring: Keyring | None = None

    @property
    def keyring(self) -> Keyring:
        """The current keyring. Encryption must be enabled."""
        assert self._keyring is not None
        return self._keyring

    async def load_or_create_keyring(self) -> bool:
        """Load the keyring file, or create it from the configured key. Returns whether encryption is enabled.

        Raises BrokenConfig if the file is invalid.
        """
        given = b64decode(self._config.encrypt)
        kept = [] if self._config.disable_keyring_file else self._read_keyring_file()
        if given and kept and given not in kept:
            self._log.warning(
                "%s does not have the configured key: the file overrides the configuration", self._file
            )
        if kept or given:
            try:
                keyring = Keyring(kept or [given], self._ports.random)
            except KeyringError as error:
                raise self._make_file_error(str(error)) from None
            if not kept:
                await self._write_keyring_file(keyring)
            self._keyring = keyring
        return self._keyring is not None

    def _read_keyring_file(self) -> list[bytes]:
        try:
            data = self._ports.disk.read(self._file)
        except FileNotFoundError:
            return []
        try:
            kept = [b64decode(key, validate=True) for key in msgspec.json.decode(data, type=list[str])]
        except (msgspec.MsgspecError, ValueError):
            kept = []
        if not kept:
            raise self._make_file_error("is not a list of keys in base64")
        return kept

    def _make_file_error(self, why: str) -> BrokenConfig:
        where = f"{self._config.data_dir}/{self._file}"
        return BrokenConfig(f"{where}: {why}. Put another agent's file in its place, or remove it")

    async def _write_keyring_file(self, keyring: Keyring) -> None:
        if not self._config.disable_keyring_file:
            encoded = [b64encode(key).decode() for key in keyring.keys]
            await self._ports.disk.replace(self._file, msgspec.json.format(msgspec.json.encode(encoded)))

    # --- Encrypting traffic

    def encrypt(self, packet: bytes) -> bytes:
        if self._keyring is None or not self._config.encrypt_verify_outgoing:
            return packet
        return self._keyring.encrypt(packet)

    def decrypt(self, packet: bytes) -> bytes:
        """Decrypt a packet. Raises MalformedMessage if that fails and `encrypt_verify_incoming` is on."""
        if self._keyring is None:
            return packet
        try:
            return self._keyring.decrypt(packet)
        except MalformedMessage:
            if self._config.encrypt_verify_incoming:
                raise
            return packet

    def encrypt_stream_message(self, message: bytes) -> bytes:
        if self._keyring is None or not self._config.encrypt_verify_outgoing:
            return message
        return self._keyring.encrypt_stream_message(message)

    def make_stream_reader(self) -> StreamReader | EncryptedStreamReader:
        if self._keyring is None:
            return StreamReader()
        return EncryptedStreamReader(lambda: self.keyring, required=self._config.encrypt_verify_incoming)

    # --- Keyring queries from other members

    async def handle_keyring_query(self, question: str, payload: bytes) -> KeyringResponse:
        """Handle a Serf query that lists the keys, installs a key, makes a key primary, or removes a key.

        `question` is the query's name, and `payload` holds the key, if any.
        """
        async with self._changing:
            if self._keyring is None:
                return KeyringResponse(False, _NO_KEYS if question == keys.LIST else _NO_KEYRING)
            if question == keys.LIST:
                return keys.build_key_list_response(self._keyring)
            self._log.info("asked to %s", question.removeprefix("_serf_").replace("-", " "))
            try:
                changed = keys.CHANGES[question](self._keyring, keys.decode_keyring_request(payload))
                await self._write_keyring_file(changed)
            except (KeyringError, MalformedMessage, OSError) as error:
                self._log.error("the keyring was not changed: %s", error)
                return KeyringResponse(False, str(error))
            self._keyring = changed
            return KeyringResponse(True)
