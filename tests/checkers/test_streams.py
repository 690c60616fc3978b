"""The checkers of the workload `stream` name each anomaly, and accept what a correct stream may do."""

import pytest

from splitbrain.checkers.streams import PublisherRecoveryChecker, StreamContentsChecker
from splitbrain.harness.history import History, Op


def history(*operations):
    """Each operation is (process, function, argument, outcome, result), and ends before the next begins."""
    events = []
    for process, f, argument, outcome, result in operations:
        for kind, value in (("invoke", argument), (outcome, result)):
            index = len(events)
            events.append(
                Op(index=index, time=index, type=kind, process=process, f=f, value=value, node=f"n{process}")
            )
    return History(events)


def publish(*records):
    return 1, "publish", [message for _, message in records], "ok", {"acknowledged": list(map(list, records))}


def unanswered(*messages):
    return 9, "publish", list(messages), "info", list(messages)


def read(process, *records, first=True, last=True):
    return process, "read", None, "ok", {"first": first, "last": last, "records": list(map(list, records))}


A, B, C = (1, "a"), (2, "b"), (3, "c")
ABSENT = 1, "read", None, "ok", None
CRASHED_READ = 8, "read", None, "info", None


@pytest.mark.parametrize(
    ("kinds", "operations"),
    [
        (["vanished"], [publish(A), ABSENT]),
        (["lost"], [publish(A, B), read(1, A), read(2, A)]),
        (["lost", "misplaced"], [publish(A), publish((1, "b")), read(1, (1, "b"))]),
        (["divergent"], [publish(A, B), read(1, A, B), read(2, A)]),
        (["divergent"], [publish(A), unanswered("b", "c"), read(1, A, B), read(2, A, (2, "c"))]),
        (["divergent"], [unanswered("b"), publish(A, C), read(1, A, B, C), read(2, A, C)]),
        (["unexpected"], [publish(A), read(1, A, B), unanswered("b")]),
        (["duplicated"], [publish(A), read(1, A, (2, "a"))]),
        (["reordered"], [publish(A, B), read(1, B, A)]),
        (["reordered"], [publish((None, "a")), publish((None, "b")), read(1, (None, "b"), (None, "a"))]),
        (["lost"], [publish(A, B), CRASHED_READ, read(1, B)]),
    ],
)
def test_each_anomaly_has_its_own_name(kinds, operations):
    verdict = StreamContentsChecker().check(history(*operations))
    assert (verdict.valid, [one.kind for one in verdict.evidence]) == ("invalid", kinds)


@pytest.mark.parametrize(
    "operations",
    [
        [publish(A), unanswered("b", "c"), read(1, A, C)],
        [publish(A), read(1, A), publish(B), read(2, A, B)],
        [publish(A, B), read(1, A, last=False), read(1, B, first=False)],
        [publish(A, B), read(1, A, last=False), read(1, A, B)],
        [publish((None, "a"), (None, "b")), read(1, (None, "b"), (None, "a"))],
        [publish(A), ABSENT, read(2, A)],
        [unanswered("a"), (1, "publish", ["b"], "ok", {"acknowledged": [list(A)]}), read(1, A)],
    ],
)
def test_a_correct_stream_is_valid(operations):
    assert StreamContentsChecker().check(history(*operations)).valid == "valid"


@pytest.mark.parametrize("operations", [[publish(A, B), read(1, A, last=False)], [unanswered("a"), ABSENT]])
def test_no_verdict_without_an_acknowledgement_and_a_complete_read(operations):
    assert StreamContentsChecker().check(history(*operations)).valid == "unknown"


def test_at_least_once_allows_a_duplicate():
    assert (
        StreamContentsChecker(may_duplicate=True).check(history(publish(A), read(1, A, (2, "a")))).valid
        == "valid"
    )


@pytest.mark.parametrize(
    ("valid", "reads"),
    [
        ("valid", [read(1, A, last=False), CRASHED_READ, read(2, B)]),
        ("unknown", [CRASHED_READ, read(2, B)]),
        ("invalid", [read(2, B)]),
        ("valid", [CRASHED_READ, read(2, B, A)]),
        ("invalid", [read(2, B, A)]),
    ],
)
def test_consuming_reads_add_up(valid, reads):
    assert StreamContentsChecker(is_consumed=True).check(history(publish(A, B), *reads)).valid == valid


@pytest.mark.parametrize(("valid", "extra"), [("valid", {}), ("invalid", {"stalled": 12.5})])
def test_a_stalled_connection_is_a_failure_of_liveness(valid, extra):
    verdict = PublisherRecoveryChecker().check(
        history((1, "flush", ["a"], "ok", {"acknowledged": [list(A)], **extra}))
    )
    assert (verdict.valid, verdict.outcome) == (valid, "liveness")
