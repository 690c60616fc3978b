"""Each injected error looks to the official client like the real server's, and has no effect."""

import asyncio
from hashlib import sha1
from itertools import count

import pytest

from splitbrain.harness.worlds.links.wire.resp_commands import ERRORS_BY_COMMAND, list_possible_errors
from splitbrain.harness.worlds.links.wire.resp_scripts import WRITE_ERRORS
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.nemesis.unblocking import unblock_clients
from tests.harness.worlds.request_cases import Pair
from tests.support.commands import require_programs
from tests.support.privileges import require_real_processes

STATES = ["LOADING", "BUSY", "MASTERDOWN", "OOM", "MISCONF", "NOREPLICAS", "READONLY"]
STATES += [pytest.param(error, marks=pytest.mark.nightly) for error in ("CLUSTERDOWN", "TRYAGAIN")]
WRITE, READ = ("MSET", "{k}1", "2", "{k}2", "2"), ("GET", "{k}1")


class RealPair(Pair):
    async def start(self, directory):
        from tests.harness.worlds.erring_servers import Clients, Servers

        await self.open(Netns(), directory, "n1")
        self.servers = await self.cluster.create_client_in_network(Servers, at="n2")
        self.clients = await self.cluster.create_client_in_network(
            Clients, self.cluster.address("n2"), at="n1"
        )
        self._numbers = count()

    async def restart_redis(self, error="", protocol=2):
        directory = f"{self.cluster.get_home_directory('n2')}/{next(self._numbers)}"
        await self.accept()
        port = await self.servers.start_redis(directory, error in ("CLUSTERDOWN", "TRYAGAIN"))
        await self.clients.connect(port, protocol)
        await self.clients.ask("CLUSTER", "MYID")


@pytest.fixture(scope="module")
def run_on_servers(tmp_path_factory):
    pytest.importorskip("redis", minversion="6")
    pytest.importorskip("requests")
    require_programs("redis-server")
    require_real_processes()
    with asyncio.Runner() as runner:
        runner.run((pair := RealPair()).start(tmp_path_factory.mktemp("nodes")))
        yield lambda case: runner.run(case(pair))
        runner.run(pair.servers.close())
        runner.run(pair.cluster.close())


@pytest.mark.parametrize("protocol", [2, pytest.param(3, marks=pytest.mark.nightly)])
@pytest.mark.parametrize("error", STATES)
def test_redis_py_sees_what_the_real_server_sends(run_on_servers, error, protocol):
    async def observe(pair, cause):
        await pair.restart_redis(error, protocol)
        await pair.clients.ask("MULTI")
        # The watcher keeps no keys, so it cannot give TRYAGAIN to a transaction from before the fault.
        await pair.clients.ask(*(READ if error == "TRYAGAIN" else WRITE))
        await cause(error)
        alone = [["EXEC"], WRITE, READ, ["PING"], ["PUBLISH", "news", "x"], ["EVAL", "return 1", 1, "{k}1"]]
        seen = [await pair.clients.ask(*words) for words in alone]
        seen.append(await pair.clients.ask_together([READ, WRITE, READ], False))
        seen.append(await pair.clients.ask_together([WRITE, ("INCR", "{k}1")], True))
        return seen

    async def check(pair):
        real = await observe(pair, pair.servers.cause)
        assert "Error" in real[1]
        assert await observe(pair, pair.refuse) == real
        assert [*await pair.accept()] == [error]
        assert await pair.clients.ask("MGET", "{k}1", "{k}2") == "[b'1', None]"

    run_on_servers(check)


@pytest.mark.nightly
@pytest.mark.parametrize("error", STATES[:-2])
def test_the_real_server_refuses_each_command_that_the_table_names(run_on_servers, error):
    async def check(pair):
        await pair.restart_redis(error)
        arities = await pair.servers.list_arities([*ERRORS_BY_COMMAND])
        await pair.servers.cause(error)
        refusal = await pair.clients.ask(*WRITE)
        for (name, errors), arity in zip(ERRORS_BY_COMMAND.items(), arities, strict=True):
            words = [*name.split("|"), *["1"] * arity][:arity]
            if error in errors:
                assert error in list_possible_errors(words, is_queued=False)
                assert await pair.clients.ask(*words) == refusal, name

    run_on_servers(check)


SET = "return redis.call('set', KEYS[1], 3)"
SCRIPTS = [
    SET,
    f"local old = redis.call('get', KEYS[1])\n\n{SET}",
    f"if redis.call('get', KEYS[1]) == 'never' then {SET} end return 0",
    "return redis.call('get', KEYS[1])",
    "return redis.pcall('set', KEYS[1], 3)",
    "redis.pcall('set', KEYS[1], 3) return 'caught'",
    "return redis.call('del', '{k}2')",
    "redis.call('del', '{k}2') return redis.call('set', '{k}2', 3)",
    "return redis.call('publish', 'news', 'x')",
    "return redis.call('xgroup', 'create', '{k}3', 'g', '$', 'mkstream')",
    "error('its own')",
    "#!lua\nreturn 1",
    "#!lua flags=no-writes\nreturn 1",
    "#!lua flags=allow-oom\nreturn 1",
]
LIBRARY = """#!lua name=jobs
redis.register_function('put', function(keys) return redis.call('set', keys[1], 3) end)
redis.register_function{function_name='peek', callback=function() return 1 end, flags={'no-writes'}}
"""


@pytest.mark.parametrize("protocol", [2, pytest.param(3, marks=pytest.mark.nightly)])
@pytest.mark.parametrize("error", WRITE_ERRORS)
def test_a_script_gets_the_bytes_that_the_real_server_sends(run_on_servers, error, protocol):
    digests = [sha1(script.encode()).hexdigest() for script in SCRIPTS]
    put, peek = ("EVALSHA", digests[0], 1, "{k}1"), ("EVALSHA", digests[3], 1, "{k}1")
    commands = [("eval", script, 1, "{k}1") for script in SCRIPTS]
    commands += [("EVALSHA", digest, 1, "{k}1") for digest in (*digests, "0" * 40)]
    commands += [(name, function, 1, "{k}1") for name in ("FCALL", "FCALL_RO") for function in ("peek", "no")]
    commands += [("FCALL", "put", 1, "{k}1"), ("EVAL_RO", SET, 1, "{k}1"), (*put, "x" * 100_000)]
    batches = [[command] for command in commands] + [[put, READ, peek, WRITE, put]]
    batches += [[["MULTI"], *queued, ["EXEC"]] for queued in ([put, put], [peek], [put, WRITE])]

    async def observe(pair, cause):
        await pair.restart_redis(error, protocol)
        await pair.clients.exchange([("SCRIPT", "LOAD", script) for script in SCRIPTS])
        await pair.servers.ask("FUNCTION", "LOAD", LIBRARY)
        await cause(error)
        return (await pair.clients.exchange(*batches)).split(b"|")

    async def check(pair):
        real = await observe(pair, pair.servers.cause)
        assert real[0].startswith(f"-{error}".encode())
        assert await observe(pair, pair.refuse) == real
        assert [*await pair.accept()] == [error]
        assert await pair.clients.ask(*READ) == "b'1'"
        assert await pair.clients.ask(*put) == "b'OK'"

    run_on_servers(check)


def test_only_a_script_that_tried_to_write_counts_as_refused(run_on_servers):
    async def check(pair):
        await pair.restart_redis()
        digest = await pair.servers.ask("SCRIPT", "LOAD", "-- The watcher has not seen it.\n" + SET)
        await pair.refuse("READONLY")
        await pair.clients.ask("EVAL", "return 1", 0)
        assert "NoScript" in await pair.clients.ask("EVALSHA", "0" * 40, 0)
        assert "ReadOnly" in await pair.clients.ask("EVALSHA", digest, 1, "{k}1")
        assert await pair.accept() == {"READONLY": 1}

    run_on_servers(check)


def test_a_transaction_with_a_refused_script_has_no_other_effect(run_on_servers):
    async def check(pair):
        await pair.restart_redis()
        await pair.refuse("READONLY", pattern="EVAL")
        script = ("EVAL", SET, 1, "{k}1")
        assert "ReadOnly" in await pair.clients.ask_together([script, WRITE], True)
        assert await pair.clients.ask("MGET", "{k}1", "{k}2") == "[b'1', None]"
        assert "Error" not in await pair.clients.ask_together([WRITE, script], True)

    run_on_servers(check)


@pytest.mark.parametrize("direction", ["get", "set"])
def test_long_values_pass_an_edited_connection_whole(run_on_servers, direction):
    async def check(pair):
        await pair.restart_redis()
        await pair.refuse("OOM")
        assert "OutOfMemory" in await pair.clients.ask("MSET", "{k}1", "x" * 2_000_000, "{k}2", 2)
        await pair.accept()
        await pair.clients.transfer(direction, 2_000_001, 3)
        assert await pair.clients.ask("MGET", "{k}1", "{k}2") == "[b'1', None]"

    run_on_servers(check)


@pytest.mark.parametrize("command", ["BLPOP jobs 0", "XREAD BLOCK 0 STREAMS events $"])
def test_a_blocked_command_is_unblocked_and_takes_nothing(run_on_servers, command):
    async def check(pair):
        await pair.restart_redis()
        waiting = asyncio.ensure_future(pair.clients.ask(*command.split()))
        identifier = await pair.servers.await_blocked_client()
        await pair.servers.ask("CLIENT", "UNBLOCK", identifier, "ERROR")
        assert "UNBLOCKED" in (real := await waiting)

        waiting = asyncio.ensure_future(pair.clients.ask(*command.split()))
        await pair.servers.await_blocked_client()
        assert await unblock_clients(pair.cluster, await pair.refuse("UNBLOCKED")) == []
        assert await waiting == await pair.clients.ask(*command.split()) == real
        await pair.clients.ask("RPUSH", "jobs", "first")
        assert await pair.accept() == {"UNBLOCKED": 2}
        assert await pair.clients.ask("LPOP", "jobs") == "b'first'"
        assert await pair.clients.ask("CLIENT", "ID") == identifier

    run_on_servers(check)


def test_a_password_prevents_only_the_unblocking(run_on_servers):
    async def check(pair):
        await pair.restart_redis()
        await pair.servers.ask("CONFIG", "SET", "requirepass", "secret")
        await pair.refuse("UNBLOCKED")
        await pair.clients.connect(6379, 2, "secret")
        assert "UNBLOCKED" in await pair.clients.ask("BLPOP", "jobs", 0)
        assert await unblock_clients(pair.cluster, [("n2", 6379, "")]) == ["n2"]
        await pair.accept()

    run_on_servers(check)


def test_a_long_pipeline_is_refused_whole(run_on_servers):
    async def check(pair):
        await pair.restart_redis()
        await pair.refuse("OOM")
        replies = await pair.clients.ask_together([WRITE, READ] * 2500, False)
        assert replies.count("OutOfMemoryError") == replies.count("b'1'") == 2500
        assert await pair.accept() == {"OOM": 2500}

    run_on_servers(check)


def test_http_clients_see_what_a_real_server_sends(run_on_servers):
    async def check(pair):
        await pair.servers.start_http()
        for status in (503, 429):
            await pair.refuse(str(status))
            injected = await pair.clients.get()
            assert await pair.accept() == {str(status): 2}
            await pair.servers.set_status(status)
            assert await pair.clients.get() == injected

    run_on_servers(check)
