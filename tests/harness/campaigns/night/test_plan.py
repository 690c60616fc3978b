"""What a plan means, and what is said of one that means nothing."""

from __future__ import annotations

import copy
from pathlib import Path

import pytest

from splitbrain import workloads
from splitbrain.harness import registry
from splitbrain.harness.campaigns.night import order, plan
from splitbrain.harness.cli import main
from splitbrain.harness.options import NIGHTLY, resolve
from splitbrain.harness.reading.index import claims
from splitbrain.harness.store import Outcome
from splitbrain.harness.store.night import EntryRecord, NightRecord, PlanRecord, RunRecord
from splitbrain.harness.worlds.netns import cluster as netns


def read(tmp_path: Path, text: str, *given: str) -> plan.Plan:
    path = tmp_path / "night.toml"
    path.write_text(text)
    return plan.read(path, given, seed=7)


def test_a_list_is_a_run_for_each_of_its_values(tmp_path: Path) -> None:
    made = read(
        tmp_path,
        """
        budget = "1h30min"
        [[runs]]
        world = "sim"
        workload = "register,set"
        nemesis = ["kill", "partition,kill"]
        nodes = [3, 5]
        setting = ["a=1", "b=2"]
        seeds = 9
        """,
    )
    assert made.budget_seconds == 5400
    assert {(entry.workload, entry.nemesis, *entry.options) for entry in made.entries} == {
        (workload, nemesis, *nodes, "--setting=a=1", "--setting=b=2")
        for workload in ("register", "set")
        for nemesis in ("kill", "partition,kill")
        for nodes in (("--nodes=3",), ("--nodes=5",))
    }
    assert {(entry.seed, entry.seeds) for entry in made.entries} == {(7, 9)}


LONG_RUN = '[[runs]]\nsystem = "memory"\nworkload = "set"\ntime-limit = "2min"\n'
HUNT = '[[hunts]]\nsystem = "memory"\nbudget = "9min"\n'


@pytest.mark.parametrize(
    ("text", "options", "code"),
    [
        (f'budget = "1min"\n{LONG_RUN}', [], 64),
        (f'budget = "3min"\n{LONG_RUN}', [], 0),
        (f'budget = "3min"\n{LONG_RUN}', ["--budget=1min"], 64),
        (f'budget = "10min"\n{LONG_RUN}{HUNT}', [], 64),
        (f'budget = "10min"\n{LONG_RUN}{HUNT}trials = 1', [], 0),
        (f'budget = "12min"\n{LONG_RUN}{HUNT}', [], 0),
    ],
)
def test_a_file_with_a_run_that_can_never_fit_is_unusable(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str, options: list[str], code: int
) -> None:
    (path := tmp_path / "night.toml").write_text(text)
    assert main(["night", str(path), "--list", f"--store={tmp_path / 'store'}", *options]) == code
    assert ("set on memory needs 140 s" in capsys.readouterr().err) == bool(code)


def test_the_built_in_plan_is_all_that_can_run_and_options_hold_for_all_of_it(tmp_path: Path) -> None:
    options = ["--world=memory", "--system=memory"]
    (tmp_path / "night.toml").write_text(plan.BUILT_IN)
    everything = plan.read(tmp_path / "night.toml", options, seed=7).entries
    assert {(entry.workload, entry.nemesis) for entry in everything} == {
        (workload, nemesis)
        for workload in workloads.get_workload_class_paths()
        for nemesis in (*NIGHTLY, "swarm")
    }
    entries = plan.read(None, options, seed=7).entries
    assert entries == [entry for entry in everything if entry.state == "planned"] != everything
    assert {(entry.world, entry.system) for entry in entries} == {("memory", "memory")}


def test_the_built_in_plan_begins_with_the_claims_every_night_and_has_nothing_impossible() -> None:
    made = plan.read(None, [], seed=7)
    assert {entry.state for entry in made.entries} == {"planned"}
    done = copy.deepcopy(made.entries[:30])
    for entry in done:
        entry.runs = [RunRecord(outcome="valid" if claims.is_claim_test(entry) else "invalid")]
    earlier = NightRecord(started="", plan=made.record, budget_seconds=1, versions={}, entries=done)
    for nights in ([], [earlier]):
        first = order.order_entries(made.entries, nights)[: len(claims.TESTS) + 1]
        assert all(any(map(test.is_run_by, first)) for test in claims.TESTS)


@pytest.mark.parametrize("problem", [None, "not installed"])
def test_the_built_in_plan_has_the_surveys_rows_of_installed_systems(
    problem: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(type(registry.create_system("etcd")), "find_setup_problem", lambda *_: problem)
    monkeypatch.setattr(netns.Netns, "find_setup_problem", lambda _: None)
    entries = plan.read(None, ["--workload=append"], seed=7).entries
    assert any(entry.known and entry.system == "etcd" for entry in entries) == (problem is None)


def test_options_select_among_the_claims_and_a_named_workload_is_never_dropped() -> None:
    entries = plan.read(None, ["--workload=register,set,kafka", "--nodes=5"], seed=7).entries
    assert {entry.workload for entry in entries if claims.is_claim_test(entry)} == {"register"}
    assert {entry.state for entry in entries if entry.workload == "kafka"} == {"skipped"}


def test_a_machine_without_real_processes_skips_the_survey(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(netns, "_detect_features", lambda: netns._SupportedFeatures("no libnftables"))
    monkeypatch.setattr(resolve, "_find_missing_netns_dependency", lambda: "no libnftables")
    rows = read(tmp_path, "survey = true").entries
    assert [(entry.system, entry.known) for entry in rows] == list(registry.iter_known_results(()))
    assert {(entry.state, entry.reason) for entry in rows} == {("skipped", "no libnftables")}
    with pytest.raises(plan.PlanError, match=r"needs real processes.*no libnftables"):
        plan.read(None, ["--workload=register"], seed=7)
    entries = plan.read(None, ["--workload=register", "--world=sim"], seed=7).entries
    assert {entry.world for entry in entries} == {"sim"} and claims.is_claim_test(entries[0])


def test_a_short_time_limit_skips_no_workload(tmp_path: Path) -> None:
    table = '[[runs]]\nworld = "sim"\nnemesis = "partition"\ntime-limit = 10\n'
    states = {entry.workload: entry.state for entry in read(tmp_path, table).entries}
    assert states["gossip"] == states["register"] == "planned"


def test_options_select_rows_and_only_the_known_weakness_is_excused(tmp_path: Path) -> None:
    (tmp_path / "night.toml").write_text("survey = true")
    (entry,) = plan.read(tmp_path / "night.toml", ["--system=nats", "--nemesis=power:majority"], 7).entries
    entry.runs = [RunRecord(outcome="invalid", expected=True), RunRecord(outcome="crashed")]
    assert entry.failures == ["crashed"]


def test_what_cannot_be_done_is_planned_and_skipped_with_its_reason(tmp_path: Path) -> None:
    made = read(
        tmp_path,
        '[[runs]]\nsystem = "memory"\nworld = "memory"\nworkload = "watch,set"\nnemesis = ["none", "clock"]',
    )
    assert {(entry.workload, entry.nemesis): entry.reason.partition(" ")[0] for entry in made.entries} == {
        ("watch", "none"): "memory",
        ("watch", "clock"): "clock:",
        ("set", "none"): "",
        ("set", "clock"): "clock:",
    }
    assert [entry.state for entry in made.entries].count("skipped") == 3


def test_a_plan_may_have_the_nemeses_that_need_an_adapter(tmp_path: Path) -> None:
    made = read(
        tmp_path, '[[runs]]\nworld = "sim"\nworkload = "set"\nnemesis = ["membership", "maintenance"]'
    )
    assert [entry.state for entry in made.entries] == ["planned", "planned"]


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("budget = ", "night.toml: Invalid value"),
        ('budget = "soon"\n[[runs]]', "night.toml: budget: must be a time like"),
        ("seed = 3", "night.toml: no key 'seed'; there are budget, survey, "),
        ("budget = 60", r"night.toml: the plan has no runs: add a \[\[runs\]\]"),
        (
            "[[runs]]\n[[runs]]\nnodess = 3",
            r"night.toml: \[\[runs\]\] number 2: no key 'nodess'; there are seeds, world",
        ),
        ("[[runs]]\nnodes = 0", "number 1: --nodes: must be a whole number of at least 1"),
        ('[[runs]]\nnemesis = "flood"', "number 1: nemesis: no nemesis 'flood'; there are"),
        ('[[runs]]\nworkload = "registers"', "number 1: no workload 'registers'; there are"),
        ("tests = 3", "night.toml: tests: must be "),
        ("[[tests]]", r"\[\[tests\]\] number 1: paths: must be a path or a list"),
        ("[[tests]]\npaths = []", "number 1: paths: must be a path or a list"),
        ('[[tests]]\npath = "."', "number 1: no key 'path'; there are paths, args and timeout"),
        ('[[tests]]\npaths = "absent.py::test_it"', "number 1: paths: absent.py: no such file"),
        ('[[tests]]\npaths = "."\nargs = [1]', "number 1: args: must be a command line"),
        ('[[tests]]\npaths = "."\nargs = "-k \'a"', "number 1: args: no closing quotation"),
        ('[[tests]]\npaths = "."\ntimeout = "soon"', "number 1: timeout: must be a time"),
        ("[[runs]]\nseeds = true", "number 1: seeds: must be a whole number"),
    ],
)
def test_a_mistake_is_told_with_its_place(text: str, complaint: str, tmp_path: Path) -> None:
    with pytest.raises(plan.PlanError, match=complaint):
        read(tmp_path, text)


# --- The order ---------------------------------------------------------------------------------------------


def entry(
    workload: str, nemesis: str = "kill", outcome: Outcome | None = None, failed: int | None = None
) -> EntryRecord:
    return EntryRecord(
        system="memory",
        world="memory",
        workload=workload,
        nemesis=nemesis,
        seed=100,
        state="planned" if outcome is None else "done",
        runs=[] if outcome is None else [RunRecord(folder="", seed=failed, outcome=outcome)],
    )


def night(*entries: EntryRecord) -> NightRecord:
    return NightRecord(
        started="",
        plan=PlanRecord(path=None, text=""),
        budget_seconds=1.0,
        versions={},
        entries=list(entries),
    )


def test_what_failed_comes_first_with_its_seed_then_what_is_new_and_what_waited_longest() -> None:
    earlier = [
        night(entry("fresh", outcome="valid")),
        night(entry("fresh", outcome="invalid"), entry("stale", outcome="allowed")),
        night(entry("broken", outcome="invalid", failed=104)),
    ]
    planned = [entry("fresh"), entry("stale"), entry("new"), entry("broken")]
    arranged = order.order_entries(planned, earlier)
    assert [(one.workload, one.because) for one in arranged] == [
        ("broken", "not valid when it was last done"),
        ("new", "never done before"),
        ("stale", "not done for 1 night"),
        ("fresh", ""),
    ]
    assert arranged[0].seed == 104  # the fifth of its seeds had failed


def test_the_first_night_begins_with_the_hardest_faults() -> None:
    planned = [entry("set", nemesis) for nemesis in ("none", "kill", "all", "partition,kill")]
    arranged = order.order_entries(planned, [])
    assert [one.nemesis for one in arranged] == ["all", "partition,kill", "kill", "none"]
    assert not any(one.because for one in arranged)


@pytest.mark.parametrize("table", ["runs", "hunts"])
@pytest.mark.parametrize("written", ["store.toml", "chaos/store.toml"])
def test_a_file_is_found_beside_the_plan_or_else_in_the_working_directory(
    table: str, written: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (directory := Path("chaos")).mkdir()
    (directory / "store.toml").write_text('command = "sleep 9"\nnodes = 1\npromises = ["register"]')
    (directory / "client.py").write_text("""print('{"functions": ["read", "write"]}')""")
    keys = f'system = "{written}"\nworld = "netns"\nclient = "python3 client.py"'
    made = read(directory, f"[[{table}]]\n{keys}")
    words = (
        made.hunts[0].options
        if made.hunts
        else [f"--system={made.entries[0].system}", *made.entries[0].options]
    )
    assert {"--system=chaos/store.toml", "--client=python3 chaos/client.py"} <= {*words}


def test_a_directory_beside_the_plan_does_not_replace_a_built_in_system(tmp_path: Path) -> None:
    (tmp_path / "proconsul").mkdir()
    made = read(tmp_path, '[[runs]]\nsystem = "proconsul"\nworld = "sim"\nworkload = "set"')
    assert [entry.system for entry in made.entries] == ["proconsul"]
