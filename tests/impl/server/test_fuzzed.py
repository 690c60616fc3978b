"""The fuzzer's seeds, and the inputs that have broken a server. The sandbox raises the agent's exceptions."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import msgspec
import pytest
from hostile import seeds
from hostile.sandbox import Sandbox
from hostile.targets import TARGETS, TRUSTING, call, packet, request, stream

from splitbrain.impl.features.kv import Get, Set
from splitbrain.impl.features.snapshot import RestorePart, RestoreSnapshot, StageRestorePart
from splitbrain.impl.gossip import serf_messages, wire
from splitbrain.impl.gossip.serf_messages import LAMPORT_MAX, EventMessage, LeaveIntent, SerfPushPullState
from splitbrain.impl.state import encode_command
from tests.support import states


@pytest.fixture
def server() -> Iterator[Sandbox]:
    sandbox = Sandbox(**TRUSTING)
    yield sandbox
    sandbox.stop()


@pytest.mark.parametrize("name", [name for name in TARGETS if name != "raft"])  # forged leaders stop a server
def test_a_server_survives_the_seeds(name: str) -> None:
    target = TARGETS[name]
    sandbox = target.start()
    try:
        for seed in target.seeds():
            target.send(sandbox, seed)
        target.audit(sandbox)
    finally:
        sandbox.stop()


def test_the_first_writes_are_accepted(server: Sandbox) -> None:
    for line, body in seeds.WRITES:
        assert request(server, seeds.request(line, body)).startswith(b"HTTP/1.1 200"), line


def test_the_sandbox_notices_a_bug_in_a_handler(server: Sandbox, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Get, "execute", lambda *_: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        request(server, b"GET /v1/kv/a\n\n")


@pytest.mark.parametrize(
    "message", [LeaveIntent(LAMPORT_MAX, "n1"), EventMessage(LAMPORT_MAX, "a", b"", False)]
)
def test_the_largest_lamport_time_leaves_gossip_working(server: Sandbox, message: Any) -> None:
    packet(server, wire.encode(wire.UserMessage(serf_messages.encode(message))))
    node = wire.NodeState("n2", seeds.ADDRESS, 8301, seeds.TAGS, 1, wire.ALIVE, seeds.VERSIONS)
    state = serf_messages.encode_state(SerfPushPullState(1, {"n2": LAMPORT_MAX}, ("n2",), 1, (), 1))
    for _ in range(2):
        assert b"StatusLTimes" in stream(server, wire.encode(wire.PushPull(False, (node,), state)))
    request(server, b"PUT /v1/event/fire/later\n\n")
    assert b"later" in request(server, b"GET /v1/event/list\n\n")


@pytest.mark.parametrize(
    ("asked", "options"),
    [
        (Get("a"), {"min_index": 1, "wait_ns": -1}),
        ({"type": "Internal.KeyringOperation", "question": "a", "relay_factor": 256}, {"token": seeds.TOKEN}),
    ],
)
def test_a_number_out_of_range_is_no_internal_error(server: Sandbox, asked: Any, options: Any) -> None:
    assert b"internal error" not in call(server, msgspec.msgpack.encode([0, 1, asked, options]))


@pytest.mark.parametrize("text", [b"pairs", b"a-key"])
def test_a_snapshot_with_invalid_utf8_does_not_poison_the_log(server: Sandbox, text: bytes) -> None:
    machine = states.empty()
    machine.apply(1, encode_command(Set("a-key", b"")))
    for command in (
        StageRestorePart(RestorePart("r", 0, machine.encode_snapshot().replace(text, b"\xff" * 5))),
        RestoreSnapshot("r", 1),
    ):
        answer = call(server, msgspec.msgpack.encode([0, 1, command, {"token": seeds.TOKEN}]))
    assert b"the servers cannot read it" in answer


@pytest.mark.parametrize(
    "data",
    [
        b"PUT /v1/agent/join/a..b\n\n",
        b"GET /v1/operator/keyring?relay-factor=--1\n\n",
        b'POST /v1/operator/keyring\n\n{"Key": "\xff"}',
        b'POST /v1/operator/keyring\n\n{"Key": "\xc3\xa4"}',
        b'PUT /v1/catalog/register\n\n{"Node": "\xff"}',
    ],
)
def test_a_malformed_request_is_refused(server: Sandbox, data: bytes) -> None:
    assert int(request(server, data).split()[1]) >= 400


def test_a_service_with_a_huge_number_can_be_read(server: Sandbox) -> None:
    request(server, seeds.request("PUT /v1/agent/service/register", {"Name": "a", "Port": 2**63}))
    assert b"ContentHash" in request(server, b"GET /v1/agent/service/a\n\n")


def test_an_event_that_a_client_may_not_see_does_not_end_its_wait() -> None:
    sandbox = Sandbox(
        acl=replace(TRUSTING["acl"], default_allows=False, tokens=replace(TRUSTING["acl"].tokens, default=""))
    )
    try:
        assert b"200 OK" in request(sandbox, f"PUT /v1/event/fire/a?token={seeds.TOKEN}\n\n".encode())
        assert b"200 OK" in request(sandbox, f"GET /v1/event/list?index=1&token={seeds.TOKEN}\n\n".encode())
        assert request(sandbox, b"GET /v1/event/list?index=1\n\n") == b""
    finally:
        sandbox.stop()
