"""Calls between agents: each answered once, and each failure told for what it is."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import msgspec
import pytest

from splitbrain.impl.ports import Address, Ports
from splitbrain.impl.real_ports import SystemDisk, SystemNetwork, make_system_ports
from splitbrain.impl.requests import (
    DEFAULT,
    FailureCode,
    Options,
    Reply,
    Request,
    RequestFailed,
    ServerRequest,
)
from splitbrain.impl.server import rpc
from splitbrain.impl.server.frames import RPC, FramedConnection
from splitbrain.impl.server.rpc import ConnectionLost, RpcClientPool, RpcServer, ServerUnreachable
from splitbrain.impl.state import Command
from splitbrain.impl.state.requests import make_union_decoder

pytestmark = pytest.mark.anyio

SECOND_NS = 1_000_000_000


class Name(ServerRequest[str], frozen=True, tag="name"):
    name: str


class Letters(ServerRequest[tuple[str, ...]], frozen=True, tag="letters"):
    name: str


class Write(Command[bool], frozen=True, tag="write"):
    data: bytes


decode = make_union_decoder((Name, Letters, Write)).decode


def encode(request: Request[Any]) -> msgspec.Raw:
    return msgspec.Raw(msgspec.msgpack.encode(request))


@pytest.fixture
def ports(tmp_path: Path) -> Ports:
    return make_system_ports(SystemDisk(tmp_path))


@contextlib.asynccontextmanager
async def serving(
    ports: Ports, answer: rpc.RpcHandler
) -> AsyncIterator[tuple[RpcClientPool, Address, list[FramedConnection]]]:
    """A server that answers like this, clients for it, and its ends of their connections."""
    connections: list[FramedConnection] = []

    class Connection(FramedConnection):
        def on_protocol_byte(self, kind: int) -> None:
            connections.append(self)
            RpcServer(self, decode, answer)

    listener = await ports.network.listen(Connection, ("127.0.0.1", 0))
    clients = RpcClientPool(ports)
    try:
        yield clients, listener.address, connections
    finally:
        clients.close()
        listener.close()
        for connection in connections:
            connection.abort()


async def for_ever() -> Reply[Any]:
    future: asyncio.Future[Reply[Any]] = asyncio.get_running_loop().create_future()
    return await future


def ask(clients: RpcClientPool, address: Address, name: str, timeout_ns: int = 10 * SECOND_NS) -> Any:
    return asyncio.ensure_future(clients.call(address, Name(name), DEFAULT, False, timeout_ns))


async def test_calls_share_a_connection_and_are_answered_in_any_order(ports: Ports) -> None:
    gates = {name: asyncio.Event() for name in "abc"}

    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        assert isinstance(request, Name)
        await gates[request.name].wait()
        return Reply(request.name)

    async with serving(ports, answer) as (clients, address, connections):
        calls = {name: ask(clients, address, name) for name in "abc"}
        for name in "cab":
            gates[name].set()
            assert await calls[name] == Reply(name)
        assert len(connections) == 1


async def test_an_answer_that_comes_again_unchanged_is_the_same_object(ports: Ports) -> None:
    """So what was made of a long list need not be made again."""
    told: dict[str, tuple[str, ...]] = {"a": ("a",)}

    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        assert isinstance(request, Letters)
        return Reply(told.get(request.name, ()))

    async with serving(ports, answer) as (clients, address, _):

        async def letters(name: str) -> Any:
            return (await clients.call(address, Letters(name), DEFAULT, False, SECOND_NS)).result

        first = await letters("a")
        assert await letters("b") == ()
        assert await letters("a") is first
        told["a"] = ("a", "b")
        assert await letters("a") == ("a", "b")


async def test_a_failure_is_an_answer(ports: Ports) -> None:
    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        raise RequestFailed("No cluster leader", FailureCode.NO_LEADER)

    async with serving(ports, answer) as (clients, address, _):
        with pytest.raises(RequestFailed, match=r"^No cluster leader$") as refused:
            await ask(clients, address, "a")
        assert refused.value.code is FailureCode.NO_LEADER


async def test_whether_a_call_was_forwarded_already_is_passed_on(ports: Ports) -> None:
    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        return Reply(str(forwarded))

    async with serving(ports, answer) as (clients, address, _):
        for forwarded in (False, True):
            reply = await clients.call(address, Name("a"), DEFAULT, forwarded, SECOND_NS)
            assert reply.result == str(forwarded)


async def test_a_bug_in_the_answer_is_told_to_the_caller(ports: Ports) -> None:
    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        raise RuntimeError("a bug")

    async with serving(ports, answer) as (clients, address, _):
        with pytest.raises(RequestFailed, match=r"^internal error: RuntimeError: a bug$") as told:
            await ask(clients, address, "a")
        assert told.value.code is FailureCode.UNKNOWN, "nobody knows how far it came"


async def test_nobody_listening_is_told_apart_from_an_answer_that_was_lost(ports: Ports) -> None:
    asked = asyncio.Event()

    async def never(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        asked.set()
        return await for_ever()

    async with serving(ports, never) as (clients, address, connections):
        call = ask(clients, address, "a")
        await asked.wait()
        connections[0].abort()
        with pytest.raises(ConnectionLost):
            await call
    with pytest.raises(ServerUnreachable):
        await ask(clients, address, "a")


async def test_the_next_call_after_a_lost_connection_opens_another(ports: Ports) -> None:
    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        return Reply("here")

    async with serving(ports, answer) as (clients, address, connections):
        await ask(clients, address, "a")
        connections[0].abort()
        with contextlib.suppress(ConnectionLost):
            await ask(clients, address, "b")  # whether it goes out before the loss is noticed is open
        assert await ask(clients, address, "c") == Reply("here")
        assert len(connections) == 2


async def test_a_connection_that_closes_before_anything_was_sent_on_it_is_unreachable(ports: Ports) -> None:
    """Not a call that waits for ever for an answer to what was never sent."""

    class Void(asyncio.Transport):
        def write(self, data: object) -> None:
            pass

        def writelines(self, list_of_data: object) -> None:
            pass

    class ClosingNetwork(SystemNetwork):
        async def connect(
            self, factory: Callable[[], asyncio.Protocol], address: Address
        ) -> asyncio.Transport:
            protocol, transport = factory(), Void()
            protocol.connection_made(transport)
            asyncio.get_running_loop().call_soon(protocol.connection_lost, None)
            return transport

    clients = RpcClientPool(replace(ports, network=ClosingNetwork()))
    async with asyncio.timeout(5):
        with pytest.raises(ServerUnreachable):
            await ask(clients, ("127.0.0.1", 1), "a")


async def test_an_answer_that_does_not_come_in_time_is_lost(ports: Ports) -> None:
    async def never(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        return await for_ever()

    async with serving(ports, never) as (clients, address, _):
        with pytest.raises(ConnectionLost, match="i/o deadline reached"):
            await ask(clients, address, "a", timeout_ns=SECOND_NS // 20)


async def test_who_gives_up_waiting_for_a_connection_does_not_end_it_for_others(ports: Ports) -> None:
    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        return Reply("here")

    async with serving(ports, answer) as (clients, address, connections):
        impatient, patient = ask(clients, address, "a"), ask(clients, address, "b")
        await asyncio.sleep(0)
        impatient.cancel()
        assert await patient == Reply("here")
        assert len(connections) == 1


async def test_a_caller_that_goes_takes_its_calls_with_it(ports: Ports) -> None:
    asked, cancelled = asyncio.Event(), asyncio.Event()

    async def never(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        asked.set()
        try:
            return await for_ever()
        finally:
            cancelled.set()

    async with serving(ports, never) as (clients, address, _):
        call = ask(clients, address, "a")
        await asked.wait()
        clients.close()
        async with asyncio.timeout(5):
            await cancelled.wait()
        with pytest.raises(ConnectionLost):
            await call


async def test_a_call_that_nobody_waits_for_any_more_ends_at_the_server(ports: Ports) -> None:
    """Be it given up or too late. The others on the connection go on."""
    asked: asyncio.Queue[Request[Any]] = asyncio.Queue()
    ended: asyncio.Queue[Request[Any]] = asyncio.Queue()

    async def never(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        asked.put_nowait(request)
        try:
            return await for_ever()
        finally:
            ended.put_nowait(request)

    async with serving(ports, never) as (clients, address, connections), asyncio.timeout(10):
        other, given_up = ask(clients, address, "other"), ask(clients, address, "given up")
        assert {await asked.get(), await asked.get()} == {Name("other"), Name("given up")}
        given_up.cancel()
        assert await ended.get() == Name("given up")
        with pytest.raises(ConnectionLost, match="deadline"):
            await ask(clients, address, "late", timeout_ns=SECOND_NS // 100)
        assert await ended.get() == Name("late")
        assert not other.done()
        assert len(connections) == 1


async def test_of_a_leader_whose_term_is_over_nothing_is_expected_but_word_of_writes(ports: Ports) -> None:
    gates = {name: asyncio.Event() for name in (b"answered", b"silent")}
    asked = asyncio.Semaphore(0)

    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        asked.release()
        if isinstance(request, Write):
            await gates[request.data].wait()
            return Reply(True)
        return await for_ever()

    async with serving(ports, answer) as (clients, address, _), asyncio.timeout(10):
        requests = (Name("key"), Write(b"answered"), Write(b"silent"))
        calls = [
            asyncio.ensure_future(clients.call(address, request, DEFAULT, True, 60 * SECOND_NS, term))
            for term in (7, 8)
            for request in requests
        ]
        for _ in calls:
            await asked.acquire()
        clients.abandon_connection(address, 7, "it is over")
        with pytest.raises(ConnectionLost, match=r"^it is over$"):
            await calls[0]
        gates[b"answered"].set()
        assert await calls[1] == Reply(True)
        with pytest.raises(ConnectionLost, match=r"^it is over$"):
            await calls[2]
        assert await calls[4] == Reply(True)
        assert not calls[3].done(), "the next term is another matter"
        assert not calls[5].done()


async def test_what_was_not_sent_when_a_leaders_term_ends_can_be_sent_to_another(ports: Ports) -> None:
    """While the connection is being opened, and when it is open, but who waited for it had no turn yet."""
    connecting, may_connect = asyncio.Event(), asyncio.Event()

    class Slow(SystemNetwork):
        async def connect(
            self, factory: Callable[[], asyncio.Protocol], address: Address
        ) -> asyncio.Transport:
            connecting.set()
            await may_connect.wait()
            transport = await super().connect(factory, address)
            asyncio.get_running_loop().call_soon(clients.abandon_connection, address, 2, "it is over")
            return transport

    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        raise AssertionError("it was sent")

    async with serving(ports, answer) as (_, address, connections), asyncio.timeout(10):
        clients = RpcClientPool(replace(ports, network=Slow()))
        for term in (1, 2):
            write = asyncio.ensure_future(clients.call(address, Write(b""), DEFAULT, True, SECOND_NS, term))
            await connecting.wait()
            if term == 1:
                clients.abandon_connection(address, term, "it is over")
            may_connect.set()
            with pytest.raises(ServerUnreachable, match="it is over"):
                await write
        clients.close()
        assert len(connections) <= 1


async def send_and_await_the_end(ports: Ports, address: Address, frame: bytes) -> None:
    lost = asyncio.Event()
    frames = FramedConnection(RPC)
    frames.lost = lost.set
    await ports.network.connect(lambda: frames, address)
    frames.send(frame)
    async with asyncio.timeout(5):
        await lost.wait()


async def test_one_call_too_many_is_refused_and_the_others_go_on(
    ports: Ports, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rpc, "CALLS_IN_PROGRESS_MAX", 2)
    may_answer = asyncio.Event()

    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        await may_answer.wait()
        return Reply("done")

    async with serving(ports, answer) as (clients, address, _):
        calls = [ask(clients, address, name) for name in ("a", "b", "c")]
        with pytest.raises(RequestFailed, match=r"^RPC rate limit exceeded$") as refused:
            await calls[2]
        assert refused.value.code is FailureCode.BUSY
        may_answer.set()
        assert await asyncio.gather(*calls[:2]) == [Reply("done")] * 2
        assert await ask(clients, address, "d") == Reply("done")


async def test_who_never_reads_the_answers_loses_the_connection_and_costs_no_more_memory(
    ports: Ports, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(rpc, "UNREAD_BYTES_MAX", 1_000_000)

    gone = asyncio.Event()

    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        if request == Name("deaf"):
            connections[1].lost = gone.set
        return Reply("x" * 100_000)

    class Deaf(FramedConnection):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            super().connection_made(transport)
            cast(asyncio.Transport, transport).pause_reading()

    async with serving(ports, answer) as (clients, address, connections):
        assert await ask(clients, address, "a") == Reply("x" * 100_000)
        deaf = Deaf(RPC)
        await ports.network.connect(lambda: deaf, address)
        for number in range(1000):
            deaf.send(msgspec.msgpack.encode(rpc.RpcRequest(number, encode(Name("deaf")), DEFAULT)))
        async with asyncio.timeout(10):
            await gone.wait()
        found = re.search(r"it leaves (\d+) bytes of answers unread", caplog.text)
        assert found is not None
        assert 1_000_000 < int(found[1]) < 1_200_000
        assert [connection.is_open for connection in connections] == [True, False]
        assert await ask(clients, address, "b") == Reply("x" * 100_000)
        deaf.abort()


async def test_what_is_no_call_closes_the_connection(ports: Ports) -> None:
    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        raise AssertionError("nothing was asked")

    async with serving(ports, answer) as (_, address, _):
        for garbage in (b"", b"\xc1", b"\x00" * 100):
            await send_and_await_the_end(ports, address, garbage)


async def test_a_request_that_makes_no_sense_is_refused_and_the_others_go_on(ports: Ports) -> None:
    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        return Reply("here")

    class Newer(ServerRequest[str], frozen=True, tag="of a later version"):
        pass

    async with serving(ports, answer) as (clients, address, connections):
        with pytest.raises(RequestFailed, match=r"not a request: Invalid value 'of a later version'") as told:
            await clients.call(address, Newer(), DEFAULT, False, SECOND_NS)
        assert told.value.code is FailureCode.REFUSED
        assert await ask(clients, address, "a") == Reply("here")
        assert len(connections) == 1


async def test_an_answer_too_long_to_be_sent_is_a_failure_that_says_so(
    ports: Ports, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rpc, "ANSWER_BYTES_MAX", 1000)

    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        return Reply("x" * 2000)

    async with serving(ports, answer) as (clients, address, _):
        with pytest.raises(RequestFailed, match="at most 1000 can be sent"):
            await ask(clients, address, "a")


async def test_nothing_waits_behind_a_long_answer(ports: Ports) -> None:
    """Its parts and other answers take turns, while the caller reads."""
    lengths = {"long": 60_000_000, "longer": 63_000_000, "short": 10}

    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        assert isinstance(request, Name)
        return Reply(request.name[0] * lengths[request.name])

    async with serving(ports, answer) as (clients, address, _), asyncio.timeout(30):
        long, longer = ask(clients, address, "long"), ask(clients, address, "longer")
        assert (await ask(clients, address, "short")).result == "s" * 10
        assert not long.done()
        assert not longer.done()
        assert {len((await call).result) for call in (long, longer)} == {60_000_000, 63_000_000}


async def test_long_answers_cost_nobody_else_his(ports: Ports, monkeypatch: pytest.MonkeyPatch) -> None:
    """A follower's clients share a connection to the leader. It was closed when they listed too much at once,
    with the answers to their writes on it."""
    monkeypatch.setattr(rpc, "UNREAD_BYTES_MAX", 50_000_000)

    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        return Reply("x" * (20_000_000 if request == Name("long") else 10))

    async with serving(ports, answer) as (clients, address, connections), asyncio.timeout(30):
        long = [ask(clients, address, "long") for _ in range(10)]
        short = [ask(clients, address, "short") for _ in range(10)]
        assert [len((await call).result) for call in short] == [10] * 10
        answers = await asyncio.gather(*long, return_exceptions=True)
        assert {type(one) for one in answers} == {Reply, RequestFailed}
        assert {one.code for one in answers if isinstance(one, RequestFailed)} == {FailureCode.BUSY}
        assert len(connections) == 1


async def test_requests_and_replies_cross_the_wire_unchanged(ports: Ports) -> None:
    seen: list[tuple[Request[Any], Options]] = []

    async def answer(request: Request[Any], options: Options, forwarded: bool) -> Reply[Any]:
        seen.append((request, options))
        return Reply(False, index=7, known_leader=False, last_contact_ms=9)

    asked: list[tuple[Request[Any], Options]] = [
        (Write(b"\x00\xff"), Options(datacenter="dc2")),
        (Write(b""), Options("", "stale", 2**63, 3, 4)),
    ]
    async with serving(ports, answer) as (clients, address, _):
        for request, options in asked:
            reply = await clients.call(address, request, options, False, SECOND_NS)
            assert reply == Reply(False, 7, False, 9)
    assert seen == asked
