"""A container's silent kill and its new address, as its peer sees them."""

import json
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from splitbrain.harness.assembly import find_roles
from splitbrain.harness.records.options import Options
from splitbrain.harness.store import read_test_record
from splitbrain.harness.systems.addresses import explain_fixed_addresses
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.worlds.docker import hub
from splitbrain.harness.worlds.docker.cluster import Docker
from splitbrain.harness.worlds.docker.compose_addresses import ContainerAddresses
from splitbrain.harness.worlds.docker.engine import RUN
from splitbrain.harness.worlds.real.disk_faults import PLUG_CAPABILITIES
from tests.harness.worlds.docker.runs import run_on_engine
from tests.harness.worlds.vanishing import COMMAND, NODES, REBOOT, ask_node, check_move, observe_reboot
from tests.support import pushed_jobs

SUBNET = {"ipam": {"config": [{"subnet": "198.19.7.0/29"}]}}
MAC = "02:00:00:00:00:07"
PRINT_ADDRESSES = """
import glob
for file in ("/proc/net/fib_trie", *glob.glob("/sys/class/net/*/address")):
    print(open(file).read())
"""


def test_a_container_vanishes_and_returns_at_its_old_or_a_new_address(
    compose, image, on_the_engines_machine, tmp_path
):
    peer = {"image": image, "command": COMMAND, "dns": "127.0.0.1", "dns_opt": ["timeout:1", "attempts:1"]}
    networks = {"default": {"aliases": ["db"]}, "other": {"link_local_ips": ["169.254.7.7"]}}
    services = {
        "n1": {**peer, "mac_address": MAC, "networks": networks},
        "n2": peer,
    }
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services, "networks": {"other": SUBNET}}))
    world = Docker()
    world.options.update(compose=str(tmp_path / "compose.yaml"), egress="deny")
    world.needed = PLUG_CAPABILITIES

    async def list_configured_addresses(cluster):
        seen = (await cluster.run("n1", [*COMMAND[:3], PRINT_ADDRESSES], 60)).check().stdout
        return [one for one in (MAC, "169.254.7.7") if one in str(seen)]

    async def main():
        cluster = await world.open(NODES, tmp_path / "nodes")
        ask, start = partial(ask_node, cluster), partial(cluster.start_again, "n1")
        try:
            (await cluster.run("n1", [*COMMAND[:3], "open('/file', 'w').write('kept')"], 60)).check()
            configured = await list_configured_addresses(cluster)  # an old engine may ignore the MAC address
            await check_move(cluster, ask, start, ["n1", "db"])
            assert await list_configured_addresses(cluster) == configured != []
            assert await cluster.read("n1", "/file") == b"kept"
            assert await observe_reboot(ask, partial(cluster.kill_silently, "n1"), start) == REBOOT
        finally:
            await cluster.close()

    on_the_engines_machine(main())


@pytest.mark.parametrize(
    ("service", "kept"),
    [({"mac_address": MAC}, MAC), ({"networks": {"a": None, "b": {"mac_address": MAC}}}, MAC), ({}, "")],
)
def test_a_moved_container_keeps_the_settings_of_its_endpoint(service, kept):
    settings = {"Aliases": ["db"], "Links": ["c:d"], "DriverOpts": {"e": "f"}, "GwPriority": 3}
    endpoint = {
        **settings,
        "IPAddress": "198.19.7.2",
        "MacAddress": MAC,
        "IPAMConfig": {"IPv6Address": "::2"},
    }
    api = (engine := MagicMock()).api
    engine.translate_errors = nullcontext
    api.inspect_container.return_value = {
        "State": {"Running": False},
        "NetworkSettings": {"Networks": {"b": endpoint}},
    }
    api.inspect_network.return_value = {
        "Labels": {RUN: "r"},
        "IPAM": {"Config": [{"Subnet": "198.19.7.0/29"}]},
    }
    addresses = ContainerAddresses(engine, "r")
    addresses.add_container("id", service)
    endpoint["MacAddress"] = ""  # as in a stopped container
    moved = {"IPv6Address": "::2", "IPv4Address": addresses.move("id")["b"]}
    addresses.prepare_start("id")
    sent = api._post_json.call_args.kwargs["data"]["EndpointConfig"]
    assert sent == {**settings, "MacAddress": kept, "IPAMConfig": moved}


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("worker", "kind", "outcome"),
    [
        ("caches", "readdress", "invalid"),
        ("correct", "readdress", "valid"),
        ("caches", "silent-kill", "valid"),
    ],
)
def test_a_worker_must_resolve_the_name_again(engine, compose, image, tmp_path, worker, kind, outcome):
    service = {"image": image, "volumes": [f"{pushed_jobs.__file__}:/app.py:ro"], "dns": "127.0.0.1"}
    services = {
        name: {**service, "command": [COMMAND[0], "/app.py", role, "/"], "restart": "always"}
        for name, role in (("broker", "broker"), ("worker", worker))
    }
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    traffic = pushed_jobs.TRAFFIC.replace("cat done", f"{COMMAND[0]} /app.py list")
    (tmp_path / "s.toml").write_text(f'compose = "compose.yaml"\n{traffic}')
    nemesis = f"--nemesis={kind}:broker[start=2 duration=2],partition:broker[start=3 duration=4]"
    found = run_on_engine(engine, tmp_path, "--system=s.toml", nemesis, "--time-limit=9")
    assert found["outcome"] == outcome, found["summary"]
    assert engine.left() == []


@pytest.mark.usefixtures("compose_directory")
@pytest.mark.parametrize("system", ["s.toml", "proconsul"])
@pytest.mark.parametrize(
    ("networks", "share", "fixed"),
    [
        ({"default": {"ipv4_address": "198.19.7.2"}}, None, ["n1"]),
        (["outer"], None, []),
        (["outer"], "outer", ["n1"]),
        (["default", "outer"], "network:mine", ["n1"]),
    ],
)
def test_a_fixed_address_or_a_shared_network_spares_a_node(system, networks, share, fixed):
    services = {"n1": {"image": "a", "networks": networks}, "n2": {"image": "a"}}
    declared = {"default": SUBNET, "outer": {"external": True, "name": "mine"}}
    Path("compose.yaml").write_text(json.dumps({"services": services, "networks": declared}))
    traffic = pushed_jobs.TRAFFIC.replace("broker", "n1").replace("worker", "n2")
    Path("s.toml").write_text(f'compose = "compose.yaml"\n{traffic}')
    spec = Mock(
        system=system, nodes=NODES, compose="compose.yaml", services=None, manifests=None, share=share
    )
    options = Options(NODES, 2, roles=find_roles(spec))
    assert [*explain_fixed_addresses(Proconsul(), options)] == fixed


@pytest.mark.nightly
def test_a_node_on_the_users_network_is_spared(engine, compose, image, tmp_path):
    service = {"image": image, "volumes": [f"{pushed_jobs.__file__}:/app.py:ro"], "dns": "127.0.0.1"}
    services = {
        name: {**service, "command": [COMMAND[0], "/app.py", role, "/"], "networks": ["mine"]}
        for name, role in (("broker", "broker"), ("worker", "correct"))
    }
    services["idle"] = {"image": image, "command": COMMAND}
    project = {"services": services, "networks": {"mine": {"external": True}}}
    (tmp_path / "compose.yaml").write_text(json.dumps(project))
    traffic = pushed_jobs.TRAFFIC.replace("cat done", f"{COMMAND[0]} /app.py list")
    (tmp_path / "s.toml").write_text(f'compose = "compose.yaml"\n{traffic}')
    options = ["--share=mine", "--egress=allow", "--nemesis=readdress:all[start=1 duration=1]"]
    assert engine.docker("network", "create", "mine").returncode == 0
    try:
        before = engine.docker("network", "inspect", "mine").stdout
        found = run_on_engine(engine, tmp_path, "--system=s.toml", *options, "--time-limit=4")
        assert engine.docker("network", "inspect", "mine").stdout == before
    finally:
        engine.docker("network", "rm", "mine")
    assert found["outcome"] == "valid", found["summary"]
    assert "shared network" in read_test_record(Path(found["path"])).skipped["readdress of broker"]


@pytest.mark.parametrize(
    ("on_host", "in_container", "is_peer"),
    [((7, 2), (2, 7), True), ((2, 2), (2, 2), False), ((7, 6), (8, 7), False)],
    ids=["its veth", "the host's card and a tunnel", "another container's veth and a nested one"],
)
def test_only_the_containers_own_interfaces_are_unplugged(tmp_path, on_host, in_container, is_peer):
    for name, numbers in (("port", on_host), ("container/lo", (1, 1)), ("container/other", in_container)):
        (tmp_path / name).mkdir(parents=True)
        for file, number in zip(("ifindex", "iflink"), numbers, strict=True):
            (tmp_path / name / file).write_text(f"{number}\n")
    assert hub._has_peer_in(tmp_path / "port", tmp_path / "container") == is_peer
