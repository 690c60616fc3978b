"""Many seeds: none of them breaks proconsul, every failure is kept, and nothing is green that ran nothing."""

from __future__ import annotations

import signal
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain import workloads
from splitbrain.harness import assembly
from splitbrain.harness.campaigns.shrinking.shrink import shrink
from splitbrain.harness.cli import main
from splitbrain.harness.run.progress import PhaseRecorder
from splitbrain.harness.scenarios.scenario import Fault, Scenario, read, simulate, simulate_seed
from splitbrain.harness.simulation.seeds import SeedResult, count_faults
from splitbrain.harness.simulation.sweep import SweepPlan, SweepTotals, parse_seeds, run_seed, sweep
from splitbrain.harness.systems import Options
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from tests.support import campaigns

LONG = (
    ()
    if campaigns.IS_NIGHTLY
    else ("leader", "semaphore", "events", "services", "mutex", "bank", "long-fork")
)
"""Workloads that take long, or resemble others, and that tests/workloads runs, too."""
PROMISED = Proconsul().promises(Options(nodes=("n1", "n2", "n3", "n4", "n5"), servers=5))
WORKLOADS = tuple(
    name for name in workloads.get_workload_class_paths() if name in PROMISED and name not in LONG
)

DETECTING = ("gossip", "services")
"""Workloads that need their default time limit, to see a failure detected."""

RESULTS: dict[str, SeedResult] = {}

BY_DAY = (144, 502)
"""They meet every fault, and find nine of the eleven bugs of `tests/support/mutants` that were tried with
them."""


@pytest.mark.nightly
def test_no_seed_breaks_failure_detection(tmp_path):
    tally = sweep(SweepPlan(workloads=DETECTING), campaigns.seeds(0, 1000), jobs=None, failures=tmp_path)
    assert not tally.failures, "\n".join(tally.format_summary_lines())


@pytest.mark.nightly
def test_no_seed_breaks_proconsul(tmp_path: Path) -> None:
    """Every workload, every fault: no violation, and no lost liveness."""
    # A slice alone may lack a kind: none of the ten seeds of 72/100 draws `disk`.
    seeds = sorted({*BY_DAY, *campaigns.seeds(0, 1000)})
    plan = SweepPlan(workloads=tuple(name for name in WORKLOADS if name not in DETECTING), time_limit=15.0)
    if not campaigns.IS_NIGHTLY:  # few operations beside many faults find more than many do
        plan = msgspec.structs.replace(plan, time_limit=6.0, rate=20.0)
    tally = sweep(plan, seeds, jobs=None if campaigns.IS_NIGHTLY else 1, failures=tmp_path)
    assert not tally.failures, "\n".join(tally.format_summary_lines())
    assert tally.seeds == len(seeds) * len(plan.workloads)
    reached = {
        "partition",
        "kill",
        "pause",
        "power",
        "crash-point",
        "network",
        "clock",
        "disk",
        "trap sprung",
    }
    assert reached <= set(tally.reached), "a fault that is never injected proves nothing"


@pytest.mark.parametrize("workload", ["register", "set", "session"])
@pytest.mark.nightly(keep=1)
def test_stale_reads_break_no_promise(workload: str) -> None:
    """The promise of `session` named no model, and so its reads were held to a staleness of 0 s."""
    plan = SweepPlan(workloads=(workload,), reads="stale", nemesis="partition", time_limit=10.0, rate=40.0)
    run = run_seed(plan, workload, 0)
    assert run.failure is None, run.summary


@pytest.fixture
def cached_seeds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulate each seed of a plan only once for all the tests that use this fixture."""

    def run_once(*arguments: Any) -> SeedResult:
        if (key := repr(arguments)) not in RESULTS:
            RESULTS[key] = run_seed(*arguments)
        return RESULTS[key]

    monkeypatch.setattr("splitbrain.harness.simulation.sweep.run_seed", run_once)


@pytest.mark.usefixtures("cached_seeds")
def test_failures_are_kept_as_scenarios_that_fail_again(tmp_path: Path) -> None:

    plan = SweepPlan(
        workloads=("register",), nemesis="none", bug="AppliesNondeterministically", time_limit=3.0, rate=20.0
    )
    tally = sweep(plan, range(2), jobs=1, failures=tmp_path)
    assert {failure: len(seeds) for failure, seeds in tally.failures.items()} == {"invalid: Equal States": 2}
    for seed in range(2):
        scenario = read(tmp_path / f"register-{seed}.json")
        assert scenario.failure == simulate(scenario).failure == "invalid: Equal States"


def test_what_is_allowed_is_no_failure_and_is_told_and_kept_all_the_same(tmp_path: Path) -> None:
    plan = SweepPlan(
        workloads=("register",), nemesis="partition", reads="stale", nodes=3, servers=3, time_limit=8.0
    )
    tally = sweep(plan, range(1), jobs=1, failures=tmp_path)
    assert (tally.failures, list(tally.allowed), tally.kept) == ({}, ["allowed: linearizable"], 1)
    assert "0 failed, 1 allowed" in tally.format_progress_line()
    assert any(line.startswith("allowed: Stale reads: 1 of 1") for line in tally.format_summary_lines())
    stale = read(tmp_path / "register-0.json")
    smaller = shrink(stale, runs_max=2)
    assert smaller.failure == "allowed: linearizable"
    assert len(smaller.operations) < len(stale.operations)


DYING = """
import os, pathlib, signal, sys

def program(arguments):
    already = pathlib.Path(__file__).with_suffix(".once")
    if arguments[0] == "always" or not already.exists():
        already.touch()
        os.kill(os.getpid(), signal.SIGKILL)
    sys.exit(3)
"""
"""An agent that takes down with it the process in which it is simulated."""


@pytest.mark.parametrize(
    ("when", "failure"), [("always", "simulator: its process died"), ("once", "setup failed")]
)
def test_the_death_of_a_worker_is_the_failure_of_its_seed_alone(
    when: str, failure: str, tmp_path: Path
) -> None:
    agent = tmp_path / "dying.py"
    agent.write_text(DYING)
    plan = SweepPlan(
        workloads=("register",), nemesis="none", agent=["python", str(agent), when], time_limit=1.0
    )
    tally = sweep(plan, range(2), jobs=2)
    found = {failure: sorted(seed.seed for seed in seeds) for failure, seeds in tally.failures.items()}
    assert found == {failure: [0, 1]}


@pytest.mark.nightly
def test_processes_that_have_done_their_part_have_successors(monkeypatch: pytest.MonkeyPatch) -> None:
    """They grew by some megabytes a run, without end."""
    monkeypatch.setattr("splitbrain.harness.simulation.sweep.RUNS_PER_PROCESS", 1)
    plan = SweepPlan(workloads=("register",), nemesis="none", time_limit=1.0, rate=20.0)
    assert sweep(plan, range(5), jobs=2).outcomes == {"valid": 5}


@pytest.mark.usefixtures("cached_seeds")
def test_a_scenario_that_cannot_be_written_does_not_end_the_sweep(tmp_path: Path) -> None:

    (tmp_path / "file").touch()
    plan = SweepPlan(
        workloads=("register",), nemesis="none", bug="AppliesNondeterministically", time_limit=3.0, rate=20.0
    )
    tally = sweep(plan, range(2), jobs=1, failures=tmp_path / "file" / "failures")
    assert [len(seeds) for seeds in tally.failures.values()] == [2]
    assert tally.kept == 0 and len(tally.lost) == 2
    (told,) = (line for line in tally.format_summary_lines() if "could not be written" in line)
    assert "register-0.json: Not a directory" in told


@pytest.mark.parametrize("phase", ["setup", "main", "final"])
def test_ctrl_c_ends_a_sweep_and_not_only_the_seed_that_is_under_way(
    phase: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    interrupt_at(monkeypatch, phase, run=2)
    arguments = ["--seeds=0:9", "--workload=register", "--nemesis=none", "--time-limit=1", "--jobs=1"]
    arguments += ["--nodes=1", "--rate=20"]
    assert main(["sweep", *arguments, f"--failures={tmp_path / 'none'}"]) == 130
    told = capsys.readouterr().out
    assert "1 run," in told and "stopped by Ctrl-C" in told


def interrupt_at(monkeypatch: pytest.MonkeyPatch, phase: str, run: int) -> None:
    """Press Ctrl-C when this phase of this run begins."""
    seen: list[str] = []

    def begin(self: PhaseRecorder, name: str) -> None:
        seen.append(name)
        original(self, name)
        if name == phase and seen.count(name) == run:
            signal.raise_signal(signal.SIGINT)

    original = PhaseRecorder.on_phase
    monkeypatch.setattr(PhaseRecorder, "on_phase", begin)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_ctrl_c_is_heard_even_in_a_finalizer() -> None:
    class Finalized:
        def __del__(self) -> None:
            signal.raise_signal(signal.SIGINT)

    def on_seed(seed: SeedResult, tally: SweepTotals) -> None:
        Finalized()

    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # another test's may be there
    plan, tally = SweepPlan(workloads=("register",), nemesis="none", time_limit=1.0), SweepTotals()
    with pytest.raises(KeyboardInterrupt):
        sweep(plan, range(5), jobs=1, on_seed=on_seed, tally=tally)
    signal.signal(signal.SIGINT, before)
    assert tally.seeds == 1


@pytest.mark.nightly
def test_ctrl_c_ends_a_shrink_with_the_smallest_that_was_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:

    interrupt_at(monkeypatch, "main", run=8)
    out = tmp_path / "small.json"
    arguments = [
        "--nemesis=none",
        "--bug=AppliesNondeterministically",
        "--rate=20",
        "--time-limit=2",
        f"--out={out}",
    ]
    assert main(["shrink", "0", "--workload=register", *arguments]) == 130
    assert "stopped by Ctrl-C" in capsys.readouterr().out
    assert read(out).failure == "invalid: Equal States"


def test_a_fault_that_hit_nobody_is_not_among_those_that_were_count_faults() -> None:
    faults = [Fault(0.2, "start-kill", {"nodes": ["n3"]}), Fault(0.4, "start-kill", {"nodes": []})]
    faults += [Fault(0.6, "start-pause", {"nodes": ["n3"]})]  # it is dead
    scenario = Scenario(workload="register", nodes=3, servers=3, time_limit=1.0, faults=faults, final=False)
    assert count_faults(simulate(scenario)) == {"kill": 1}


def test_what_cannot_be_set_up_is_no_valid_seed() -> None:
    broken = run_seed(
        SweepPlan(workloads=("register",), agent=["python", "/nowhere.py"], time_limit=2.0), "register", 0
    )
    assert broken.outcome == "setup failed"
    assert "/nowhere.py" in broken.summary


def test_seeds_are_given_as_one_or_as_a_range() -> None:
    assert list(parse_seeds("7")) == [7]
    assert list(parse_seeds("3:6")) == [3, 4, 5]
    assert list(parse_seeds(":2")) == [0, 1]
    for wrong in ("", "5:5", "a:b"):
        with pytest.raises(ValueError, match="seeds"):
            parse_seeds(wrong)


def test_the_command_sweeps_with_progress_and_exits_by_the_weightiest_outcome(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = [
        "sweep",
        "--seeds=0:2",
        "--workload=register",
        "--nemesis=none",
        "--time-limit=4",
        "--nodes=3",
        "--rate=20",
        "--jobs=1",
    ]
    assert main([*arguments, f"--failures={tmp_path / 'none'}"]) == 0
    told = capsys.readouterr().out
    assert "2 runs" in told and "virtual seconds a second" in told and "no faults" in told

    agent = "--bug=AppliesNondeterministically"
    assert main([*arguments, agent, f"--failures={tmp_path / 'some'}"]) == 1
    output = capsys.readouterr().out
    assert "invalid: Broken invariant: Equal States: 2 of 2" in output
    assert "seed 0: invalid: Broken invariant: Equal States: " in output
    assert "Equal States: Equal States" not in output
    assert len(list((tmp_path / "some").glob("*.json"))) == 2


def test_a_sweep_in_which_no_run_starts_stops_with_one_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    options = ["--budget=1min", "--workload=register", "--jobs=1", f"--failures={tmp_path}"]
    assert main(["sweep", "--agent=python nope.py", *options]) == 5
    output, error = capsys.readouterr()
    assert not output.strip()
    assert "none of 5 runs started" in error and error.count("nope.py: No such file") == 1


def test_setup_failures_do_not_stop_a_sweep_in_which_a_run_starts(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    failed = run_seed(SweepPlan(workloads=("register",), agent=["python", "nope.py"]), "register", 0)
    valid = SeedResult("register", 4, "valid", None, "", None, 1, {}, 1.0, 1.0)
    monkeypatch.setattr(
        "splitbrain.harness.simulation.sweep.run_seed",
        lambda plan, workload, seed: valid if seed == 4 else failed,
    )
    options = ["--workload=register", "--jobs=1", f"--failures={tmp_path}", f"--coverage={tmp_path}"]
    assert main(["sweep", "--seeds=0:12", *options]) == 5
    output = capsys.readouterr().out
    assert output.count("seed 0: setup failed") == 11
    assert output.index("11 of 12") < output.index("their scenarios") < output.index("coverage:")


def test_wrong_usage_of_a_sweep_names_what_there_is(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["sweep", "--seeds=0:2", "--workload=nonsense"]) == 64
    assert "register, set, session, watch, lock, mutex," in capsys.readouterr().err
    assert main(["sweep", "--seeds=5:5"]) == 64


@pytest.mark.parametrize("command", [["sweep", "--seeds=0:1"], ["shrink", "0"]])
@pytest.mark.parametrize(
    "option",
    [
        "--nodes=0", "--nodes=x", "--servers=-1", "--servers=9", "--concurrency=0", "--rate=0", "--rate=-1",
        "--rate=nan", "--time-limit=-1", "--time-limit=inf", "--op-timeout=0", "--op-timeout=nan",
        "--setting=x", "--agent='",
    ],
)  # fmt: skip
def test_a_wrong_value_is_told_with_its_option_before_anything_runs(
    command: list[str], option: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert exit_code([*command, "--workload=register", option]) == 64
    assert option.partition("=")[0] in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.parametrize(
    "arguments",
    [
        ["sweep", "--seeds=0:1", "--jobs=-1"],
        ["sweep", "--seeds=0:1", "--jobs=0"],
        ["sweep", "--seeds=0:1", "--workload=register", f"--failures={__file__}"],
        ["shrink", "0", "--runs=0"],
        ["shrink", "0", "--out=/no/such/folder/small.json"],
        ["shrink", "/no/such/scenario.json"],
        ["replay", "/no/such/scenario.json"],
    ],
)
def test_wrong_usage_of_one_command_is_told_before_anything_runs(
    arguments: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert exit_code(arguments) == 64
    said = capsys.readouterr().err.splitlines()[-1]
    assert arguments[-1].rpartition("=")[2] in said and "Errno" not in said


def exit_code(arguments: list[str]) -> Any:
    try:
        return main(arguments)
    except SystemExit as ended:
        return ended.code


def test_a_majority_recovers_without_the_rest() -> None:
    """Some seeds demand it: the others are taken out after the heal, and come back."""
    plan = SweepPlan(workloads=("register",), time_limit=3.0, rate=20.0)
    records = (plan.build_test_record("register", seed) for seed in range(100))
    played = simulate_seed(
        next(record for record in records if assembly.build_test(record).nemesis.core is not None)
    )
    assert played.failure is None
    assert 0 < len(played.scenario.left_out) <= 2


def test_without_a_workload_it_sweeps_those_that_are_promised(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    plans: list[SweepPlan] = []
    monkeypatch.setattr(
        "splitbrain.harness.simulation.sweep.sweep", lambda plan, *_, **__: plans.append(plan)
    )
    main(["sweep", "--seeds=0:1000"])
    assert [set(plan.workloads) for plan in plans] == [{*PROMISED, "cross-dc", "failover", "coordinates"}]
    assert "does not promise them here: queue, " in capsys.readouterr().out


def test_unknown_is_counted_apart_from_failures() -> None:
    tally = SweepTotals()
    for outcome in ("unknown", "unknown", "invalid"):
        tally.add_seed_result(SeedResult("register", 0, outcome, outcome, "", None, 0, {}, 0.0, 0.0))
    assert tally.format_progress_line().endswith("1 failed, 2 unknown")


def test_an_unknown_run_without_a_scenario_is_named():
    from splitbrain.harness.simulation.seeds import SeedResult
    from splitbrain.harness.simulation.sweep import SweepTotals

    tally = SweepTotals()
    tally.add_seed_result(SeedResult("set", 7, "unknown", None, "no final read", None, 0, {}, 0.0, 0.0))
    assert "0 failed, 1 unknown" in tally.format_progress_line()
    assert any(line.startswith("unknown") and "seed 7" in line for line in tally.format_summary_lines())


def test_the_summary_groups_by_symptom_whichever_checker_found_it():
    tally = SweepTotals()
    for checker, symptom in [("set-full", "Lost"), ("linearizable", "Lost"), ("linearizable", "Stale")]:
        shown = f"invalid: {checker}"
        tally.add_seed_result(SeedResult("set", 0, "invalid", shown, "", None, 0, {}, 0, 0, key=symptom))
    groups = [line.partition(",")[0] for line in tally.format_summary_lines() if line.startswith("invalid")]
    assert groups == ["invalid: Lost: 2 of 3", "invalid: Stale: 1 of 3"]
    assert [*tally.failures] == ["invalid: set-full", "invalid: linearizable"]


def test_a_different_scenario_gets_a_new_name(tmp_path):
    def run(nodes):
        words = "--workload=register --nemesis=partition --time-limit=20 --rate=30 --bug=ReadsWithoutQuorum"
        arguments = [*words.split(), "--seeds=0", "--jobs=1", f"--nodes={nodes}", f"--failures={tmp_path}"]
        assert main(["sweep", *arguments]) == 1
        return {path.name: path.read_bytes() for path in tmp_path.iterdir()}

    first, second = run(3), run(5)
    assert second.keys() == {"register-0.json", "register-0-2.json"}
    assert first.items() < second.items()
    assert run(5) == second
