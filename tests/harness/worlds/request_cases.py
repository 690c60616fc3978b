"""The checks of faults on requests that each world with a bridge must pass."""

from random import Random

import hpack

from splitbrain.harness.worlds.capabilities import REQUEST_FAULTS
from tests.harness.worlds.socket_peer import PORT, SocketPeer

INCR, GET, ONE = b"*2\r\n$4\r\nINCR\r\n$6\r\nsecret\r\n", b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n", b":1\r\n"
RESET, SILENCE = "ConnectionResetError", "TimeoutError"
POST, DONE = b"POST /pay HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}", b"HTTP/1.1 204 No Content\r\n\r\n"
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


def encode_frame(kind, flags, stream, payload):
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def encode_grpc_request(encoder, stream):
    headers = {
        ":method": "POST",
        ":scheme": "http",
        ":path": "/shop.Shop/Pay",
        "content-type": "application/grpc",
    }
    return encode_frame(1, 4, stream, encoder.encode(headers)) + encode_frame(0, 1, stream, bytes(5))


def encode_mysql(sequence, *packets):
    return b"".join(
        len(one).to_bytes(3, "little") + bytes([at]) + one for at, one in enumerate(packets, sequence)
    )


class Pair:
    """A server on n2, and its caller."""

    async def open(self, world, directory, caller):
        world.needed, self.link = frozenset({REQUEST_FAULTS}), (caller or "client", "n2")
        self.cluster = await world.open(["n1", "n2"], directory)
        self.server = await self.cluster.create_client_in_network(SocketPeer, at="n2")
        self.caller = await self.cluster.create_client_in_network(SocketPeer, at=caller)
        await self.server.listen()

    async def connect(self, name):
        assert await self.caller.connect(name, self.cluster.address("n2")) is None
        await self.server.accept(name)

    async def call(self, name, request, response=ONE):
        await self.caller.send(name, request)
        assert await self.server.receive(name, len(request)) == request
        await self.server.send(name, response)
        return await self.caller.receive(name, len(response))

    async def arm(self, action, pattern="INCR"):
        await self.connect("a")
        await self.cluster.arm_request_fault(action, [self.link], pattern)

    async def refuse(self, *errors, pattern="*"):
        return await self.cluster.refuse_requests([self.link], pattern, errors, 3600)

    async def accept(self):
        """End the refusals, and return how many requests got each error."""
        return (await self.cluster.stop_refusing_requests())["fired"].get("n2", {}).get("errors")

    async def disarm(self):
        call = await self.cluster.fetch_hit_call(0.0, disarm=True)
        return call and (call["request"], call["outcome"], call["fault"])


async def lose_response(pair):
    await pair.arm("lose-response")
    assert await pair.call("a", GET) == ONE
    assert await pair.call("a", INCR) == RESET
    await pair.connect("b")
    assert await pair.call("b", INCR) == ONE
    assert await pair.disarm() == ("INCR", "ok", "lose-response")
    record = await pair.cluster.fetch_calls(0.0)
    assert [one["fault"] for one in record["calls"][-3:]] == ["", "lose-response", ""]
    assert "secret" not in str(record)


async def lose_grpc_response(pair):
    await pair.arm("lose-response", "*/Pay")
    request, ping = PREFACE + encode_grpc_request(hpack.Encoder(), 1), encode_frame(6, 0, 0, bytes(8))
    assert await pair.call("a", request, ping) == ping
    assert await pair.call("a", ping, encode_frame(0, 0, 1, bytes(5))) == RESET
    assert await pair.disarm() == ("gRPC /shop.Shop/Pay", "answered", "lose-response")


async def reset(pair):
    await pair.arm("reset")
    await pair.caller.send("a", INCR)
    assert await pair.caller.receive("a") == await pair.server.receive("a") == RESET
    assert await pair.disarm() == ("INCR", "closed", "reset")


async def keep_the_caller_waiting_for_its_kill(pair):
    await pair.arm("kill-caller")
    await pair.caller.send("a", INCR)
    assert await pair.server.receive("a") == RESET
    assert await pair.caller.receive("a", 1, 0.3) == SILENCE
    assert await pair.disarm() == ("INCR", "closed", "kill-caller")


async def deliver_late(pair):
    for ending in ("none", "close", "abort"):
        await pair.arm("delay", f"turn 1 on port {PORT}")
        await pair.caller.send("a", b"old")
        if ending != "none":
            await pair.caller.hang_up("a", ending == "abort")
        await pair.connect("b")
        assert await pair.call("b", b"new") == ONE
        assert await pair.server.receive("a", 1, 0.05) == SILENCE
        assert (await pair.disarm())[2] == "delay"
        assert await pair.server.receive("a") == b"old"
        if ending == "none":
            assert await pair.call("a", b"more") == ONE
        else:
            assert await pair.server.receive("a") in (b"", RESET)


async def miss_without_a_response(pair):
    await pair.arm("lose-response")
    await pair.caller.send("a", INCR)
    await pair.server.receive("a")
    await pair.server.hang_up("a")
    assert await pair.caller.receive("a") == b""
    assert await pair.disarm() is None


async def pass_unknown_bytes(pair):
    noise = Random(0).randbytes(20_000)
    for start in (b"", INCR, b"GET / HTTP/1.1\r\n", b"Q\0\0\0\x09ping\0"):
        await pair.connect("a")
        assert await pair.call("a", start + noise, noise) == noise


async def refuse_and_keep_the_connection(pair):
    await pair.connect("a")
    assert await pair.call("a", POST, DONE) == DONE
    await pair.refuse("429")
    for _ in range(3):
        await pair.caller.send("a", POST)
        assert (await pair.caller.receive("a")).startswith(b"HTTP/1.1 429 Too Many Requests\r\n")
    assert await pair.accept() == {"429": 3}
    assert await pair.server.receive("a", 1, 0.05) == SILENCE
    assert await pair.call("a", POST, DONE) == DONE
    calls = (await pair.cluster.fetch_calls(0.0))["calls"][-2:]
    assert [(one["outcome"], one["error"]) for one in calls] == [("error", "429"), ("ok", "")]


async def refuse_nothing_under_tls(pair):
    await pair.refuse()
    await pair.connect("a")
    assert await pair.call("a", b"\x16\x03\x01\x00\x01\x01") == ONE
    summary = await pair.cluster.stop_refusing_requests()
    assert (summary["fired"], summary["other_protocols"]) == ({}, {"n2": [PORT]})


CASES = [
    *(refuse_and_keep_the_connection, refuse_nothing_under_tls),
    *(lose_response, lose_grpc_response, reset, keep_the_caller_waiting_for_its_kill),
    *(deliver_late, miss_without_a_response, pass_unknown_bytes),
]
