"""The runs of `pytest harness/ --nemesis=partition`, and how they end at a certain failure."""

import io
from collections import Counter

import pytest
from msgspec.structs import replace

from splitbrain.harness import assembly, execution, registry
from splitbrain.harness import generator as gen
from splitbrain.harness.campaigns.shrinking.script_extraction import extract_script
from splitbrain.harness.generator.simulate import simulate
from splitbrain.harness.history import History
from splitbrain.harness.options import resolve
from splitbrain.harness.options.parsing import parse_run_options
from splitbrain.harness.run import control
from splitbrain.harness.runner import Run
from splitbrain.harness.suite import main_job


def build_records(*words):
    options = parse_run_options(["--nemesis=partition", "--seed=1", *words])
    return {name: main_job.build_test_record(options, name, "partition") for name in main_job.WORKLOADS}


def test_local_runs_get_the_full_load_and_their_commands_repeat_them():
    records = build_records("--world=netns")
    assert [record.name for record in records.values()] == [f"{name}-partition" for name in records]
    assert records["register"].rate >= 1000
    assert [name for name, record in records.items() if record.reads == "default"] == ["session"]
    cuts = ",".join(record.nemesis for record in records.values())
    assert all(
        f"partition:{cut}" in cuts for cut in ("succession", "leader-one-way", "leader-partial", "bridge")
    )
    for name, record in records.items():
        again = parse_run_options([word for word in record.command if word.startswith("--")])
        spec = resolve.build_spec(again, name, again.nemesis)
        assert all(getattr(spec, field) == getattr(record, field) for field in spec.__struct_fields__)


@pytest.mark.parametrize(
    "words",
    [
        "--world=sim",
        "--world=netns --agent=consul",
        "--world=netns --workload=register",
        "--world=netns --system=etcd",
    ],
)
def test_other_runs_keep_their_load(words):
    record = build_records(*words.split())["register"]
    assert (record.rate, record.peak_rate, record.concurrency, record.time_limit) == (100, None, 10, 16)


def test_the_users_options_win():
    records = build_records("--world=netns", "--nodes=5", "--time-limit=30", "--reads=consistent")
    assert {(len(one.nodes), one.time_limit, one.reads) for one in records.values()} == {
        (5, 30, "consistent")
    }


def test_the_users_settings_join_those_of_the_job():
    extra = build_records("--world=netns", "--setting=log_level=debug")["session"].extra
    assert extra.keys() >= {"raft_snapshot_threshold", "log_level"}
    extra = build_records("--world=netns", "--setting=raft_trailing_logs=7")["session"].extra
    assert extra["raft_trailing_logs"] == "7"


def test_the_seed_draws_settings_under_which_snapshots_come_within_seconds():
    drawn = [build_records("--world=netns", f"--seed={seed}")["set"].extra for seed in range(4)]
    assert len({str(extra) for extra in drawn}) > 1
    assert all(int(extra["raft_snapshot_threshold"]) <= 20 for extra in drawn)
    assert all(extra["raft_snapshot_interval"] == "1s" for extra in drawn)


def test_another_program_gets_no_drawn_settings():
    assert build_records("--world=netns", "--agent=consul")["set"].extra == {}


@pytest.mark.parametrize(
    ("words", "tests"),
    [
        ("--nemesis=partition", "agents raft-core gossip-core register set append session gossip"),
        ("--nemesis=kill:leader", "agents raft-core gossip-core register set gossip"),
        ("--nemesis=partition --world=docker", "register set append session gossip"),
        ("--nemesis=kill --hosts=hosts", "register set gossip"),
        ("--nemesis=kill --agent=consul", "register set gossip"),
        ("--nemesis=partition --workload=set", ""),
        ("--nemesis=partition --system=etcd", ""),
        ("--nemesis=none", ""),
    ],
)
def test_a_user_who_names_a_workload_or_a_world_gets_only_that(words, tests):
    assert main_job.list_tests(parse_run_options(words.split())) == tests.split()


@pytest.mark.parametrize(("peak", "at_first"), [(50, range(250, 350)), (0.01, range(20, 40))])
def test_a_control_begins_with_the_peak_that_followed_the_heal(peak, at_first):
    options = parse_run_options(["--world=memory", "--system=memory", "--rate=5", f"--peak-rate={peak}"])
    record = resolve.build_test_record(options, "set", "none")
    load = control.build_load(assembly.build_test(control.remove_faults(record, 12)))
    events = simulate(
        gen.clients(gen.time_limit(12, load.script.operations)), lambda op: replace(op, type="ok")
    )
    sent = Counter(op.time // (6 * 10**9) for op in events if op.type == "invoke")
    assert sent[0] in at_first and sent[1] in range(20, 40)


def test_a_script_has_the_peak_rate_throughout(tmp_path):
    record = build_records("--world=netns", "--peak-rate=300")["append"]
    script, _ = extract_script(record, History([]), "lost-write", tmp_path)
    assert script.rate == 300


@pytest.mark.parametrize(
    ("words", "outcome"),
    [(["--setting=fault=lose-writes", "--time-limit=3600"], "invalid"), (["--time-limit=0.5"], "valid")],
    ids=["broken", "correct"],
)
def test_a_certain_violation_is_printed_and_its_run_goes_on_to_the_final_reads(tmp_path, words, outcome):
    options = parse_run_options(["--world=memory", "--system=memory", "--seed=1", "--rate=500", *words])
    record, terminal = resolve.build_test_record(options, "set", "none"), io.StringIO()
    run = Run(record, assembly.build_test(record), registry.create_world("memory"))
    supervisor = execution.supervisors.TerminalSupervisor(terminal, ends_at_failure=True)
    _, results = execution.run_in_store(run, execution.Destination(tmp_path), supervisor)
    assert results.outcome == outcome
    assert [one.code for one in results.problems] == ["ended-early"] * (outcome == "invalid")
    assert terminal.getvalue().count("set-none has failed: Missing") == (outcome == "invalid")
    assert " final " in terminal.getvalue()
    lost = next(one for one in results.verdicts if one.checker == "set-full").details["lost"]
    assert bool(lost) == (outcome == "invalid")
