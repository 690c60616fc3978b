"""`membership:add` and `membership:remove`, on simulated proconsul."""

import asyncio
import json
from functools import partial

import pytest

import splitbrain
from splitbrain import Refused
from splitbrain.harness import assembly
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.faults.kinds.narration import Narration
from splitbrain.harness.faults.kinds.operators import MembershipRecord
from splitbrain.harness.faults.members import list_member_changes
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.history import COMPARE
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.scenarios import files
from splitbrain.harness.scenarios.scenario import simulate, simulate_seed
from splitbrain.harness.simulation.seeds import SweepPlan
from splitbrain.harness.systems.proconsul.adapter import Proconsul
from splitbrain.harness.worlds import InjectionError
from tests.support.commands import ROOT
from tests.support.hunt_trials import draw_trial

pytestmark = pytest.mark.filterwarnings("ignore:splitbrain")

BOTH = "membership:add,membership:remove"
REMOVE_N3 = "membership:remove:n3[start=1 duration=3]"


class _AnswersAfterRemoval:
    def __init__(self, client, is_removed):
        self._client, self._is_removed = client, is_removed

    async def read(self, key):
        return None if self._is_removed() else await self._client.read(key)

    def __getattr__(self, name):
        return getattr(self._client, name)


class AnswersAfterRemoval(Proconsul):
    """A system whose removed nodes answer reads from an empty store."""

    removed = None

    async def remove_node(self, cluster, options, node):
        await super().remove_node(cluster, options, node)
        self.removed = node

    async def open_key_value_client(self, cluster, options, node):
        client = await super().open_key_value_client(cluster, options, node)
        return _AnswersAfterRemoval(client, lambda: self.removed == node)


class NeverAdmits(Proconsul):
    async def admit_node(self, cluster, options, node):
        raise Refused("not yet")


class AdmitsSlowly(Proconsul):
    """A system that promotes a new member only after it has been stable for 15 seconds."""

    due = None

    async def admit_node(self, cluster, options, node):
        now = asyncio.get_running_loop().time()
        self.due = self.due or now + 15
        if now < self.due:
            raise Refused("not yet")
        await super().admit_node(cluster, options, node)


def build_spec(nemesis, *words, workload="register"):
    usual = ["--world=sim", "--nodes=3", "--seed=1", "--rate=20", "--concurrency=6", "--time-limit=6"]
    return resolve.build_spec(parse_run_options([*usual, *words]), workload, nemesis)


def play(nemesis, *words, workload="register"):
    return simulate_seed(assembly.new_test_record(build_spec(nemesis, *words, workload=workload)))


@pytest.fixture
def start(tmp_path):
    options = {"world": "sim", "nodes": 3, "seed": 1, "store": tmp_path, "faults": ["membership:add"]}
    return partial(splitbrain.start_cluster, **options)


def test_a_cluster_goes_from_three_nodes_to_five_and_back_and_its_scenario_repeats_that():
    played = play(BOTH, "--time-limit=16", "--interval=7")
    assert played.results.outcome == "valid"
    assert [len(one.members) for one in list_member_changes(played.history)] == [5, 3]
    assert simulate(played.scenario).trace == played.trace


def test_a_change_that_the_schedule_has_missed_is_made_at_the_end(monkeypatch):
    added, removed_in_schedule, removed_at_end = 2, 0, 1
    counts = iter([added, removed_in_schedule, removed_at_end])
    monkeypatch.setattr("splitbrain.nemesis.resizing.Resizer._draw_count", lambda *_: next(counts))
    played = play(BOTH, "--time-limit=16", "--interval=7", "--rate=5")
    assert played.results.outcome == "valid"
    assert [len(one.members) for one in list_member_changes(played.history)] == [5, 4]


def test_a_run_in_which_only_one_of_both_changes_took_effect_is_no_pass(monkeypatch):
    monkeypatch.setattr(
        "splitbrain.nemesis.resizing.Resizer._draw_count", lambda self, change, _: change == "add"
    )
    played = play(BOTH, "--time-limit=16", "--interval=7", "--rate=5")
    assert played.results.outcome == "unknown"
    assert "missing-change" in [problem.code for problem in played.results.problems]


def test_the_final_reads_and_the_replicas_are_those_of_the_members():
    plan = "membership:add:n4[start=1 duration=2],membership:remove:n1[start=4 duration=2]"
    played = play(plan, "--time-limit=8", workload="set")
    assert played.results.outcome == "valid"
    operations = played.history.ops
    last_stop = max(op.index for op in operations if op.f == "stop-membership")
    assert {op.node for op in operations[last_stop:] if op.type == "invoke"} == {"n2", "n3", "n4"}
    assert [op.value["nodes"] for op in operations if op.f == COMPARE and op.value] == [["n2", "n3", "n4"]]


def test_a_removed_node_may_exit_and_refuse():
    played = play(REMOVE_N3)
    [change] = list_member_changes(played.history)
    later = {op.type for op in played.history.ops if op.node == "n3" and op.time > change.begin_ns}
    assert later == {"invoke", "fail"}
    assert played.results.outcome == "valid"


def test_a_wrong_answer_of_a_removed_node_is_a_failure():
    played = play(REMOVE_N3, f"--system={__name__}:AnswersAfterRemoval")
    assert played.results.outcome == "invalid"


def test_a_change_that_is_never_confirmed_is_no_pass():
    played = play("membership:add:n4[start=1 duration=1]", f"--system={__name__}:NeverAdmits", "--rate=5")
    assert played.results.outcome == "unknown"
    [problem] = [one for one in played.results.problems if one.code == "undecided-member"]
    assert "n4 may or may not have been added: not yet" in problem.message


def test_a_scripted_test_waits_for_a_slow_addition_while_a_minority_is_down(start):
    with start(system=f"{__name__}:AdmitsSlowly") as cluster:
        cluster.client("n1").write("x", 1)
        with cluster.kill("n3"), cluster.fault("membership:add:n4"):
            assert "n4" in cluster.nodes


def test_a_scripted_test_does_not_go_on_after_an_unconfirmed_change(start, tmp_path):
    with (
        pytest.raises(InjectionError, match="n4 may or may not have been added: not yet"),
        start(system=f"{__name__}:NeverAdmits") as cluster,
    ):
        cluster.fault("membership:add:n4")
    assert json.loads((tmp_path / "latest/verdicts.json").read_text())["outcome"] == "unknown"


@pytest.mark.parametrize("target", ["n2", "leader"])
def test_no_spare_node_is_added_in_place_of_a_named_member(start, target):
    with (
        pytest.raises(InjectionError, match=r"n\d is not a spare node \(spare: n4, n5\)"),
        start() as cluster,
    ):
        cluster.leader()
        cluster.fault(f"membership:add:{target}")
    assert cluster.nodes == ("n1", "n2", "n3")


def test_an_unknown_node_is_refused_with_the_spare_nodes():
    with pytest.raises(NemesisError, match=r"no target 'n6'; .*spare nodes n1, n2, n3, n4, n5"):
        play("membership:add:n6")


def test_the_report_of_a_removal_does_not_await_the_removed_node(tmp_path):
    options = {"world": "sim", "nodes": 3, "seed": 1, "store": tmp_path, "workload": "register"}
    with (
        splitbrain.start_cluster(**options, faults=["membership:add"]) as cluster,
        cluster.fault("membership:remove:n3"),
    ):
        cluster.sleep(3)
    page = (tmp_path / "latest/report.html").read_text()
    assert "n3 removed" in page
    assert "not seen to serve again" not in page


def test_a_change_of_two_nodes_names_the_one_that_is_unconfirmed():
    record = MembershipRecord(change="add", nodes=("n4", "n5"), undecided=("n5",))
    assert record.narrate(Narration()) == "n4 was added to the cluster, and the addition of n5 began"


def test_a_change_without_a_quorum_is_finished_after_the_heal(start):
    with start() as cluster:
        cluster.client("n1").write("x", 1)
        with cluster.fault("membership:remove:n3"):
            pass
        with cluster.kill("n2"), cluster.fault("membership:add:n4[optional=true]"):
            assert cluster.nodes == ("n1", "n2")
        with cluster.fault("membership:add:n5"):
            assert cluster.nodes == ("n1", "n2", "n4", "n5")
        assert cluster.client("n4").read("x") == 1


def test_a_scripted_test_removes_the_leader_and_the_report_lists_the_members(start, tmp_path):
    with start() as cluster:
        cluster.client("n1").write("x", 1)
        assert not cluster.is_running("n4")
        with cluster.fault("membership:add:n4"):
            cluster.wait_for_recovery()
        with cluster.fault("membership:remove:leader") as fault:
            cluster.wait_for_recovery()
        [old] = fault.nodes
        assert cluster.nodes == tuple(node for node in ("n1", "n2", "n3", "n4") if node != old)
        with cluster.fault("kill:all") as fault:
            assert fault.nodes == cluster.nodes
        cluster.wait_for_recovery()
        assert not cluster.is_running(old)
        assert cluster.client("n4").read("x") == 1
    assert json.loads((tmp_path / "latest/test.json").read_text())["nodes"] == ["n1", "n2", "n3"]
    page = (tmp_path / "latest/report.html").read_text()
    assert 'n1 n2 n3 n4</td><td class="words">n4 added' in page
    assert f"{old} removed" in page


def test_a_scripted_test_without_spare_nodes_is_told_how_to_get_them(start):
    with start(faults=[]) as cluster, pytest.raises(ValueError, match=r"add faults=\['membership:add'\]"):
        cluster.fault("membership:add")


@pytest.mark.parametrize(
    ("words", "workload", "why"),
    [
        (["--world=docker"], "register", "the world docker has no spare nodes"),
        (["--system=redis"], "register", "splitbrain.Resizable in its adapter"),
        (["--datacenters=2"], "register", "a single datacenter"),
        (["--servers=1"], "register", "every node must be a server; add --servers=3"),
        ([], "gossip", "the workload gossip needs the same nodes"),
    ],
)
def test_a_run_that_cannot_change_its_size_is_refused(words, workload, why):
    record = assembly.new_test_record(build_spec(BOTH, *words, workload=workload))
    with pytest.raises(NemesisError, match=f"membership cannot add or remove a node: .*{why}"):
        assembly.build_test(record)


def test_only_a_run_that_names_a_change_of_size_has_spare_nodes():
    tests = [assembly.build_test(assembly.new_test_record(build_spec(one))) for one in (BOTH, "membership")]
    assert [test.options.spares for test in tests] == [("n4", "n5"), ()]


def test_a_hunt_grows_its_smallest_cluster_under_a_workload_that_follows_the_members():
    space = build_trial_space(["--world=sim", "--workload=gossip,set"])
    for seed in range(4):
        trial = draw_trial(space, seed, plan_name="resize")
        assert "--nodes=3" in trial.options
        assert trial.workload == "set"
        assert "membership:add" in trial.nemesis


def test_a_stored_scenario_gets_the_spare_nodes_that_it_names():
    played = simulate(files.read(ROOT / "tests/harness/store/releases/format-8/resize/scenario.json"))
    assert list_member_changes(played.history)[-1].members == ("n2", "n3", "n4")
    assert played.failure is None


AMID_CUTS = "partition:leader[name=cut every=7 duration=3],membership:add:remove[during=cut]"
AMID_TRANSFERS = (
    "membership:add:remove[every=4 duration=1],maintenance:transfer-leader[every=0.3 duration=0.1],network"
)
SIX_VOTERS = "membership:add[start=1 duration=1],kill:minority[start=6 duration=15]"


@pytest.mark.nightly(keep=1)
@pytest.mark.parametrize(
    ("bug", "nemesis", "nodes", "invariant"),
    [
        ("CountsNonvotersForLease", AMID_CUTS, 3, "Lease Quorum"),
        ("KeepsTruncatedConfiguration", AMID_CUTS, 3, "Latest Configuration"),
        ("CountsRemovedLeaderInQuorum", AMID_TRANSFERS, 3, "Commit Quorum"),
        ("RemovesTwoServersAtOnce", SIX_VOTERS, 5, "One Change at a Time"),
    ],
    ids=["lease", "truncation", "removed-leader", "two-at-once"],
)
def test_a_change_of_size_finds_a_bug_in_the_counting_of_voters(bug, nemesis, nodes, invariant):
    cluster = {"bug": bug, "nodes": nodes, "servers": nodes, "reads": "default"}
    load = {"rate": 10.0, "concurrency": 6, "time_limit": 30.0}
    plan = SweepPlan(workloads=("register",), nemesis=nemesis, **cluster, **load)
    runs = (simulate_seed(plan.build_test_record("register", seed)) for seed in range(10))
    assert any(played.failure == f"invalid: {invariant}" for played in runs)


@pytest.mark.parametrize(
    ("text", "members"),
    [("membership:add:n5", {"n1", "n2", "n3", "n5"}), ("membership:remove:n2", {"n1", "n3"})],
)
def test_an_option_names_the_change_and_its_node(text, members):
    played = play(text, "--rate=5")
    assert played.results.outcome == "valid"
    assert {*list_member_changes(played.history)[0].members} == members


def test_an_unknown_change_is_refused_with_the_changes_of_size():
    with pytest.raises(NemesisError, match=r"no target 'grow'; there are .*, add, remove"):
        play("membership:grow")
