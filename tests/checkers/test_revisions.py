"""Revisions and watches: each anomaly has a history that shows it, and a correct store raises no alarm."""

from __future__ import annotations

from random import Random

import pytest

from splitbrain.checkers.catalogue import build_checker_by_name
from splitbrain.checkers.versions.revisions import Revisions
from splitbrain.harness.history import History, Op

WATCHER = 1000


def write(revision, changed=None, outcome="ok", **values):
    result = {"revision": revision, "changed": list(values) if changed is None else changed}
    return "write", None, values, outcome, result if outcome == "ok" else values


def crashed(**values):
    return write(None, outcome="info", **values)


def read(revision, at=None, prefix="", **items):
    return "read", prefix, at, "ok", {"revision": revision, "items": items}


def watch(start, key="", revision=1):
    return "watch", key, {"prefix": not key, "start": start}, "ok", revision


def poll(*notifications):
    """A notification is a dict, or a list of events."""
    result = [one if isinstance(one, dict) else {"events": one} for one in notifications]
    return "poll", "", None, "ok", result


def page(revision, limit, count, **items):
    result = {"revision": revision, "items": items, "count": count}
    return "read", "", {"revision": None, "limit": limit}, "ok", result


def check(operations, fresh=True, dense=False, nodes=()):
    """Check operations that run one after another."""
    ops = []
    for number, (f, key, argument, outcome, result) in enumerate(operations):
        process = WATCHER if f in ("watch", "poll") else number
        node = nodes[number] if nodes else None
        ops.append(Op(len(ops), len(ops) * 10**9, "invoke", process, f, key, argument, node=node))
        ops.append(Op(len(ops), len(ops) * 10**9, outcome, process, f, key, result, node=node))
    return Revisions(fresh, dense).check(History(ops))


A, B, C = (2, "a", 1), (3, "b", 2), (4, "a", None)
WRITES = [write(2, a=1), write(3, b=2), write(4, a=None)]

ANOMALIES = [
    ("missed-event", [*WRITES, watch(2), poll([A], [C])]),
    ("missed-event", [*WRITES, watch(2), poll([A]), watch(3), poll([C])]),
    ("missed-event", [*WRITES, write(5, b=3), watch(4), poll([(5, "b", 3)])]),
    ("missed-event", [watch(None), *WRITES, poll([B])]),
    ("missed-event", [*WRITES, watch(None, revision=4), poll([A], [C])]),
    ("missed-event", [crashed(a=1), write(3, b=2), read(3, at=2, a=(1, 2)), watch(2), poll([B])]),
    ("duplicate-event", [*WRITES, watch(2), poll([A, B]), poll([B, C])]),
    ("reordered-event", [*WRITES, watch(2), poll([A], [C], [B])]),
    ("unrequested-event", [*WRITES, watch(3), poll([A, B])]),
    ("unrequested-event", [*WRITES, watch(2, "a"), poll([A, B])]),
    ("split-revision", [write(2, a=1, b=1), watch(2), poll([A], [(2, "b", 1)])]),
    ("partial-revision", [write(2, a=1, b=1), watch(2), poll([A])]),
    ("partial-revision", [crashed(a=1, b=1), watch(2), poll([A])]),
    ("early-progress", [*WRITES, watch(2), poll([A], {"progress": 3}, [B])]),
    ("early-progress", [*WRITES, watch(2), poll({"progress": 2})]),
    ("unrequested-progress", [*WRITES, watch(9), poll({"progress": 4})]),
    (
        "wrong-previous-value",
        [write(2, a=1), write(3, a=2), write(4, a=None), watch(4), poll([(*C, (1, 2))])],
    ),
    ("wrong-count", [*WRITES[:2], page(3, 1, 1, a=(1, 2))]),
    ("wrong-count", [*WRITES[:2], page(3, 1, 3, a=(1, 2))]),
    ("wrong-count", [*WRITES[:2], page(3, 1, 2, a=(1, 2), b=(2, 3))]),
    ("wrong-state", [*WRITES[:2], page(3, 1, 2, b=(2, 3))]),
    ("needless-cancellation", [*WRITES, watch(3), poll({"oldest": 3})]),
    ("unexpected-change", [write(2, outcome="fail", a=1), watch(2), poll([A])]),
    ("unexpected-change", [watch(2), poll([A]), crashed(a=1)]),
    ("unexpected-change", [watch(2), poll([C]), crashed(a=None)]),
    ("unexpected-change", [write(4, b=1), crashed(a=None), watch(4, "a"), poll([C])]),
    ("unexpected-change", [read(2, a=(1, 2))]),
    ("inconsistent-revision", [write(2, a=1), watch(3), poll([(3, "a", 1)])]),
    ("inconsistent-revision", [crashed(a=1), watch(2), poll([A], [(3, "a", 1)])]),
    ("shared-revision", [crashed(b=2), write(2, a=1), watch(2, "b"), poll([(2, "b", 2)])]),
    ("decreasing-revision", [write(3, a=1), write(2, b=2)]),
    ("decreasing-revision", [read(3, prefix="b"), write(3, a=1)]),
    ("decreasing-revision", [write(3, a=1), write(2, [], b=None)]),
    ("decreasing-revision", [write(3, b=2), crashed(a=1), watch(2), poll([A])]),
    ("stale-read", [*WRITES, read(2, a=(1, 2))]),
    ("stale-read", [crashed(a=1), watch(2), poll([A]), read(1)]),
    ("wrong-state", [*WRITES, read(4, at=2, a=(1, 2), b=(2, 3))]),
    ("wrong-state", [*WRITES, read(4, at=3, b=(2, 3))]),
    ("wrong-state", [*WRITES, read(4, a=(1, 2), b=(2, 3))]),
    ("wrong-state", [*WRITES, read(4, prefix="a", b=(2, 3))]),
    ("wrong-state", [write(2, a=1), write(2, [], a=None)]),
    ("wrong-state", [write(2, a=1), crashed(a=None), write(3, b=2), read(3, b=(2, 3))]),
    ("wrong-state", [write(2, a=1), read(3), crashed(a=None)]),
]


@pytest.mark.parametrize(("kind", "operations"), ANOMALIES)
def test_an_anomaly_is_found_and_named(kind, operations):
    verdict = check(operations)
    assert (verdict.valid, [one.kind for one in verdict.evidence]) == ("invalid", [kind])


@pytest.mark.parametrize(
    ("kind", "operations"),
    [
        ("decreasing-revision", [*WRITES, read(3, a=(1, 2), b=(2, 3))]),
        ("repeated-write", [write(2, a=1), read(3, a=(1, 3))]),
    ],
)
def test_a_node_that_contradicts_itself_has_a_symptom_of_its_own(kind, operations):
    assert [one.kind for one in check(operations, nodes=["n1"] * 4).evidence] == [kind]


def test_nodes_that_number_a_write_differently_have_not_repeated_it():
    operations = [write(2, b=2), write(2, a=1), read(3, prefix="a", a=(1, 3))]
    kinds = [one.kind for one in check(operations, nodes=["n1", "n1", "n2"]).evidence]
    assert "inconsistent-revision" in kinds and "repeated-write" not in kinds


def test_a_gap_in_dense_revisions_needs_a_crashed_write():
    gap = [write(2, a=1), write(4, b=2), watch(2), poll([A])]
    assert check(gap).valid == "valid"
    assert [one.kind for one in check([*gap, crashed(c=1)], dense=True).evidence] == ["revision-jump"]
    assert check([crashed(c=1), *gap], dense=True).valid == "valid"
    assert check([crashed(c=1), *gap, write(6, b=3)], dense=True).valid == "invalid"
    assert build_checker_by_name("revisions:stale,dense") == Revisions(fresh=False, dense=True)


def test_a_fault_of_the_store_is_reported_before_those_of_watches():
    verdict = check([*WRITES, watch(2), poll({"progress": 2}), read(2, a=(1, 2))])
    assert [one.kind for one in verdict.evidence] == ["stale-read", "early-progress"]


def test_two_acknowledged_writes_cannot_share_a_revision():
    assert "shared-revision" in [one.kind for one in check([write(2, a=1), write(2, b=2)]).evidence]


def test_the_evidence_names_the_watch_and_the_change_that_it_missed():
    (evidence,) = check([*WRITES, watch(2), poll([A], [C])]).evidence
    assert evidence.summary == (
        "Missed event: the watch of process 1000 at 6.000 s (* from revision 2) delivered the delete of a at "
        "revision 4, but not the put of 2 to b at revision 3, which is known from the write of process 1 at "
        "2.000 s."
    )
    assert evidence.operations == [2, 3, 6, 7, 8, 9]


@pytest.mark.parametrize(
    "operations",
    [
        [*WRITES, watch(2), poll([A])],
        [*WRITES, watch(4), poll([(*C, (1, 2))])],
        [*WRITES[:2], crashed(c=1), page(4, 1, 3, a=(1, 2)), watch(2), poll([A])],
        [*WRITES, watch(2, "a"), poll([A], {"progress": 3}, [C])],
        [*WRITES, watch(2), poll([A], {"oldest": 4})],
        [*WRITES, watch(5), poll({"progress": 4}), watch(None, revision=4), poll([C])],
        [write(2, a=1), crashed(a=None), crashed(b=2), read(3), watch(2), poll([A])],
        [crashed(b=2), write(2, a=1), watch(2), poll([A], {"progress": 2}), poll([B])],
    ],
)
def test_what_a_store_may_do_is_valid(operations):
    assert check(operations).valid == "valid"


def test_only_a_read_may_be_stale_where_reads_are_not_fresh():
    stale = [*WRITES, watch(2), poll([A]), read(2, a=(1, 2))]
    assert check(stale, fresh=False).valid == "allowed"
    verdict = check([*stale, write(1, [], c=None)], fresh=False)
    assert (verdict.valid, [one.kind for one in verdict.evidence]) == ("invalid", ["decreasing-revision"])
    assert (build_checker_by_name("revisions"), build_checker_by_name("revisions:stale")) == (
        Revisions(),
        Revisions(False),
    )


@pytest.mark.parametrize(
    ("operations", "reason"),
    [
        (WRITES, "no watch delivered an event"),
        ([("write", "a", 1, "ok", 1)], "history:1: this write cannot be checked"),
        ([write(2, a=1), write(3, a=1)], "history:3: this write cannot be checked: 1 was put to a before"),
        ([poll([A])], "its process has no watch"),
    ],
)
def test_a_history_that_proves_nothing_is_unknown(operations, reason):
    verdict = check(operations)
    assert verdict.valid == "unknown" and reason in verdict.summary


class Model:
    """A correct store with concurrent clients. A crashed write takes effect before, later or never."""

    KEYS = ("a1", "a2", "b1")

    def __init__(self, seed, stale):
        self.random, self.stale = Random(seed), stale
        self.states = [{}, {}]
        self.log = [[], []]
        self.oldest = 1
        self.is_dense = seed % 2 == 0
        self.watches = {}
        self.ops = []

    def run(self):
        random, processes, busy, delayed = self.random, list(range(5)), {}, []
        for _ in range(400):
            if delayed and random.random() < 0.05:
                self.write(delayed.pop(random.randrange(len(delayed))))
            if random.random() < 0.02:
                self.oldest = random.randrange(self.oldest, len(self.log))
            thread = random.randrange(len(processes))
            process = processes[thread]
            if process not in busy:
                busy[process] = self.record("invoke", process, *self.draw(process)), None
                continue
            op, result = busy.pop(process)
            if random.random() < 0.1:
                self.record("info", process, op.f, op.key, op.value)
                processes[thread] += len(processes)
                if op.f == "write" and result is None and random.random() < 0.7:
                    delayed.append(op)
            elif result is not None:
                self.record("ok", process, op.f, op.key, result)
            elif random.random() < 0.05:
                self.record("fail", process, op.f, op.key, op.value)
            else:
                busy[process] = op, getattr(self, op.f)(op)
        return History(self.ops)

    def record(self, kind, process, f, key, value):
        self.ops.append(Op(len(self.ops), len(self.ops), kind, process, f, key, value))
        return self.ops[-1]

    def draw(self, process):
        random = self.random
        f = random.choice(("write", "write", "read", "poll", "poll", "watch"))
        if f == "write":
            keys = random.sample(self.KEYS, random.randint(1, 3))
            return f, None, {key: random.choice((None, len(self.ops))) for key in keys}
        if f == "read":
            at = random.choice((None, random.randrange(1, len(self.log))))
            return f, random.choice(("", "a")), random.choice((at, {"revision": at, "limit": 1}))
        if f == "poll" and process in self.watches:
            return f, None, None
        key, start = (
            random.choice(("", "a", "a1")),
            random.choice((None, random.randint(1, len(self.log) + 3))),
        )
        return "watch", key, {"prefix": key != "a1", "start": start}

    def write(self, op):
        state = self.states[-1]
        changes = {key: value for key, value in op.value.items() if value is not None or key in state}
        if changes:
            if not self.is_dense and self.random.random() < 0.1:  # a revision of another client's keys
                self.states.append(state)
                self.log.append([])
            revision = len(self.log)
            self.log.append([(revision, key, value) for key, value in changes.items()])
            state = state | {key: (value, revision) for key, value in changes.items()}
            self.states.append({key: item for key, item in state.items() if item[0] is not None})
        return {"revision": len(self.log) - 1, "changed": list(changes)}

    def read(self, op):
        at, limit = op.value.values() if isinstance(op.value, dict) else (op.value, None)
        revision = self.random.randrange(at or 1, len(self.log)) if self.stale else len(self.log) - 1
        items = sorted(item for item in self.states[at or revision].items() if item[0].startswith(op.key))
        return {"revision": revision, "items": dict(items[:limit]), "count": len(items)}

    def watch(self, op):
        revision = self.random.randrange(1, len(self.log))  # the node may lag
        self.watches[op.process] = op.key, op.value["start"] or max(1, revision + self.random.randint(-1, 1))
        return revision

    def poll(self, op):
        prefix, position = self.watches.pop(op.process)
        if position < self.oldest:
            return [{"oldest": self.oldest}]
        end = self.random.randint(min(position, len(self.log)), len(self.log))
        self.watches[op.process] = prefix, max(position, end)
        events = [event for batch in self.log[position:end] for event in batch if event[1].startswith(prefix)]
        progress = [{"progress": end - 1}] if end >= position else []
        return [*([{"events": events}] if events else []), *progress]


@pytest.mark.parametrize("stale", [False, True])
@pytest.mark.parametrize("seeds", [range(100), pytest.param(range(100, 2000), marks=pytest.mark.nightly)])
def test_a_correct_store_with_crashes_raises_no_alarm(seeds, stale):
    checked = 0
    for seed in seeds:
        model = Model(seed, stale)
        verdict = Revisions(fresh=not stale, dense=model.is_dense).check(model.run())
        assert verdict.valid != "invalid", (seed, verdict.summary)
        checked += verdict.valid != "unknown"
    assert checked > 0.9 * len(seeds)
