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
from splitbrain.harness.hunt.experience import TrialStatistics
from splitbrain.harness.hunt.faults import draw_faults
from splitbrain.harness.hunt.obstacles import IN_A_ROW_MAX, HuntAborted, StartFailureDetector
from splitbrain.harness.hunt.session import create_hunt_record
from splitbrain.harness.hunt.space import build_trial_space
from splitbrain.harness.hunt.trials import draw_trial, draw_trials
from splitbrain.harness.night.plan import PlanError, build_entry, parse_entry_options
from splitbrain.harness.options import get_option_value, parse_options, resolve, validate
from splitbrain.harness.store.night import RunRecord, TrialRecord
from splitbrain.harness.systems import Exemption, Promise, System
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.systems.search import SearchSpace, Setting
from splitbrain.nemesis import list_unsurvivable_fault_factories
from splitbrain.nemesis.schedule import FaultTiming, schedule_faults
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
    space = build_trial_space(SIMULATED)
    return [draw_trial(space, seed) for seed in range(60)]


def test_a_seed_describes_its_trial(trials):
    assert draw_trial(build_trial_space(SIMULATED), 7) == trials[7]


def test_the_command_of_a_trial_is_an_ordinary_run(trials, tmp_path):
    for trial in trials:
        typed = parse_options(shlex.split(shlex.join(trial.command))[2:])
        validate.validate_options(typed)
        assert validate.explain_ignored_timing_option(typed) is None
        planned = parse_entry_options(trial, tmp_path)
        assert (
            len({repr(resolve.build_spec(one, trial.workload, trial.nemesis)) for one in (typed, planned)})
            == 1
        )


def test_seeds_vary_every_feature_and_stay_within_the_promises(trials, tmp_path):
    options = [parse_entry_options(trial, tmp_path) for trial in trials]
    for name in (
        "workload",
        "nemesis",
        "nodes",
        "concurrency",
        "rate",
        "interval",
        "fault-duration",
        "moment",
    ):
        assert len({get_option_value(one, name) for one in options}) > 1, name
    assert len({tuple(get_option_value(one, "setting")) for one in options}) > 20
    kinds = [{name.partition(":")[0] for name in trial.nemesis.split(",")} for trial in trials]
    assert {"kill", "partition", "pause", "membership", "maintenance"} <= set().union(*kinds)
    assert not set().union(*kinds) & list_unsurvivable_fault_factories().keys()
    assert max(map(len, kinds)) <= 5


def test_given_options_are_fixed_even_at_their_usual_defaults(tmp_path):
    fixed = {"workload": "set", "nemesis": "none", "nodes": 5, "concurrency": 10, "time-limit": 3.0}
    words = [f"--{name}={given}" for name, given in fixed.items()]
    space = build_trial_space([*SIMULATED, *words, "--setting=raft_trailing_logs=7"])
    for seed in range(5):
        options = parse_entry_options(draw_trial(space, seed, "all"), tmp_path)
        assert {name: get_option_value(options, name) for name in fixed} == fixed
        assert [one for one in get_option_value(options, "setting") if "trailing" in one] == [
            "raft_trailing_logs=7"
        ]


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
    declare(search_space=space, operations=("vacuum", "backup"), operate=lambda *_: None)
    explored = build_trial_space(OWN)
    drawn = [draw_trial(explored, seed) for seed in range(100)]
    aimed = [trial.nemesis.split(",") for trial in drawn if moment_of(trial).endswith(":vacuum begins")]
    assert aimed
    assert all(len(names) == 2 and "maintenance:vacuum" in names for names in aimed)
    assert any("backup" in trial.nemesis and moment_of(trial).startswith("action") for trial in drawn)
    in_vain = TrialStatistics([judged(next(one for one in drawn if "vacuum begins" in moment_of(one)))])
    later = [draw_trial(explored, seed, experience=in_vain) for seed in range(100)]
    assert not any("vacuum begins" in moment_of(trial) for trial in later)


def moment_of(trial):
    return get_option_value(parse_options(trial.options), "moment")


def judged(trial, *symptoms, events=()):
    record = TrialRecord(symptoms=[*symptoms], faults={}, aimed=0, events=[*events])
    return replace(trial, runs=[RunRecord(outcome="invalid" if symptoms else "valid", trial=record)])


def draw_hunt(space, seed, count):
    record = create_hunt_record(space, 60.0, seed, trials_max=count)
    for entry in draw_trials(space, record):
        record.entries.append(entry)
    return record.entries


def test_a_hundred_trials_have_every_shape_of_fault():
    space = build_trial_space([*SIMULATED, "--workload=set"])
    drawn = draw_hunt(space, 0, 100)
    targets = {name.partition(":")[2] for trial in drawn for name in trial.nemesis.split(",")}
    assert {"rolling", "relapse", "successive", "leader", "all", "replace", "hand-over"} <= targets
    options = [parse_options(trial.options) for trial in drawn if trial.nemesis != "none"]
    durations = [get_option_value(one, "fault-duration") / space.fault_seconds for one in options]
    assert min(durations) < 0.05 and max(durations) > 1
    assert max(get_option_value(one, "rate") for one in options) >= 400


def test_a_straggler_gets_the_largest_cluster_and_a_second_fault(trials):
    drawn = [trial for trial in trials if "partition:straggler" in trial.nemesis]
    assert drawn
    for trial in drawn:
        assert get_option_value(parse_options(trial.options), "nodes") == 5
        assert ":leader" in trial.nemesis


def test_constant_skew_joins_other_faults_but_never_waits_for_a_moment(trials):
    skewed = [trial for trial in trials if "clock:constant" in trial.nemesis]
    assert 5 < len(skewed) < len(trials) / 2
    assert all("," in trial.nemesis and not moment_of(trial) for trial in skewed)


def test_leases_get_no_constant_skew_because_it_would_allow_every_expiry():
    space = build_trial_space([*SIMULATED, "--workload=leases"])
    assert not any("clock:constant" in draw_trial(space, seed).nemesis for seed in range(20))


def test_an_adapter_can_turn_constant_skew_off(monkeypatch):
    monkeypatch.setattr(Proconsul, "search_space", SearchSpace(constant_skew=False))
    space = build_trial_space([*SIMULATED, "--workload=set"])
    assert not any("clock:constant" in draw_trial(space, seed).nemesis for seed in range(20))


def test_a_hunt_with_slow_failovers_begins_with_partitions():
    space = replace_field(build_trial_space([*SIMULATED, "--workload=leases"]), fault_seconds=15.0)
    drawn = [trial.nemesis in ("partition", "partition:one") for trial in draw_hunt(space, 0, 8)]
    assert all(drawn[:4]) and not all(drawn[4:])


def test_long_faults_do_not_multiply_the_operations(declare):
    declare(get_fault_duration_seconds=lambda self, options: 30.0)
    space = build_trial_space([*OWN, "--workload=register", "--nemesis=kill"])
    options = [parse_options(draw_trial(space, seed).options) for seed in range(30)]
    long = [one for one in options if get_option_value(one, "interval") > 10]
    assert long
    assert max(get_option_value(one, "rate") * get_option_value(one, "time-limit") for one in long) < 3700


def test_a_setting_gets_a_value_that_has_not_met_the_workload_and_the_fault(trials):
    words = ["--setting=batch=1", "--setting=batch=9"]
    statistics = TrialStatistics([replace(trials[0], workload="set", nemesis="kill", options=words[:1])])

    def draw(workload, nemesis):
        return {statistics.draw_untried_setting(words, workload, nemesis, Random(seed)) for seed in range(20)}

    assert draw("set", "kill,pause") == {words[1]}
    assert draw("set", "pause") == draw("lock", "kill") == set(words)


def test_only_faults_that_need_no_recovery_follow_each_other_at_once():
    space = build_trial_space([*SIMULATED, "--workload=set"])
    options = parse_options([], "hunt")
    drawn = [draw_faults(space, options, 3, TrialStatistics(), Random(seed)) for seed in range(300)]
    dense = [faults for faults in drawn if faults.duration + faults.quiet < 0.11]
    kinds = {name.partition(":")[0] for faults in dense for name in faults.names}
    assert {"partition", "pause", "network"} <= kinds
    assert not kinds & {"kill", "power", "membership", "crash-point"}


def test_every_short_hunt_gives_a_style_its_share():
    """Independent draws would often leave 20 trials with fewer than two faults at an operator's action."""
    space = build_trial_space([*SIMULATED, "--workload=set", "--nodes=3"])
    for seed in range(8):
        moments = [moment_of(trial) for trial in draw_hunt(space, seed, 20)]
        assert sum(moment.startswith(("action", "log")) for moment in moments) >= 2


def test_trials_that_do_not_start_at_a_drawn_speed_do_not_stop_the_hunt():
    first = replace(draw_trial(build_trial_space(SIMULATED), 0), state="done", outcome="valid")
    dead = replace(first, outcome="setup failed", summary="no leader")
    detector = StartFailureDetector(SimpleNamespace(entries=[first, replace(first)]))
    for _ in range(IN_A_ROW_MAX):
        detector.record_trial_or_abort(replace(dead, options=[*dead.options, "--speed=4"]))
    with pytest.raises(HuntAborted):
        for _ in range(IN_A_ROW_MAX):
            detector.record_trial_or_abort(dead)


def test_a_single_node_often_loses_power_while_its_disk_is_slow():
    space = build_trial_space([*SIMULATED, "--workload=set,lock", "--nodes=1"])
    drawn = [draw_trial(space, seed) for seed in range(40)]
    workloads = [trial.workload for trial in drawn if trial.nemesis == "disk:constant,power"]
    assert len(workloads) >= 8 and set(workloads) == {"set"}
    assert "lock" in {trial.workload for trial in drawn}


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
    assert build_entry(parse_options(words), "set", 1).state == "skipped"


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
    cuts = [trial for seed in range(60) if "power" in (trial := draw_trial(space, seed)).nemesis]
    assert cuts and all("--setting=sync=always" in trial.options for trial in cuts)


def test_kills_replace_the_power_cuts_that_a_system_does_not_promise_to_survive(declare, monkeypatch):
    def promises(self, options):
        return {"register": Promise("Linearizable", unless=(Exemption("power cut", recovers=False),))}

    declare()
    store = type("Store", (Proconsul,), {"promises": promises})
    monkeypatch.setattr(sys.modules["own_store"], "Store", store)
    space = build_trial_space([*SIMULATED, "--system=own_store:Store", "--nodes=3"])
    outage = 0.545  # the position of the style that stops all nodes at once
    drawn = {draw_trial(space, seed, style_quantile=outage).nemesis for seed in range(20)}
    assert drawn == {"kill:all", "clock:constant,kill:all"}


def test_trials_with_many_crashes_prefer_the_crash_values(declare, monkeypatch):
    declare()
    declared = SearchSpace([Setting("batch", ["1", "2", "3", "4"], crash_values=["1"])])
    store = type("Store", (Proconsul,), {"search_space": declared, "settings": ("batch",)})
    monkeypatch.setattr(sys.modules["own_store"], "Store", store)
    fixed = [*SIMULATED, "--system=own_store:Store", "--workload=set"]
    space = build_trial_space(fixed)

    def count(style):
        drawn = (draw_trial(space, seed, style_quantile=style) for seed in range(20))
        return sum("--setting=batch=1" in trial.options for trial in drawn)

    straggler, long_partitions = 0.3, 0.22
    assert count(straggler) > 12 and count(long_partitions) < 7
    assert not build_trial_space([*fixed, "--setting=batch=2"]).crash_settings


def test_the_first_stalls_aim_at_leases_and_later_ones_do_not():
    require_fuse()
    space = build_trial_space(["--world=netns", "--system=etcd", "--nodes=3"], is_local=False)
    stall, entries = 0.6, []
    for seed in range(6):
        entries.append(draw_trial(space, seed, "some", TrialStatistics(entries), stall))
    assert all("disk:stalled" in entry.nemesis for entry in entries)
    assert [entry.workload for entry in entries[:2]] == ["leases", "leases"]
    assert len({entry.workload for entry in entries}) > 2


def test_most_crash_loops_have_many_steady_writers():
    require_syscall_faults()
    space, loop = build_trial_space(["--world=netns", "--system=etcd", "--nodes=3"], is_local=False), 0.88
    space = replace_field(space, kinds={None: ["syscall"]})
    drawn = [draw_trial(space, seed, style_quantile=loop) for seed in range(15)]
    assert all("syscall:kill" in trial.nemesis for trial in drawn)
    heavy = [trial.workload for trial in drawn if "--concurrency=24" in trial.options]
    assert 7 < len(heavy) < 15 and set(heavy) == {"append", "set"}


def test_fast_systems_get_crash_loops_and_slow_ones_overlapping_pauses():
    space = build_trial_space([*SIMULATED, "--workload=set"])
    space = replace_field(space, kinds={3: ["pause", "syscall"]}, allows_constant_skew=False)

    def count(fault_seconds):
        timed, given = replace_field(space, fault_seconds=fault_seconds), parse_options([], "hunt")
        drawn = [draw_faults(timed, given, 3, TrialStatistics(), Random(seed)) for seed in range(300)]
        loops = sum("syscall:kill" in one.names and one.needs_load and one.turns >= 20 for one in drawn)
        return loops, sum(one.nemesis == "pause:successive" and one.duration >= 1 for one in drawn)

    (fast_loops, fast_pauses), (slow_loops, slow_pauses) = count(5.0), count(30.0)
    assert fast_loops > 15 and slow_loops == 0
    assert slow_pauses > 2 * fast_pauses > 0


def test_settings_with_which_the_system_promises_nothing_are_seldom_drawn(declare):
    def promises(self, options):
        return {"register": Promise("Linearizable", given="sync" in (options.extra or {}))}

    declare(promises=promises, settings=("sync",), search_space=SearchSpace([Setting("sync", ["always"])]))
    space = build_trial_space(OWN)
    assert sum("--setting=sync=always" in draw_trial(space, seed).options for seed in range(60)) > 50
    unpromised = build_trial_space([*OWN, "--workload=register"])
    assert "--setting=sync=always" not in draw_trial(unpromised, 0, "none").options


def test_a_short_hunt_leaves_no_common_fault_out():
    space = build_trial_space([*SIMULATED, "--workload=set"])
    for hunt in range(10):
        entries = []
        for number in range(12):
            entries.append(draw_trial(space, 100 * hunt + number, experience=TrialStatistics(entries)))
        kinds = {name.partition(":")[0] for entry in entries for name in entry.nemesis.split(",")}
        assert {"kill", "partition", "pause"} <= kinds


def test_a_workload_is_preferred_for_a_fault_that_it_has_not_met():
    trial = replace(draw_trial(build_trial_space(SIMULATED), 0), workload="set", nemesis="kill,pause:one")
    weigh = TrialStatistics([trial]).compute_workload_weight
    assert weigh("set", ["kill"]) < weigh("set", ["kill", "clock"]) < weigh("lock", ["kill"])


def test_disks_stall_only_where_the_world_can_stall_them():
    space = build_trial_space([*SIMULATED, "--workload=set"])
    assert not space.can_stall_disks
    able = replace_field(space, can_stall_disks=True)
    draws = [
        draw_faults(able, parse_options([], "hunt"), 3, TrialStatistics(), Random(seed))
        for seed in range(100)
    ]
    stalls = [one for one in draws if "disk:stalled" in one.names]
    assert stalls and all(one.duration >= 0.7 for one in stalls)


def test_messages_are_held_only_where_the_world_can_hold_them():
    def draw_holds(space):
        options = parse_options([], "hunt")
        draws = [draw_faults(space, options, 3, TrialStatistics(), Random(seed)) for seed in range(100)]
        return {name.partition("+")[0] for one in draws for name in one.names if "held" in name}

    space = build_trial_space([*SIMULATED, "--workload=set"])
    assert draw_holds(space) == set()
    assert draw_holds(replace_field(space, can_hold_messages=True)) == {
        "pause:held-leader",
        "network:held=true",
    }


def test_faults_at_system_calls_aim_at_every_phase_and_at_maintenance():
    def draw_syscall_faults(space):
        options = parse_options([], "hunt")
        draws = [draw_faults(space, options, 3, TrialStatistics(), Random(seed)) for seed in range(200)]
        return [one for one in draws if "syscall" in one.nemesis]

    space = build_trial_space([*SIMULATED, "--workload=set"])
    assert not draw_syscall_faults(space)
    drawn = draw_syscall_faults(replace_field(space, kinds={3: [*space.kinds[3], "syscall"]}))
    names = {name for one in drawn for name in one.names}
    assert names >= {"syscall:running", "syscall:recovery", "syscall:catch-up", "syscall:write"}
    assert any(one.moment and "maintenance" in one.nemesis for one in drawn)


def test_no_fault_aims_at_the_leader_of_a_system_that_names_none(declare):
    declare(leader=System.fetch_leader_node)
    space = build_trial_space([*OWN, "--workload=set"])
    drawn = " ".join(word for seed in range(60) for word in draw_trial(space, seed).command)
    assert "rolling" in drawn
    assert not any(word in drawn for word in (":leader", ":successive", "election"))


def test_an_event_is_provoked_by_the_faults_that_preceded_it(declare):
    declare(search_space=SearchSpace(events={"replay": "replayed"}))
    space = build_trial_space([*OWN, "--workload=set"])
    model = judged(replace(draw_trial(space, 0), nemesis="kill:one"), events=["replay"])
    drawn = [draw_trial(space, seed, "some", TrialStatistics([model])) for seed in range(100)]
    aimed = [trial for trial in drawn if moment_of(trial).endswith(":replayed")]
    assert {trial.nemesis for trial in aimed} == {"kill:rolling"}
    in_vain = TrialStatistics([model, judged(aimed[0])])
    assert not any("replayed" in moment_of(draw_trial(space, seed, "some", in_vain)) for seed in range(100))


def test_a_short_hunt_leaves_no_workload_out():
    names = ["register", "lock", "append", "gossip"]
    space = build_trial_space([*SIMULATED, f"--workload={','.join(names)}"])
    for hunt in range(3):
        entries = []
        for number in range(24):
            entries.append(draw_trial(space, 100 * hunt + number, experience=TrialStatistics(entries)))
        assert min(sum(entry.workload == name for entry in entries) for name in names) >= 2


def test_faults_aim_at_an_event_with_the_settings_that_made_it_happen(declare):
    declare(settings=None, search_space=SearchSpace([Setting("batch", ["1"])], events={"sync": "synced"}))
    space = build_trial_space([*OWN, "--workload=set"])
    experience = TrialStatistics([judged(draw_trial(space, 0, "all"), events=["sync"])])
    drawn = [draw_trial(space, seed, "some", experience) for seed in range(150)]
    aimed = [trial for trial in drawn if moment_of(trial).endswith(":synced")]
    assert aimed
    assert all("--setting=batch=1" in trial.options for trial in aimed)


def test_an_optional_setting_has_the_name_that_this_version_accepts(declare):
    settings = [Setting("new", ["1"], optional=True, aliases=["old"]), Setting("later", ["1"], optional=True)]
    declare(
        settings=None,
        search_space=SearchSpace(settings),
        missing=lambda self, options: "unknown flag" if set(options.extra) - {"old"} else None,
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
        (SearchSpace(nodes=[0]), "whole numbers of at least 1"),
        (SearchSpace(moments={"vacuum": "x"}), "not among the adapter's `operations`"),
        ({"fault": ["crash"]}, "must be a SearchSpace"),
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
    return {get_option_value(parse_options(trial.options), "speed") for trial in drawn}


def test_only_a_system_with_long_timeouts_is_sped_up_and_less_if_that_wastes_trials(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.workers.capacity.count_usable_cores", lambda: 4)
    monkeypatch.setattr("splitbrain.harness.hunt.speed.explain_unsupported_speedup", lambda world: None)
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
        "splitbrain.harness.hunt.speed.explain_unsupported_speedup", lambda world: "no ptrace"
    )
    space = build_trial_space(fixed)
    assert (space.highest_speed, space.left_out["speed"]) == (1, "no ptrace")


@pytest.mark.nightly
def test_most_crashes_during_maintenance_get_a_workload_that_notices_a_lost_write():
    space = build_trial_space([*SIMULATED, "--workload=set,register"])
    drawn = [draw_trial(space, seed) for seed in range(400)]
    aimed = [
        trial.workload
        for trial in drawn
        if any(word.startswith("--moment=action") for word in trial.options) and "kill:" in trial.nemesis
    ]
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
    drawn = (draw_trial(space, seed) for seed in range(100))
    held = [parse_options(trial.options) for trial in drawn if trial.nemesis == "pause:held-leader"]
    turns = [get_option_value(one, "time-limit") / get_option_value(one, "interval") for one in held]
    assert median(turns) > 9
    has_readers_everywhere = [
        get_option_value(one, "concurrency") >= 2 * get_option_value(one, "nodes")
        and get_option_value(one, "rate") >= 100
        for one in held
    ]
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
    drawn = (parse_options(draw_trial(space, seed).options) for seed in range(30))
    assert {get_option_value(options, "reads") for options in drawn} == modes


def test_an_unknown_read_mode_in_a_search_space_is_refused(declare):
    declare(search_space=SearchSpace(reads="stale"))
    with pytest.raises(PlanError, match="`reads` must list some of default, stale, not 'stale'"):
        build_trial_space(OWN)


def test_faults_that_hunts_do_not_draw_are_reported():
    assert "syscall-error" in build_trial_space(SIMULATED).left_out


def test_the_removal_of_a_failed_server_is_never_the_only_maintenance():
    space, given = build_trial_space(SIMULATED), parse_options(SIMULATED, "hunt")
    removals = {"maintenance:remove-peer", "maintenance:force-leave"}
    drawn = (draw_faults(space, given, 3, TrialStatistics(), Random(seed)).names for seed in range(300))
    others = [set(names) - removals for names in drawn if removals & set(names)]
    assert others and all(any(name.startswith("maintenance:") for name in names) for names in others)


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
