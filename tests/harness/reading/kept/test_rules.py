from pathlib import Path

import pytest

from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.reading.kept.entries import parse_entry, select_entries
from splitbrain.harness.reading.kept.matching import match_run
from splitbrain.harness.reading.kept.needs import label_step, list_labels_before
from splitbrain.harness.reading.kept.proof import compute_lower_bound, count_required_runs
from splitbrain.harness.records.options import Roles

APPLICATION = Roles(services={"db": ("db",), "worker": ("worker-1", "worker-2")}, has_majority=False)


def match_failure(entries, system, key, labels):
    return match_run(select_entries(entries, system), {key: labels}, {})[key]


@pytest.mark.parametrize(
    ("kind", "value", "label"),
    [
        ("kill", {}, "kill@db"),
        ("terminate", {}, "terminate@db"),
        ("pause", {"held": True, "nodes": ["worker-2"]}, "pause@worker"),
        ("syscall", {"action": "kill"}, "kill@db"),
        ("syscall", {"action": "hold"}, "syscall"),
        ("request", {"action": "kill-caller", "place": "INSERT from worker to db"}, "kill@worker"),
        ("request", {"action": "reset"}, "request"),
        ("crash-point", {}, "power@db"),
        ("crash-images", {"lost": "all"}, "power@db"),
        ("crash-images", {}, "kill@db"),
        ("disk", {"condition": "rotten"}, "broken-disk"),
        ("memory", {}, "memory"),
        ("maintenance", {"condition": "vacuum"}, "maintenance:vacuum"),
        ("my-own", {}, "my-own"),
    ],
)
def test_a_label_names_the_effect(kind, value, label):
    assert label_step(kind, {"nodes": ["db"], **value}, APPLICATION) == {label}
    assert label_step(kind, {"nodes": ["db"], **value}, Roles()) == {label.partition("@")[0]}


def test_a_fault_that_missed_or_came_later_has_no_label():
    starts = [("pause", ["n1"]), ("power", []), ("kill", ["n2"])]
    events = [(kind, value) for kind, nodes in starts for value in (None, {"nodes": nodes})]
    ops = [
        Op(at, at * 10**9, "info", NEMESIS, f"start-{kind}", value=value)
        for at, (kind, value) in enumerate(events)
    ]
    assert list_labels_before(History(ops), Roles(), 3.5) == {"pause"}
    assert list_labels_before(History(ops), Roles(), 4.5) == {"pause", "kill"}


@pytest.mark.parametrize(
    ("status", "needs", "labels", "standing", "unexplained"),
    [
        ("open", ["kill"], "kill@db clock", "open", "clock"),
        ("open", ["kill"], "power", "new", ""),
        ("open", ["kill@db"], "kill@worker", "new", ""),
        ("open", ["kill", "pause"], "kill", "new", ""),
        ("open", [["kill"], ["pause"]], "kill pause", "open", ""),
        ("open", [], "kill", "open", ""),
        ("fixed", ["kill"], "kill", "back again", ""),
    ],
)
def test_an_entry_matches_its_system_key_and_faults(status, needs, labels, standing, unexplained):
    text = f"status = {status!r}\nreason = 'x'\nsystem = 'etcd'\nkeys = ['lost-write']\nneeds = {needs}"
    entries = [parse_entry(text, Path("lost"))]
    match = match_failure(entries, "etcd", "lost-write", labels.split())
    assert (match.standing, match.unexplained) == (standing, {*unexplained.split()})
    assert match_failure(entries, "redis", "lost-write", labels.split()).standing == "new"
    assert match_failure(entries, "etcd", "stale-read", labels.split()).standing == "new"


def test_the_required_runs_follow_from_the_lower_bound():
    assert compute_lower_bound(10, 10) == pytest.approx(0.05**0.1)
    assert compute_lower_bound(1, 10) == pytest.approx(1 - 0.95**0.1)
    assert [count_required_runs(failures, 5) for failures in (0, 3, 4, 5)] == [None, 15, 8, 4]
    assert count_required_runs(5, 5, 0.01) == 6
