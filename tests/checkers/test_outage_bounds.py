"""Bounds on an outage: each broken application beside the nearest correct one."""

import pytest
from msgspec.structs import replace

from splitbrain.checkers.outage_bounds import BoundedOutages
from splitbrain.harness.history import History
from splitbrain.harness.records.availability import (
    NO_ERRORS_FOR,
    RESPONDS_WITHIN,
    TESTED_ENTRIES,
    OutageBound,
)
from splitbrain.harness.records.options import Roles
from splitbrain.harness.systems import AvailabilityPromise, Options
from splitbrain.harness.verdict import UNTESTED
from tests.support.absences import TIMEOUT, build_history, down, lose

NODES = ("api", "db", "cache")
SHOP = Options(NODES, 3, roles=Roles(requests_to=("api",), has_majority=False))
FREEZE, BRIEF_FREEZE = lose("pause", "db", 5, 15), lose("pause", "db", 5, 6)
KILL, BRIEF_KILL = lose("kill", "db", 5, 15), lose("kill", "db", 5, 6)


def record(steps, behave=lambda *_: False, rate=10):
    return build_history(steps, behave, ["api"], rate)


def check(history, key, seconds=2.0, timeout=TIMEOUT):
    bound = OutageBound(key, "db", seconds)
    return BoundedOutages(AvailabilityPromise((), bounds=[bound]), bound, SHOP, 20, timeout).check(history)


def delay(seconds, begin=5, end=15):
    return lambda at, *_: seconds if begin <= at < end else False


def hold_until(end):
    return lambda at, *_: end - at if 5 <= at < end else False


@pytest.mark.parametrize(
    ("steps", "behave", "valid"),
    [
        pytest.param(FREEZE, delay(TIMEOUT), "invalid", id="hangs"),
        pytest.param(FREEZE, delay(2.5), "invalid", id="late"),
        pytest.param(FREEZE, delay(TIMEOUT, 8, 8.05), "invalid", id="one hangs"),
        pytest.param(FREEZE, delay(TIMEOUT, 4.85, 4.95), "invalid", id="in flight"),
        pytest.param(BRIEF_FREEZE, delay(2.5, 5, 6), "invalid", id="late after the heal"),
        pytest.param(FREEZE, delay(1.9), "valid", id="slow"),
        pytest.param(FREEZE, down(5, 15), "valid", id="fails fast"),
        pytest.param(FREEZE, delay(2.5, 0), "unknown", id="always late"),
        pytest.param(lose("pause", "api", 5, 15), delay(TIMEOUT), "valid", id="itself frozen"),
        pytest.param(lose("pause", "cache", 5, 15), delay(TIMEOUT), "valid", id="another node"),
        pytest.param(FREEZE + lose("pause", "api", 6, 14), delay(TIMEOUT, 5, 14), "valid", id="next fault"),
    ],
)
def test_the_time_to_any_response(steps, behave, valid):
    verdict = check(record(steps, behave), RESPONDS_WITHIN)
    assert verdict.valid == valid, verdict.summary
    assert {one.kind for one in verdict.evidence} == ({"late-response"} if valid != "valid" else set())


@pytest.mark.parametrize(
    ("steps", "behave", "valid"),
    [
        pytest.param(BRIEF_KILL, down(5, 6), "invalid", id="no retry"),
        pytest.param(KILL, down(6.5, 15), "invalid", id="gives up early"),
        pytest.param(BRIEF_KILL, down(6.2, 6.3), "invalid", id="stale connection"),
        pytest.param(BRIEF_FREEZE, down(7.5, 8), "invalid", id="circuit breaker"),
        pytest.param(BRIEF_KILL, hold_until(6.2), "valid", id="retries"),
        pytest.param(KILL, down(7.1, 16), "valid", id="gives up late"),
        pytest.param(lose("kill", "db", 5, 6.8), down(7.1, 8), "valid", id="longer with its start"),
        pytest.param(lose("kill", "db", 5, 5.8), down(7.5, 8), "unknown", id="perhaps a slow start"),
        pytest.param(BRIEF_KILL, lambda at, *_: round(at * 10) % 5 == 0, "unknown", id="usual errors"),
        pytest.param(lose("kill", "db", 1, 4.5) + BRIEF_KILL, down(3.1, 6), "valid", id="not recovered yet"),
    ],
)
def test_errors_in_a_brief_outage(steps, behave, valid):
    verdict = check(record(steps, behave), NO_ERRORS_FOR)
    assert verdict.valid == valid, verdict.summary
    assert {one.kind for one in verdict.evidence} == ({"failed-request"} if valid != "valid" else set())


@pytest.mark.parametrize("key", [RESPONDS_WITHIN, NO_ERRORS_FOR])
def test_a_client_that_gives_up_before_the_bound_proves_nothing(key):
    verdict = check(record(FREEZE, delay(TIMEOUT)), key, seconds=6)
    assert verdict.valid == "unknown" and "--op-timeout=15" in verdict.summary


def test_a_stall_of_the_harness_is_not_the_programs_delay():
    history = record(FREEZE, delay(3, 7.95, 11))
    stalled = {op.process for op in history.ops if op.type == "invoke" and 8.05e9 < op.time < 11e9}
    rest = (op for op in history.ops if op.process not in stalled)
    verdict = check(History([replace(op, index=index) for index, op in enumerate(rest)]), RESPONDS_WITHIN)
    assert verdict.valid == "unknown" and "may have stalled" in verdict.summary
    assert check(history, RESPONDS_WITHIN).valid == "invalid"


@pytest.mark.parametrize(
    ("key", "steps", "is_tested", "gap"),
    [
        (RESPONDS_WITHIN, FREEZE, True, None),
        (RESPONDS_WITHIN, KILL, True, "never silent"),
        (RESPONDS_WITHIN, BRIEF_FREEZE, False, "no fault hit only that for 2 s"),
        (NO_ERRORS_FOR, BRIEF_KILL + lose("kill", "db", 9, 15), True, None),
        (NO_ERRORS_FOR, KILL, True, "no outage ended within"),
        (NO_ERRORS_FOR, BRIEF_KILL, False, "no fault hit only that for 2 s"),
        (NO_ERRORS_FOR, lose("kill", "cache", 5, 15), False, "no fault hit only that"),
    ],
)
def test_what_no_fault_has_tested_is_reported(key, steps, is_tested, gap):
    details = check(record(steps), key).details
    assert details[TESTED_ENTRIES] == [f"db ({key})"] * is_tested
    assert gap in details[UNTESTED] if gap else UNTESTED not in details


def test_an_outage_without_requests_tests_nothing():
    assert UNTESTED in check(record(lose("pause", "db", 5, 9), rate=0.1), RESPONDS_WITHIN).details


@pytest.mark.parametrize(("away", "valid"), [("db", "unknown"), ("cache", "valid")])
def test_connections_beside_a_load_do_not_keep_a_bound(away, valid):
    probes = build_history(lose("pause", away, 5, 15), hosts=["api"], functions=["probe"])
    history = History(replace(op, key="connection") if op.f == "probe" else op for op in probes.ops)
    assert check(history, RESPONDS_WITHIN).valid == valid
