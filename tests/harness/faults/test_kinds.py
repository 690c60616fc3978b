"""The records of fault kinds, and what checkers conclude from them."""

import ast
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain import nemesis
from splitbrain.checkers.total_availability import TotalAvailability
from splitbrain.checkers.versions.servers import ServerLocalReads
from splitbrain.harness.cli import main
from splitbrain.harness.faults import timeline
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.history import NEMESIS, History, Op

ROOT = Path(__file__).parents[3]


def history(events):
    """Each event is (type, process, f, value); process n talks to the node n + 1."""
    return History(
        [
            Op(i, i * 1000, kind, process, f, value=value)
            if process == NEMESIS
            else Op(i, i * 1000, kind, process, f, key="x", value=value, node=f"n{process + 1}")
            for i, (kind, process, f, value) in enumerate(events)
        ]
    )


def write(value):
    return [("invoke", 0, "write", value), ("ok", 0, "write", value)]


def read(value):
    return [("invoke", 1, "read", None), ("ok", 1, "read", value)]


def fault(f, value):
    return [("info", NEMESIS, f, None), ("info", NEMESIS, f, value)]


def verdict_on_going_back(between):
    """n2 shows 2, and 1 after these events. Only a restart of n2 excuses that."""
    events = [*write(1), *write(2), *read(2), *read(2), *between, *read(1)]
    return ServerLocalReads(one_sequence=True).check(history(events)).valid


RESTARTING = {
    *("kill", "power", "crash-point", "broken-disk", "membership", "upgrade", "memory", "descriptors"),
    *("terminate", "request", "syscall", "syscall-error", "crash-images"),
}


@pytest.mark.parametrize("name", [*KINDS, "fill-disk"])
def test_a_server_may_go_back_only_after_a_fault_that_can_restart_it(name):
    recorded = KINDS[name].name if name in KINDS else name
    restarting = name in RESTARTING or name not in KINDS or KINDS[name].kills
    start = {"nodes": ["n2"], "condition": "slow" if name == "disk" else "full"}
    stop = {"nodes": ["n2"] if restarting or name == "pause" else []}
    between = [*fault(f"start-{recorded}", start), *fault(f"stop-{recorded}", stop)]
    assert verdict_on_going_back(between) == ("valid" if restarting else "invalid")


def test_the_kill_of_another_server_excuses_nothing():
    other = {"nodes": ["n1"]}
    assert verdict_on_going_back([*fault("start-kill", other), *fault("stop-kill", other)]) == "invalid"


@pytest.mark.parametrize(
    "between",
    [
        fault("start-partition", {"cut": [], "moment": "election", "restarted": ["n2"]}),
        fault("stop-kill", {"nodes": ["n2"]}),
        [*fault("kill", {"n2": "killed"}), *fault("start", {"n2": "started"})],
        [*fault("start-kill", {"n2": "killed"}), *fault("stop-kill", {"n2": "started"})],
    ],
    ids=["to cause an election", "after a crash", "Jepsen's functions", "Jepsen's values"],
)
def test_other_restarts_excuse_a_server(between):
    assert verdict_on_going_back(between) == "valid"


@pytest.mark.parametrize(
    ("f", "value", "valid"),
    [
        ("start-partition", {"cut": [["n1", "n2"]]}, "invalid"),
        ("start-network", {"links": [["n1", "n2"]]}, "invalid"),
        ("check-offsets", {"offsets": {}}, "invalid"),
        ("start-partition", {"cut": [["n1", "n2"]], "restarted": ["n2"]}, "valid"),
        ("start-pause", {"nodes": ["n2"]}, "valid"),
        ("start-fill-disk", {"nodes": ["n2"]}, "valid"),
        ("kill", None, "valid"),
    ],
)
def test_total_availability_is_owed_only_under_faults_of_links(f, value, valid):
    events = [*write(1), *fault(f, value), ("invoke", 1, "read", None), ("fail", 1, "read", None)]
    assert TotalAvailability(excused=()).check(history(events)).valid == valid


FIELDS = ("cut", "nodes", "leader", "leaders", "waited", "restarted", "unwritten", "condition", "n1")
VALUES = st.recursive(
    st.none() | st.integers(0, 5) | st.sampled_from(["n1", "n2"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(FIELDS), inner, max_size=3),
    max_leaves=8,
)


@given(st.lists(st.tuples(st.sampled_from([*sorted(timeline.FAULTS), "start", "start-own"]), VALUES)))
def test_the_timeline_reads_values_of_any_form(operations):
    foreign = history([event for f, value in operations for event in fault(f, value)])
    starts = sum(f.startswith("start-") for f, _ in operations)
    found = timeline.list_injected_faults(foreign)
    assert len(found) == starts
    assert sum(one.record.has_taken_effect for one in found) <= starts
    assert timeline.list_cluster_fault_states(foreign)[0].is_fault_free
    assert timeline.NodeRestartTimeline(foreign).get_process_generation("n1", -1) == 0


def test_a_history_with_jepsens_partitions_is_checked(tmp_path, capsys):
    lines = [
        "{:type :info :f :start-partition :value nil :process :nemesis :time 1}",
        '{:type :info :f :start-partition :value {"n1" #{"n2"}} :process :nemesis :time 2}',
    ]
    for key in (1, 2):
        lines += [
            f"{{:process 0 :type :invoke :f :write :value [{key} 1] :time {key}0}}",
            f"{{:process 0 :type :ok :f :write :value [{key} 1] :time {key}1}}",
            f"{{:process 1 :type :invoke :f :read :value [{key} nil] :time {key}2}}",
            f"{{:process 1 :type :ok :f :read :value [{key} 2] :time {key}3}}",
        ]
    (path := tmp_path / "history.edn").write_text("\n".join(lines))
    assert main(["check", "--keyed", str(path)]) == 1
    assert "invalid" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("change", "nodes", "excused"),
    [("move", ["n1", "n2"], {"n1", "n2"}), ("move", ["n2", "n3"], {"n1"}), ("restart", ["n1", "n2"], {"n1"})],
)
def test_damage_follows_the_data(change, nodes, excused):
    rot = "start-disk", None, {"condition": "rotten", "nodes": ["n1"]}
    moved = "start-membership", None, {"change": change, "nodes": nodes}
    history = History(
        [Op(at, at, "info", "nemesis", *one) for at, one in enumerate([rot, rot, moved, moved])]
    )
    assert timeline.find_unsurvivable_fault_times(history).keys() == excused


def test_every_nemesis_has_a_record():
    assert set(nemesis.catalogue.list_all_factories()) == set(KINDS) - {"crash-images"}  # it is not injected


def test_no_checker_names_a_fault():
    names = {*KINDS, *timeline.FAULTS, "start-", "stop-"}
    found = [
        f"{path.relative_to(ROOT)}:{node.lineno}: {node.value}"
        for path in (ROOT / "checkers").rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Constant) and node.value in names
        # These mean a client's request.
        if not (node.value == "request" and path.name in ("lifecycle.py", "examples.py", "outage_bounds.py"))
        if (node.value, path.name) != ("clock", "convergence.py")  # a kind of problem
    ]
    assert not found
