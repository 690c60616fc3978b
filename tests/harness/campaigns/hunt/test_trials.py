"""What a seed draws, and what it may draw from."""

import shlex
import shutil
import sys
from dataclasses import replace as replace_field
from random import Random
from statistics import median
from types import ModuleType, SimpleNamespace

import pytest
from msgspec.structs import replace

from splitbrain.harness.assembly import build_test
from splitbrain.harness.campaigns.hunt.experience import TrialStatistics
from splitbrain.harness.campaigns.hunt.obstacles import IN_A_ROW_MAX, HuntAborted, StartFailureDetector
from splitbrain.harness.campaigns.hunt.session import create_hunt_record
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.campaigns.night.plan import PlanError, build_entry, parse_entry_options
from splitbrain.harness.options import parse_run_options, resolve, validate
from splitbrain.harness.store.night import RunRecord, read_plan
from splitbrain.harness.store.trial_records import TrialRecord
from splitbrain.harness.systems import Exemption, Promise, System
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.systems.search import SearchSpace, Setting
from splitbrain.nemesis import list_unsurvivable_fault_factories
from splitbrain.nemesis.named_plans import NAMED_PLANS
from splitbrain.nemesis.schedule import FaultTiming, schedule_faults
from splitbrain.workloads.lock import Lock
from tests.support.hunt_trials import draw_trial, draw_trials, generate_trials
from tests.support.privileges import require_fuse, require_syscall_faults

SIMULATED = ["--world=sim"]
OWN = ["--world=memory", "--system=own_store:Store"]


@pytest.fixture
def declare(monkeypatch):
    """Return a function that defines the adapter which `OWN` names."""

    def define(**members):
        module = ModuleType("own_store")
        module.Store = type("Store", (Memory,), {"__module__": "own_store", **members})
        monkeypatch.setitem(sys.modules, "own_store", module)

    return define


@pytest.fixture(scope="module")
def trials():
    """One trial of each named plan that the simulator supports."""
    space = build_trial_space([*SIMULATED, "--workload=set,register,lock"])
    names = [name for name in NAMED_PLANS if name not in ("stall", "held-pause", "held-messages")]
    return [draw_trial(space, seed, plan_name=name) for seed, name in enumerate(names)]


def draw_named(space, name, count, entries=()):
    """Return consecutive trials of one named plan."""
    drawn = []
    for seed in range(count):
        drawn.append(draw_trial(space, seed, experience=TrialStatistics([*entries, *drawn]), plan_name=name))
    return drawn


def test_a_seed_describes_its_trial(declare):
    declare()
    assert draw_trial(build_trial_space(OWN), 7) == draw_trial(build_trial_space(OWN), 7)


def test_the_command_of_a_trial_is_an_ordinary_run(trials, tmp_path):
    for trial in trials:
        typed = parse_run_options(shlex.split(shlex.join(trial.command))[2:])
        validate.validate_options(typed)
        assert validate.explain_ignored_timing_option(typed) is None
        planned = parse_entry_options(trial, tmp_path)
        assert (
            len({repr(resolve.build_spec(one, trial.workload, trial.nemesis)) for one in (typed, planned)})
            == 1
        )


def test_a_resumed_trial_is_the_run_that_was_drawn(tmp_path):
    space = build_trial_space([*SIMULATED, "--workload=set,gossip", "--setting=raft_trailing_logs=7"])
    record = create_hunt_record(space, 60.0, 1, trials_max=12)
    for entry, options in generate_trials(space, record):
        record.entries.append(entry)
        stored = parse_entry_options(entry, tmp_path)
        drawn, resumed = (resolve.build_spec(one, entry.workload, entry.nemesis) for one in (options, stored))
        assert drawn == resumed


def test_seeds_vary_every_feature_and_stay_within_the_promises(trials, tmp_path):
    options = [parse_entry_options(trial, tmp_path) for trial in trials]
    for name in ("workload", "nemesis", "nodes", "concurrency", "rate", "time-limit"):
        assert len({getattr(one, name.replace("-", "_")) for one in options}) > 1, name
    assert len({tuple(one.setting) for one in options}) > len(trials) / 2
    kinds = [{*read_plan(trial).kinds} for trial in trials]
    assert {"kill", "partition", "pause", "membership", "maintenance"} <= set().union(*kinds)
    assert not set().union(*kinds) & list_unsurvivable_fault_factories().keys()
    assert max(map(len, kinds)) <= 5


def test_given_options_are_fixed_even_at_their_usual_defaults(tmp_path):
    fixed = {"workload": "set", "nemesis": "none", "nodes": 5, "concurrency": 10, "time-limit": 3.0}
    words = [f"--{name}={given}" for name, given in fixed.items()]
    space = build_trial_space([*SIMULATED, *words, "--setting=raft_trailing_logs=7"])
    for seed in range(5):
        options = parse_entry_options(draw_trial(space, seed, "all"), tmp_path)
        assert {name: getattr(options, name.replace("-", "_")) for name in fixed} == fixed
        assert [one for one in options.setting if "trailing_logs" in one] == ["raft_trailing_logs=7"]


def test_an_adapter_without_a_search_space_gets_workloads_and_faults(declare):
    declare()
    space = build_trial_space(OWN)
    drawn = [draw_trial(space, seed) for seed in range(10)]
    assert len({trial.workload for trial in drawn}) > 2
    assert len({trial.nemesis for trial in drawn}) > 2
    assert "membership" in space.left_out


def test_consul_does_not_inherit_the_settings_of_proconsul():
    settings = build_trial_space([*SIMULATED, "--system=consul"], is_local=False).settings
    assert "use_streaming_backend" in settings and "raft_append_entries_max" not in settings


def test_faults_aim_at_the_line_that_an_operation_logs(declare):
    space = SearchSpace(moments={"vacuum": "vacuum begins"})
    declare(
        search_space=space, operations=("vacuum", "backup"), perform_maintenance_operation=lambda *_: None
    )
    explored = build_trial_space(OWN)
    drawn = draw_named(explored, "crash-at-action", 8)
    aimed = [trial for trial in drawn if moment_of(trial) == "log:vacuum begins"]
    assert {read_plan(trial).list_words("maintenance") for trial in aimed} == {("vacuum",)}
    assert any("backup" in trial.nemesis and moment_of(trial) == "action" for trial in drawn)
    later = draw_named(explored, "crash-at-action", 8, [judged(aimed[0])])
    assert {*map(moment_of, later)} == {"action"}


def moment_of(trial):
    return next((place.label for place in read_plan(trial).places), "")


def judged(trial, *symptoms, events=()):
    record = TrialRecord(symptoms=[*symptoms], faults={}, aimed=0, events=[*events])
    return replace(trial, runs=[RunRecord(outcome="invalid" if symptoms else "valid", trial=record)])


def draw_hunt(space, seed, count):
    record = create_hunt_record(space, 60.0, seed, trials_max=count)
    for entry in draw_trials(space, record):
        record.entries.append(entry)
    return record.entries


def test_a_trial_without_faults_has_a_high_load(trials):
    [trial] = [trial for trial in trials if trial.plan_names == ["none"]]
    assert parse_run_options(trial.options).concurrency >= 12


def test_both_sides_of_a_cut_get_a_reader_and_a_writer():
    space = build_trial_space([*SIMULATED, "--workload=register", "--nemesis=partition", "--nodes=3"])
    assert min(parse_run_options(trial.options).concurrency for trial in draw_hunt(space, 0, 12)) == 6


def test_a_users_plan_keeps_its_timing_and_gets_enough_time(tmp_path):
    text = "partition:leader[name=cut start=100 duration=10],kill:successor[during=cut]"
    space = build_trial_space([*SIMULATED, "--workload=set,leases", f"--nemesis={text}"])
    for trial in draw_hunt(space, 0, 4):
        spec = resolve.build_spec(parse_entry_options(trial, tmp_path), trial.workload, trial.nemesis)
        assert (spec.nemesis, spec.interval, spec.fault_duration, trial.plan_names) == (text, None, None, [])
        assert spec.time_limit > 110


@pytest.mark.parametrize(
    "word", ["--interval=3", "--fault-duration=2", "--moment=election", "--moment=action"]
)
def test_the_users_timing_applies_to_every_drawn_fault(word):
    space = build_trial_space([*SIMULATED, "--workload=set", word]).copy_without_power_cuts()
    for trial in draw_hunt(space, 0, 8):
        assert read_plan(trial).has_only_options and word in trial.options
        validate.validate_options(parse_run_options(trial.command[2:]))


def test_a_users_workload_declares_what_it_detects(declare):
    declare()
    sys.modules["own_store"].Own = type("Own", (Lock,), {"detects": ["lost write"]})
    words = [*SIMULATED, "--workload=register,own_store:Own"]
    assert {one.workload for one in draw_named(build_trial_space(words), "durability", 4)} == {
        "own_store:Own"
    }


def test_a_simulated_hunt_gives_no_reason_that_concerns_pods():
    assert "terminate" not in build_trial_space([*SIMULATED, "--workload=set"]).left_out


def test_declared_rates_replace_the_usual_ones(declare):
    declare(search_space=SearchSpace(rates=[3, 7]))
    assert {parse_run_options(trial.options).rate for trial in draw_hunt(build_trial_space(OWN), 0, 10)} == {
        3,
        7,
    }


def test_a_straggler_gets_the_largest_cluster_and_a_second_fault(trials):
    drawn = [trial for trial in trials if trial.plan_names == ["straggler"]]
    assert drawn
    for trial in drawn:
        assert parse_run_options(trial.options).nodes == 5
        assert ":leader" in trial.nemesis


def test_constant_skew_joins_other_faults_but_never_waits_for_a_moment(trials):
    skewed = [read_plan(trial) for trial in trials if "clock:constant[]" in trial.nemesis]
    assert 0 < len(skewed) < len(trials) / 2
    assert all(len(plan.faults) > 1 and plan.moment is None for plan in skewed)


def test_leases_get_no_constant_skew_because_it_would_allow_every_expiry():
    space = build_trial_space([*SIMULATED, "--workload=leases"])
    assert not any("clock:constant" in trial.nemesis for trial in draw_named(space, "outage", 12))


def test_an_adapter_can_turn_constant_skew_off(monkeypatch):
    monkeypatch.setattr(Proconsul, "search_space", SearchSpace(constant_skew=False))
    space = build_trial_space([*SIMULATED, "--workload=set"])
    assert not any("clock:constant" in trial.nemesis for trial in draw_named(space, "outage", 12))


def test_long_faults_do_not_multiply_the_operations(declare):
    declare(get_fault_duration_seconds=lambda self, options: 30.0)
    space = build_trial_space([*OWN, "--workload=register", "--nemesis=kill"])
    options = [parse_run_options(draw_trial(space, seed).options) for seed in range(30)]
    long = [one for one in options if one.interval > 10]
    assert long
    assert max(one.rate * one.time_limit for one in long) < 3700


def test_a_setting_gets_a_value_that_has_not_met_the_workload_and_the_fault(trials):
    words = ["--setting=batch=1", "--setting=batch=9"]
    statistics = TrialStatistics([replace(trials[0], workload="set", nemesis="kill", options=words[:1])])

    def draw(workload, nemesis):
        return {statistics.draw_untried_setting(words, workload, nemesis, Random(seed)) for seed in range(20)}

    assert draw("set", "kill,pause") == {words[1]}
    assert draw("set", "pause") == draw("lock", "kill") == set(words)


def test_every_short_hunt_gives_a_plan_its_share():
    """Independent draws would often leave 20 trials with fewer than two faults at an operator's action."""
    space = build_trial_space([*SIMULATED, "--workload=set", "--nodes=3"]).copy_without_power_cuts()
    for seed in range(3):
        assert sum(trial.plan_names[0].endswith("at-action") for trial in draw_hunt(space, seed, 20)) >= 2


def test_trials_that_do_not_start_at_a_drawn_speed_do_not_stop_the_hunt(trials):
    first = replace(trials[0], state="done", outcome="valid")
    dead = replace(first, outcome="setup failed", summary="no leader")
    detector = StartFailureDetector(SimpleNamespace(entries=[first, replace(first)]))
    for _ in range(IN_A_ROW_MAX):
        detector.record_trial_or_abort(replace(dead, options=[*dead.options, "--speed=4"]))
    with pytest.raises(HuntAborted):
        for _ in range(IN_A_ROW_MAX):
            detector.record_trial_or_abort(dead)


def test_power_cuts_on_a_single_node_get_a_workload_that_notices_a_lost_write():
    space = build_trial_space([*SIMULATED, "--workload=set,lock", "--nodes=1"])
    drawn = {(trial.workload, read_plan(trial).kinds) for trial in draw_named(space, "durability", 6)}
    assert drawn == {("set", ("power", "disk"))}


def test_a_single_node_is_not_drawn_for_faults_that_need_links(declare):
    store = type("Store", (Proconsul,), {"search_space": SearchSpace(nodes=(1, 3))})
    declare()
    sys.modules["own_store"].Store = store
    words = [*SIMULATED, "--system=own_store:Store", "--nemesis=partition:leader"]
    assert build_trial_space(words).nodes == [3]
    with pytest.raises(PlanError, match="links need at least 2 nodes"):
        build_trial_space([*words, "--nodes=1"])


def test_a_draw_that_a_single_node_cannot_have_is_drawn_again():
    words = [*SIMULATED, "--nodes=1", "--nemesis=maintenance:reload,membership:replace"]
    assert build_entry(parse_run_options(words), "set", 1).state == "skipped"


def test_a_workload_that_keeps_failing_in_a_known_way_is_drawn_less():
    space = build_trial_space([*SIMULATED, "--workload=set,append", "--nemesis=kill"])
    failing = replace(draw_trial(space, 0), workload="set")
    wasted = TrialStatistics([judged(failing, "Lost")] * 9)
    fruitful = TrialStatistics([judged(failing, "Lost", str(number)) for number in range(9)])
    assert (wasted.compute_novelty_weight("set"), fruitful.compute_novelty_weight("set")) == (0.25, 1.0)
    entries = []
    for seed in range(60):
        trial = draw_trial(space, seed, "some", TrialStatistics(entries))
        entries.append(judged(trial, *["Lost"] * (trial.workload == "set")))
    assert 0 < sum(entry.workload == "set" for entry in entries) < 20


def test_power_cuts_are_drawn_only_with_settings_that_promise_to_survive_them(declare, monkeypatch):
    def promises(self, options):
        unless = () if (options.extra or {}).get("sync") else (Exemption("power cut", recovers=False),)
        return {"register": Promise("Linearizable", unless=unless)}

    space = SearchSpace(settings=[Setting("sync", ["always"])])
    store = type("Store", (Proconsul,), {"promises": promises, "settings": ("sync",), "search_space": space})
    declare()
    monkeypatch.setattr(sys.modules["own_store"], "Store", store)
    space = build_trial_space([*SIMULATED, "--system=own_store:Store"])
    cuts = [trial for trial in draw_named(space, "durability", 10) if "power" in trial.nemesis]
    assert cuts and all("--setting=sync=always" in trial.options for trial in cuts)


def test_kills_replace_the_power_cuts_that_a_system_does_not_promise_to_survive(declare, monkeypatch):
    def promises(self, options):
        return {"register": Promise("Linearizable", unless=(Exemption("power cut", recovers=False),))}

    declare()
    store = type("Store", (Proconsul,), {"promises": promises})
    monkeypatch.setattr(sys.modules["own_store"], "Store", store)
    space = build_trial_space([*SIMULATED, "--system=own_store:Store", "--nodes=3"])
    assert {read_plan(trial).kinds[0] for trial in draw_named(space, "outage", 10)} == {"kill"}
    assert "swarm" not in {trial.nemesis for trial in draw_hunt(space, 0, 4)}


def test_trials_with_many_crashes_prefer_the_crash_values(declare, monkeypatch):
    declare()
    declared = SearchSpace([Setting("batch", ["1", "2", "3", "4"], crash_values=["1"])])
    store = type("Store", (Proconsul,), {"search_space": declared, "settings": ("batch",)})
    monkeypatch.setattr(sys.modules["own_store"], "Store", store)
    fixed = [*SIMULATED, "--system=own_store:Store", "--workload=set"]
    space = build_trial_space(fixed)

    def count(name):
        drawn = (draw_trial(space, seed, plan_name=name) for seed in range(60))
        return sum("--setting=batch=1" in trial.options for trial in drawn)

    assert count("straggler") > 36 and count("long-partitions") < 21
    assert not build_trial_space([*fixed, "--setting=batch=2"]).crash_settings


def test_a_plans_trials_take_its_aims_in_turn():
    require_fuse()
    space = build_trial_space(["--world=netns", "--system=etcd", "--nodes=3"], is_local=False)
    entries = draw_named(space, "stall", 4)
    assert all("stalled" in entry.nemesis for entry in entries)
    assert [entry.workload for entry in entries[:2]] == ["leases", "leases"]
    assert len({entry.workload for entry in entries}) > 2


def test_most_crash_loops_have_many_steady_writers():
    require_syscall_faults()
    space = build_trial_space(["--world=netns", "--system=etcd", "--nodes=3"], is_local=False)
    space = replace_field(space, kinds={None: ["syscall"]})
    drawn = [draw_trial(space, seed, plan_name="crash-loop") for seed in range(15)]
    assert all("kill" in read_plan(trial).list_words("syscall") for trial in drawn)
    heavy = [trial.workload for trial in drawn if "--concurrency=24" in trial.options]
    assert 7 < len(heavy) < 15 and set(heavy) == {"append", "lifecycle", "set"}


def test_settings_with_which_the_system_promises_nothing_are_seldom_drawn(declare):
    def promises(self, options):
        return {"register": Promise("Linearizable", given="sync" in (options.extra or {}))}

    declare(promises=promises, settings=("sync",), search_space=SearchSpace([Setting("sync", ["always"])]))
    space = build_trial_space(OWN)
    assert sum("--setting=sync=always" in draw_trial(space, seed).options for seed in range(60)) > 50
    unpromised = build_trial_space([*OWN, "--workload=register"])
    assert "--setting=sync=always" not in draw_trial(unpromised, 0, "none").options


def test_a_short_hunt_leaves_no_common_fault_out():
    space = build_trial_space([*SIMULATED, "--workload=set"]).copy_without_power_cuts()
    for seed in range(4):
        kinds = {kind for entry in draw_hunt(space, seed, 12) for kind in read_plan(entry).kinds}
        assert {"kill", "partition", "pause"} <= kinds


def test_a_workload_is_preferred_for_a_fault_that_it_has_not_met(trials):
    trial = replace(trials[0], workload="set", nemesis="kill,pause:one")
    weigh = TrialStatistics([trial]).compute_workload_weight
    assert weigh("set", ["kill"]) < weigh("set", ["kill", "clock"]) < weigh("lock", ["kill"])


def test_stalls_holds_and_swarms_are_drawn_only_where_the_world_allows():
    def list_excluded(space):
        return {*space.build_fault_space(3, space.given, TrialStatistics()).excluded}

    space = build_trial_space([*SIMULATED, "--workload=set"])
    assert list_excluded(space) == {"stall", "held-pause", "held-messages"}
    able = replace_field(
        space, capabilities=space.capabilities - {"virtual time"} | {"stalled disk", "message order"}
    )
    assert list_excluded(able) == {"swarm"}


def test_no_fault_aims_at_the_leader_of_a_system_that_names_none(declare):
    declare(fetch_leader_node=System.fetch_leader_node)
    space = build_trial_space([*OWN, "--workload=set"])
    drawn = " ".join(word for seed in range(60) for word in draw_trial(space, seed).command)
    assert "rolling" in drawn
    assert not any(word in drawn for word in (":leader", ":successive", "election"))


def test_a_short_hunt_leaves_no_workload_out():
    names = ["register", "lock", "append", "gossip"]
    space = build_trial_space([*SIMULATED, f"--workload={','.join(names)}"])
    for hunt in range(3):
        entries = []
        for number in range(24):
            entries.append(draw_trial(space, 100 * hunt + number, experience=TrialStatistics(entries)))
        assert min(sum(entry.workload == name for entry in entries) for name in names) >= 2


def test_trials_seek_a_declared_event_with_all_settings_until_it_has_happened(declare):
    declare(settings=None, search_space=SearchSpace([Setting("batch", ["1"])], events={"sync": "synced"}))
    space = build_trial_space([*OWN, "--workload=set"])

    def seek(events):
        basic = replace(draw_trial(space, 0), nemesis="partition,kill,pause")
        statistics = TrialStatistics([judged(basic, events=events)])
        drawn = (draw_trial(space, n, "some", statistics, n / 30) for n in range(30))
        return [trial for trial in drawn if "event" in trial.plan_names]

    assert {"--setting=batch=1" in trial.options for trial in seek([])} == {True}
    assert not seek(["sync"])


@pytest.mark.parametrize("promised", [{}, {"one": True, "n2": False}])
def test_a_kind_without_effect_becomes_optional_and_then_is_not_drawn(declare, promised):
    declare()
    space = build_trial_space([*OWN, "--workload=set"])
    idle = judged(replace(draw_trial(space, 0), nemesis="kill[]"))
    idle.runs[0].outcome, idle.runs[0].trial.promised_entries = "unknown", promised

    def list_kills(entries):
        plans = (read_plan(draw_trial(space, n, "some", TrialStatistics(entries))) for n in range(20))
        return [fault for plan in plans for fault in plan.faults if fault.kind == "kill"]

    assert {fault.is_optional for fault in list_kills([idle])} == {True}
    assert not list_kills([idle] * 3)
    idle.runs[0].trial.problems.append("stopped")
    assert list_kills([idle] * 3)


def test_a_setting_that_only_repeats_a_known_failure_is_drawn_less(declare):
    declare(settings=None, search_space=SearchSpace([Setting("batch", ["1"])]))
    space = build_trial_space([*OWN, "--workload=set"])

    def count(symptoms):
        record = create_hunt_record(space, 60.0, 0, trials_max=60)
        for entry in draw_trials(space, record):
            record.entries.append(judged(entry, *symptoms * ("--setting=batch=1" in entry.options)))
        return sum("--setting=batch=1" in entry.options for entry in record.entries)

    assert 0 < count(["Lost"]) < 0.85 * count([])


def test_an_optional_setting_has_the_name_that_this_version_accepts(declare):
    settings = [Setting("new", ["1"], optional=True, aliases=["old"]), Setting("later", ["1"], optional=True)]
    declare(
        settings=None,
        search_space=SearchSpace(settings),
        find_setup_problem=lambda self, options: "unknown flag" if set(options.extra) - {"old"} else None,
    )
    space = build_trial_space(OWN)
    assert space.settings == {"old": ["1"]}
    assert space.left_out["later"] == "this version does not have it"


@pytest.mark.parametrize(
    ("space", "message"),
    [
        (SearchSpace([Setting("falt", ["crash"])]), "memory has no setting 'falt'; there are fault"),
        (SearchSpace([Setting("fault", "crash")]), "fault needs a list of values"),
        (SearchSpace([Setting("fault", ["crash"], crash_values=["x"])]), "must list some of its values"),
        (SearchSpace({"fault": ["crash"]}), "must be a list of Setting"),
        (SearchSpace(rates=5), "`rates` must list numbers"),
        (SearchSpace(nodes=[0]), "whole numbers of at least 1"),
        (SearchSpace(moments={"vacuum": "x"}), "not among the adapter's `operations`"),
    ],
)
def test_a_mistake_in_a_search_space_is_one_error(declare, space, message):
    declare(search_space=space)
    with pytest.raises(PlanError, match=f"^the search space of memory: .*{message}"):
        build_trial_space(OWN)


def test_a_workload_that_is_not_promised_is_refused():
    with pytest.raises(PlanError, match="makes no promise for kafka"):
        build_trial_space([*SIMULATED, "--workload=set,kafka"])


def list_drawn_speeds(space, experience=None):
    drawn = (draw_trial(space, seed, experience=experience) for seed in range(20))
    return {parse_run_options(trial.options).speed for trial in drawn}


def test_only_a_system_with_long_timeouts_is_sped_up_and_less_if_that_wastes_trials(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.workers.capacity.count_usable_cores", lambda: 4)
    monkeypatch.setattr(
        "splitbrain.harness.campaigns.hunt.speed.explain_unsupported_speedup", lambda world: None
    )
    fixed = ["--world=netns", "--workload=register", "--nemesis=kill", "--rate=10", "--nodes=3"]
    assert build_trial_space(fixed).highest_speed == 1
    monkeypatch.setattr(Proconsul, "get_fault_duration_seconds", lambda self, options: 30.0)
    space = build_trial_space(fixed)
    assert list_drawn_speeds(space) == {1, 8}
    assert list_drawn_speeds(build_trial_space([*fixed, "--speed=1"])) == {1}

    faster = replace(draw_trial(space, 0), options=["--speed=8"], outcome="valid")
    passed = replace(faster, runs=[RunRecord(outcome="valid")])
    repeated = replace(faster, runs=[RunRecord(), RunRecord(outcome="valid")])
    assert list_drawn_speeds(space, TrialStatistics([repeated, passed, passed, passed] * 5)) == {1, 8}
    assert list_drawn_speeds(space, TrialStatistics([repeated] * 2)) == {1, 4}
    running = replace(faster, state="running", outcome=None)
    assert list_drawn_speeds(space, TrialStatistics([running])) == {1}
    assert TrialStatistics([passed, running]).may_speed_up
    with monkeypatch.context() as patch:
        patch.setattr(Proconsul, "search_space", SearchSpace(faster_time=False))
        assert build_trial_space(fixed).highest_speed == 1

    monkeypatch.setattr(
        "splitbrain.harness.campaigns.hunt.speed.explain_unsupported_speedup", lambda world: "no ptrace"
    )
    space = build_trial_space(fixed)
    assert (space.highest_speed, space.left_out["speed"]) == (1, "no ptrace")


def test_most_crashes_during_maintenance_get_a_workload_that_notices_a_lost_write():
    space = build_trial_space([*SIMULATED, "--workload=set,register"])
    aimed = [trial.workload for trial in draw_named(space, "crash-at-action", 11)]
    assert 0 < aimed.count("register") < len(aimed) / 4


def test_trials_with_a_moment_do_not_use_up_a_workloads_share_of_the_others():
    trial = draw_trial(build_trial_space([*SIMULATED, "--workload=set", "--nemesis=kill"]), 0)
    aimed = replace(trial, options=[*trial.options, "--moment=action"])
    statistics, weights = TrialStatistics([aimed] * 30), {"set": 1.0, "register": 1.0}
    for has_moment, expected in ((True, {"register"}), (False, {"set", "register"})):
        drawn = {
            statistics.draw_underused_choice(weights, Random(seed), has_moment=has_moment)
            for seed in range(20)
        }
        assert drawn == expected


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
def test_a_trial_with_held_pauses_has_time_for_many_of_them():
    space = build_trial_space(["--system=etcd", "--world=netns", "--workload=register"])
    drawn = draw_named(space, "held-pause", 3)
    held = [parse_run_options(trial.options) for trial in drawn]
    turns = [parse_run_options(one.options).time_limit / read_plan(one).faults[0].every for one in drawn]
    assert median(turns) > 9
    has_readers_everywhere = [one.concurrency >= 2 * one.nodes and one.rate >= 100 for one in held]
    assert all(has_readers_everywhere)


@pytest.mark.parametrize(
    ("words", "modes"),
    [
        (["--workload=watch"], {"consistent", "default", "stale"}),
        (["--workload=watch", "--reads=consistent"], {"consistent"}),
        (["--workload=leases,gossip"], {"consistent"}),
    ],
)
def test_read_modes_are_drawn_where_they_change_the_promise(words, modes):
    space = build_trial_space([*SIMULATED, *words])
    drawn = (parse_run_options(draw_trial(space, seed).options) for seed in range(30))
    assert {options.reads for options in drawn} == modes


def test_an_unknown_read_mode_in_a_search_space_is_refused(declare):
    declare(search_space=SearchSpace(reads="stale"))
    with pytest.raises(PlanError, match="`reads` must list some of default, stale, not 'stale'"):
        build_trial_space(OWN)


def test_faults_that_hunts_do_not_draw_are_reported():
    assert "syscall-error" in build_trial_space(SIMULATED).left_out


@pytest.mark.parametrize("nodes", [3, 7])
def test_gossip_gets_a_fault_that_outlasts_its_bound(nodes, tmp_path):
    space = build_trial_space([*SIMULATED, "--workload=gossip", "--nemesis=kill", f"--nodes={nodes}"])
    for seed in range(4):
        options = parse_entry_options(draw_trial(space, seed), tmp_path)
        record = resolve.build_test_record(options, "gossip", "kill")
        test = build_test(record)
        bound = test.workload.long_fault_seconds(test.system, test.options)
        assert (record.interval, record.fault_duration) == (None, None)
        timing = FaultTiming(record.time_limit, long_fault_seconds=bound)
        *_, start, stop, _, _ = schedule_faults("kill", ["one"], timing, Random(seed))
        assert (stop.time - start.time) / 1e9 > test.system.membership_bounds(test.options).detect
