"""When a fault on the leader may end, given the clients' events."""

from types import SimpleNamespace

import pytest

from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.run.live_service import LiveService
from splitbrain.harness.run.takeover import Loss, TakeoverWait

STEP_NS = 100_000_000
BOUND_SECONDS = 20


def measure_fault(is_serving):
    """Return the seconds of a fault. A client sends ten writes a second, which wait until n2 serves."""
    service, clock = LiveService(has_background_work=False), SimpleNamespace(time=0)
    test = SimpleNamespace(options=SimpleNamespace(client_nodes=("n1", "n2")))
    driver = SimpleNamespace(now=lambda: clock.time)
    loss = Loss(frozenset({"n1"}), is_awaited=True)
    wait = TakeoverWait(test, driver, service, lambda: None, loss, 0, 4, 0, BOUND_SECONDS, 2)
    for kind in ("invoke", "ok"):
        service.record_client_event(Op(0, 1, kind, 0, "write", "x", 1, node="n2"))
    service.record_nemesis_event(Op(0, 1, "info", NEMESIS, "start-partition"))
    waiting = []
    while not clock.time or not wait.is_over():
        clock.time += STEP_NS
        waiting.append(clock.time)
        service.record_client_event(Op(0, clock.time, "invoke", clock.time, "write", "x", 1, node="n2"))
        while waiting and is_serving(clock.time / 1e9):
            service.record_client_event(Op(0, clock.time, "ok", waiting.pop(), "write", "x", 1, node="n2"))
    return clock.time / 1e9


@pytest.mark.parametrize(
    ("is_serving", "seconds"),
    [
        (lambda at: at >= 2, 4),
        (lambda at: 2 <= at < 2.5 or at >= 9, 9),
        (lambda at: 2 <= at < 2.5, BOUND_SECONDS),
    ],
    ids=["lasting", "a burst, and later service", "only a burst"],
)
def test_a_burst_of_answers_does_not_end_the_fault(is_serving, seconds):
    assert measure_fault(is_serving) == seconds
