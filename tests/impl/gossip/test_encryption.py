"""Encrypted gossip: its bytes, and that nobody without a key writes or reads any."""

from __future__ import annotations

import itertools
import random
import subprocess
import sys

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.impl.gossip import MalformedMessage, wire
from splitbrain.impl.gossip.encryption import OVERHEAD_BYTES, EncryptedStreamReader, Keyring, KeyringError
from splitbrain.impl.gossip.wire import Ack

OLD, NEW, FOREIGN = (bytes((number,)) * size for number, size in ((1, 16), (2, 24), (3, 32)))
TEXT = b"a message"


def ring(*keys: bytes) -> Keyring:
    return Keyring(keys, random.Random(1))


def reader(keyring: Keyring, *, required: bool = True) -> EncryptedStreamReader:
    return EncryptedStreamReader(lambda: keyring, required=required)


def test_a_message_is_version_nonce_ciphertext_and_tag() -> None:
    sealed = ring(OLD).encrypt(TEXT, b"header")
    assert (sealed[0], len(sealed)) == (1, len(TEXT) + OVERHEAD_BYTES)
    assert AESGCM(OLD).decrypt(sealed[1:13], sealed[13:], b"header") == TEXT


def test_version_0_with_its_padding_is_read() -> None:
    """As agents write that speak memberlist's protocol 1."""
    nonce = bytes(12)
    for size in (0, 1, 15, 16, 17):
        text = b"x" * size
        padding = 16 - size % 16
        sealed = AESGCM(OLD).encrypt(nonce, text + bytes((padding,)) * padding, b"")
        assert ring(OLD).decrypt(b"\0" + nonce + sealed) == text
    for broken in (b"", b"\0", b"\x11" * 16, b"\x03"):
        with pytest.raises(MalformedMessage, match="padding"):
            ring(OLD).decrypt(b"\0" + nonce + AESGCM(OLD).encrypt(nonce, broken, b""))


def test_no_two_messages_have_one_nonce() -> None:
    keyring = ring(OLD)
    assert len({keyring.encrypt(TEXT)[1:13] for _ in range(1000)}) == 1000


@given(st.integers(min_value=0), st.integers(1, 255))
def test_a_message_with_any_byte_changed_is_none(place: int, change: int) -> None:
    sealed = bytearray(ring(OLD).encrypt(TEXT))
    sealed[place % len(sealed)] ^= change
    with pytest.raises(MalformedMessage):
        ring(OLD).decrypt(bytes(sealed))


@given(st.binary(max_size=200))
def test_what_nobody_with_a_key_has_written_is_malformed_and_nothing_else(data: bytes) -> None:
    with pytest.raises(MalformedMessage):
        ring(OLD, NEW).decrypt(data)
    for message in (data, b"\x0a" + data):
        try:
            assert reader(ring(OLD)).feed(message) is None
        except MalformedMessage:
            pass


def test_keys_are_exchanged_while_agents_talk() -> None:
    """Each step of a rotation is understood by who has not done it yet."""
    steps = [ring(OLD)]
    steps.append(steps[-1].with_key(NEW))
    steps.append(steps[-1].with_primary_key(NEW))
    steps.append(steps[-1].without_key(OLD))
    assert [step.keys for step in steps] == [(OLD,), (OLD, NEW), (NEW, OLD), (NEW,)]
    for one, next_one in itertools.pairwise(steps):
        assert next_one.decrypt(one.encrypt(TEXT)) == one.decrypt(next_one.encrypt(TEXT)) == TEXT
    with pytest.raises(MalformedMessage, match="no installed key"):
        steps[-1].decrypt(steps[0].encrypt(TEXT))


def test_a_keyring_refuses_what_would_leave_it_without_a_key() -> None:
    with pytest.raises(KeyringError, match="16, 24 or 32 bytes"):
        ring(OLD).with_key(b"short")
    with pytest.raises(KeyringError, match="not installed"):
        ring(OLD).with_primary_key(NEW)
    with pytest.raises(KeyringError, match="key is primary"):
        ring(OLD, NEW).without_key(OLD)
    assert "1" not in repr(ring(OLD, NEW)), "it does not show keys"


@given(st.lists(st.integers(1, 60)))
def test_a_stream_is_read_however_it_comes(cuts: list[int]) -> None:
    message = wire.encode(Ack(7, b"payload"))
    left, reading = ring(OLD).encrypt_stream_message(message), reader(ring(NEW, OLD))
    found = None
    for cut in [*cuts, len(left)]:
        found = found or reading.feed(left[:cut])
        left = left[cut:]
    assert found == Ack(7, b"payload")


def test_a_stream_of_who_has_no_key_is_refused_unless_that_is_allowed() -> None:
    message = wire.encode(Ack(7))
    with pytest.raises(MalformedMessage, match="not encrypted"):
        reader(ring(OLD)).feed(message)
    assert reader(ring(OLD), required=False).feed(message) == Ack(7)
    with pytest.raises(MalformedMessage, match="no installed key"):
        reader(ring(OLD), required=False).feed(ring(FOREIGN).encrypt_stream_message(message))


def test_a_stream_that_promises_too_much_is_refused_before_it_comes() -> None:
    with pytest.raises(MalformedMessage, match="stream of 4294967295 bytes"):
        reader(ring(OLD)).feed(b"\x0a\xff\xff\xff\xff")


def test_an_agent_without_keys_does_not_load_what_encrypts() -> None:
    """It would take as long to start again as half of all that it needs."""
    code = "import sys, splitbrain.impl.program; print('cryptography' in sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert loaded.stdout == "False\n"
