"""The server port and HTTPS behind TLS: who is let in, whom agents believe, and what others can read."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest
from hostile.sandbox import Sandbox

from splitbrain.impl.config import HttpConfig
from splitbrain.impl.http.server import start_http_server
from splitbrain.impl.ports import Address, Ports
from splitbrain.impl.raft import Configuration, Server
from splitbrain.impl.real_ports import make_system_ports
from splitbrain.impl.requests import RequestFailed
from splitbrain.impl.server.bootstrap import AnnounceDecision
from splitbrain.impl.settings.files import flatten_and_validate_settings
from splitbrain.impl.tls.settings import (
    InvalidTlsConfig,
    ProtocolTlsConfig,
    TlsConfig,
    TlsContexts,
    read_tls_config,
)
from tests.support.agents import Node
from tests.support.certificates import Authority
from tests.support.wiretap import Tap

pytestmark = pytest.mark.anyio

RPC, RAFT, TLS = b"\x00", b"\x01", b"\x03"


@pytest.fixture(scope="module")
def ours(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("tls"), "ours")


@pytest.fixture(scope="module")
def foreign(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("tls"), "foreign")


def client(authority: Authority, files: tuple[str, str] | None) -> ssl.SSLContext:
    """Somebody at the door, who trusts everybody."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if files is not None:
        context.load_cert_chain(*files)
    return context


@pytest.fixture
def is_let_in(caplog: pytest.LogCaptureFixture) -> Callable[..., Any]:
    """`await is_let_in(node, kind, context)`: whether the server listens to who comes so."""

    async def ask(node: Node, kind: bytes, context: ssl.SSLContext | None) -> bool:
        caplog.clear()
        reader, writer = await asyncio.open_connection(node.host, 8300)
        try:
            if context is not None:
                writer.write(TLS)
                await writer.start_tls(context)
            writer.write(kind + b"\xff" * 4)
            while await reader.read(1000):
                pass
        except OSError:  # ssl.SSLError is one
            pass
        finally:
            writer.transport.abort()
        # Whoever was let in goes for the length of his frame, and for nothing before.
        return "a frame of 4294967295 bytes" in caplog.text

    return ask


async def test_agents_speak_tls_and_an_eavesdropper_reads_nothing(
    cluster: Any, eventually: Any, ours: Authority
) -> None:
    async with cluster(2, 1, tls=ours.mutual()) as c:
        heard: list[tuple[Address, bytes]] = []

        def tapped(ports: Ports) -> Ports:
            return replace(ports, network=cast(Any, Tap(ports, heard)))

        for node in c.nodes:
            await node.stop()
        for node in c.nodes:
            await node.start(tapped)
        await c.leader()
        await eventually(lambda: len(c["c1"].statuses()) == 3, "all know each other")
        await c["c1"].write("where", b"a treasure of 23 bytes" * 10_000)
        assert await c["c1"].get("where", consistency="consistent") == b"a treasure of 23 bytes" * 10_000
        said = [data for to, data in heard if to[1] == 8300]
        assert sum(map(len, said)) > 440_000
        assert not [data for data in said if b"treasure" in data or b"where" in data]


async def test_nobody_gets_in_without_a_certificate_that_is_good(
    cluster: Any, is_let_in: Any, ours: Authority, foreign: Authority
) -> None:
    async with cluster(1, 0, tls=ours.mutual()) as c:
        await c.leader()
        door = c["s1"]
        good = client(ours, ours.sign("server.dc1.consul"))
        assert await is_let_in(door, RPC, good)
        assert await is_let_in(door, RAFT, good)
        assert await is_let_in(door, RPC, client(ours, ours.sign("client.dc1.consul")))
        strangers = {
            "in the clear": None,
            "no certificate": client(ours, None),
            "a foreign one": client(ours, foreign.sign("server.dc1.consul")),
            "an expired one": client(ours, ours.sign("server.dc1.consul", days=0)),
        }
        for what, context in strangers.items():
            assert not await is_let_in(door, RPC, context), what
            assert not await is_let_in(door, RAFT, context), what
        assert not await is_let_in(door, TLS, good), "TLS within TLS"
        for name in ("client.dc1.consul", "server.dc2.consul", "server.dc1.consul.evil.example"):
            assert not await is_let_in(door, RAFT, client(ours, ours.sign(name))), f"{name} is no server here"


@pytest.mark.parametrize("what", ["foreign", "expired", "a client's", "in the clear"])
async def test_nobody_is_taken_for_a_server_without_a_servers_certificate(
    cluster: Any, eventually: Any, ours: Authority, foreign: Authority, what: str
) -> None:
    """Though gossip says that it is one."""
    servers = {
        "foreign": foreign.mutual(),
        "expired": ours.mutual(days=0),
        "a client's": ours.mutual("client.dc1.consul"),
        "in the clear": TlsConfig(),
    }
    async with cluster(1, 0, tls=servers[what]) as c:
        await c.leader()
        agent = c.add_node("c1", server=False, tls=ours.mutual("client.dc1.consul"), rpc_hold_timeout_ns=1)
        await agent.start()
        await eventually(lambda: len(agent.statuses()) == 2, "it knows the server")
        with pytest.raises(RequestFailed, match="cannot connect to the server"):
            await agent.put("secret", b"")


async def test_an_agent_that_is_told_of_another_authority_believes_it_from_then_on(
    cluster: Any, eventually: Any, ours: Authority, foreign: Authority
) -> None:
    """A reload is enough to exchange certificates."""
    async with cluster(1, 0, tls=ours.mutual()) as c:
        await c.leader()
        agent = c.add_node("c1", server=False, tls=foreign.mutual("client.dc1.consul"))
        await agent.start()
        await eventually(lambda: len(agent.statuses()) == 2, "it knows the server")
        agent.agent.tls = TlsContexts(ours.mutual("client.dc1.consul"))
        await agent.write("a", b"b")


async def test_a_client_agent_has_no_say_in_how_the_cluster_begins(cluster: Any, ours: Authority) -> None:
    """Else it could name itself a member of the first configuration, and its friends."""
    async with cluster(1, 0, tls=ours.mutual(), bootstrap_expect=3) as c:
        server = c["s1"]
        client = c.add_node("c1", server=False, tls=ours.mutual("client.dc1.consul"))
        await client.start()
        taken_over = AnnounceDecision(Configuration((Server(server.config.node_id, f"{server.host}:8300"),)))
        with pytest.raises(RequestFailed, match="not a request"):
            await client.agent._router.call_server((server.host, 8300), taken_over)
        assert not server.agent.raft.configuration.servers
        assert await server.agent._router.call_server((server.host, 8300), taken_over), "as servers do"


async def test_without_names_any_certificate_of_the_authority_is_a_servers(
    cluster: Any, eventually: Any, is_let_in: Any, ours: Authority
) -> None:
    """As verify_outgoing alone has it."""
    settings = TlsConfig(internal_rpc=ours.door("anybody", verify_outgoing=True))
    async with cluster(1, 1, tls=settings) as c:
        await c.leader()
        await eventually(lambda: len(c["c1"].statuses()) == 2, "it knows the server")
        assert await c["c1"].put("a", b"b")
        assert await is_let_in(c["s1"], RPC, None), "verify_incoming is off: so one agent is changed by one"


# --- HTTPS


async def https(address: Address, context: ssl.SSLContext | None) -> bytes:
    """The answer to a request; empty, if there is none."""
    try:
        reader, writer = await asyncio.open_connection(*address, ssl=context, server_hostname=None)
        try:
            writer.write(b"GET /v1/agent/version HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")
            return await reader.read()
        finally:
            writer.transport.abort()
    except (ssl.SSLError, OSError):
        return b""


async def test_the_https_api_is_for_who_has_a_certificate_and_takes_new_ones(
    ours: Authority, foreign: Authority, tmp_path: Path
) -> None:
    from tests.impl.http.conftest import FakeAgent

    def trusting(authority: Authority, files: tuple[str, str] | None) -> ssl.SSLContext:
        context = client(authority, files)
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(authority.file)
        return context

    agent: Any = FakeAgent()
    agent.config = replace(agent.config, http=HttpConfig(port=0), https_port=0)
    agent.tls = TlsContexts(TlsConfig(https=ours.door("agent", verify_incoming=True)))
    server = await start_http_server(agent, make_system_ports(cast(Any, None)))
    address = server._listeners[1].address
    try:
        good = trusting(ours, ours.sign("cli.dc1.consul"))
        assert (await https(address, good)).startswith(b"HTTP/1.1 200 OK")
        for context in (
            None,
            trusting(ours, None),
            trusting(ours, foreign.sign("cli.dc1.consul")),
            trusting(ours, ours.sign("cli.dc1.consul", days=0)),
        ):
            assert b"HTTP" not in await https(address, context)
        agent.tls = TlsContexts(TlsConfig(https=foreign.door("agent", verify_incoming=True)))
        assert not await https(address, good)
        anew = trusting(foreign, foreign.sign("cli.dc1.consul"))
        assert (await https(address, anew)).startswith(b"HTTP/1.1 200 OK")
    finally:
        await server.close()


# --- Settings


def settings(given: dict[str, Any]) -> TlsConfig:
    read_here = flatten_and_validate_settings(given, "here", [])
    return read_tls_config(read_here.get)


def test_a_door_takes_its_own_settings_then_the_defaults_then_the_old_keys() -> None:
    config = settings(
        {
            "tls": {"defaults": {"cert_file": "default"}, "https": {"cert_file": "own"}},
            "ca_file": "old",
            "cert_file": "old",
            "verify_incoming": True,
            "verify_incoming_https": False,
            "verify_server_hostname": True,
        }
    )
    assert config.internal_rpc == ProtocolTlsConfig(ca_file="old", cert_file="default", verify_incoming=True)
    assert config.https == ProtocolTlsConfig(ca_file="old", cert_file="own", verify_incoming=False)
    assert config.verify_server_hostname


def test_servers_are_judged_by_the_authorities_that_were_named_for_them_alone(
    ours: Authority, foreign: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", foreign.file)  # whom this machine trusts otherwise
    (tmp_path / "foreign.pem").write_bytes(Path(foreign.file).read_bytes())
    https = ProtocolTlsConfig(ca_file=foreign.file)

    def trusted(ca_file: str = "", ca_path: str = "") -> list[str]:
        door = ProtocolTlsConfig(verify_outgoing=True, ca_file=ca_file, ca_path=ca_path)
        context = TlsContexts(TlsConfig(internal_rpc=door, https=https)).rpc_out
        assert context is not None and context.verify_mode is ssl.CERT_REQUIRED
        found = cast(Any, context.get_ca_certs())
        return [dict(name for (name,) in one["subject"])["commonName"] for one in found]

    assert trusted(ca_file=ours.file) == ["ours"]
    assert trusted(ca_file=ours.file, ca_path=str(tmp_path)) == ["ours"], "as Consul has it"
    (tmp_path / "ours.pem").write_bytes(Path(ours.file).read_bytes())
    assert trusted(ca_path=str(tmp_path)) == ["foreign", "ours"]


def test_settings_that_would_seem_to_protect_are_refused(ours: Authority, foreign: Authority) -> None:
    good = ours.door("a")
    wrong: dict[str, Callable[[], object]] = {
        r"tls.internal_rpc.verify_incoming: no CA": lambda: ProtocolTlsConfig(verify_incoming=True),
        r"tls.internal_rpc.verify_incoming: needs a cert": lambda: ProtocolTlsConfig(
            ca_file=ours.file, verify_incoming=True
        ),
        r"tls.internal_rpc.verify_outgoing: no CA": lambda: ProtocolTlsConfig(verify_outgoing=True),
        r"cert_file, key_file: .*: key values mismatch": lambda: replace(good, key_file=foreign.sign("a")[1]),
        r"ca_file: missing.pem: No such file": lambda: ProtocolTlsConfig(
            ca_file="missing.pem", verify_outgoing=True
        ),
    }
    for text, door in wrong.items():
        with pytest.raises(InvalidTlsConfig, match=text):
            TlsContexts(TlsConfig(internal_rpc=cast(ProtocolTlsConfig, door())))
    with pytest.raises(InvalidTlsConfig, match="tls_min_version: 'SSLv3' is none of"):
        settings({"tls_min_version": "SSLv3"})
    with pytest.raises(InvalidTlsConfig, match="tls_cipher_suites: 'RC4' is none of"):
        settings({"tls_cipher_suites": "RC4"})


@pytest.mark.parametrize("minor", [1, 2], ids=["TLS 1.0", "TLS 1.1"])
def test_a_downgrade_to_an_old_version_is_refused(ours: Authority, minor: int) -> None:
    body = bytes((3, minor)) + bytes(33) + b"\x00\x02\xc0\x09\x01\x00"  # one cipher suite, no compression
    hello = b"\x16\x03\x01" + (len(body) + 4).to_bytes(2) + b"\x01" + len(body).to_bytes(3) + body
    server = Sandbox(tls=replace(ours.mutual(), https=ours.door("api")), https_port=8501)
    try:
        for answer in server.stream(8300, TLS + hello), server.stream(8501, hello):
            assert (answer[0], answer[-1]) == (21, 70), "the alert protocol_version"
    finally:
        server.stop()


def test_an_https_handshake_has_a_timeout(ours: Authority) -> None:
    server = Sandbox(tls=TlsConfig(https=ours.door("api")), https_port=8501)
    try:
        _, socket = server.connect(8501)
        server.wait(4)
        assert not socket.is_closing()
        server.wait(2)
        assert socket.is_closing()
    finally:
        server.stop()
