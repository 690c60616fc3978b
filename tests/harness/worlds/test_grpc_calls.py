"""Real gRPC calls through the switch."""

import asyncio

import pytest

from splitbrain.harness.worlds.capabilities import REQUEST_FAULTS
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.harness.worlds.grpc_peer import PORT, GrpcPeer
from tests.support.privileges import require_real_processes

ID, LINKS = 123_456_000, [("n1", "n2")]


class Shop:
    async def open(self, directory, *, is_watched):
        (world := Netns()).needed = frozenset([REQUEST_FAULTS] * is_watched)
        self.cluster, self.seen = await world.open(["n1", "n2"], directory), 0

    async def start(self):
        self.server = await self.cluster.create_client_in_network(GrpcPeer, at="n2")
        self.caller = await self.cluster.create_client_in_network(GrpcPeer, at="n1")
        await self.server.serve()
        await self.caller.connect(self.cluster.address("n2"))
        for identifier in (ID, ID + 1):
            await self.cluster.follow_operation(identifier)

    async def take_calls(self):
        calls = (await self.cluster.fetch_calls(0.0))["calls"][self.seen :]
        self.seen += len(calls)
        assert "secret" not in str(calls)
        return [
            (
                one["request"].removeprefix("gRPC /shop.Shop/"),
                one["outcome"],
                one["request_ids"],
                one["response_ids"],
            )
            for one in calls
        ]


def open_shop(directory, *, is_watched):
    require_real_processes()
    with asyncio.Runner() as runner:
        runner.run((shop := Shop()).open(directory, is_watched=is_watched))
        try:
            runner.run(shop.start())
            yield lambda case: runner.run(case(shop))
        finally:
            runner.run(shop.cluster.close())


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    yield from open_shop(tmp_path_factory.mktemp("nodes"), is_watched=True)


@pytest.fixture
def run_unwatched(tmp_path):
    yield from open_shop(tmp_path, is_watched=False)


def test_each_rpc_is_one_call_with_its_own_outcome_and_ids(run):
    async def check(shop):
        await shop.take_calls()
        poll = asyncio.create_task(shop.caller.call("Poll", b""))
        for is_compressed in (False, True):
            request = b"secret " * 20_000 + b"%d, and %d, which no operation sent" % (ID, ID + 2)
            assert await shop.caller.call("Pay", request, is_compressed) == b"paid"
        assert await shop.caller.call("Refuse", b"") == "NOT_FOUND"
        await shop.server.add_job(b"%d" % (ID + 1))
        await poll
        assert sorted(await shop.take_calls()) == [
            *[("Pay", "ok", [ID], [])] * 2,
            ("Poll", "ok", [], [ID + 1]),
            ("Refuse", "error", [], []),
        ]

    run(check)


def test_each_message_of_a_stream_has_its_own_ids(run):
    async def check(shop):
        await shop.take_calls()
        await shop.caller.chat([b"%d" % ID, b"%d" % (ID + 1)])
        assert await shop.take_calls() == [
            ("Chat", "answered", [ID], []),
            ("Chat", "pushed", [], [ID]),
            ("Chat", "ok", [ID + 1], []),
            ("Chat", "pushed", [], [ID + 1]),
        ]

    run(check)


@pytest.mark.parametrize(
    ("pattern", "times"), [("*/Pay", 30), (f"* on port {PORT}", 3)], ids=["name", "former"]
)
def test_a_response_is_lost_only_after_the_handler_has_acted(run, pattern, times):
    async def check(shop):
        for number in range(times):
            await shop.cluster.arm_request_fault("lose-response", LINKS, pattern)
            assert await shop.caller.call("Pay", order := f"{pattern}{number}".encode()) == "UNAVAILABLE"
            assert order in await shop.server.list_paid()  # an early reset would have cancelled the handler
            assert (await shop.cluster.fetch_hit_call(0.0, disarm=True))["request"] == "gRPC /shop.Shop/Pay"

    run(check)


def test_a_deadline_is_no_response_to_lose(run):
    async def check(shop):
        await shop.cluster.arm_request_fault("lose-response", LINKS, "*/Poll")
        assert await shop.caller.call("Poll", b"", False, 0.5) == "DEADLINE_EXCEEDED"
        assert await shop.caller.call("Pay", b"") == b"paid"
        assert await shop.cluster.fetch_hit_call(0.0, disarm=True) is None

    run(check)


def test_a_connection_that_is_older_than_the_watcher_has_streams_too(run_unwatched):
    async def check(shop):
        await shop.caller.call("Pay", b"first")
        await shop.cluster.enable_request_faults()
        await shop.cluster.follow_operation(ID)
        await shop.cluster.arm_request_fault("lose-response", LINKS, "*")
        assert await shop.caller.call("Pay", b"%d" % ID) == "UNAVAILABLE"
        assert await shop.server.list_paid() == [b"first", b"%d" % ID]
        assert [ids for _, _, ids, _ in await shop.take_calls()] == [[ID]]

    run_unwatched(check)
