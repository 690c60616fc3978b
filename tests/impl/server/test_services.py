"""A program registers at its agent: what the catalog says of it is true, and becomes true again."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import time
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features import services
from splitbrain.impl.features.catalog import Deregister, GetNodeWithServicesAndChecks, Register, Service
from splitbrain.impl.real_ports import SystemDisk, make_system_ports
from splitbrain.impl.records import CheckSpec
from splitbrain.impl.requests import Options, Reply
from splitbrain.impl.server import local
from splitbrain.impl.server.agent_tokens import AgentTokens
from splitbrain.impl.server.probes import run_health_check, run_program
from splitbrain.impl.settings.load import load_agent_config
from tests.impl.http.conftest import Api

pytestmark = pytest.mark.anyio

SECONDS = str(100_000 + os.getpid())
"""That nobody else sleeps."""


async def put(agent: Any, path: str, content: Any = None) -> Any:
    body = b"" if content is None else json.dumps(content).encode()
    answer = await Api(agent).ask("PUT", f"/v1/agent/{path}", body)
    assert answer.status == 200, answer.body
    return answer


async def refused(agent: Any, path: str, content: Any = None) -> tuple[int, str]:
    answer = await Api(agent).ask("PUT", f"/v1/agent/{path}", json.dumps(content).encode())
    return answer.status, answer.body.decode()


async def get(agent: Any, path: str) -> Any:
    return json.loads((await Api(agent).ask("GET", path)).body)


async def passing(agent: Any, name: str = "web") -> list[str]:
    return [one["Node"]["Node"] for one in await get(agent, f"/v1/health/service/{name}?passing")]


async def test_a_service_is_found_while_it_says_that_it_is_well(cluster: Any, eventually: Any) -> None:
    async with cluster(1, 1) as c:
        await c.leader()
        agent = c["c1"].agent
        await put(agent, "service/register", {"Name": "web", "Port": 80, "Check": {"TTL": "300ms"}})
        assert await passing(agent) == []
        await put(agent, "check/pass/service:web?note=fine")
        await eventually(lambda: found(agent, ["c1"]), "it is found")
        await eventually(lambda: found(agent, []), "it was silent for too long")
        assert (await get(agent, "/v1/agent/checks"))["service:web"]["Output"] == "TTL expired"
        assert (await Api(agent).ask("GET", "/v1/agent/health/service/name/web")).status == 503


async def test_who_registers_finds_it_at_once_whomever_he_asks(cluster: Any) -> None:
    async with cluster(1, 1) as c:
        await c.leader()
        for name in ("a", "b", "c"):
            await put(c["c1"].agent, "service/register", {"Name": name})
            assert await passing(c["s1"].agent, name) == ["c1"]
        await put(c["c1"].agent, "service/deregister/a")
        assert await passing(c["s1"].agent, "a") == []


async def test_what_is_known_of_a_node_outlives_what_gossip_tells_of_it(
    cluster: Any, eventually: Any
) -> None:
    """The leader took the node for new, and what its agent had said meanwhile was gone."""
    async with cluster(1, 1, node_meta={"rack": "7"}) as c:
        await c.leader()

        async def all_have_it() -> bool:
            nodes = await get(c["s1"].agent, "/v1/catalog/nodes?node-meta=rack:7")
            return len(nodes) == 2 and len(await get(c["s1"].agent, "/v1/health/state/passing")) == 2

        await eventually(all_have_it, "both agents are members, and have said where they are")


async def found(agent: Any, nodes: list[str]) -> bool:
    return await passing(agent) == nodes


async def test_checks_ask_what_they_watch(
    cluster: Any, eventually: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(services, "INTERVAL_NS_MIN", 0)
    async with AsyncExitStack() as stack, cluster(1, 1, enable_script_checks=True) as c:
        await c.leader()
        agent = c["c1"].agent
        status = [b"200 OK"]

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            if await reader.read(4096):  # who only connects says nothing
                writer.write(b"HTTP/1.1 " + status[0] + b"\r\nContent-Length: 2\r\n\r\nhi")
            writer.close()

        server = await asyncio.start_server(answer, c["c1"].host, 0)
        stack.push_async_callback(server.wait_closed)
        stack.callback(server.close)
        at = "{}:{}".format(*server.sockets[0].getsockname())
        checks = [
            {"CheckID": "http", "HTTP": f"http://{at}/health", "Interval": "50ms"},
            {"CheckID": "tcp", "TCP": at, "Interval": "50ms"},
            {"CheckID": "script", "Args": ["sh", "-c", "echo well"], "Interval": "50ms"},
        ]
        await put(agent, "service/register", {"Name": "web", "Checks": checks})
        await eventually(lambda: found(agent, ["c1"]), "all of them pass")
        outputs = {id_: one["Output"] for id_, one in (await get(agent, "/v1/agent/checks")).items()}
        assert outputs["script"] == "well\n"
        assert outputs["http"].endswith("200 Output: hi")
        status[0] = b"500 Oh"
        await eventually(lambda: found(agent, []), "one fails")


async def test_the_catalog_is_repaired_whoever_has_lost_something(cluster: Any, eventually: Any) -> None:
    async with cluster(1, 1) as c:
        leader = (await c.leader()).agent
        agent = c["c1"].agent
        await put(agent, "service/register", {"Name": "web"})

        async def known() -> set[str]:
            there = (await leader.send_request(GetNodeWithServicesAndChecks("c1"))).result
            return set() if there is None else {one.id for one in there.services}

        async def knows(*ids: str) -> bool:
            return await known() == set(ids)

        await eventually(lambda: knows("web"), "it is registered")
        node = (await leader.send_request(GetNodeWithServicesAndChecks("c1"))).result.node
        assert (await leader.send_request(Register(node, (Service("c1", "stray", "stray"),)))).result == ""
        await leader.send_request(Deregister("c1", "web"))
        await put(agent, "service/register", {"Name": "cache"})
        await eventually(lambda: knows("cache", "web"), "both sides are as the agent has it")
        await c["c1"].stop()
        await c["c1"].start()
        await put(c["c1"].agent, "service/deregister/cache")
        await eventually(lambda: knows("web"), "what was registered is there after a restart")


async def test_under_maintenance_nothing_passes(cluster: Any, eventually: Any) -> None:
    async with cluster(1) as c:
        agent = (await c.leader()).agent
        await put(agent, "service/register", {"Name": "web"})
        await eventually(lambda: found(agent, ["s1"]), "it is found")
        for path in ("service/maintenance/web", "maintenance"):
            await put(agent, f"{path}?enable=true&reason=because")
            await eventually(lambda: found(agent, []), "it is not")
            await put(agent, f"{path}?enable=false")
            await eventually(lambda: found(agent, ["s1"]), "it is again")


async def test_an_agent_tells_load_balancers_in_a_word_how_a_service_is(cluster: Any) -> None:
    async with cluster(0, 1) as c:
        agent = c["c1"].agent
        await put(agent, "service/register", {"Name": "web", "Check": {"TTL": "1h"}})
        for path, status, word in [
            ("id/web", 503, b"critical"),
            ("name/web", 503, b"critical"),
            ("id/odd", 404, b"ServiceId odd not found"),
            ("name/odd", 404, b"ServiceName odd Not Found"),
        ]:
            answer = await Api(agent).ask("GET", f"/v1/agent/health/service/{path}?format=text")
            assert (answer.status, answer.body) == (status, word)
            assert answer.headers["x-consul-reason"] == word.decode()
        for kind in ("id", "name"):  # the reason is a header: nobody writes others into it
            assert (await Api(agent).ask("GET", f"/v1/agent/health/service/{kind}/a%0d%0ab:c")).status == 400


async def test_a_service_has_its_address_under_all_names_that_it_gave_no_other(cluster: Any) -> None:
    async with cluster(0, 1) as c:
        agent = c["c1"].agent
        there = {"Address": "10.9.9.9", "Port": 9}
        given = {"Name": "web", "Address": "10.1.1.1", "Port": 80, "TaggedAddresses": {"wan_ipv4": there}}
        await put(agent, "service/register", given)
        shown = (await get(agent, "/v1/agent/service/web"))["TaggedAddresses"]
        assert shown == {"lan_ipv4": {"Address": "10.1.1.1", "Port": 80}, "wan_ipv4": there}


async def test_a_service_is_watched_at_its_agent_by_its_hash(cluster: Any) -> None:
    async with cluster(0, 1) as c:
        agent = c["c1"].agent
        given = {"Name": "foo", "Tags": ["bar", "baz"], "Port": 8000}
        await put(agent, "service/register", given)
        shown = await get(agent, "/v1/agent/service/foo")
        assert shown["ContentHash"] == "3e352f348d44f7eb"  # as Consul's, whose client tests ask for this one
        watched = f"/v1/agent/service/foo?hash={shown['ContentHash']}"
        assert await get(agent, f"{watched}&wait=1ms") == shown
        watching = asyncio.ensure_future(get(agent, watched))
        await put(agent, "service/register", {"Name": "other"})
        assert not watching.done()
        await put(agent, "service/register", {**given, "Port": 8001})
        assert (await watching)["Port"] == 8001


async def test_the_first_reason_for_maintenance_stays(cluster: Any) -> None:
    async with cluster(0, 1) as c:
        agent = c["c1"].agent
        for reason in ("first", "second"):
            await put(agent, f"maintenance?enable=true&reason={reason}")
        assert (await get(agent, "/v1/agent/checks"))["_node_maintenance"]["Notes"] == "first"


async def test_mistakes_are_told_and_nothing_is_registered(cluster: Any) -> None:
    async with cluster(0, 1) as c:
        agent = c["c1"].agent
        for path, content, status, text in [
            ("service/register", {}, 400, "Missing service name"),
            ("service/register", {"Name": "a", "Address": "0.0.0.0"}, 400, "Invalid service address"),
            ("service/register", {"Name": "a", "Check": {"TTL": "x"}}, 400, "is not a duration"),
            (
                "service/register",
                {"Name": "a", "Check": {"Name": "c"}},
                400,
                "a check without a probe needs a positive TTL",
            ),
            ("service/register", {"Name": "a", "Check": {"HTTP": "http://a"}}, 400, "positive Interval"),
            (
                "service/register",
                {"Name": "a", "Check": {"Args": ["a"], "Interval": "1s"}},
                400,
                "needs enable_script_checks",
            ),
            ("service/register", {"Name": "a", "Weights": {"Passing": 0}}, 400, "Passing must be 1 or more"),
            (
                "service/register",
                {"Name": "a", "Weights": {"Warning": -1}},
                400,
                "Warning cannot be negative",
            ),
            ("service/register", {"Name": "a", "Weights": {"Passing": 70000}}, 400, "at most 65535"),
            ("service/register", {"Name": "a", "Kind": "odd"}, 400, "Invalid service kind"),
            ("service/register", {"Name": "a", "Connect": {"SidecarService": {}}}, 400, "service mesh"),
            ("service/deregister/a", None, 404, "does not look up names"),
            ("check/register", {"TTL": "1s"}, 400, "Missing check name"),
            ("check/register", {"Name": "a", "TTL": "1s", "ServiceID": "b"}, 404, "has no service"),
            ("check/pass/a", None, 404, "Unknown check ID"),
            ("maintenance", None, 400, "?enable is required"),
        ]:
            answer = await refused(agent, path, content)
            assert (answer[0], text in answer[1]) == (status, True), (path, content, answer)
        assert await get(agent, "/v1/agent/services") == {}


async def test_who_is_well_again_does_not_go_for_having_been_ill(
    cluster: Any, eventually: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(services, "DEREGISTER_NS_MIN", 0)
    async with cluster(0, 1) as c:
        agent = c["c1"].agent
        check = {"TTL": "30s", "DeregisterCriticalServiceAfter": "1500ms"}
        await put(agent, "service/register", {"Name": "web", "Check": check})
        await put(agent, "service/register", {"Name": "gone", "Check": check})
        for id_ in ("web", "gone"):
            await put(agent, f"check/fail/service:{id_}")
        await put(
            agent,
            "service/register",
            {"Name": "web", "Check": {**check, "Status": "passing", "Notes": "new"}},
        )

        async def gone() -> bool:
            return "gone" not in await get(agent, "/v1/agent/services")

        await eventually(gone, "it was critical for too long")
        assert "web" in await get(agent, "/v1/agent/services")


@pytest.mark.parametrize(
    "probe",
    [
        CheckSpec("a", "a", http="http://h:99999/", interval_ns=1),
        CheckSpec("a", "a", http="http://[::1/", interval_ns=1),
        CheckSpec("a", "a", tcp="127.0.0.1:99999", interval_ns=1),
        CheckSpec("a", "a", script=("sh", "-c", "sleep 100; true"), interval_ns=1, timeout_ns=10**8),
        CheckSpec(
            "a", "a", script=("sh", "-c", f"sleep {SECONDS} & exit 0"), interval_ns=1, timeout_ns=10**8
        ),
    ],
    ids=["port", "bracket", "tcp", "slow", "left behind"],
)
async def test_whatever_a_check_is_told_to_ask_it_finds_something(
    probe: CheckSpec, tmp_path: Path, eventually: Any
) -> None:
    """What it raised ended it, and its status stayed for ever."""
    disk = SystemDisk(tmp_path)
    try:
        assert (await run_health_check(probe, make_system_ports(disk)))[0] == "critical"
        await eventually(lambda: not _runs("sleep", SECONDS), "no process stays")
    finally:
        disk.close()


async def test_a_script_that_is_cancelled_while_it_starts_leaves_no_process(eventually: Any) -> None:
    script = asyncio.ensure_future(run_program(("sh", "-c", f"sleep {SECONDS} & exit 0")))
    deadline = time.monotonic() + 60
    for _ in range(2):  # enough to start the process, but not to finish waiting for its pipes
        await asyncio.sleep(0)
    while not _runs("sleep", SECONDS):  # blocks the loop, as a busy machine does
        assert time.monotonic() < deadline
    script.cancel()
    await asyncio.wait([script])
    await eventually(lambda: not _runs("sleep", SECONDS), "no process stays")


def _runs(*command: str) -> bool:
    line = "".join(f"{word}\0" for word in command).encode()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "cmdline").read_bytes() == line:
                return True
    return False


async def test_what_the_configuration_defines_is_there_for_as_long_as_it_says_so(
    cluster: Any, eventually: Any
) -> None:
    web = Service("c1", "web", "web", port=80)
    async with cluster(1, 1) as c:
        await c.leader()
        agent = c["c1"].agent
        await put(agent, "service/register", {"Name": "db"})
        await c["c1"].stop()
        c["c1"].config = replace(c["c1"].config, services=(web,))
        await c["c1"].start()
        await eventually(lambda: found(c["s1"].agent, ["c1"]), "it is found without having been registered")
        await put(c["c1"].agent, "service/register", {"Name": "other"})
        await c["c1"].stop()
        c["c1"].config = replace(c["c1"].config, services=())
        await c["c1"].start()
        assert sorted(c["c1"].agent.local.services) == ["db", "other"]


async def test_one_service_that_cannot_be_registered_keeps_no_other_out(
    cluster: Any, eventually: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """All were in one command, and the catalog took none of them, for good."""
    async with cluster(1, 1) as c:
        await c.leader()
        agent = c["c1"].agent
        agent.local.services["odd"] = Service("c1", "odd", "o\0dd")
        await put(agent, "service/register", {"Name": "web"})
        await eventually(lambda: found(c["s1"].agent, ["c1"]), "the other one is there")
        assert "the catalog rejected" in caplog.text
        assert (await refused(agent, "service/register", {"Name": "o\0dd"}))[0] == 400


async def test_a_check_goes_with_the_service_that_the_configuration_no_longer_has(
    cluster: Any, eventually: Any
) -> None:
    async with cluster(1, 1) as c:
        await c.leader()
        node = c["c1"]
        await node.stop()
        node.config = replace(node.config, services=(Service("c1", "db", "db"),))
        await node.start()
        await put(node.agent, "service/maintenance/db?enable=true")
        await node.stop()
        node.config = replace(node.config, services=())
        await node.start()
        assert list(node.agent.local.checks) == []


async def test_a_script_runs_only_while_scripts_are_allowed(cluster: Any, tmp_path: Path) -> None:
    async with cluster(1, 1, enable_script_checks=True) as c:
        await c.leader()
        node = c["c1"]
        check = {"Name": "s", "Args": ["touch", str(tmp_path / "ran")], "Interval": "1s", "Status": "passing"}
        await put(node.agent, "check/register", check)
        await node.stop()
        (tmp_path / "ran").unlink(missing_ok=True)
        node.config = replace(node.config, enable_script_checks=False)
        await node.start()
        known = node.agent.local.checks["s"]
        assert (known.status, "not allowed any more" in known.output) == ("critical", True)
        assert node.agent.local._tasks == {}
        assert not (tmp_path / "ran").exists()


async def test_who_is_well_again_while_another_goes_stays(
    cluster: Any, eventually: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Who had been ill for long was looked up before the first of them was gone."""
    monkeypatch.setattr(local, "REAP_INTERVAL_NS", 10**7)
    async with cluster(1, 1) as c:
        await c.leader()
        agent = c["c1"].agent
        ill = {"TTL": "1h", "DeregisterCriticalServiceAfter": "1m"}
        for name in ("a", "b"):
            await put(agent, "service/register", {"Name": name, "Check": ill})
        deregister = agent.local.deregister_service

        async def slowly(id_: str) -> None:
            agent.local.update_ttl_check("service:b", "passing", "")
            await deregister(id_)

        monkeypatch.setattr(agent.local, "deregister_service", slowly)
        long_ago = agent.local._ports.clock.monotonic_ns() - 61 * 10**9
        agent.local._critical_since_ns = dict.fromkeys(("service:a", "service:b"), long_ago)
        await eventually(lambda: "a" not in agent.local.services, "a goes")
        await asyncio.sleep(0.05)  # as long as it takes to look again
        assert list(agent.local.services) == ["b"]


async def test_what_comes_while_the_catalog_is_told_of_something_else_is_told_next(tmp_path: Path) -> None:
    """And not when the agent looks at the catalog again, a minute later."""
    config = AgentConfig(node_name="c1", node_id="")
    told = asyncio.Event()

    async def catalog(request: Any, options: Options) -> Reply[Any]:
        if isinstance(request, Register):
            names = {one.name for one in request.services}
            if names == {"first"}:
                await own.register_service(Service("c1", "second", "second"), ())
            if "second" in names:
                told.set()
            return Reply("")
        return Reply(None)

    disk = SystemDisk(tmp_path)
    own = local.LocalState(config, make_system_ports(disk), catalog, list, AgentTokens(config.acl, disk))
    await own.register_service(Service("c1", "first", "first"), ())
    telling = asyncio.create_task(own.run_catalog_sync_loop())
    try:
        async with asyncio.timeout(30):
            await told.wait()
    finally:
        telling.cancel()
        disk.close()


async def test_tags_that_others_have_changed_are_changed_once(cluster: Any, eventually: Any) -> None:
    async with cluster(1, 1) as c:
        await c.leader()
        agent = c["c1"].agent
        check = {"TTL": "1h", "Status": "passing"}
        given = {"Name": "web", "EnableTagOverride": True, "Tags": ["a"], "Check": check}
        await put(agent, "service/register", given)
        new = Service("c1", "web", "web", ("b",), enable_tag_override=True)
        there = (await agent.send_request(GetNodeWithServicesAndChecks("c1"))).result
        assert (await agent.send_request(Register(there.node, (new,), skip_node_update=True))).result == ""
        await agent.local._sync_to_catalog()
        assert agent.local.checks["service:web"].service_tags == ("b",)
        before = c["s1"].raft("applied_index")
        await agent.local._sync_to_catalog()
        assert c["s1"].raft("applied_index") == before, "nothing is left to be said"


async def test_a_sign_of_life_gives_a_check_its_whole_time_anew(cluster: Any) -> None:
    async with cluster(1, 1) as c:
        await c.leader()
        agent = c["c1"].agent
        await put(agent, "service/register", {"Name": "web", "Check": {"TTL": "1h"}})
        before = agent.local._tasks["service:web"]
        await put(agent, "check/pass/service:web")
        await asyncio.sleep(0)
        assert before.cancelled() and not agent.local._tasks["service:web"].done()


async def test_what_the_disk_does_not_take_has_not_happened(
    cluster: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A service was gone from the agent, and neither from the catalog nor after a restart."""
    async with cluster(1, 1) as c:
        await c.leader()
        agent = c["c1"].agent
        await put(agent, "service/register", {"Name": "web", "Check": {"TTL": "1h"}})
        await put(agent, "service/register", {"Name": "gone"})
        await put(agent, "service/deregister/gone")

        async def full(name: str, data: bytes) -> None:
            raise OSError(errno.ENOSPC, "No space left on device", name)

        with monkeypatch.context() as patch:
            patch.setattr(agent.local._ports.disk, "replace", full)
            for path, content in (("service/deregister/web", None), ("service/register", {"Name": "new"})):
                assert (await refused(agent, path, content))[0] == 500
            with pytest.raises(OSError, match="No space"):
                await agent.local.register_service(Service("c1", "web", "web"), (), "another's token")
        assert agent.local._registration_tokens == {}
        assert (list(agent.local.services), list(agent.local.checks)) == (["web"], ["service:web"])


async def test_a_node_whose_name_is_still_taken_is_told_again(
    cluster: Any, eventually: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An agent that came back with an empty disk was no more heard of for a minute."""
    monkeypatch.setattr(local, "RETRY_NS", 10**8)
    async with cluster(1, 1) as c:
        await c.leader()
        await put(c["c1"].agent, "service/register", {"Name": "old"})
        await c["c1"].stop()
        c["c1"].config = replace(c["c1"].config, node_id="00000000-0000-0000-0000-0000000000ff")
        await c["c1"].start()
        await put(c["c1"].agent, "service/register", {"Name": "web"})
        await eventually(lambda: found(c["s1"].agent, ["c1"]), "it has its name again")


async def test_local_script_checks_run_those_of_files_and_no_others(tmp_path: Path, eventually: Any) -> None:
    check = 'check { name = "file", args = ["true"], interval = "1s" }'
    config, _ = load_agent_config(["-dev", "-enable-local-script-checks", f"-hcl={check}"], {})

    async def catalog(request: Any, options: Options) -> Reply[Any]:
        return Reply(None)

    disk = SystemDisk(tmp_path)
    own = local.LocalState(config, make_system_ports(disk), catalog, list, AgentTokens(config.acl, disk))
    try:
        await eventually(lambda: own.checks["file"].status == "passing", "the script has run")
        await own.add_check(CheckSpec("file", "file", script=("false",), interval_ns=1))
        assert "not allowed" in own.checks["file"].output
    finally:
        own.close()
        disk.close()
