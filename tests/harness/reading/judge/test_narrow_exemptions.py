"""An exemption removes only the violations that it names, and says where it has covered everything."""

import pytest

from splitbrain import Exemption, History, Op
from splitbrain.checkers.faults import FaultEffectiveness
from splitbrain.checkers.invariant import FinalChecks
from splitbrain.checkers.lifecycle import ObjectLifecycle
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.reading.judge.exemptions import apply_terms
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.reading.judge.losses import find_lost_writes
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.records.options import Options, Roles
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.store.coverage import collect_findings
from splitbrain.harness.systems.galera.adapter import Galera
from splitbrain.harness.verdict import UNTESTED

NODES = ("api", "db")
ALL = [*range(12)]
WITHOUT_NEWEST = [one for one in ALL if one != 5]
"""The IDs after the loss of the last order before the fault."""


def unless(after="crash", loses=None, **more):
    keys = {"only_loses_writes": True, "covers_clean_stops": False, **more}
    return Terms(NODES, unless=[Exemption(after, window_seconds=loses, **keys)], failover_seconds=0.5)


def fault(kind="kill", status=None, node="db"):
    start = {"nodes": [node], "exits": {node: status} if status else {}}
    return [
        (f"start-{kind}", None, None, "info", start),
        (f"stop-{kind}", None, None, "info", {"nodes": [node]}),
    ]


def build_history(steps):
    """A step begins each second. It is a function, a key, an argument, an outcome and a result."""
    ops = []
    for second, (f, key, argument, outcome, result) in enumerate(steps):
        first, process = ("info", "nemesis") if f.startswith(("start-", "stop-")) else ("invoke", second)
        for kind, value in ((first, argument), (outcome, result)):
            ops.append(Op(len(ops), second * 10**9 + len(ops), kind, process, f, key, value))
    return History(ops)


def record_shop(listed, faults=None, audit=(), count=12, refused=None, **result):
    """Return orders with a fault after the sixth, a listing, and an audit, which fails if it is None."""
    orders = [("submit", "order", one, "fail" if one == refused else "ok", one) for one in range(count)]
    query = {"within": 0.5, "checks": ["listed", "audit"]}
    listing = query | {"expect": "exactly once", "operations": ["order"]}
    empty = query | {"expect": "nothing", "operations": []}
    checks = [
        ("check", "listed", listing, "ok", {"ids": [[one] for one in listed], **result}),
        ("check", "audit", empty, "info" if audit is None else "ok", {"ids": audit}),
    ]
    return build_history([*orders[:6], *(faults or fault()), *orders[6:], *checks, *checks])


def judge(terms, history):
    return apply_terms(FinalChecks(), terms).check(history)


def describe(verdict):
    return " ".join([verdict.valid, *(one.kind for one in verdict.evidence)])


@pytest.mark.parametrize("loses", [None, 2.5])
@pytest.mark.parametrize(
    ("after", "kind"), [("crash", "kill"), ("power cut", "power"), ("failover", "pause")]
)
@pytest.mark.parametrize(
    ("listed", "more", "expected"),
    [
        (WITHOUT_NEWEST, {}, "allowed missing"),
        ([*ALL, 5], {}, "invalid repeated"),
        ([*WITHOUT_NEWEST, 4], {}, "invalid repeated"),
        (WITHOUT_NEWEST, {"refused": 4}, "invalid refused"),
        ([*WITHOUT_NEWEST[:-2], 11, 4], {}, "invalid missing repeated"),
        (WITHOUT_NEWEST, {"audit": None}, "unknown check-did-not-run"),
        (WITHOUT_NEWEST, {"audit": [[5]]}, "allowed missing not-empty"),
        (WITHOUT_NEWEST, {"audit": [[5], [11]]}, "invalid not-empty"),
        (WITHOUT_NEWEST, {"audit": [[4]]}, "unknown not-empty"),
        (WITHOUT_NEWEST, {"audit": [[]]}, "unknown not-empty"),
    ],
)
def test_an_application_may_only_lose_writes(after, kind, loses, listed, more, expected):
    assert describe(judge(unless(after, loses), record_shop(listed, fault(kind), **more))) == expected


def test_a_failure_names_only_the_losses_that_are_not_permitted():
    verdict = judge(unless(loses=2.5), record_shop(ALL[6:]))
    assert (verdict.valid, verdict.evidence[0].details["ids"]) == ("invalid", [0, 1, 2, 3])


@pytest.mark.parametrize(("kept", "outcome"), [(18, "allowed"), (12, "unknown"), (5, "invalid")])
def test_a_busy_machine_explains_only_a_short_delay_of_a_flush(kept, outcome):
    adds = [("add", None, one, "ok", one) for one in range(20)]
    history = build_history([*adds, *fault(), ("read", None, None, "ok", [*range(kept)])])
    verdict = apply_terms(SetFull(), unless(loses=3)).check(history)
    assert judge_run(history, [verdict], [], was_saturated=True).outcome == outcome


@pytest.mark.parametrize(
    ("flush", "kind", "outcome"),
    [
        ("1", "kill", "invalid"),
        ("1", "power", "invalid"),
        ("2", "kill", "invalid"),
        ("2", "power", "allowed"),
        ("0", "kill", "allowed"),
    ],
)
def test_galera_may_stay_down_but_loses_only_what_it_has_not_flushed(flush, kind, outcome):
    options = Options(NODES, NODES, extra={"innodb_flush_log_at_trx_commit": flush})
    terms = Terms(NODES, unless=Galera().promises(options)["set"].unless)
    adds = [("add", None, one, "ok", one) for one in range(20)]
    crash = [(f"{verb}-{kind}", None, None, "info", {"nodes": [*NODES]}) for verb in ("start", "stop")]
    outage = ProblemRecord(kind="recovery", message="db does not serve")
    for kept, expected in ((18, outcome), (20, "allowed")):
        history = build_history([*adds, *crash, ("read", None, None, "ok", [*range(kept)])])
        verdict = apply_terms(SetFull(), terms).check(history)
        assert judge_run(history, [verdict], [outage]).outcome == expected


def test_an_unsurvived_fault_hides_no_doubt():
    terms = Terms(NODES, Roles(survives={"db": ()}))
    assert judge(terms, record_shop(WITHOUT_NEWEST)).valid == "allowed"
    assert describe(judge(terms, record_shop(WITHOUT_NEWEST, audit=None))) == "unknown check-did-not-run"


@pytest.mark.parametrize("kind", ["terminate", "upgrade"])
@pytest.mark.parametrize(
    ("status", "loses", "listed", "valid", "findings"),
    [
        ("exit status 0", 3, WITHOUT_NEWEST, "invalid", []),
        ("exit status 0", None, WITHOUT_NEWEST, "allowed", ["A graceful stop lost acknowledged writes"]),
        ("exit status 0", None, [*ALL, 5], "invalid", []),
        ("exit status 0", 3, ALL, "valid", []),
        ("exit status 143", 3, WITHOUT_NEWEST, "allowed", ["A graceful stop lost acknowledged writes"]),
        ("exit status 143", 3, ALL, "valid", []),
        ("killed by SIGTERM", 3, WITHOUT_NEWEST, "allowed", []),
        ("killed by SIGKILL", 3, WITHOUT_NEWEST, "allowed", ["A graceful stop needed SIGKILL"]),
    ],
)
def test_a_stop_with_status_0_is_no_crash(kind, status, loses, listed, valid, findings):
    history = record_shop(listed, fault(kind, status))
    verdict = judge(unless(loses=loses), history)
    assert verdict.valid == valid
    assert [*collect_findings([verdict, FaultEffectiveness().check(history)])] == findings


@pytest.mark.parametrize("status", ["exit status 0", "exit status 143"])
def test_a_loss_that_a_kill_explains_is_not_blamed_on_a_stop(status):
    verdict = judge(unless(), record_shop(WITHOUT_NEWEST, fault() + fault("terminate", status)))
    assert (verdict.valid, collect_findings([verdict])) == ("allowed", {})


@pytest.mark.parametrize(
    ("exemption", "listed"),
    [
        (Exemption("crash", only_loses_writes=False, covers_clean_stops=True), [*ALL, 5]),
        (Exemption("crash", window_seconds=3, covers_clean_stops=True), WITHOUT_NEWEST),
    ],
)
def test_an_exemption_in_python_can_cover_a_stop(exemption, listed):
    verdict = judge(
        Terms(NODES, unless=[exemption]), record_shop(listed, fault("terminate", "exit status 0"))
    )
    assert (verdict.valid, collect_findings([verdict])) == ("allowed", {})


@pytest.mark.parametrize(("node", "valid"), [("db", "allowed"), ("api", "invalid")])
def test_the_exemption_of_a_service_covers_no_other(node, valid):
    assert judge(unless(nodes=("db",)), record_shop(WITHOUT_NEWEST, fault(node=node))).valid == valid


@pytest.mark.parametrize(
    ("loses", "listed", "is_noted"),
    [(60, ALL[6:], True), (60, ALL, True), (3, WITHOUT_NEWEST, False), (None, ALL[6:], False)],
)
def test_a_run_without_an_old_write_has_not_tested_durability(loses, listed, is_noted):
    verdict = judge(unless(loses=loses), record_shop(listed))
    assert verdict.valid in ("valid", "allowed")
    assert ("did not test durability" in str(verdict.details.get(UNTESTED))) == is_noted


@pytest.mark.parametrize(
    ("count", "first", "more", "expected"),
    [
        (26, 6, {}, "invalid missing"),
        (26, 6, {"faults": fault("crash-point")}, "invalid missing"),
        (31, 6, {}, "invalid missing"),
        (27, 9, {}, "unknown page-limit"),
    ],
)
def test_a_listing_that_begins_at_a_restart_is_no_page(count, first, more, expected):
    history = record_shop(range(first, count), count=count, size=count - first, **more)
    assert describe(FinalChecks().check(history)) == expected


def test_an_application_keeps_its_doubts_beside_its_violations():
    verdict = FinalChecks().check(record_shop(WITHOUT_NEWEST, audit=None))
    assert describe(verdict) == "invalid missing"
    assert [(one.kind, one.details["check"]) for one in verdict.doubts] == [("check-did-not-run", "audit")]


def test_many_losses_in_sets_hide_neither_a_duplicate_nor_a_doubt():
    adds = [("add", key, 1, "ok", 1) for key in range(22)]
    reads = [("read", key, None, "ok", [1, 1] if key == 20 else []) for key in range(21)]
    verdict = SetFull().check(build_history(adds + reads))
    assert {one.kind for one in verdict.evidence} == {"lost", "duplicated"}
    assert [one.kind for one in verdict.doubts] == ["not-read"]


@pytest.mark.parametrize(("items", "valid"), [({"a.8": 8}, "allowed"), ({}, "invalid")])
def test_many_permitted_losses_of_items_hide_no_later_one(items, valid):
    requests = [{"request": "put", "item": f"a.{number}", "value": number} for number in range(9)]
    *earlier, last = [("put", "map", request, "ok", request) for request in requests]
    history = build_history([*earlier, *fault(), last, ("read", "map", None, "ok", items)])
    assert apply_terms(ObjectLifecycle(), unless()).check(history).valid == valid


def test_the_times_of_lost_and_surviving_writes():
    history = record_shop([0, 2, 3, 6], count=7, refused=1)
    writes = find_lost_writes(history, FinalChecks().check(history).evidence)
    assert [[at // 10**9 for at in times] for times in writes] == [[4, 5], [0, 2, 3, 8]]


@pytest.mark.parametrize(("element", "outcome"), [(2, "allowed"), (900, "invalid")])
def test_a_permitted_loss_excuses_no_element_that_was_never_in_a_linearizable_queue(element, outcome):
    enqueues = [("enqueue", "q", one, "ok", one) for one in (1, 2)]
    history = build_history([*enqueues, *fault(), ("dequeue", "q", None, "ok", element)])
    assert apply_terms(Linearizable("queue"), unless()).check(history).valid == outcome
