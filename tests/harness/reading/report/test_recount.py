"""The counts, times and leaders of a report are those of its history."""

import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from random import Random

import pytest

from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.reading import report
from tests.support.campaigns import seeds
from tests.support.privileges import require_real_processes
from tests.support.recount import Recount

FAULTS = (
    ("partition", "partition:leader", "partition:bridge"),
    ("kill", "kill:leader", "kill:one"),
    ("pause", "pause:leader"),
    ("network", "clock", "terminate"),
)


def run_mixed_faults(directory, seed, *options):
    random = Random(seed)
    faults = ",".join(random.choice(variants) for variants in random.sample(FAULTS, 3))
    workload = random.choice(["register", "set"])
    options += (f"--workload={workload}", f"--nemesis={faults}", f"--seed={seed}")
    main(["test", f"--store={directory}", "--nodes=3", "--rate=15", "--time-limit=8", *options])
    [run] = store.list_runs(directory)
    return run


def compare_with_and_without_logs(directory):
    """Without the nodes' own records, the leaders are those that the history has."""
    checked = Recount(directory).compare()
    assert checked["count"] > 2 and checked["time"] > 2
    (directory / "protocol.jsonl").unlink(missing_ok=True)
    shutil.rmtree(directory / "nodes")
    report.write(directory)
    assert Recount(directory).compare()["leader"]


@pytest.mark.parametrize("seed", seeds(3, 200))
def test_the_page_of_a_simulated_run_agrees_with_its_history(seed, tmp_path):
    compare_with_and_without_logs(run_mixed_faults(tmp_path, seed, "--world=sim"))


@pytest.mark.parametrize("seed", seeds(0, 5))
def test_the_page_of_a_real_run_agrees_with_its_history(seed, tmp_path):
    require_real_processes()
    compare_with_and_without_logs(run_mixed_faults(tmp_path, seed, "--world=netns"))


def test_the_recount_notices_a_wrong_count_time_or_leader(tmp_path):
    directory = run_mixed_faults(tmp_path, 1, "--world=sim")
    for pattern, wrong in {
        r">(\d+) of (\d+)<": r">\1 of 1\2<",
        r"served again at ": "served again at 1",
        r"n(\d) (was|stayed) leader": r"n1\1 \2 leader",
    }.items():
        recount = Recount(directory)
        recount.page, changes = re.subn(pattern, wrong, recount.page)
        assert changes
        with pytest.raises(AssertionError, match="the history contradicts"):
            recount.compare()


def run_partitions(directory, *options):
    main(["test", f"--store={directory}", "--nodes=3", "--workload=register", "--seed=1", *options])
    [run] = store.list_runs(directory)
    return run


def test_the_page_of_a_run_with_two_leaders_agrees_with_its_history(tmp_path):
    options = ("--world=sim", "--nemesis=partition:leader", "--bug=LeadsWithoutMajority")
    assert Recount(run_partitions(tmp_path, *options)).compare()["rivalry"]


@pytest.mark.nightly
def test_the_page_of_a_real_run_with_two_leaders_and_crashes_agrees_with_its_history(tmp_path):
    require_real_processes()
    options = ("--world=netns", "--nemesis=partition:leader", "--bug=LeadsWithoutMajority")
    checked = Recount(run_partitions(tmp_path, *options, "--rate=50", "--time-limit=10")).compare()
    assert checked["rivalry"] and checked["crash"]


@pytest.mark.nightly
@pytest.mark.alone
def test_the_page_of_a_run_on_busy_cores_agrees_with_its_history(tmp_path):
    require_real_processes()
    with ExitStack() as stack:
        for _ in os.sched_getaffinity(0):
            spinner = stack.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"]))
            stack.callback(spinner.kill)
        options = ("--world=netns", "--nemesis=partition:leader", "--rate=50", "--time-limit=8")
        directory = run_partitions(tmp_path, *options)
    checked = Recount(directory).compare()
    assert checked["count"] > 2 and checked["leader"]
