"""A night's simulated entries draw what `splitbrain sweep` draws."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from splitbrain.harness import store
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.cli import main
from splitbrain.harness.cli.simulation import _build_sweep_plan
from splitbrain.harness.options import parse_run_options
from splitbrain.harness.simulation.sweep import SweepPlan
from splitbrain.harness.store import night_files

TABLE = '[[runs]]\nworld = "sim"\nworkload = "{}"\nnemesis = "{}"\nseeds = 30\n{}'


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("signal.signal", lambda *_: None)


def plan_entry(workload, keys="", overrides=(), nemesis="swarm"):
    Path("night.toml").write_text(TABLE.format(workload, nemesis, keys))
    given = plan.list_plan_override_arguments(parse_run_options(overrides, "night"))
    [entry] = plan.read(Path("night.toml"), given, seed=0).entries
    return entry


def build_sweep(workload, *words, nemesis="swarm"):
    options = [f"--workload={workload}", f"--nemesis={nemesis}", *words]
    return _build_sweep_plan(replace(parse_run_options(options, "sweep"), world="sim"))


@pytest.mark.parametrize(
    ("workload", "keys", "overrides", "words", "varies"),
    [
        ("register", "", [], [], {"nodes", "datacenters", "reads"}),
        ("register", 'reads = "consistent"', [], ["--reads=consistent"], {"nodes", "datacenters"}),
        ("register", "", ["--reads=consistent"], ["--reads=consistent"], {"nodes", "datacenters"}),
        ("register", "datacenters = 1", [], ["--datacenters=1"], {"nodes", "reads"}),
        ("register", "nodes = 5", [], ["--nodes=5"], set()),
        ("cross-dc", 'reads = "consistent"', [], ["--reads=consistent"], {"nodes", "datacenters"}),
    ],
)
def test_equal_options_and_seeds_give_equal_runs(workload, keys, overrides, words, varies):
    entry = plan_entry(workload, keys, overrides)
    assert entry.state == "planned"
    of_night = SweepPlan.from_options(plan.parse_entry_options(entry, Path("store")), [workload])
    of_sweep = build_sweep(workload, *words)
    records = [of_night.build_test_record(workload, seed) for seed in range(30)]
    assert records == [of_sweep.build_test_record(workload, seed) for seed in range(30)]
    fields = ("nodes", "datacenters", "reads")
    assert {name for name in fields if len({str(getattr(one, name)) for one in records}) > 1} == varies


def test_a_night_stores_the_cluster_that_its_seed_drew():
    drawn = build_sweep("register", "--time-limit=1", "--rate=10", nemesis="none")
    seed = next(one for one in range(100) if len(drawn.build_test_record("register", one).nodes) == 3)
    Path("night.toml").write_text(
        '[[runs]]\nworld = "sim"\nworkload = "register"\ntime-limit = 1\nrate = 10\n'
    )
    assert main(["night", "night.toml", f"--seed={seed}"]) == 0
    [run] = Path("store").glob("register-none/2*")
    stored, expected = store.read_test_record(run), drawn.build_test_record("register", seed)
    assert (stored.nodes, stored.reads, stored.extra) == (expected.nodes, expected.reads, expected.extra)


def test_an_interrupted_night_of_the_last_release_resumes():
    directory = Path("store/nights/20260101T000000")
    directory.mkdir(parents=True)
    shutil.copy(Path(__file__).parents[2] / "store/releases/1ef762c/night.json", directory)
    assert main(["night", "--resume"]) == 0
    [entry] = night_files.read(directory).entries
    assert (entry.state, entry.tried) == ("done", 2)
