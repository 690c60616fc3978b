"""What the tests of Jepsen's own checkers say of histories (jepsen-io/jepsen, `checker_test.clj` and
`tests/`)."""

import pytest

from tests.checkers.peers.conftest import Judged


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("1 invoke enqueue 1", "unknown"),
        ("1 ok enqueue 1", "valid"),
        ("2 invoke dequeue; 1 invoke enqueue 1; 2 ok dequeue 1", "valid"),
        ("1 ok dequeue 1", "invalid"),
    ],
)
def test_queues(judged: Judged, events: str, verdict: str) -> None:
    assert judged("unordered-queue", events).valid == verdict


def test_a_set_that_is_read_once(judged: Judged) -> None:
    added = "".join(
        f"{process} invoke add {element}; {process} {outcome} add {element};"
        for process, (outcome, element) in enumerate(
            [("ok", 0), ("ok", 1), ("info", 10), ("info", 11), ("fail", 20), ("fail", 21)]
        )
    )
    verdict = judged("set-final", f"{added} 9 invoke read; 9 ok read #{{0 10 30}}")
    assert verdict.valid == "invalid"
    assert [evidence.details["kind"] for evidence in verdict.evidence] == ["Lost", "Unexpected"]


@pytest.mark.parametrize(
    ("events", "verdict", "found"),
    [
        (
            "1 invoke enqueue 1; 2 invoke enqueue 2; 2 ok enqueue 2; 3 invoke dequeue; 3 ok dequeue 1;"
            "3 invoke dequeue; 3 ok dequeue 2",
            "valid",
            set(),
        ),
        (
            "1 invoke enqueue :hung; 2 invoke enqueue :enqueued; 2 ok enqueue :enqueued; "
            "3 invoke enqueue :dup; 3 ok enqueue :dup; 4 invoke dequeue; 5 invoke dequeue; "
            "5 ok dequeue :wtf; 6 invoke dequeue; 6 ok dequeue :dup; 7 invoke dequeue; 7 ok dequeue :dup",
            "invalid",
            {"phantom", "duplicated"},
        ),
    ],
)
def test_total_queues(judged: Judged, events: str, verdict: str, found: set[str]) -> None:
    told = judged("delivery", events)
    assert (told.valid, {one.details["kind"] for one in told.evidence}) == (verdict, found)


def test_unique_ids(judged: Judged) -> None:
    events = "; ".join(
        f"{n} invoke generate; {n} ok generate {given}" for n, given in enumerate((0, 1, 0, 0))
    )
    verdict = judged("unique-ids", f"{events}; 4 invoke generate; 4 info generate")
    assert verdict.valid == "invalid"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("0 invoke read; 0 ok read 0", "valid"),
        ("0 invoke read; 0 ok read 1", "invalid"),
        ("0 invoke add 1; 0 fail add 1; 0 invoke read; 0 ok read 0", "valid"),
        ("0 invoke add 1; 1 invoke read; 1 ok read 0; 1 invoke read; 1 ok read 1", "valid"),
        (
            "0 invoke read; 1 invoke add 1; 2 invoke read; 3 invoke add 2; 4 invoke read; 5 invoke add 4;"
            "6 invoke read; 7 invoke add 8; 8 invoke read; 0 ok read 6; 1 ok add 1; 2 ok read 0; 3 ok add 2;"
            "4 ok read 3; 5 ok add 4; 6 ok read {}; 7 ok add 8; 8 ok read 15",
            "",
        ),
        (
            "0 invoke read; 1 invoke add 1; 0 ok read 0; 0 invoke read; 1 ok add 1; 1 invoke add 2; "
            "0 ok read 3; 0 invoke read; 1 ok add 2; 0 ok read 5",
            "invalid",
        ),
    ],
)
def test_counters(judged: Judged, events: str, verdict: str) -> None:
    if verdict:
        assert judged("counter-bounds", events).valid == verdict
        return
    for read, expected in ((100, "invalid"), (12, "valid")):
        assert judged("counter-bounds", events.format(read)).valid == expected


A, A_ = "0 invoke add 0;", "0 ok add 0;"
R, SEEN, MISSING = "1 invoke read;", "1 ok read #{0};", "1 ok read #{};"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (A + A_, "unknown"),
        (A + R + MISSING, "unknown"),
        (A + A_ + R + SEEN, "valid"),
        (A + A_ + R + MISSING, "invalid"),
        *((events, "unknown") for events in (R + A + MISSING + A_, R + A + A_ + MISSING)),
        *((events, "unknown") for events in (A + R + MISSING + A_, A + R + A_ + MISSING)),
    ],
)
def test_an_element_of_a_set_that_is_read_all_the_time(judged: Judged, events: str, verdict: str) -> None:
    assert judged("set-full", events).valid == verdict


@pytest.mark.parametrize(
    ("events", "lost", "stale"),
    [
        # Both were seen, and at last neither is.
        (
            f"{A} 1 invoke add 1; 2 invoke read; 2 ok read #{{1}}; {A_} 1 ok add 1;"
            + "".join(f"2 invoke read; 2 ok read {seen};" for seen in ("#{0 1}", "#{0}", "#{}")),
            2,
            0,
        ),
        # Each is missing for a while.
        (
            f"{A} {A_} 1 invoke add 1; 1 ok add 1;"
            + "".join(f"2 invoke read; 2 ok read {seen};" for seen in ("#{1}", "#{0}", "#{0 1}")),
            0,
            2,
        ),
    ],
)
def test_elements_that_come_and_go(judged: Judged, events: str, lost: int, stale: int) -> None:
    details = judged("set-full", events).details
    assert (details["lost"], details["stale"]) == (lost, stale)


def test_long_forks(judged: Judged) -> None:
    asked = "{0} invoke read [[:r 0 nil] [:r 1 nil] [:r 2 nil]];"
    events = (
        asked.format(0) + asked.format(1) + "0 ok read [[:r 0 1] [:r 1 1] [:r 2 nil]];"
        "1 ok read [[:r 0 1] [:r 1 nil] [:r 2 1]]"
    )
    assert judged("long-fork:3", events).valid == "invalid"


WRITES = "0 invoke write 1; 0 ok write 1; 0 invoke write 2; 0 ok write 2;"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        *((f"{WRITES} 0 invoke read; 0 ok read {seen}", "valid") for seen in ("[1 2]", "[1]")),
        (f"{WRITES} 0 invoke read; 0 ok read [2]", "invalid"),
        (
            "0 invoke write 2; 1 invoke write 1; 1 ok write 1; 1 invoke read; 0 ok write 2; 1 ok read [1 2]",
            "valid",
        ),
        (
            "0 invoke write 1; 1 invoke write 2; 0 ok write 1; 0 invoke read; 1 ok write 2; 0 ok read [2 1]",
            "valid",
        ),
    ],
)
def test_causal_reverse(judged: Judged, events: str, verdict: str) -> None:
    assert judged("comments", events).valid == verdict


# --- Where we say something else, for reasons that docs/validation.md has ----------------------------------


@pytest.mark.parametrize("checker", ["unordered-queue", "unique-ids", "counter-bounds", "delivery"])
def test_where_nobody_did_anything_nothing_was_shown(judged: Judged, checker: str) -> None:
    assert judged(checker, "").valid == "unknown"


def test_an_element_that_was_refused_must_not_be_there(judged: Judged) -> None:
    verdict = judged("set-final", "0 invoke add 20; 0 fail add 20; 1 invoke read; 1 ok read #{20}")
    assert verdict.valid == "invalid"


def test_an_element_is_not_lost_while_it_may_still_be_in_the_queue(judged: Judged) -> None:
    events = (
        "1 invoke enqueue 1; 1 ok enqueue 1; 2 invoke enqueue 2; 2 ok enqueue 2;"
        "3 invoke dequeue; 3 ok dequeue 1"
    )
    assert judged("delivery", events).valid == "unknown"
    assert judged("delivery", f"{events}; 3 invoke dequeue; 3 ok dequeue nil").valid == "invalid"


@pytest.mark.parametrize(
    "events", [R + A + SEEN + A_, R + A + A_ + SEEN, A + R + SEEN + A_, A + R + A_ + SEEN]
)
def test_an_element_may_be_lost_if_nobody_looked_for_it_once_it_was_acknowledged(
    judged: Judged, events: str
) -> None:
    """To Jepsen it is there if anybody ever saw it."""
    verdict = judged("set-full", events)
    assert (verdict.valid, verdict.details["never read"]) == ("unknown", 1)
    assert judged("set-full", f"{events} {R} {SEEN}").valid == "valid"


def test_an_element_is_not_lost_if_a_read_that_ended_last_saw_it(judged: Judged) -> None:
    """Jepsen goes by which read began last."""
    events = f"{A} {A_} 2 invoke read; 3 invoke read; 3 ok read #{{}}; 2 ok read #{{0}}"
    details = judged("set-full", events).details
    assert (details["lost"], details["stale"]) == (0, 1)
