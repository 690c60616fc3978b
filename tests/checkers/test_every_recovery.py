"""The account of service, and the judgement of each recovery: outages, and their nearest correct systems."""

from random import Random

import pytest

from splitbrain import ErrorCode, History, Op, OperationsRecover
from splitbrain.checkers.availability import Availability
from splitbrain.checkers.deadlines import allow_for_backoff, compute_skew_seconds
from splitbrain.checkers.evidence.checker import EvidenceForPass
from splitbrain.checkers.evidence.requirement import ObservedRun, Progress
from splitbrain.checkers.service import ServiceOverTime
from splitbrain.checkers.service_account import Service, get_service_account
from splitbrain.checkers.service_record import read_periods
from splitbrain.harness.reading.judge.doubts import CLOCK_SKEW
from splitbrain.harness.reading.judge.exemptions import apply_terms
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.reading.judge.windows import Terms
from splitbrain.harness.records.options import Roles
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.verdict import UNTESTED, Evidence, Verdict

BOUND, END = 5, 36
NODES = ("n1", "n2", "n3")


def fault(kind, begin, end, node="n1"):
    return [(begin, f"start-{kind}", {"nodes": [node]}), (end, f"stop-{kind}", {"nodes": [node]})]


FIRST = fault("pause", 2, 3)
BOTH = FIRST + fault("kill", 28, 29, "n2")
CONSTANT_SKEW = [
    (0, "start-clock", {"clocks": {"n1": {"offset": 60}, "n2": {"offset": 120}}, "constant": True}),
    (END - 1, "stop-clock", {}),
]
JUMP = [(2, "start-clock", {"clocks": {"n1": {"offset": 30}}}), (3, "stop-clock", {"set_back": {"n1": 30}})]


def build(fails, steps=BOTH, end=END, code=ErrorCode.INDETERMINATE, error_seconds=0.01):
    """Return 20 operations a second. `fails` gets the time and number of each. The even ones are writes."""
    events = [
        (at, {"type": "info", "process": "nemesis", "f": f, "value": value}) for at, f, value in steps * 2
    ]
    for number in range(end * 20):
        at = (number + 0.5) / 20
        call = {"process": number, "f": ("write", "read")[number % 2], "node": NODES[number % 3]}
        events.append((at, call | {"type": "invoke"}))
        if fails(at, number):
            events.append((at + error_seconds, call | {"type": "info", "code": code, "error": code}))
        else:
            events.append((at + 0.01, call | {"type": "ok"}))
    events.sort(key=lambda event: event[0])
    return History(Op(index, round(at * 1e9), **fields) for index, (at, fields) in enumerate(events))


def is_down_until_restart(at, number):
    return 2 < at < 29


def judge(history, safety_only=False, **options):
    checkers = [
        EvidenceForPass([OperationsRecover()], BOUND, **options),
        ServiceOverTime(BOUND, time_limit=END - 1, **options),
    ]
    return check_history_and_decide_outcome(history, checkers, [], safety_only)


def test_the_periods_cover_the_history_and_leave_out_what_was_in_flight():
    account = get_service_account(build(lambda at, n: 2 < at < 4, FIRST, error_seconds=0.5))
    baseline, _, during, _, after = account.periods
    assert [one.kind for one in account.periods] == ["baseline", "change", "fault", "change", "recovery"]
    assert sum(len(account.select(one)) for one in account.periods) == END * 20
    assert (baseline.faults, during.faults) == ((), after.faults)
    assert account.attempts.measure(during.begin_ns, during.end_ns) == Service(20, errors=10, outage=0.975)
    served = account.attempts.measure(after.begin_ns, after.end_ns)
    assert (served.errors, served.returned, served.latency) == (20, 1.035, 0.01)


OUTAGES = {
    "down": is_down_until_restart,
    "read-only": lambda at, n: 2 < at < 29 and n % 2 == 0,
    "one node": lambda at, n: 2 < at < 29 and n % 3 == 0,
    "a fifth": lambda at, n: 2 < at < 29 and n % 5 == 0,
    "late": lambda at, n: 2 < at < 10,
    "relapse": lambda at, n: 12 < at < 29,
    "relapse after the last fault": lambda at, n: 29.5 < at < 35.5,
}
TWINS = {
    "backoff": lambda at, n: 2 < at < 7.9,
    "breaker": lambda at, n: 2 < at < 7.9 and n % 19 != 0,
    "cold cache, and steady errors": lambda at, n: (2 < at < 7.9 and n % 5 < 3) or n % 47 == 46,
    "always a fifth": lambda at, n: n % 5 == 0,
    "stalls": lambda at, n: 9 < at < 11 or 16 < at < 18,
}


@pytest.mark.parametrize("name", OUTAGES)
def test_a_repair_does_not_hide_a_missed_deadline(name):
    assert judge(build(OUTAGES[name])).outcome == "no liveness"


@pytest.mark.parametrize("name", TWINS)
def test_an_awkward_recovery_passes(name):
    results = judge(build(TWINS[name]))
    assert (results.outcome, results.untested) == ("valid", [])


@pytest.mark.parametrize(
    ("fault_at", "outages_at", "end", "limit", "outcome"),
    [
        (15, (25, 37, 49), 60, 0, "no liveness"),
        (2, (25, 37, 49), 60, 0, "unknown"),  # the baseline fits between two outages
        (15, (25, 37, 49), 60, 90, "unknown"),
        (15, (37, 49), 60, 0, "unknown"),
        (15, (25, 37, 49), 90, 90, "valid"),
        (15, (25, 37), 60, 0, "valid"),
        (15, (49,), 60, 0, "valid"),
        (15, (1, 13, 25, 37, 49), 60, 0, "valid"),
        (15, (25, 100, 200), 240, 0, "valid"),
    ],
)
def test_short_outages_must_not_keep_returning(fault_at, outages_at, end, limit, outcome):
    steps = fault("kill", fault_at, fault_at + 1)
    history = build(lambda at, n: any(0 < at - since < 3 for since in (fault_at, *outages_at)), steps, end)
    checkers = [ServiceOverTime(BOUND, time_limit=end - 1, recovery_limit_seconds=limit)]
    assert check_history_and_decide_outcome(history, checkers, []).outcome == outcome


@pytest.mark.parametrize(
    ("since", "until", "outcome"), [(20, END, "no liveness"), (34, END, "unknown"), (32, 34, "valid")]
)
def test_a_service_that_dies_after_its_recovery_never_passes(since, until, outcome):
    assert judge(build(lambda at, n: since < at < until, FIRST)).outcome == outcome


@pytest.mark.parametrize(("until", "is_watched"), [(12, True), (7.5, False)])
def test_a_run_watches_a_new_outage_past_the_deadline(until, is_watched):
    run = ObservedRun(build(lambda at, n: 7 < at < until and n % 6 == 0, FIRST, end=12), BOUND)
    progress = Progress({*NODES}, {"read", "write"}, [], run.list_earliest(), has_had_faults=True)
    collector = OperationsRecover().create_collector(progress)
    for _, op in run.iter_completed(run.heal_ns):
        collector.record(op)
    assert collector.shortfalls.is_undecided(BOUND * 10**9, 8 * 10**9) == is_watched


@pytest.mark.parametrize(
    ("fails", "is_new"),
    [
        (lambda at, n: at > 2 and n % 32 == 0, True),
        (lambda at, n: n % 32 == 0, False),
        (lambda at, n: 2 < at < 6, False),
    ],
)
def test_a_pass_says_how_long_it_watched_and_mentions_new_errors(fails, is_new):
    results = judge(build(fails, FIRST))
    assert results.outcome == "valid"
    assert "The service was watched for 33.0 s after the last heal." in results.tested
    assert ("requests still failed, against" in str(results.tested)) == is_new


@pytest.mark.parametrize(("until", "seconds"), [(7.5, 4.5), (10, 0)])
def test_a_stall_across_the_deadline_is_no_late_recovery(until, seconds):
    results = judge(build(lambda at, n: 6 < at < until, FIRST))
    assert read_periods(results.verdicts)[-1].recovered == pytest.approx(seconds, abs=0.1)


def test_the_verdict_names_the_fault_and_the_repair():
    results = judge(build(is_down_until_restart))
    assert "After the fault pause on n1 at 2.0 s, none of 250 attempts at read" in results.summary
    assert "returned only at 29.1 s, after the fault kill on n2 at 28.0 s" in results.summary
    assert [one.recovery for one in read_periods(results.verdicts)] == [
        None,
        None,
        "failed",
        None,
        "recovered",
    ]


def test_a_fault_before_the_deadline_leaves_the_recovery_unseen():
    results = judge(build(is_down_until_restart), recovery_limit_seconds=90)
    assert results.outcome == "valid"
    assert "The recovery from the fault pause on n1 at 2.0 s was not seen" in results.summary


@pytest.mark.parametrize(("limit", "outcome"), [(90, "unknown"), (20, "no liveness")])
def test_an_interrupt_before_the_longest_wait_proves_no_outage(limit, outcome):
    checkers = [EvidenceForPass([OperationsRecover()], BOUND, recovery_limit_seconds=limit)]
    problems = [ProblemRecord(kind="interrupted", message="interrupted")]
    history = build(lambda at, n: at > 2, FIRST)
    assert check_history_and_decide_outcome(history, checkers, problems).outcome == outcome


def test_no_note_on_too_few_attempts_contradicts_an_outage():
    history = build(lambda at, n: at > 2, FIRST, end=4)
    checkers = [EvidenceForPass([OperationsRecover()], BOUND)]
    assert "Too few attempts" in str(check_history_and_decide_outcome(history, checkers, []).untested)
    outage = ProblemRecord(kind="recovery", message="no operation succeeded")
    assert not check_history_and_decide_outcome(history, checkers, [outage]).untested


@pytest.mark.parametrize(("survived", "valid"), [("pause", "invalid"), ("kill", "allowed")])
def test_an_unsurvived_fault_excuses_only_later_outages(survived, valid):
    terms = Terms(NODES, Roles(survives=dict.fromkeys(NODES, (survived,))))
    checker = apply_terms(ServiceOverTime(BOUND, time_limit=END - 1), terms)
    assert checker.check(build(is_down_until_restart)).valid == valid


@pytest.mark.parametrize(("at", "outcome"), [(32, "no liveness"), (1, "valid")])
def test_an_extreme_fault_excuses_only_later_outages(at, outcome):
    history = build(is_down_until_restart, BOTH + fault("broken-disk", at, at + 0.5))
    assert judge(history, safety_only=True).outcome == outcome


@pytest.mark.parametrize(("until", "valid"), [(29, "invalid"), (34, "valid")])
def test_errors_that_only_a_new_client_program_ends_may_be_its_own(until, valid):
    checker = ServiceOverTime(BOUND, time_limit=30, client_restart_seconds=33)
    assert checker.check(build(lambda at, n: 2 < at < until)).valid == valid


@pytest.mark.parametrize(
    ("back_at", "limit", "outcome"), [(40, 10, "valid"), (70, 10, "no liveness"), (40, 0, "no liveness")]
)
def test_only_a_default_deadline_allows_for_backoff(back_at, limit, outcome):
    history = build(lambda at, n: 2 < at < back_at, fault("kill", 2, 22), end=75)
    assert judge(history, recovery_limit_seconds=limit).outcome == outcome
    assert (Availability(10, is_default=bool(limit)).check(history).valid == "valid") == (outcome == "valid")


@pytest.mark.parametrize(("until", "seconds"), [(29, 54), (4, 10)])
def test_a_backoff_grows_until_the_service_is_back(until, seconds):
    assert allow_for_backoff(build(lambda at, n: 2 < at < until), 10) == seconds


@pytest.mark.parametrize(("back_at", "valid"), [(7.99, "valid"), (9, "invalid")])
def test_requests_from_before_the_deadline_may_time_out_after_it(back_at, valid):
    history = build(lambda at, n: 2 < at < back_at, FIRST, code=ErrorCode.TIMEOUT, error_seconds=2)
    verdict = Availability(BOUND, response_seconds=0.5).check(history)
    assert (verdict.valid, UNTESTED in verdict.details) == (valid, valid == "valid")


@pytest.mark.parametrize(("steps", "outcome"), [(FIRST + CONSTANT_SKEW, "no liveness"), (JUMP, "valid")])
def test_only_a_clock_that_was_set_back_delays_a_recovery(steps, outcome):
    assert judge(build(is_down_until_restart, steps + fault("kill", 28, 29))).outcome == outcome


@pytest.mark.parametrize(
    ("steps", "at", "seconds"), [(CONSTANT_SKEW, 40, 120), (JUMP, 13, 20), (JUMP, 40, 0), (BOTH, 40, 0)]
)
def test_the_skew_in_force(steps, at, seconds):
    assert compute_skew_seconds(build(is_down_until_restart, steps), len(NODES), at * 10**9) == seconds


@pytest.mark.parametrize(("kind", "outcome"), [("missing", "unknown"), ("repeated", "invalid")])
def test_a_skew_that_is_too_large_to_await_doubts_only_unfinished_work(kind, outcome):
    verdict = Verdict(
        checker="invariant", valid="invalid", summary="", evidence=[Evidence(kind=kind, summary="")]
    )
    problem = ProblemRecord(kind="doubt", message="", code=CLOCK_SKEW)
    assert judge_run(History([]), [verdict], [problem]).outcome == outcome


def run_until_recovered(seed, before, after):
    """Return the outcome and length of a run with these shares of errors, which ends as a real one would."""
    random = Random(seed)
    history = build(lambda at, n: random.random() < (before if at < 2 else 1 if at < 3 else after), FIRST)
    run = ObservedRun(history, BOUND)
    progress = Progress({*NODES}, {"read", "write"}, [], run.list_earliest(), has_had_faults=True)
    collector = OperationsRecover().create_collector(progress)
    for _, op in run.iter_completed(run.heal_ns):
        collector.record(op)
        if collector.is_complete():
            break
    return judge(History(history.ops[: op.index + 1])).outcome, op.time / 1e9


@pytest.mark.parametrize(
    ("before", "after", "outcome"),
    [(0, 0.2, "no liveness"), (0, 1 / 3, "no liveness"), (0.02, 0.02, "valid")],
)
def test_a_run_waits_until_random_errors_can_be_judged(before, after, outcome):
    assert {run_until_recovered(seed, before, after)[0] for seed in range(20)} == {outcome}


def find_end_of_watch(fails):
    """Return when a run would end its last recovery, which begins at 29 s."""
    run = ObservedRun(build(fails, end=60), BOUND)
    recoveries = [[op for _, op in run.iter_completed() if 3e9 < op.time < 28e9]]
    progress = Progress(
        {*NODES}, {"read", "write"}, [], run.list_earliest(), (), None, True, earlier_recoveries=recoveries
    )
    collector = OperationsRecover().create_collector(progress)
    for _, op in run.iter_completed(run.heal_ns):
        collector.record(op)
        if collector.is_complete():
            break
    return op.time / 1e9


@pytest.mark.parametrize(
    ("fails", "end"),
    [
        (lambda at, n: False, 31),
        (lambda at, n: 3 < at < 7, 31),  # a slow recovery is no relapse
        (lambda at, n: 7 < at < 9, 35.2),
        (lambda at, n: 20 < at < 22, 31),
        (lambda at, n: at > 3 and (at - 3) % 26 % 6 > 4, 60),
    ],
)
def test_the_last_recovery_outlasts_the_calm_before_an_earlier_relapse(fails, end):
    assert find_end_of_watch(fails) == pytest.approx(end, abs=0.2)


def test_a_node_that_fails_a_request_is_watched_on_its_own():
    assert find_end_of_watch(lambda at, n: n == 29 * 20 + 11) > 33.5


@pytest.mark.parametrize(("period", "status"), [(7, "not seen"), (1000, "recovered")])
def test_errors_that_a_fault_cuts_short_are_not_called_a_recovery(period, status):
    history = build(lambda at, n: 3 < at < 5 and n % period == 1, FIRST + fault("kill", 5, 6))
    assert read_periods(judge(history).verdicts)[2].recovery == status


def test_an_unseen_recovery_does_not_cite_a_deadline_that_has_passed():
    (note,) = judge(build(lambda at, n: 26 < at < 29)).untested
    assert "was not seen" in note and "too few or too recent" in note and "may take" not in note


@pytest.mark.parametrize(("last", "outcome"), [(50, "no liveness"), (24, "valid")])
def test_relapses_count_while_the_run_watches_after_its_time_limit(last, outcome):
    history = build(lambda at, n: 9 < at < last and at % 10 > 8, fault("kill", 9, 10), 66)
    checkers = [ServiceOverTime(BOUND, time_limit=11)]
    assert check_history_and_decide_outcome(history, checkers, []).outcome == outcome


@pytest.mark.parametrize(
    ("usual", "last", "valid"), [(0.7, 0.7, "valid"), (0.01, 0.7, "invalid"), (0.7, 3, "invalid")]
)
def test_a_slow_store_may_answer_its_first_request_as_slowly_as_before(usual, last, valid):
    events = [(at, "info", "nemesis", f, value) for at, f, value in FIRST * 2]
    events += [(0.1, "invoke", 0, "write", 1), (0.1 + usual, "ok", 0, "write", 1)]
    events += [(7.9, "invoke", 0, "write", 2), (7.9 + last, "ok", 0, "write", 2)]
    history = History(
        Op(index, round(at * 1e9), kind, process, f, value=value, node="n1" if process == 0 else None)
        for index, (at, kind, process, f, value) in enumerate(sorted(events, key=lambda event: event[0]))
    )
    assert Availability(BOUND, response_seconds=0.5).check(history).valid == valid


@pytest.mark.parametrize(
    ("until", "next_fault", "outcome"), [(13, 11, "no liveness"), (13, 8.5, "valid"), (7.9, 11, "valid")]
)
def test_requests_that_hang_from_the_deadline_to_the_next_fault_count(until, next_fault, outcome):
    steps = FIRST + fault("kill", next_fault, 13)
    history = build(lambda at, n: 2 < at < until, steps, code=ErrorCode.TIMEOUT, error_seconds=5)
    assert judge(history).outcome == outcome


def test_a_pass_claims_only_that_requests_were_served():
    summary = judge(build(lambda at, n: 2 < at < 3, FIRST)).verdicts[1].summary
    assert summary == "After 1 of 1 heal, the system was seen to serve requests as before."
