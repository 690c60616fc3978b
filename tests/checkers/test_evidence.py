"""The requirements for a pass, on small histories. tests/workloads/controls/ has whole runs."""

import pytest

from splitbrain import ErrorCode, History, Observed, Op, OperationsRecover, WritesAreSeen
from splitbrain.checkers.bank_balances import FinalBalances
from splitbrain.checkers.evidence.checker import EvidenceForPass
from splitbrain.checkers.evidence.detection import FailureOutlastsBound
from splitbrain.checkers.evidence.writes import SomeWriteSucceeds
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.run.checking import check_history_and_decide_outcome

NODES = ("n1", "n2", "n3")
HEAL, BOUND = 20, 4


def call(at, f, value=None, node="n1", outcome="ok", code=None, takes=0.01):
    return at, takes, outcome, code, {"f": f, "value": value, "node": node}


def build(*calls, fault=(10, HEAL)):
    """Return a history of the calls, in which n3 is paused during `fault`."""
    events = [
        (at, {"type": "info", "process": "nemesis", "f": f, "value": {"nodes": ["n3"]}})
        for at, f in zip(fault, ("start-pause", "stop-pause"), strict=False)
        for _ in range(2)
    ]
    for process, (at, takes, outcome, code, fields) in enumerate(calls):
        events.append((at, {"type": "invoke", "process": process, **fields}))
        events.append(
            (at + takes, {"type": outcome, "process": process, "code": code, "error": code, **fields})
        )
    events.sort(key=lambda event: event[0])
    return History(Op(index, round(at * 1e9), **fields) for index, (at, fields) in enumerate(events))


def judge(requirement, history, **options):
    checker = EvidenceForPass([requirement], BOUND, **options)
    return check_history_and_decide_outcome(history, [checker], [], checker.safety_only)


def refuse(begin, count, code=ErrorCode.REFUSED):
    return [call(begin + n / 10, "write", outcome="fail", code=code) for n in range(count)]


WORKED = [*(call(n, "write") for n in range(9)), call(21, "read")]


@pytest.mark.parametrize(
    ("calls", "optional", "required"),
    [
        pytest.param([call(21, "write")], "valid", "valid", id="succeeds"),
        pytest.param([*refuse(20, 39), call(25, "write")], "valid", "valid", id="fails within the bound"),
        pytest.param([*refuse(20, 42), call(25, "write")], "valid", "valid", id="then loses two races"),
        pytest.param(refuse(20, 60), "no liveness", "no liveness", id="never again"),
        pytest.param([*refuse(20, 60), call(30, "write")], "no liveness", "no liveness", id="too late"),
        pytest.param(refuse(25, 3), "unknown", "unknown", id="may be chance"),
        pytest.param(refuse(25, 3, ErrorCode.TIMEOUT), "no liveness", "no liveness", id="times out"),
        pytest.param([call(21, "write"), *refuse(22, 60)], "unknown", "no liveness", id="works once"),
        pytest.param([], "valid", "unknown", id="not generated"),
        pytest.param([call(19, "write", takes=2)], "valid", "unknown", id="began during the fault"),
        pytest.param(refuse(20, 60, ErrorCode.NOT_SENT), "valid", "unknown", id="not sent"),
        pytest.param(refuse(20, 60, ErrorCode.CONFLICT), "valid", "no liveness", id="sold out"),
    ],
)
def test_a_write_after_the_heal(calls, optional, required):
    history = build(*WORKED, *calls)
    assert judge(OperationsRecover(), history).outcome == optional
    assert judge(OperationsRecover(["write"]), history).outcome == required


@pytest.mark.parametrize(("first_on_n2", "outcome"), [(9, "no liveness"), (15, "valid")])
def test_a_node_must_accept_writes_again_unless_it_was_the_only_one(first_on_n2, outcome):
    elsewhere = call(first_on_n2, "write", node="n2"), call(29, "write", node="n2")
    history = build(*WORKED, *refuse(20, 60), *elsewhere, call(21, "write", node="n2"))
    assert judge(OperationsRecover(["write"]), history).outcome == outcome


def test_refusals_that_began_before_any_fault_are_no_failure_to_recover():
    assert judge(OperationsRecover(), build(*WORKED, *refuse(9, 200))).outcome == "unknown"


@pytest.mark.parametrize(
    ("calls", "outcome"),
    [
        pytest.param(refuse(9, 200), "unknown", id="before the fault"),
        pytest.param(refuse(20, 60), "unknown", id="from the heal on"),
        pytest.param([*refuse(20, 60), *refuse(27, 1, ErrorCode.TIMEOUT)], "unknown", id="one timeout"),
        pytest.param([*refuse(20, 60, ErrorCode.TIMEOUT), *refuse(27, 1)], "no liveness", id="one refusal"),
        pytest.param(refuse(20, 60, ErrorCode.NO_CONNECTION), "no liveness", id="no connection"),
        pytest.param(refuse(20, 60, "disk-full"), "no liveness", id="own code"),
    ],
)
def test_without_requirements_only_a_refusal_without_a_code_is_no_failure(calls, outcome):
    results = judge(OperationsRecover(may_be_sold_out=True), build(*WORKED, *calls))
    assert (results.outcome, "list_requirements" in str(results.untested)) == (outcome, outcome == "unknown")


def decline(at, f="buy", code=ErrorCode.CONFLICT):
    return call(at, f, outcome="fail", code=code)


RESTOCKS = WritesAreSeen(lambda op: [("w", "stock", [])] * (op.f == "restock"))


@pytest.mark.parametrize(
    ("calls", "declared", "outcome"),
    [
        pytest.param([decline(21), call(22, "read")], [], "unknown", id="sold out"),
        pytest.param([decline(21, code=ErrorCode.REFUSED), call(22, "look")], [], "unknown", id="refused"),
        pytest.param([decline(21), call(22, "fetch", 1)], [], "unknown", id="acts like a read"),
        pytest.param([decline(21), call(22, "restock")], [], "unknown", id="may be a read"),
        pytest.param([decline(21), call(22, "restock")], [RESTOCKS], "valid", id="declared write"),
        pytest.param([decline(21), call(22, "restock", 5)], [], "valid", id="only acknowledged"),
        pytest.param([decline(21), call(22, "put")], [], "valid", id="acts like a write"),
        pytest.param([decline(21), call(22, "buy")], [], "valid", id="works again"),
        pytest.param([decline(21, "read"), call(22, "look")], [], "valid", id="a read fails"),
        pytest.param([decline(21, code=ErrorCode.NOT_SENT)], [], "valid", id="not sent"),
        pytest.param([decline(15), call(22, "read")], [], "valid", id="during the fault"),
    ],
)
def test_writes_must_not_all_fail_after_the_heal(calls, declared, outcome):
    requirement = SomeWriteSucceeds(declared, {"fetch": "read", "put": "write"}, is_built_in=False)
    assert judge(requirement, build(call(1, "buy"), *calls)).outcome == outcome


@pytest.mark.parametrize(
    "calls", [[], refuse(20, 60, ErrorCode.CONFLICT), [call(1, "write"), *refuse(20, 60)]]
)
def test_recovery_needs_some_success(calls):
    assert judge(OperationsRecover(may_be_sold_out=True), build(*calls)).outcome == "unknown"


def test_a_run_of_an_earlier_release_keeps_its_verdict():
    results = judge(OperationsRecover(), build(*WORKED, *refuse(20, 60)), is_advisory=True)
    assert results.outcome == "valid" and results.untested


def test_a_slow_read_from_before_the_transfers_is_not_final():
    transfers = [call(at, "transfer", {"from": "a", "to": "b", "amount": 5}) for at in (1, 2)]
    reads = call(0, "read", {"a": 100, "b": 100}, takes=9), call(3, "read", {"a": 90, "b": 110})
    assert FinalBalances(100).check(build(*transfers, *reads)).valid == "valid"


def test_results_list_what_was_tested_and_what_was_not():
    results = judge(OperationsRecover(), build(*WORKED))
    (tested,), (untested,) = results.tested, results.untested
    assert tested.endswith("read.") and untested.endswith("write.")


def test_an_operation_that_rarely_succeeds_needs_more_failures():
    rare = [*refuse(0, 90), call(9.5, "write"), call(21, "read")]
    assert judge(OperationsRecover(), build(*rare, *refuse(20, 60))).outcome == "unknown"


def test_a_reading_transaction_does_not_stand_for_a_writing_one():
    writes = [call(n, "txn", [["w", "x", n]], outcome="ok" if n < 10 else "fail") for n in range(40)]
    history = build(*writes, call(21, "txn", [["r", "x", 9]]))
    assert judge(OperationsRecover(), history).outcome == "no liveness"


def test_a_run_that_could_not_collect_evidence_gets_a_note():
    results = judge(OperationsRecover(["write"]), build(*WORKED), is_required=False)
    assert results.outcome == "valid" and len(results.untested) == 1


def test_faults_that_need_no_recovery_excuse_only_the_evidence_of_recovery():
    history = build(*WORKED, *refuse(20, 60))
    assert judge(OperationsRecover(), history, safety_only=True).outcome == "valid"
    never = Observed("a read found a value", lambda op: op.value is not None)
    assert judge(never, history, safety_only=True).outcome == "unknown"


@pytest.mark.parametrize(("halves", "outcome"), [(1, "valid"), (2, "unknown")])
def test_writes_must_flow_between_all_nodes(halves, outcome):
    calls, stored = [], {}
    for at in range(21, 40):
        stored[at % halves] = at
        calls.append(call(at, "write", at, f"n{at % 4}"))
        calls += [call(at + 0.5, "read", stored.get(n % halves), f"n{n}") for n in range(4)]
    assert judge(WritesAreSeen(), build(*calls)).outcome == outcome


def test_a_node_that_reads_its_own_newer_write_is_not_behind():
    writes = call(21, "write", 1, "n2"), call(22, "write", 2, "n1")
    reads = [call(at, "read", 2, node) for at in range(23, 30) for node in NODES]
    assert judge(WritesAreSeen(), build(*writes, *reads)).outcome == "valid"


STUCK = [call(at, "read", 1, "n3") for at in (23, 24, 25, 26)]


@pytest.mark.parametrize(
    ("reads", "kinds"),
    [
        ([call(22, "read", 2, "n2")], []),
        ([call(21.1, "read", 2, "n2")], []),
        ([call(22, "read", 2, "n1")], ["unseen-writes"]),
        ([call(22, "read", 1, "n2")], ["unseen-writes"]),
        ([call(22, "read", 2, "n2"), *STUCK], ["node-behind"]),
        ([call(22, "read", 2, "n2"), *STUCK, call(27, "read", 2, "n3")], []),
    ],
)
def test_other_nodes_must_see_a_write_from_after_the_heal(reads, kinds):
    early = call(1, "write", 1), call(2, "read", 1, "n2"), call(3, "read", 1, "n3")
    (verdict,) = judge(WritesAreSeen(), build(*early, call(21, "write", 2, takes=0.5), *reads)).verdicts
    assert [one.kind for one in verdict.evidence] == kinds
    assert verdict.valid == ("unknown" if kinds else "valid")


@pytest.mark.parametrize(
    ("bound", "statuses", "outcome"),
    [(9, "alive alive", "valid"), (11, "failed failed", "valid"), (11, "failed suspect", "unknown")],
)
def test_a_failure_must_outlast_the_bound_or_be_detected(bound, statuses, outcome):
    views = [
        call(15, "members", {"n3": status}, node)
        for node, status in zip(NODES, statuses.split(), strict=False)
    ]
    results = judge(FailureOutlastsBound(bound, NODES), build(*views), time_limit_min=32)
    assert results.outcome == outcome
    assert ("--time-limit=32" in results.summary) == (outcome == "unknown")


@pytest.mark.parametrize(
    ("balance", "valid", "is_current"),
    [
        (85, "valid", True),
        (84, "valid", True),
        (90, "valid", False),
        (100, "invalid", False),
        (80, "invalid", False),
    ],
)
def test_the_transfers_must_explain_the_final_balances(balance, valid, is_current):
    transfers = [(10, "ok"), (5, "ok"), (1, "info"), (5, "fail")]
    history = build(
        *(
            call(at, "transfer", {"from": "a", "to": "b", "amount": amount}, outcome=outcome)
            for at, (amount, outcome) in enumerate(transfers)
        ),
        call(1.5, "read", {"a": 85, "b": 115}),
        call(30, "read", {"a": balance, "b": 200 - balance}),
    )
    assert FinalBalances(100).check(history).valid == valid
    assert FinalBalances(100).is_up_to_date(history, history.ops[-1]) == is_current


@pytest.mark.parametrize("nodes", [("n1", "n2"), (None, None)])
def test_a_set_whose_final_reads_are_disjoint_does_not_pass(nodes):
    adds = [call(n, "add", n, node) for n, node in enumerate(nodes)]
    reads = [call(30 + n, "read", [n], node, takes=5) for n, node in enumerate(nodes)]
    verdict = SetFull().check(build(*adds, *reads))
    assert (verdict.valid, verdict.evidence[0].kind) == ("unknown", "node-behind")
    later = [call(40, "read", [0, 1], node) for node in nodes]
    assert SetFull().check(build(*adds, *reads, *later)).valid == "valid"


def test_a_set_is_not_blamed_for_elements_of_an_unknown_function():
    verdict = SetFull().check(build(call(1, "broadcast", 1), call(2, "read", [1])))
    assert verdict.valid == "unknown" and "broadcast" in verdict.summary


def test_a_long_failure_is_said_to_be_between_two_nodes():
    results = judge(FailureOutlastsBound(9, NODES), build(call(15, "members", {"n3": "alive"}, "n1")))
    assert "One node could not reach another for " in str(results.verdicts[0].details)
