"""The choice of the faulted call that a report shows."""

from splitbrain.harness.reading.report.call_diagram import (
    describe_faulted_call,
    find_nearest_faulted_call,
    lay_out_diagram,
)
from splitbrain.harness.reading.report.operation_table import OperationRow
from splitbrain.harness.store.calls import Call


def test_a_delayed_request_is_near_the_operation_during_which_it_arrives():
    late = Call("api", "db", "SET", 1.0, fault="delay", delivered=5.05)
    other = Call("api", "db", "GET", 6.0, fault="reset")
    read = OperationRow(5.0, 5.1, "api", "read", "ok", is_marked=True)
    assert find_nearest_faulted_call([late, other], [read]) == late


ORDER = OperationRow(1.0, 1.2, "api", "order", "ok", is_marked=True)


def test_only_a_fault_away_from_the_request_comes_with_the_next_ones():
    own = Call("api", "db", "INSERT", 1.1, fault="reset")
    first, second = (Call("worker", "db", name, at, fault="reset") for name, at in [("SET", 1.3), ("POP", 2)])
    assert "POP" in describe_faulted_call(first, [first, second], [ORDER])
    assert "POP" not in describe_faulted_call(own, [own, second], [ORDER])


def test_a_busy_worker_leaves_room_for_the_calls_of_the_request():
    calls = [Call("api", "db", "INSERT", 1.1), Call("worker", "db", "SET", 1.3, fault="reset")]
    calls += [Call("worker", "db", "POP", 1.3 + number / 1000) for number in range(1, 30)]
    shown = {one.text for one in lay_out_diagram(calls, [ORDER], []).messages}
    assert shown == {"order", "ok", "INSERT", "SET: connection reset", "POP"}


def test_another_request_that_arrives_late_during_the_operation_is_named():
    own = Call("api", "db", "INSERT", 1.1, fault="delay", delivered=3.0)
    late = Call("worker", "db", "COMMIT", 0.1, fault="delay", delivered=1.15)
    early = Call("worker", "db", "BEGIN", 0.1, fault="delay", delivered=0.5)
    text = describe_faulted_call(own, [early, late, own], [ORDER])
    assert "COMMIT from worker to db was delayed until 1.150 s" in text
    assert "BEGIN" not in text


FOLLOWED = ORDER._replace(identifier=7)
JOURNEY = [
    Call("worker", "queue", "gRPC /jobs.Queue/Poll", 0.1, 5.0, "ok", response_ids=(7,)),
    Call("api", "queue", "gRPC /jobs.Queue/Add", 1.1, 1.15, "answered", request_ids=(7,)),
    Call("api", "queue", "gRPC /jobs.Queue/Add", 1.1, fault="reset", request_ids=(8,)),
    Call("worker", "bank", "POST /pay", 5.1, 5.2, "ok", "lose-response", request_ids=(7,)),
    Call("worker", "bank", "POST /pay", 9.0, 9.1, "ok", request_ids=(7,)),
]


def test_the_id_is_followed_past_a_nearer_fault_to_the_last_effect():
    drawn = lay_out_diagram(JOURNEY, [FOLLOWED], [])
    assert (drawn.followed, drawn.lanes) == ("7", ["client", "api", "queue", "worker", "bank"])
    assert [one.text for one in drawn.messages] == [
        *("order", "Add", "answered", "ok", "Poll: ok"),
        *("POST /pay", "ok: response lost", "POST /pay", "ok"),
    ]
    hit = find_nearest_faulted_call(JOURNEY, [FOLLOWED])
    assert "ID 7: at 5.100 s, the response to POST /pay" in describe_faulted_call(hit, JOURNEY, [FOLLOWED])
    assert lay_out_diagram(JOURNEY, [ORDER._replace(identifier=9)], []).followed == ""


def test_repeated_reads_do_not_crowd_out_the_effects():
    reads = [Call("api", "db", "SELECT", at / 10, at / 10, "ok", response_ids=(7,)) for at in range(20, 200)]
    drawn = lay_out_diagram([*JOURNEY, *reads], [FOLLOWED], [])
    assert [one.at for one in drawn.messages if one.text == "POST /pay"] == [5.1, 9.0]
    assert (drawn.messages[-1].at, drawn.left_out) == (9.1, 164)


def test_a_fault_right_after_a_workers_step_is_drawn_as_doubtful():
    calls = [*JOURNEY[:3], Call("worker", "queue", "ACK", 5.01, fault="reset")]
    assert (
        lay_out_diagram(calls, [FOLLOWED], []).messages[-1].text == "ACK: connection reset (without the ID)"
    )
