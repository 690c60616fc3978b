"""A container's power cut and its new address, as its peer sees them."""

import json
from functools import partial
from pathlib import Path

import pytest

from splitbrain.harness.systems.described.file import read_description
from splitbrain.harness.systems.described.roles import assign_roles
from splitbrain.harness.worlds.docker import hub
from splitbrain.harness.worlds.docker.cluster import Docker
from splitbrain.harness.worlds.real.disk_faults import PLUG_CAPABILITIES
from tests.harness.worlds.docker.runs import run_on_engine
from tests.harness.worlds.vanishing import COMMAND, NODES, REBOOT, ask_node, check_move, observe_reboot
from tests.support import pushed_jobs

SUBNET = {"ipam": {"config": [{"subnet": "198.19.7.0/29"}]}}


def test_a_container_vanishes_and_returns_at_its_old_or_a_new_address(
    compose, image, on_the_engines_machine, tmp_path
):
    peer = {"image": image, "command": COMMAND, "dns": "127.0.0.1", "dns_opt": ["timeout:1", "attempts:1"]}
    services = {
        "n1": {**peer, "networks": {"default": {"aliases": ["db"]}, "other": {}}},
        "n2": peer,
    }
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services, "networks": {"other": SUBNET}}))
    world = Docker()
    world.options.update(compose=str(tmp_path / "compose.yaml"), egress="deny")
    world.needed = PLUG_CAPABILITIES

    async def main():
        cluster = await world.open(NODES, tmp_path / "nodes")
        ask, start = partial(ask_node, cluster), partial(cluster.start_again, "n1")
        try:
            (await cluster.run("n1", [*COMMAND[:3], "open('/file', 'w').write('kept')"], 60)).check()
            await check_move(cluster, ask, start, ["n1", "db"])
            assert await cluster.read("n1", "/file") == b"kept"
            assert await observe_reboot(ask, partial(cluster.power_off, "n1"), start) == REBOOT
        finally:
            await cluster.close()

    on_the_engines_machine(main())


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("worker", "kind", "outcome"),
    [("caches", "readdress", "invalid"), ("correct", "readdress", "valid"), ("caches", "power", "valid")],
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
def test_an_address_in_the_compose_file_is_fixed():
    services = {
        "n1": {"image": "a", "networks": {"default": {"ipv4_address": "198.19.7.2"}}},
        "n2": {"image": "a"},
    }
    Path("compose.yaml").write_text(json.dumps({"services": services, "networks": {"default": SUBNET}}))
    traffic = pushed_jobs.TRAFFIC.replace("broker", "n1").replace("worker", "n2")
    Path("s.toml").write_text(f'compose = "compose.yaml"\n{traffic}')
    assert assign_roles(read_description("s.toml"), NODES, "compose.yaml", None).fixed_addresses == ("n1",)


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
