"""Encrypted pools: who has no key stays outside, and keys are exchanged while the agents run."""

from __future__ import annotations

import asyncio
import json
from base64 import b64decode, b64encode
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

from splitbrain.impl.config import AgentConfig, BrokenConfig
from splitbrain.impl.gossip import keys
from splitbrain.impl.ports import Address, Ports
from splitbrain.impl.real_ports import SystemDisk, make_system_ports
from splitbrain.impl.server.keyring import FILES, GossipKeyring
from tests.impl.http.conftest import Api
from tests.support.agents import Node
from tests.support.wiretap import Tap

pytestmark = pytest.mark.anyio

OLD, NEW = (b64encode(bytes((number,)) * 32).decode() for number in (1, 2))
KEYS = "/v1/operator/keyring"


async def asked(node: Node, method: str, key: str = "", query: str = "") -> Any:
    """What the API says to it, which must go well."""
    body = json.dumps({"Key": key}).encode() if key else b""
    agent: Any = node.agent
    answer = await Api(agent).ask(method, KEYS + query, body)
    assert answer.status == 200, answer.body
    return json.loads(answer.body) if answer.body else None


def kept(node: Node, pool: str = "lan") -> list[str]:
    """The keys on its disk."""
    found: list[str] = json.loads((node.directory / FILES[pool]).read_text())
    return found


def known(node: Node) -> dict[str, Any]:
    """The members, as the node knows them."""
    return {member.name: (member.address, member.tags) for member in node.agent.list_members()}


async def test_keys_are_exchanged_everywhere_while_the_agents_run(cluster: Any, eventually: Any) -> None:
    async with cluster(2, 1, encrypt=OLD) as c:
        await c.leader()
        # Either server may run a query, and it waits only for the members that it knows.
        await eventually(lambda: all(len(node.statuses()) == 3 for node in c.nodes), "all are there")
        assert c["s1"].agent.wan is not None
        await eventually(lambda: len(c["s1"].agent.wan.list_members()) == 2, "the servers know each other")
        await asked(c["c1"], "POST", NEW)
        await asked(c["s1"], "PUT", NEW, "?relay-factor=1")
        await asked(c["s2"], "DELETE", OLD)
        wan, lan = await asked(c["c1"], "GET")
        assert wan == {
            "WAN": True, "Datacenter": "dc1", "Segment": "", "Keys": {NEW: 2}, "PrimaryKeys": {NEW: 2},
            "NumNodes": 2,
        }  # fmt: skip
        assert (lan["WAN"], lan["Keys"], lan["NumNodes"]) == (False, {NEW: 3}, 3)
        assert await asked(c["s1"], "GET", query="?local-only=true") == [lan]
        # The configuration still says the old key: what is on the disk counts.
        for node in c.nodes:
            assert kept(node) == [NEW]
            assert set(node.statuses().values()) == {"alive"}
        await c["c1"].stop()
        await c["c1"].start()
        await eventually(lambda: set(c["c1"].statuses()) == {"c1", "s1", "s2"}, "it is back")


async def test_a_key_that_cannot_be_installed_everywhere_is_said_to_be_missing(cluster: Any) -> None:
    async with cluster(1, 0, encrypt=OLD) as c:
        await c.leader()
        answer = await Api(c["s1"].agent).ask("DELETE", KEYS, json.dumps({"Key": OLD}).encode())
        assert (answer.status, answer.body.decode()) == (
            500,
            "4 errors occurred:\n"
            "\t* WAN error: 1/1 nodes reported failure\n"
            "\t* s1.dc1: the key is primary: use another key before you remove it\n"
            "\t* dc1 (LAN) error: 1/1 nodes reported failure\n"
            "\t* s1: the key is primary: use another key before you remove it\n\n",
        )


async def test_without_encryption_there_are_no_keys_to_list_or_to_change(cluster: Any) -> None:
    async with cluster(1, 0, serf_wan_port=None) as c:
        await c.leader()
        for method, word in (("GET", "no keys"), ("POST", "no keyring to change")):
            answer = await Api(c["s1"].agent).ask(method, KEYS, json.dumps({"Key": NEW}).encode())
            assert (
                answer.status == 500
                and f"s1: this agent has {word}: gossip encryption is off" in answer.body.decode()
            )
        assert not (c["s1"].directory / "serf").exists()


@pytest.mark.parametrize(
    ("query", "text"),
    [
        ("?relay-factor=6", "?relay-factor: expected 0 to 5"),
        ("?relay-factor=x", "?relay-factor: 'x' is not a number"),
        ("?local-only=true", "?local-only applies only to listing the keys"),
        ("?local-only=x", "?local-only: 'x' is neither true nor false"),
    ],
)
async def test_a_parameter_that_makes_no_sense_is_refused(query: str, text: str) -> None:
    answer = await Api().ask("PUT", KEYS + query, json.dumps({"Key": NEW}).encode())
    assert (answer.status, answer.body.decode()) == (400, text)


@pytest.mark.parametrize(
    ("encrypt", "inside", "outside"),
    [
        (
            "",
            "it is not encrypted, but this pool requires encryption",
            "it is encrypted, and this agent has no key",
        ),
        (NEW, "no installed key can decrypt it", "no installed key can decrypt it"),
    ],
)
async def test_who_has_no_key_or_another_one_stays_outside(
    cluster: Any, eventually: Any, caplog: pytest.LogCaptureFixture, encrypt: str, inside: str, outside: str
) -> None:
    async with cluster(1, 0, encrypt=OLD) as c:
        await c.leader()
        stranger = c.add_node("c1", server=False, encrypt=encrypt)
        await stranger.start()
        await eventually(lambda: inside in caplog.text and outside in caplog.text, "both say why")
        # Nor does it by packets alone, to whoever it knows the address of.
        stranger.agent._pool._datagrams.sendto(b"\x00\x80", (c["s1"].host, 8301))
        packet = "dropped a packet"
        await eventually(lambda: packet in caplog.text, "the packet is refused")
        assert (set(c["s1"].statuses()), set(stranger.statuses())) == ({"s1"}, {"c1"})
        assert not [key for key in (OLD, NEW) if key in caplog.text]


async def test_a_packet_is_no_larger_for_being_encrypted(cluster: Any) -> None:
    """Else it is taken apart on its way, and lost with any of its parts."""
    async with cluster(0, 1, encrypt=OLD) as c:
        pool, config = c["c1"].agent._pool, c["c1"].config.gossip_lan
        largest = bytes(pool.gossip.config.packet_bytes_max)
        assert len(pool.keys.encrypt(largest)) == config.packet_bytes_max


ROUNDS: tuple[dict[str, Any], ...] = (
    {},
    {"encrypt": OLD, "encrypt_verify_incoming": False, "encrypt_verify_outgoing": False},
    {"encrypt": OLD, "encrypt_verify_incoming": False},
    {"encrypt": OLD},
)
"""As a running cluster goes over to encryption, agent by agent."""


@pytest.mark.parametrize("number", [1, 2, 3])
async def test_agents_of_one_round_and_the_next_are_one_pool(
    cluster: Any, eventually: Any, number: int
) -> None:
    async with cluster(1, 0, **ROUNDS[number - 1]) as c:
        other = c.add_node("c1", server=False, **{"encrypt": "", **ROUNDS[number]})
        await other.start()
        for node in c.nodes:
            await eventually(lambda node=node: node.statuses() == {"s1": "alive", "c1": "alive"}, "both")


async def test_an_eavesdropper_reads_nothing_and_says_nothing_by_repeating_it(
    cluster: Any, eventually: Any
) -> None:
    async with cluster(2, 0, encrypt=OLD) as c:
        heard: list[tuple[Address, bytes]] = []

        def tapped(ports: Ports) -> Ports:
            return replace(ports, network=cast(Any, Tap(ports, heard)))

        for node in c.nodes:
            await node.stop()
        for node in c.nodes:
            await node.start(tapped)
        await c.leader()
        await eventually(lambda: set(c["s1"].statuses().values()) == {"alive"}, "they know each other")
        await asked(c["s1"], "POST", NEW)
        await asked(c["s1"], "PUT", NEW)
        await asked(c["s1"], "PUT", OLD)
        gossip = [(to, data) for to, data in heard if to[1] in (8301, 8302)]
        assert len(gossip) > 20
        for word in (b"consul", b"SeqNo", b"Payload", bytes((2,)) * 32):  # shorter ones come by chance
            assert not [data for _, data in gossip if word in data], word
        before = [known(node) for node in c.nodes]
        thief = c["s1"].agent._pool._datagrams
        for to, data in gossip:
            thief.sendto(data, to)
        await asked(c["s1"], "GET")  # it comes after all these
        assert before == [known(node) for node in c.nodes]
        assert kept(c["s1"]) == kept(c["s2"]) == [OLD, NEW]


# --- On disk


class HeldDisk:
    """Its writes take until somebody lets them go."""

    def __init__(self, disk: SystemDisk) -> None:
        self._disk = disk
        self.let_go = asyncio.Event()
        self.fails = False

    def read(self, name: str) -> bytes:
        return self._disk.read(name)

    async def replace(self, name: str, data: bytes) -> None:
        await self.let_go.wait()
        if self.fails:
            raise OSError(28, "No space left on device", name)
        await self._disk.replace(name, data)


def pool_keys(tmp_path: Path, **settings: Any) -> tuple[GossipKeyring, HeldDisk]:
    disk = SystemDisk(tmp_path / "data")
    held = HeldDisk(disk)
    disk.close()
    config = AgentConfig(node_name="n", node_id="", encrypt=OLD, **settings)
    return GossipKeyring(config, replace(make_system_ports(disk), disk=cast(Any, held)), "lan"), held


async def test_a_change_is_on_disk_before_it_counts_and_before_anybody_hears_of_it(tmp_path: Path) -> None:
    """So that a power cut cannot take back what an operator builds the next step on."""
    pool, disk = pool_keys(tmp_path)
    disk.let_go.set()
    assert await pool.load_or_create_keyring()
    disk.let_go.clear()
    answer = asyncio.create_task(
        pool.handle_keyring_query(keys.INSTALL, keys.encode_keyring_request(bytes((2,)) * 32))
    )
    await asyncio.sleep(0)
    assert len(pool.keyring.keys) == 1 and not answer.done()
    disk.fails = True
    disk.let_go.set()
    assert not (await answer).succeeded
    assert len(pool.keyring.keys) == 1
    disk.fails = False
    assert (
        await pool.handle_keyring_query(keys.INSTALL, keys.encode_keyring_request(bytes((2,)) * 32))
    ).succeeded
    again, _ = pool_keys(tmp_path)
    assert await again.load_or_create_keyring()
    assert again.keyring.keys == pool.keyring.keys


async def test_two_keys_that_are_installed_at_once_are_both_there(tmp_path: Path) -> None:
    pool, disk = pool_keys(tmp_path)
    disk.let_go.set()
    assert await pool.load_or_create_keyring()
    disk.let_go.clear()
    new = [bytes((number,)) * 32 for number in (2, 3)]
    answers = [
        asyncio.create_task(pool.handle_keyring_query(keys.INSTALL, keys.encode_keyring_request(key)))
        for key in new
    ]
    await asyncio.sleep(0)
    disk.let_go.set()
    assert all([(await answer).succeeded for answer in answers])
    again, _ = pool_keys(tmp_path)
    assert await again.load_or_create_keyring()
    assert again.keyring.keys == pool.keyring.keys == (b64decode(OLD), *new)


async def test_a_keyring_file_that_is_none_is_an_error_that_names_it(tmp_path: Path) -> None:
    pool, _ = pool_keys(tmp_path, data_dir=tmp_path / "data")
    (tmp_path / "data" / "serf").mkdir()
    for content in ("", "[]", '["?"]', '["AAAA"]', '{"a": 1}'):
        (tmp_path / "data" / FILES["lan"]).write_text(content)
        with pytest.raises(BrokenConfig, match=r"serf/local\.keyring: .*Put another agent's"):
            await pool.load_or_create_keyring()


async def test_without_a_keyring_file_nothing_is_written(tmp_path: Path) -> None:
    pool, disk = pool_keys(tmp_path, disable_keyring_file=True)
    assert await pool.load_or_create_keyring()  # the disk would hold it
    assert (await pool.handle_keyring_query(keys.INSTALL, keys.encode_keyring_request(bytes(16)))).succeeded
    assert not disk.let_go.is_set()
