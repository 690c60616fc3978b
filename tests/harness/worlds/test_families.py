"""Links are cut and shaped alike with the nftables families `bridge` and `netdev`."""

import asyncio
import subprocess
import sys

import pytest

from splitbrain import ROOT
from splitbrain.harness.worlds import conformance
from splitbrain.harness.worlds.netns.cluster import Netns, _list_children
from tests.harness.worlds.bridge_lab import SCENARIOS
from tests.harness.worlds.conformance_cases import is_not_about_links, mark_conformance_checks
from tests.harness.worlds.lent import Lent
from tests.harness.worlds.refused_families import refuse_families, require_family
from tests.harness.worlds.request_cases import CASES, Pair


@pytest.mark.parametrize("scenario", SCENARIOS)
@pytest.mark.parametrize("family", ["bridge", "netdev"])
def test_a_real_bridge(family, scenario):
    require_family(family)
    lab = [sys.executable, "-m", "tests.harness.worlds.bridge_lab", family, scenario]
    command = ["unshare", "--map-root-user", "--net", "--mount", *lab]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.fixture(scope="module")
def runner():
    """An event loop for clusters whose hubs lack the family `bridge`."""
    require_family("netdev")
    with pytest.MonkeyPatch.context() as patch, asyncio.Runner() as runner:
        refuse_families(patch, "bridge")
        yield runner


@pytest.fixture(scope="module")
def lent(runner):
    world = Lent(Netns())
    yield world
    runner.run(world.end())


def test_the_hub_falls_back_to_netdev(runner, tmp_path):
    code = "from splitbrain.harness.worlds.links.nft import Nftables; print(Nftables().run('list tables'))"
    cluster = runner.run(Netns().open(("n1", "n2"), tmp_path))
    try:
        (hub,) = _list_children(cluster._helper.pid)
        enter = ["nsenter", f"--target={hub}", "--user", "--net", "--preserve-credentials"]
        tables = subprocess.check_output([*enter, sys.executable, "-c", code], cwd=ROOT, text=True)
    finally:
        runner.run(cluster.close())
    assert tables.strip() == "table netdev splitbrain"


@pytest.mark.parametrize(
    "check",
    mark_conformance_checks(conformance.list_applicable_checks(Netns()), is_nightly=is_not_about_links),
)
def test_it_conforms_without_bridge(check, runner, lent, tmp_path):
    runner.run(check(Netns() if check.closes_cluster else lent, tmp_path))


@pytest.mark.parametrize("caller", ["n1", None], ids=["node", "library"])
def test_faults_on_requests_work_without_bridge(caller, runner, tmp_path):
    runner.run((pair := Pair()).open(Netns(), tmp_path, caller))
    try:
        for case in CASES:
            runner.run(case(pair))
    finally:
        runner.run(pair.cluster.close())
