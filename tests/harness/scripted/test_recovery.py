"""The deadlines of a scripted test's waits, and the recovery that its close requires."""

from contextlib import nullcontext
from functools import partial

import pytest

import splitbrain
from splitbrain import Exemption, Proconsul, Promise
from splitbrain.harness.run import crowding
from splitbrain.harness.scripted.deadlines import Deadline, ExcusedTimeout
from splitbrain.harness.store import read_results

pytestmark = pytest.mark.filterwarnings("ignore:splitbrain")

USUAL_SECONDS = 2.0
DEFAULT_SECONDS = 5.0
"""These stand for the 20 s after which a recovery gets a note, and for its deadline of 90 s."""


@pytest.fixture
def start(tmp_path):
    return partial(splitbrain.start_cluster, world="sim", nodes=1, seed=1, store=tmp_path)


def fail_if(condition, match):
    return pytest.raises(AssertionError, match=match) if condition else nullcontext()


def declare_recovery(monkeypatch, seconds):
    """With None, proconsul has the deadlines of a system file without `recovery`."""
    monkeypatch.setattr(Proconsul, "get_max_recovery_seconds", lambda *_: seconds or USUAL_SECONDS)
    limit = DEFAULT_SECONDS if seconds is None else None
    monkeypatch.setattr(Proconsul, "recovery_limit_seconds", limit, raising=False)


def start_timer(cluster, seconds):
    """Return a condition that holds after this many simulated seconds."""
    clock = cluster._session.read_clock
    due = clock() + seconds
    return lambda: clock() >= due


def delay_recovery(monkeypatch, cluster, seconds):
    is_due = start_timer(cluster, seconds)

    async def has_finished_recovering(*_):
        return is_due()

    monkeypatch.setattr(Proconsul, "has_finished_recovering", has_finished_recovering)


@pytest.mark.parametrize(
    ("recovery", "outage", "needed", "outcome"),
    [
        (None, 1, 4, "valid"),
        (None, 1, 7, "no liveness"),
        (None, 5, 7, "valid"),  # the default is twice the outage
        (2, 5, 4, "no liveness"),
    ],
)
def test_the_wait_for_the_recovery_has_the_deadline_of_a_run(
    start, tmp_path, monkeypatch, recovery, outage, needed, outcome
):
    declare_recovery(monkeypatch, recovery)
    with fail_if(outcome != "valid", "has not settled"), start() as cluster:
        with cluster.kill("n1"):
            cluster.sleep(outage)
        delay_recovery(monkeypatch, cluster, needed)
        cluster.wait_for_recovery()
    assert read_results(tmp_path / "latest").outcome == outcome


@pytest.mark.parametrize(
    ("recovery", "failover", "timeout", "is_late"),
    [(60, 4, None, False), (10, 15, None, False), (10, 4, None, True), (60, 4, 30, True)],
)
def test_a_condition_may_take_as_long_as_the_system_has_declared(
    start, monkeypatch, recovery, failover, timeout, is_late
):
    declare_recovery(monkeypatch, recovery)
    monkeypatch.setattr(Proconsul, "get_fault_duration_seconds", lambda *_: failover)
    with fail_if(is_late, "did not hold within 30 s"), start() as cluster:
        assert cluster.wait_until(start_timer(cluster, 32), timeout=timeout)


@pytest.mark.parametrize(("needed", "is_red"), [(2, False), (6, True)])
def test_the_close_requires_the_recovery(start, monkeypatch, needed, is_red):
    declare_recovery(monkeypatch, 4)
    with fail_if(is_red, "(?s)unknown.*has not recovered from the test's faults"), start() as cluster:
        cluster.restart("n1")
        delay_recovery(monkeypatch, cluster, needed)


@pytest.mark.parametrize("reason", ["no fault", "a fault in effect", "a waiver"])
def test_the_close_requires_no_recovery_that_the_system_does_not_owe(start, tmp_path, monkeypatch, reason):
    if reason == "a waiver":
        promise = Promise("It needs an operator after a crash", unless=(Exemption("crash", recovers=False),))
        monkeypatch.setattr(Proconsul, "promises", lambda *_: {"register": promise})
    with start() as cluster:
        if reason == "a fault in effect":
            cluster.kill("n1")
        if reason == "a waiver":
            cluster.restart("n1")
        delay_recovery(monkeypatch, cluster, 1000)
    assert read_results(tmp_path / "latest").outcome == "valid"


@pytest.mark.parametrize(
    ("is_guessed", "is_saturated", "seconds", "is_excused"),
    [(True, True, 30, True), (True, False, 10, False), (False, True, 10, False)],
)
def test_saturated_processors_put_off_only_a_guessed_deadline(
    monkeypatch, is_guessed, is_saturated, seconds, is_excused
):
    monkeypatch.setattr(crowding, "_was_cpu_saturated_between", lambda *_: is_saturated)
    now = 0
    deadline = Deadline(lambda: now, 10, is_guessed=is_guessed)
    while not deadline.has_passed():
        now += 1
    assert now == seconds + 1
    assert isinstance(deadline.build_timeout("no leader"), ExcusedTimeout) == is_excused
