"""The benchmarks' table of processor time by process and by phase."""

import os
import sys

import pytest

from benchmarks.processor_time.sampler import Mark, Recording, SampledProcess, Usage, record
from benchmarks.processor_time.table import break_down, format_table
from tests.support.privileges import require_real_processes


def build_process(pid, parent, command, *, output="", usage=(0, 4, 1.0)):
    return SampledProcess(pid, parent, arguments=command.split(), output=output, usages=[Usage(*usage)])


def test_a_forked_hub_and_its_nodes_have_the_phases_of_their_run():
    hub_command = "python -m splitbrain.harness.worlds.netns.hub_server"
    hunt = build_process(1, None, "python -m splitbrain.harness.cli hunt")
    worker = build_process(2, hunt, "python -m splitbrain.harness.workers.fork_server", usage=(2, 3, 1.0))
    server = build_process(3, hunt, hub_command)
    hub = build_process(4, server, hub_command, output="/store/a/nodes/netns.log", usage=(0, 1, 2.0))
    node = build_process(5, hub, "etcd", output="/dev/null", usage=(0, 4, 4.0))
    marks = [Mark(0, 2, "start", "/store/a"), Mark(1, 2, "load", "/store/a")]
    breakdown = break_down(Recording(0, 4.0, 10.0, [hunt, worker, server, hub, node], marks))
    assert breakdown.seconds == {
        ("command", "no run"): 1,
        ("workers", "load"): 1,
        ("hubs, inits", "no run"): 1,
        ("hubs, inits", "start"): 2,
        ("system", "start"): 1,
        ("system", "load"): 3,
    }
    table = format_table("hunt", [breakdown])
    assert "| system | 1.00 | 3.00 | 0.00 | 4.00 |" in table
    assert table.endswith("splitbrain's share: 56%; not sampled: 1.00 s")


@pytest.mark.nightly
def test_a_real_run_logs_each_phase_and_its_node_is_sampled(tmp_path):
    require_real_processes()
    options = ["--workload=register", "--nemesis=pause", "--nodes=1", "--time-limit=2", "--seed=1"]
    command = [sys.executable, "-P", "-m", "splitbrain.harness.cli", "test", *options]
    recording = record(command, os.environ, 0.05, cwd=tmp_path)
    assert recording.code == 0
    phases = [*dict.fromkeys(mark.phase for mark in recording.marks)]
    assert phases == ["start", "load", "faults", "recovery", "final reads", "stop", "check", "report"]
    assert {("command", "start"), ("hubs, inits", "start"), ("system", "start")} <= {
        *break_down(recording).seconds
    }
