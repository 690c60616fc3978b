"""A stated outage is no longer than the clients watched it."""

import pytest

from splitbrain.checkers.service_account import get_service_account
from splitbrain.harness.history import History, Op

SECOND_NS = 10**9
END_NS = 40 * SECOND_NS


def build_attempts(answered_at):
    """Reads begin each second from 10 s to 29 s, and fail after a second. Later ones take a second too."""
    reads = [*((at, "fail") for at in range(10, 30)), *((at, "ok") for at in answered_at)]
    ops = []
    for at, result in reads:
        for seconds, type_ in ((at, "invoke"), (at + 1, result)):
            ops.append(
                Op(index=len(ops), time=seconds * SECOND_NS, type=type_, process=0, f="read", node="n1")
            )
    return get_service_account(History(ops)).attempts


@pytest.mark.parametrize(("answered_at", "watched", "whole"), [([], 20, 30), ([38], 20, 29), ([30], 21, 21)])
def test_an_outage_ends_when_the_clients_stop_asking(answered_at, watched, whole):
    attempts = build_attempts(answered_at)
    assert attempts.measure_watched(0, END_NS).outage == watched
    assert attempts.measure(0, END_NS).outage == whole
