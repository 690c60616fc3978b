"""The adapters' requests have the declared effects on the real systems."""

import json
import subprocess

import pytest

from splitbrain.harness import registry
from splitbrain.harness.cli import main
from splitbrain.harness.systems import Options


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("system", "nodes"), [("etcd", 1), ("nats", 1), ("redis", 1), ("redis-cluster", 6), ("zookeeper", 3)]
)
def test_one_client_reads_what_its_requests_should_leave(system, nodes, tmp_path):
    names = tuple(f"n{number + 1}" for number in range(nodes))
    if missing := registry.create_system(system).find_setup_problem(Options(names, servers=nodes)):
        pytest.skip(missing)
    options = f"--system={system} --nodes={nodes} --workload=lifecycle --nemesis=none --concurrency=1"
    # NATS 2.9.10 drops new messages after a purge by sequence or count, or a full roll-up. Seed 18 has none.
    seed = 18 if system == "nats" else 1
    assert main(["test", *options.split(), "--time-limit=6", f"--seed={seed}", f"--store={tmp_path}"]) == 0
    assert json.loads((tmp_path / "latest/verdicts.json").read_text())["outcome"] == "valid"


@pytest.mark.nightly
def test_the_loss_after_a_partial_purge_is_found_in_nats_2_9_10(tmp_path):
    if not subprocess.getoutput("nats-server --version").endswith("v2.9.10"):
        pytest.skip("needs NATS 2.9.10")
    options = "--system=nats --nodes=1 --workload=lifecycle --nemesis=none --concurrency=1 --time-limit=6"
    assert main(["test", *options.split(), "--seed=1", f"--store={tmp_path}"]) == 1
    verdicts = json.loads((tmp_path / "latest/verdicts.json").read_text())["verdicts"]
    assert {one["kind"] for verdict in verdicts for one in verdict.get("evidence", ())} == {"lost"}


@pytest.mark.nightly
@pytest.mark.usefixtures("real_processes")
def test_a_stream_that_vanishes_on_one_server_is_found_in_nats_2_9_10(tmp_path):
    if not subprocess.getoutput("nats-server --version").endswith("v2.9.10"):
        pytest.skip("needs NATS 2.9.10")
    options = "--system=nats --nodes=1 --workload=lifecycle --time-limit=20 --seed=18"
    kills = 'syscall:kill[at="call:write jetstream/$G/streams/stream-#/meta.sum" every=3 duration=2]'
    assert main(["test", *options.split(), f"--nemesis={kills}", f"--store={tmp_path}"]) == 1
    verdicts = json.loads((tmp_path / "latest/verdicts.json").read_text())["verdicts"]
    assert any("no config" in one["summary"] for verdict in verdicts for one in verdict.get("evidence", ()))
