"""The docker world on an engine whose kernel lacks the nftables family `bridge`, as that of WSL2 does."""

import subprocess
import sys
from contextlib import closing

import pytest

from splitbrain.harness.worlds import SetupError, conformance
from splitbrain.harness.worlds.docker import images
from splitbrain.harness.worlds.docker.cluster import Docker
from splitbrain.harness.worlds.docker.engine import Engine
from tests.harness.worlds.conformance_cases import is_not_about_links, mark_conformance_checks
from tests.harness.worlds.docker.adopted_probes import LentAdopted
from tests.harness.worlds.docker.runs import ROOT, clean, cuts
from tests.harness.worlds.lent import Lent
from tests.harness.worlds.refused_families import refuse_families, require_family
from tests.harness.worlds.request_cases import CASES, Pair

CHECKS = conformance.list_applicable_checks(Docker())
RESTARTS = ("a_partition_survives_process_restarts", "packet_loss_survives_process_restarts")


@pytest.fixture(scope="module")
def run(engine, on_the_engines_machine):
    """Runs a coroutine on the engine's machine. The hubs that it starts lack the family `bridge`."""
    require_family("netdev")
    with pytest.MonkeyPatch.context() as patch:
        refuse_families(patch, "bridge")
        yield on_the_engines_machine


def test_the_hub_falls_back_to_netdev_and_removes_its_table(engine, run, tmp_path):
    async def scenario():
        cluster = await Docker().open(("n1", "n2"), tmp_path)
        try:
            tables = {f"table {family} splitbrain_{cluster.run_name}" for family in ("netdev", "inet")}
            assert set(cuts(engine)) - before == tables
        finally:
            await cluster.close()

    before = set(cuts(engine))
    run(scenario())
    assert set(cuts(engine)) == before


def test_a_kernel_without_both_families_is_refused_with_the_remedy(run, monkeypatch, tmp_path):
    refuse_families(monkeypatch, "netdev")
    with pytest.raises(SetupError, match=r"family bridge: .*; family netdev: .*CONFIG_NETFILTER_EGRESS"):
        run(Docker().open(("n1", "n2"), tmp_path))


def test_tables_of_dead_runs_are_removed_in_every_family(engine, image):
    require_family("bridge")
    require_family("netdev")
    before = cuts(engine)
    tables = "\n".join(f"add table {one} splitbrain_dead{one}" for one in ("bridge", "netdev", "inet"))
    code = f"from splitbrain.harness.worlds.links.nft import Nftables; Nftables().run({tables!r})"
    subprocess.run(engine.inside([sys.executable, "-c", code]), cwd=ROOT, check=True)
    assert clean().count("cuts of run dead") == 3
    assert cuts(engine) == before
    with closing(Engine()) as again:  # `clean` has removed the image, which later tests use
        images.build_default_image(again, lambda line: None)


@pytest.mark.nightly
@pytest.mark.parametrize("caller", ["n1", None])
def test_faults_on_requests_work(caller, run, tmp_path):
    async def scenario():
        await (pair := Pair()).open(Docker(), tmp_path, caller)
        try:
            for case in CASES:
                await case(pair)
        finally:
            await pair.cluster.close()

    run(scenario())


@pytest.mark.usefixtures("probes")
def test_faults_apply_to_the_new_ports_of_restarted_containers(run, tmp_path):
    world = LentAdopted()
    try:
        for name in RESTARTS:
            run(next(one for one in CHECKS if one.name == name)(world, tmp_path))
    finally:
        run(world.end())


@pytest.fixture(scope="module")
def lent(run):
    world = Lent(Docker())
    yield world
    run(world.end())


@pytest.mark.parametrize("check", mark_conformance_checks(CHECKS, is_nightly=is_not_about_links))
def test_it_conforms(check, run, lent, tmp_path):
    run(check(Docker() if check.closes_cluster else lent, tmp_path))
