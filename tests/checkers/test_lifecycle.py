"""The rules for updates, purges and deletions."""

import pytest

from splitbrain.checkers.lifecycle import ObjectLifecycle
from splitbrain.harness.history import History, Op


def change(f, item="", value=0, outcome="ok", **result):
    request = {"request": f, "item": item, "value": value}
    return f, request, outcome, request | result


def seen(items):
    return "read", None, "ok", items


def find_kinds(steps, converges=None):
    return " ".join(one.kind for one in find_evidence(steps, converges))


def find_evidence(steps, converges=None):
    """Check the steps, with a second between events. The steps of an inner list overlap."""
    ops = []
    for number, step in enumerate(steps):
        group = [*enumerate(step if isinstance(step, list) else [step], 10 * number)]
        events = [("invoke", process, f, "map-0", value) for process, (f, value, _, _) in group]
        events += [(outcome, process, f, "map-0", value) for process, (f, _, outcome, value) in group]
        for event in events:
            ops.append(Op(len(ops), len(ops) * 10**9, *event))
    return ObjectLifecycle(converges).check(History(ops)).evidence


PUT, AGAIN = change("put", "a.0", 1, sequence=5), change("put", "a.0", 2)
CREATE, REMOVE = change("create", "config"), change("remove", "a.0", 3)
FIRST, NOTHING = seen({"a.0": 1}), seen({})


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([PUT, FIRST], ""),
        ([PUT, NOTHING], "lost"),
        ([[PUT, NOTHING]], ""),
        ([PUT, AGAIN, FIRST], "reverted"),
        ([[PUT, AGAIN], FIRST], ""),
        ([change("put", "a.0", 1, "info"), AGAIN, FIRST], ""),
        ([change("put", "a.0", 1, "fail"), FIRST], "unexpected"),
        ([FIRST, PUT], "unexpected"),
        ([PUT, REMOVE, FIRST], "resurrected"),
        ([PUT, [REMOVE, seen({"a.0": 3})]], ""),
        ([PUT, REMOVE, seen({"a.0": 3})], "resurrected"),
        ([PUT, change("purge", "a."), FIRST], "resurrected"),
        ([PUT, change("purge", "b."), NOTHING], "lost"),
        ([change("clear"), PUT, NOTHING], "lost"),
        ([change("clear", outcome="info"), PUT, NOTHING], ""),
        ([PUT, change("trim"), FIRST, NOTHING], ""),
        ([PUT, change("touch", "a.0", 2), NOTHING], "lost"),
        ([CREATE, change("update", "config", 1, "info"), NOTHING], "lost"),
        ([CREATE, change("clear"), NOTHING], "lost"),
        ([CREATE, change("delete"), seen({"config": 0})], "resurrected"),
        ([PUT, change("clear"), seen({"sequence": 5})], ""),
        ([PUT, change("clear"), seen({"sequence": 4})], "decreasing"),
        ([PUT, change("put", "a.1", 2, sequence=5)], "decreasing"),
        ([PUT, change("delete"), change("put", "a.1", 2, sequence=1)], ""),
        (
            [PUT, change("delete"), change("put", "a.0", 1, sequence=1), seen({"a.0": 1, "sequence": 0})],
            "decreasing",
        ),
    ],
)
def test_a_read_shows_the_last_changes(steps, expected):
    assert find_kinds(steps) == expected


def test_a_read_may_be_stale_only_until_the_nodes_converge():
    assert find_kinds([PUT, NOTHING], converges=3) == ""
    assert find_kinds([PUT, NOTHING, NOTHING], converges=3) == "lost"


@pytest.mark.parametrize(("read", "undone"), [(NOTHING, [1, 3]), (FIRST, [3])])
def test_a_recent_change_does_not_hide_the_loss_of_an_older_one(read, undone):
    (evidence,) = find_evidence([PUT, AGAIN, read])
    assert evidence.details["undone"] == undone
