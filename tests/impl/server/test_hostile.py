"""Whatever comes in on the server port and the gossip port, the agent goes on."""

from __future__ import annotations

import asyncio
import contextlib
import random
import socket
import struct
from typing import Any

import msgspec
import pytest

from splitbrain.impl.features.catalog import Check, ListInstances, Register, Service
from splitbrain.impl.features.catalog import Node as CatalogNode
from splitbrain.impl.features.txn import Operation, Transaction
from splitbrain.impl.gossip import wire
from splitbrain.impl.raft import AppendEntries, Configuration, Server, encode_message
from splitbrain.impl.raft.messages import VoteReply
from splitbrain.impl.requests import DEFAULT, FailureCode, RequestFailed
from splitbrain.impl.server import rpc, server_port
from splitbrain.impl.server.bootstrap import AnnounceDecision, Ballot, PaxosPrepare
from splitbrain.impl.server.frames import RAFT, RPC, FramedConnection
from splitbrain.impl.server.server_port import TERM_STEP_MAX

pytestmark = pytest.mark.anyio

GOSSIP_PORT, SERVER_PORT = 8301, 8300


def garbage() -> list[bytes]:
    """Of every kind: random, cut short, too long, well-formed to this depth and no further."""
    source = random.Random(8300)
    frames = [source.randbytes(source.randrange(1, 200)) for _ in range(60)]
    frames += [bytes((kind,)) + source.randbytes(50) for kind in range(16) for _ in range(4)]
    for kind in (RPC, RAFT):
        frames += [
            bytes((kind,)),
            bytes((kind,)) + b"\x00\x00\x00\x00",
            bytes((kind,)) + b"\xff\xff\xff\xff",
            bytes((kind,)) + struct.pack(">I", 5) + b"\x93\x01\xc2\x81\xa4",
            bytes((kind,)) + struct.pack(">I", 100_000) + b"\x91" * 100_000,  # nested without end
            bytes((kind,)) + struct.pack(">I", 3) + msgspec.msgpack.encode([1, 2])[:3],
        ]
    frames += [
        b"GET /v1/status/leader HTTP/1.1\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"\x00" * 10_000,
    ]
    return frames


async def throw(host: str, port: int, data: bytes) -> None:
    """Connect, send, and wait until the other end closes or has had its time."""
    reader, writer = await asyncio.open_connection(host, port)
    try:
        async with asyncio.timeout(0.2):
            writer.write(data)
            writer.write_eof()
            await reader.read()
    except (OSError, TimeoutError):
        pass  # it was thrown out, or ignored
    finally:
        writer.close()


async def test_garbage_on_every_port_harms_nothing(cluster: Any, caplog: pytest.LogCaptureFixture) -> None:
    async with cluster(1) as c:
        server = await c.leader()
        await server.put("key", b"value")
        async with asyncio.TaskGroup() as group:
            for data in garbage():
                for port in (SERVER_PORT, GOSSIP_PORT):
                    group.create_task(throw(server.host, port, data))
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as datagrams:
            for data in garbage():
                datagrams.sendto(data[:60_000], (server.host, GOSSIP_PORT))
        assert await server.put("key", b"still here")
        assert await server.get("key", consistency="consistent") == b"still here"
        assert server.statuses() == {"s1": "alive"}
        assert not server.agent._driver.failed.done()
        assert not [record for record in caplog.records if record.exc_info], "nothing was caught unawares"
        assert any("closed the connection with" in record.getMessage() for record in caplog.records)


async def test_who_hangs_up_at_once_harms_nothing(cluster: Any, caplog: pytest.LogCaptureFixture) -> None:
    async with cluster(1) as c:
        server = await c.leader()
        for _ in range(50):
            for port in (SERVER_PORT, GOSSIP_PORT):
                with socket.socket() as stream:
                    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                    stream.connect((server.host, port))
        assert await server.put("key", b"value")
        assert not [record for record in caplog.records if record.exc_info]


async def test_who_never_says_what_he_came_for_is_sent_away(cluster: Any) -> None:
    async with cluster(1, rpc_handshake_timeout_ns=50_000_000) as c:
        server = await c.leader()
        reader, writer = await asyncio.open_connection(server.host, SERVER_PORT)
        async with asyncio.timeout(5):
            with contextlib.suppress(ConnectionResetError):
                assert await reader.read() == b""
        writer.close()
        assert not server.agent._server_port.connections


async def test_one_agent_cannot_take_all_connections(cluster: Any) -> None:
    """Or the other servers would have none."""
    async with cluster(1, rpc_max_conns_per_client=3) as c:
        server = await c.leader()
        guests = [await asyncio.open_connection(server.host, SERVER_PORT) for _ in range(3)]
        async with asyncio.timeout(5):
            assert await is_refused(server.host, SERVER_PORT)
            guests.pop()[1].close()
            while await is_refused(server.host, SERVER_PORT):
                pass
        for _, writer in guests:
            writer.close()


async def is_refused(host: str, port: int) -> bool:
    reader, writer = await asyncio.open_connection(host, port)
    try:
        async with asyncio.timeout(0.2):
            await reader.read()
        return True
    except ConnectionResetError:
        return True
    except TimeoutError:
        return False
    finally:
        writer.close()


async def test_who_takes_a_connection_and_never_answers_is_given_up(cluster: Any) -> None:
    """As an agent does that is paused. Else nothing would ever be tried again after it."""
    silence = asyncio.Event()

    async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await silence.wait()
        writer.close()

    async with cluster(1) as c:
        [node] = c.nodes
        listener = await asyncio.start_server(silent, "127.0.0.1", 0)
        port = listener.sockets[0].getsockname()[1]
        async with listener, asyncio.timeout(10):
            with pytest.raises(RequestFailed, match="no answer"):
                await node.agent.join([f"127.0.0.1:{port}"])
            silence.set()


async def test_what_is_no_command_is_refused_and_never_replicated(
    cluster: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would end every server that applies it, and again whenever it is started; or fit into no frame."""
    monkeypatch.setattr(rpc, "REQUEST_BYTES_MAX", 1000)
    too_long = {"type": "set", "key": "key", "value": bytes(1000)}
    async with cluster(3) as c:
        leader = await c.leader()
        for node in c.servers:
            for forwarded in (False, True):
                garbage: Any
                for garbage in (None, [], {}, {"type": "set", "key": 1}, {"type": "explode"}, too_long):
                    refusal = await call(node.host, msgspec.msgpack.encode(garbage), forwarded)
                    assert refusal.code is FailureCode.REFUSED
                    assert "not a request" in refusal.text
                    assert ("at most 1000" in refusal.text) is (garbage is too_long)
        assert await leader.put("key", b"value")
        assert not any(node.agent._driver.failed.done() for node in c.servers)


async def call(host: str, request: bytes, forwarded: bool) -> rpc.RpcErrorResponse:
    """Ask for something of which we know that it makes no sense."""
    reader, writer = await asyncio.open_connection(host, SERVER_PORT)
    message = msgspec.msgpack.encode(rpc.RpcRequest(1, msgspec.Raw(request), DEFAULT, forwarded))
    writer.write(bytes((RPC,)) + struct.pack(">I", len(message)) + message)
    with contextlib.closing(writer):
        async with asyncio.timeout(5):
            (size,) = struct.unpack(">I", await reader.readexactly(4))
            answer = await reader.readexactly(size)
    return msgspec.msgpack.decode(answer, type=rpc.RpcErrorResponse)


async def test_a_message_for_another_server_is_dropped(cluster: Any) -> None:
    """Such as one for whoever had this address before."""
    async with cluster(1) as c:
        server = await c.leader()
        term = server.raft("term")
        message = encode_message(AppendEntries("stranger", "somebody else", 10**6, 0, 0, (), 0, 1, 0))
        await throw(server.host, SERVER_PORT, bytes((RAFT,)) + struct.pack(">I", len(message)) + message)
        assert await server.put("key", b"value")
        assert server.raft("term") == term


def raw(message: Any) -> bytes:
    encoded = encode_message(message)
    return bytes((RAFT,)) + struct.pack(">I", len(encoded)) + encoded


async def test_the_last_term_there_is_ends_no_server(cluster: Any) -> None:
    """Its successor could not be written down, on any server, nor at any start."""
    async with cluster(3) as c:
        leader = await c.leader()
        follower = c.followers[0]
        for term in (2**64 - 1, 2**63):
            message = AppendEntries("x", follower.config.node_id, term, 0, 0, (), 0, 1, 0)
            await throw(follower.host, SERVER_PORT, raw(message))
        assert await leader.put("key", b"value")
        assert int(follower.raft("term")) < 100


async def test_what_was_not_asked_for_in_a_command_goes_no_further(cluster: Any) -> None:
    """An unknown field, nested as deep as the check can bear, was too deep for whoever applied it."""
    async with cluster(3) as c:
        leader = await c.leader()
        for depth in range(900, 1100, 10):
            command = b"\x84\xa4type\xa3set\xa3key\xa1a\xa5value\xc4\x01x\xa1x" + b"\x91" * depth + b"\xc0"
            with contextlib.suppress(asyncio.IncompleteReadError, msgspec.MsgspecError, ConnectionError):
                await call(leader.host, command, False)
        assert await leader.put("key", b"value")
        assert not any(node.agent._driver.failed.done() for node in c.servers)


async def test_nothing_is_registered_that_is_too_deep_to_be_passed_on(cluster: Any) -> None:
    """Whoever asked for such a service lost the connection to the server, with all other calls on it."""
    async with cluster(2) as c:
        leader = await c.leader()
        follower = c.followers[0]
        service = Service("n1", "web", "web", proxy={"deep": 1})
        check = Check("n1", "web", definition={"deep": 1})
        for command in (
            Register(CatalogNode("n1"), (service,)),
            Register(CatalogNode("n1"), checks=(check,)),
            Transaction((Operation("set", "", service=service),)),
        ):
            encoded = msgspec.msgpack.encode(command)
            for depth in (150, 940):
                deep = encoded.replace(b"\xa4deep\x01", b"\xa4deep" + b"\x91" * depth + b"\xc0")
                refusal = (await call(leader.host, deep, False)).text
                assert "nested more than 100 levels deep" in refusal or "nested too deeply" in refusal
            for depth in range(880, 1000, 4):  # a follower may have read what it cannot write again
                deep = encoded.replace(b"\xa4deep\x01", b"\xa4deep" + b"\x91" * depth + b"\xc0")
                try:
                    said = (await call(follower.host, deep, False)).text
                except asyncio.IncompleteReadError:
                    break  # nor can it be read
                assert "internal error" not in said
        assert (await follower.agent.send_request(ListInstances("web"))).result == ()


async def test_an_accusation_at_the_last_incarnation_can_be_refuted(cluster: Any, eventually: Any) -> None:
    async with cluster(3) as c:
        leader = await c.leader()
        victim = c.followers[0]
        accusation = wire.encode(wire.Suspect(2**32 - 1, victim.name, "x"))
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as datagrams:
            for _ in range(3):
                for node in c.servers:
                    datagrams.sendto(accusation, (node.host, GOSSIP_PORT))
                await asyncio.sleep(0.2)
        await asyncio.sleep(1)
        assert leader.statuses()[victim.name] == "alive"
        await victim.stop()
        await eventually(lambda: leader.statuses()[victim.name] == "failed", "it has failed")
        await victim.start()
        await eventually(lambda: leader.statuses()[victim.name] == "alive", "it is back")


async def test_an_address_that_cannot_be_reached_from_here_harms_nothing(cluster: Any) -> None:
    async with cluster(1) as c:
        leader = await c.leader()
        ipv6 = socket.inet_pton(socket.AF_INET6, "fd00::1")
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as datagrams:
            for message in (
                wire.Alive(1, "v6", ipv6, 8301, b"", (1, 5, 2, 2, 5, 4)),
                wire.Ping(7, leader.name, ipv6, 8301, "v6"),
            ):
                datagrams.sendto(wire.encode(message), (leader.host, GOSSIP_PORT))
        await asyncio.sleep(0.5)
        assert await c.leader() is leader


async def test_frames_that_never_end_cost_a_bounded_memory(
    cluster: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server_port, "UNFINISHED_BYTES_MAX", 8_000_000)
    async with cluster(1) as c:
        server = await c.leader()
        begun = bytes((RPC,)) + struct.pack(">I", 2**26) + bytes(3_000_000)
        writers = []
        for _ in range(8):
            _, writer = await asyncio.open_connection(server.host, SERVER_PORT)
            writer.write(begun)
            with contextlib.suppress(ConnectionError):
                await writer.drain()
            writers.append(writer)
        await asyncio.sleep(0.2)
        assert sum(one.partial_frame_bytes for one in server.agent._server_port.connections) <= 11_000_000
        assert await server.put("key", b"value")
        for writer in writers:
            writer.close()


async def test_a_transaction_has_no_more_operations_from_an_agent_than_from_a_client(cluster: Any) -> None:
    async with cluster(1) as c:
        server = await c.leader()
        operations = [{"verb": "get", "key": "large"}] * 20_000
        request = msgspec.msgpack.encode({"type": "Txn.Read", "operations": operations})
        refusal = await call(server.host, request, False)
        assert "length <= 128" in refusal.text


async def test_the_last_ballot_there_is_ends_no_founder(cluster: Any) -> None:
    async with cluster(0, bootstrap_expect=3) as c:
        nodes = [c.add_node(f"s{number}", server=True) for number in (1, 2, 3)]
        await nodes[0].start()
        await say(nodes[0], PaxosPrepare(nodes[0].config.node_id, Ballot(2**64 - 1, "z")))
        for node in nodes[1:]:
            await node.start()
        await c.leader()


async def test_a_first_configuration_without_sense_ends_no_server(cluster: Any) -> None:
    """It is on the disk: the server would end again at every start."""
    async with cluster(0, bootstrap_expect=3) as c:
        node = c.add_node("s1", server=True)
        await node.start()
        nonsense = Configuration((Server(node.config.node_id, "here"), Server("x", "there")))
        for configuration in (Configuration(()), nonsense):
            with contextlib.suppress(RequestFailed):
                await say(node, AnnounceDecision(configuration))
        await node.stop()
        await node.start()
        await asyncio.sleep(0.5)
        assert not node.agent._driver.failed.done()


async def say(node: Any, request: Any) -> None:
    clients = rpc.RpcClientPool(node.agent._ports)
    try:
        await clients.call((node.host, SERVER_PORT), request, DEFAULT, True, 10**9)
    finally:
        clients.close()


async def test_a_server_that_was_told_of_terms_far_ahead_comes_back(cluster: Any, eventually: Any) -> None:
    """The others refused every message of its own: two such servers were a quorum that was lost."""
    async with cluster(3) as c:
        await c.leader()
        node = c.followers[0]
        for _ in range(3):
            frames = FramedConnection(RAFT)
            await node.agent._ports.network.connect(lambda frames=frames: frames, (node.host, SERVER_PORT))
            term = node.agent.raft.term + TERM_STEP_MAX
            frames.send(encode_message(VoteReply("x", node.config.node_id, term, False)))
            await eventually(lambda term=term: node.agent.raft.term >= term, "it believes it")
            frames.abort()
        leader = await c.leader()
        await leader.put("key", b"1")
        await eventually(lambda: node.has_applied(leader), "it follows")


async def test_a_write_whose_answer_is_too_long_to_be_sent_now_happens_once(
    cluster: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It was done, and told as if it had not been: so it was done again."""
    async with cluster(3) as c:
        leader = await c.leader()
        await leader.put("long", b"x" * 200_000)
        monkeypatch.setattr(rpc, "UNREAD_BYTES_MAX", 200_000)  # the answers to others take up the rest
        both = Transaction((Operation("cas", "lock", b"mine", index=0), Operation("get", "long")))
        with pytest.raises(RequestFailed) as unknown:
            await c.followers[0].agent.send_request(both)
        assert unknown.value.code is FailureCode.UNKNOWN
        assert await leader.get("lock") == b"mine"
