"""What the two ends of a real connection see of a fault on a request, and of mere watching."""

import asyncio
import re
import sys
from pathlib import Path
from random import Random

import pytest

from splitbrain.harness.faults.requests import RequestPlace
from splitbrain.harness.generator import Operation
from splitbrain.harness.records.options import Options
from splitbrain.harness.test import Environment
from splitbrain.harness.worlds import Shape
from splitbrain.harness.worlds.capabilities import REQUEST_FAULTS
from splitbrain.harness.worlds.netns.cluster import Netns, _list_children
from splitbrain.harness.worlds.real.disk_faults import PLUG_CAPABILITIES
from splitbrain.nemesis.request import RequestNemesis
from tests.harness.worlds.request_cases import (
    CASES,
    DONE,
    GET,
    ONE,
    POST,
    RESET,
    SILENCE,
    Pair,
    refuse_and_keep_the_connection,
)
from tests.harness.worlds.socket_peer import PORT, SocketPeer
from tests.support.privileges import require_real_processes


@pytest.fixture(scope="module", params=["n1", None], ids=["node", "library"])
def run_on_pair(request, tmp_path_factory):
    require_real_processes()
    with asyncio.Runner() as runner:
        runner.run((pair := Pair()).open(Netns(), tmp_path_factory.mktemp("nodes"), request.param))
        yield lambda case: runner.run(case(pair))
        runner.run(pair.cluster.close())


@pytest.mark.parametrize("case", CASES)
def test_both_ends(run_on_pair, case):
    run_on_pair(case)


@pytest.mark.parametrize("is_abrupt", [False, True])
def test_an_edited_connection_ends_as_usual(run_on_pair, is_abrupt):
    async def check(pair):
        for closer, peer in ((pair.caller, pair.server), (pair.server, pair.caller)):
            await refuse_and_keep_the_connection(pair)
            await closer.hang_up("a", is_abrupt)
            assert await peer.receive("a") == (RESET if is_abrupt else b"")

    run_on_pair(check)


@pytest.mark.parametrize("fault", ["cut", "cut back", "loss"])
def test_an_error_waits_for_a_callee_that_is_cut_off(run_on_pair, fault):
    async def check(pair):
        await pair.connect("a")
        await pair.refuse("503")
        link = ("n2", "n1") if fault == "cut back" else ("n1", "n2")
        await (pair.cluster.shape({link: Shape(lost=1.0)}) if fault == "loss" else pair.cluster.cut([link]))
        await pair.caller.send("a", POST)
        first = await pair.caller.receive("a", 1, 0.3)
        await pair.cluster.shape({})
        await pair.cluster.cut([])
        if pair.link[0] == "n1":  # a library's links have no faults
            assert first == SILENCE
            first = await pair.caller.receive("a")
        assert first.startswith(b"HTTP/1.1 503")
        assert await pair.accept() == {"503": 1}

    run_on_pair(check)


@pytest.mark.parametrize("fault", ["pause", "kill", "kill_silently", "move_to_new_address"])
def test_only_a_running_callee_sends_errors(tmp_path, fault):
    require_real_processes()
    world = Netns()
    world.needed = PLUG_CAPABILITIES | {REQUEST_FAULTS}

    async def check(cluster):
        caller = await cluster.create_client_in_network(SocketPeer, at="n1")

        async def start():
            await cluster.start("n2", [sys.executable, "-I", "-m", "http.server", str(PORT)], {})
            await connect()

        async def connect():
            while await caller.connect("a", cluster.address("n2")):  # noqa: ASYNC110
                await asyncio.sleep(0.05)

        async def call(seconds=30):
            await caller.send("a", POST)
            return (await caller.receive("a", 1, seconds))[:20]

        await start()
        # A kill resets a connection in the backlog. The server has accepted "a" once it closes "b".
        await caller.connect("b", cluster.address("n2"))
        await caller.send("b", b"\r\n")
        assert await caller.receive("b") == b""
        await cluster.refuse_requests([("n1", "n2")], "*", ["503"], 3600)
        assert b"503" in (error := await call())
        await getattr(cluster, fault)("n2")
        if fault == "kill":  # the FIN must not cross the request
            assert await caller.receive("a") == b""
        assert await call(0.3) in ((b"", RESET) if fault == "kill" else (SILENCE,))
        if fault == "pause":
            await cluster.resume("n2")
            await connect()
            assert await call() == error
            await cluster.pause("n2")
            await cluster.kill("n2")
        await start()
        assert await call() == error

    async def main():
        cluster = await world.open(["n1", "n2"], tmp_path)
        try:
            await check(cluster)
        finally:
            await cluster.close()

    asyncio.run(main())


def test_an_edited_connection_gets_other_faults(run_on_pair):
    async def check(pair):
        await refuse_and_keep_the_connection(pair)
        for link in (("n1", "n2"), ("n2", "n1")):
            await pair.cluster.cut([link])
            await pair.caller.send("a", POST)
            await pair.cluster.cut([])
            assert await pair.server.receive("a") == POST
            await pair.server.send("a", DONE)
            assert await pair.caller.receive("a") == DONE
        await pair.cluster.arm_request_fault("lose-response", [pair.link], "*")
        assert await pair.call("a", POST, DONE) == await pair.server.receive("a") == RESET
        assert await pair.disarm() == ("POST /pay", "ok", "lose-response")

    run_on_pair(check)


@pytest.mark.nightly
@pytest.mark.parametrize(("lost", "size", "times"), [(0, 1 << 20, 20), (0.1, 50_000, 1)])
def test_an_edited_connection_survives_a_slow_reader_and_lost_packets(run_on_pair, lost, size, times):
    async def check(pair):
        await refuse_and_keep_the_connection(pair)
        await pair.cluster.shape(dict.fromkeys([("n1", "n2"), ("n2", "n1")], Shape(lost=lost)))
        piece = Random(0).randbytes(size)
        await pair.call("a", POST, b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % (size * times))
        sending = asyncio.ensure_future(pair.server.send("a", piece, times))
        await asyncio.sleep(1)
        assert await pair.caller.receive("a", size * times) == piece
        await sending
        await pair.refuse("503")
        for _ in range(20):
            await pair.caller.send("a", POST)
            assert (await pair.caller.receive("a")).startswith(b"HTTP/1.1 503")
        assert await pair.accept() == {"503": 20}
        await pair.cluster.shape({})

    run_on_pair(check)


@pytest.mark.nightly
def test_an_edited_connection_answers_keepalives(run_on_pair):
    async def check(pair):
        for end in (pair.caller, pair.server):
            await refuse_and_keep_the_connection(pair)
            await end.keep_alive("a")
            await asyncio.sleep(4)
            assert await pair.call("a", POST, DONE) == DONE

    run_on_pair(check)


def test_watching_hides_no_other_fault(run_on_pair):
    async def check(pair):
        cluster, address = pair.cluster, pair.cluster.address("n2")
        assert await pair.caller.connect("a", address, PORT + 1) == "ConnectionRefusedError"
        await pair.connect("a")
        await cluster.shape({("n1", "n2"): Shape(lost=1, protocol="udp")})
        assert await pair.call("a", GET) == ONE
        for impair, links in ((cluster.shape, {("n1", "n2"): Shape(lost=1)}), (cluster.cut, [("n1", "n2")])):
            await impair(links)
            if pair.link in links:
                assert await pair.caller.connect("b", address, PORT, 0.1) == SILENCE
            await pair.caller.send("a", GET)
            await impair({})
            assert await pair.server.receive("a") == GET
        await pair.server.hang_up("a", True)
        assert await pair.caller.receive("a") == RESET

    run_on_pair(check)


@pytest.mark.parametrize("places", [[], [RequestPlace("* bytes on *", callee="n2")]], ids=["any", "pattern"])
def test_delays_reach_a_rare_request_that_always_follows_a_poll(tmp_path, monkeypatch, places):
    async def list_delayed_requests(pair):
        options = Options(("n1", "n2"), 2)
        environment = Environment(system=None, cluster=pair.cluster, options=options, random=Random(0))
        nemesis, delayed = RequestNemesis(["delay"], places), set()
        await pair.cluster.start("n2", ["sleep", "3600"], {})  # only a running node is a victim
        await pair.connect("a")
        for message in (*[b"hello"] * 4, b"poll", b"commit"):
            await pair.call("a", message)
        for _ in range(2):
            await nemesis.invoke(environment, Operation("start-request", "all"))
            for message in (b"poll", b"poll", b"commit"):
                await pair.caller.send("a", message)
                while await pair.server.receive("a", len(message), 0.01) == SILENCE:
                    if call := await pair.cluster.fetch_hit_call(0.0, disarm=False):
                        delayed.add(call["request"])
                        await nemesis.invoke(environment, Operation("stop-request"))
        return delayed

    require_real_processes()
    monkeypatch.setattr("splitbrain.nemesis.request._RECENT_SECONDS", 3600)
    with asyncio.Runner() as runner:
        runner.run((pair := Pair()).open(Netns(), tmp_path, None))
        try:
            assert runner.run(list_delayed_requests(pair)) == {f"{n} bytes on port {PORT}" for n in (4, 6)}
        finally:
            runner.run(pair.cluster.close())


@pytest.mark.nightly
def test_memory_is_bounded_for_a_response_of_1_gb(run_on_pair):
    async def download(pair):
        await pair.connect("a")
        await pair.call(
            "a", b"GET / HTTP/1.1\r\n\r\n", b"HTTP/1.1 200 OK\r\nContent-Length: 1073741824\r\n\r\n"
        )
        piece = Random(0).randbytes(1 << 20)
        _, last = await asyncio.gather(pair.server.send("a", piece, 1024), pair.caller.receive("a", 1 << 30))
        assert last == piece
        return pair.cluster._helper.pid

    [hub] = _list_children(run_on_pair(download))
    for pid in _list_children(hub):
        assert int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) < 100_000


def test_faults_are_shared_among_links_before_places(run_on_pair):
    async def list_places(pair):
        environment = Environment(
            system=None, cluster=pair.cluster, options=Options(("n1", "n2"), 2), random=Random(0)
        )
        nemesis = RequestNemesis(
            ["reset"], [*(RequestPlace(name, "n1") for name in "ABC"), RequestPlace("D", "n2")]
        )
        starts = [await nemesis.invoke(environment, Operation("start-request", "all")) for _ in range(6)]
        await nemesis.invoke(environment, Operation("stop-request"))
        return "".join(one["place"][0] for one in starts)

    assert run_on_pair(list_places) == "ADBDCD"
