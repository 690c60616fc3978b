"""The checker of logs with groups and transactions: its anomalies, and what Kafka permits."""

import pytest

from splitbrain.checkers.catalogue import build_checker_by_name
from splitbrain.checkers.kafka import KafkaChecker
from splitbrain.harness.cli import main
from splitbrain.harness.history import History, Op


def send(key, offset, message):
    return ["send", key, [offset, message]]


def poll(key, *pairs):
    return ["poll", {key: [list(pair) for pair in pairs]}]


def txn(process, *steps, outcome="ok", f="txn"):
    asked = [step[:1] if step[0] != "send" else [*step[:2], step[2][1]] for step in steps]
    return [("invoke", process, f, asked), (outcome, process, f, list(steps))]


def drain(key, *pairs):
    return txn(99, poll(key, *pairs), f="drain")


def assign(process, f="assign", key=1):
    return [("invoke", process, f, [key]), ("ok", process, f, [key])]


def overlap(*operations):
    return [one[at] for at in (0, 1) for one in operations]


def check(events, model="kafka"):
    ops = [
        Op(index=at, time=at, type=kind, process=process, f=f, value=value)
        for at, (kind, process, f, value) in enumerate(events)
    ]
    return build_checker_by_name(model).check(History(ops))


A, B, C = (0, "a"), (2, "b"), (5, "c")
SENT = txn(0, send(1, *A)) + txn(0, send(1, *B)) + txn(0, send(1, *C))
DRAINED = drain(1, A, B, C)
JUMP = txn(1, poll(1, A)) + txn(1, poll(1, C))
REPEAT = txn(1, poll(1, A)) + txn(1, poll(1, A))
BOTH = send(1, *A), send(2, *B)

ANOMALIES = [
    ("aborted-read", txn(0, send(1, *A), outcome="fail") + drain(1, A)),
    ("aborted-read", txn(0, send(1, *A), ["abort"]) + drain(1, A)),
    ("unexpected", drain(1, A)),
    ("unexpected", drain(1, A) + txn(0, send(1, *A))),
    ("precommitted-read", txn(0, send(1, *A), poll(1, A))),
    ("torn-transaction", txn(0, *BOTH) + drain(2) + drain(1, A)),
    ("torn-transaction", txn(0, *BOTH, outcome="info") + drain(1, A) + drain(2)),
    ("lost-message", txn(0, *BOTH) + drain(1) + drain(2)),
    ("lost-message", SENT + DRAINED + drain(1, A, B)),
    ("lost-message", SENT + assign(1) + txn(1, poll(1, B, C))),
    ("lost-message", SENT + (assign(1) + txn(1, poll(1, B, C))) * 2),
    ("cycle", overlap(*(txn(n, send(n, *A), poll((n + 1) % 3, A)) for n in range(3)))),
    ("cycle", overlap(*(txn(n, send(n, *A), poll((n - 1) % 6, A)) for n in range(6)))),
    ("inconsistent-offset", txn(0, send(1, *A)) + txn(1, send(1, 0, "b"))),
    ("duplicate", txn(0, send(1, *A)) + drain(1, A, (1, "a"))),
    ("nonmonotonic-send", txn(0, send(1, *B), send(1, *A))),
    ("nonmonotonic-poll", SENT + txn(1, poll(1, B, A))),
    ("nonmonotonic-poll", SENT + assign(1) + REPEAT),
    ("skipped-message", SENT + txn(1, poll(1, A, C))),
    ("skipped-message", SENT + assign(1) + JUMP + DRAINED),
    ("skipped-message", SENT + assign(1) + JUMP[:2] + assign(1) + JUMP[2:] + DRAINED),
    ("nonmonotonic-poll", SENT + assign(1) + txn(1, poll(1, A, B)) + assign(1) + txn(1, poll(1, B, C))),
]
PERMITTED = {
    "a key that returns": SENT + assign(1) + JUMP[:2] + assign(1, key=2) + assign(1) + JUMP[2:] + DRAINED,
    "a rebalance": SENT + assign(1) + assign(1, "subscribe") + JUMP + REPEAT + DRAINED,
    "a rebalance in a transaction": SENT + txn(1, poll(1, C), poll(1, A)) + DRAINED,
    "a seek": SENT + (assign(1) + txn(1, poll(1, A, B, C))) * 2,
    "a rewind": SENT + assign(1) + txn(1, poll(1, A), outcome="fail") + txn(1, poll(1, A, B, C)),
    "no rewind": SENT + assign(1) + JUMP[:2] + txn(1, ["poll"], outcome="fail") + JUMP[2:] + DRAINED,
    "interleaved sends": overlap(txn(0, send(1, *A), send(1, *C)), txn(1, send(1, *B))) + DRAINED,
    "a write-write edge in a cycle": overlap(
        txn(0, send(1, *A), poll(2, A)), txn(1, send(1, *B), send(2, *A))
    )
    + drain(1, A, B),
    "an aborted message in a gap": SENT + txn(1, send(1, 1, "x"), outcome="fail") + DRAINED,
    "a crashed send at a reused offset": SENT + txn(1, send(1, 2, "x"), outcome="info") + DRAINED,
    "a late commit": txn(0, *BOTH, outcome="info") + drain(1) + drain(2, B) + drain(1, A),
    "a commit during a drain": overlap(txn(0, send(1, *A)), drain(1)) + drain(1, A),
    "no completion": txn(0, send(1, *A))[:1] + drain(1, A),
    "no offset": txn(0, send(1, None, "a")) + drain(1, A),
    "large numbers": txn(0, send(1, 2**62, 2**70), send(2, 0, -1))
    + drain(1, (2**62, 2**70))
    + drain(2, (0, -1)),
}


@pytest.mark.parametrize(("kind", "events"), ANOMALIES)
def test_an_anomaly_is_found_and_named(kind, events):
    verdict = check(events)
    assert (verdict.valid, [one.kind for one in verdict.evidence]) == ("invalid", [kind])


@pytest.mark.parametrize("name", PERMITTED)
def test_what_kafka_permits_is_valid(name):
    verdict = check(PERMITTED[name])
    assert verdict.valid == "valid", verdict.summary


@pytest.mark.parametrize(
    ("events", "reason"),
    [
        ([], "nothing to judge"),
        (SENT + txn(1, poll(1, A)), "2 of 3 messages were not polled"),
        (txn(0, *BOTH) + drain(1, A), "1 of 2 messages were not polled"),
        (SENT + SENT, "must be unique"),
        (assign(0, "send"), "Line 2: [1] is not a list of"),
        (txn(0, send(1, 0.5, "a")), "Line 2"),
    ],
)
def test_a_history_without_evidence_is_unknown(events, reason):
    verdict = check(events)
    assert verdict.valid == "unknown" and reason in verdict.summary


def test_a_group_must_not_skip_unless_a_crashed_transaction_may_have_consumed_the_message():
    def list_kinds(crash):
        return [one.kind for one in check(SENT + crash + JUMP + DRAINED, "kafka:at-least-once").evidence]

    begun = ("invoke", 2, "txn", [["poll"]])
    assert list_kinds([]) == ["unconsumed-message"]
    assert list_kinds([begun]) == []
    assert list_kinds([begun, ("info", 2, "txn", {"received": [poll(1, B)]})]) == []
    assert list_kinds([begun, ("info", 2, "txn", {"received": [poll(1)]})]) == ["unconsumed-message"]


@pytest.mark.parametrize(("outcome", "expected"), [("ok", "invalid"), ("fail", "valid"), ("info", "valid")])
def test_only_committed_transactions_count_as_consumers(outcome, expected):
    events = SENT + txn(2, poll(1, A), outcome=outcome) + txn(1, poll(1, A)) + DRAINED
    assert check(events, "kafka:exactly-once").valid == expected
    assert check(events, "kafka:at-least-once").valid == "valid"


def test_a_lost_message_is_not_also_reported_as_skipped():
    verdict = check(SENT + txn(1, poll(1, A, C)) + drain(1, A, C), "kafka:exactly-once")
    assert [one.kind for one in verdict.evidence] == ["lost-message"]


def test_the_messages_of_an_aborted_consumer_must_come_again():
    events = SENT + txn(1, poll(1, A), ["abort"]) + txn(1, poll(1, B)) + DRAINED
    assert check(events, "kafka:exactly-once").evidence[0].kind == "unconsumed-message"


def test_a_crashed_transaction_must_not_commit_its_offsets_without_its_messages():
    def list_kinds(rest):
        crashed = txn(2, poll(1, A), send(2, *A), outcome="info")
        return [one.kind for one in check(SENT + crashed + rest + DRAINED, "kafka:exactly-once").evidence]

    goes_on = txn(1, poll(1, B, C))
    assert list_kinds(goes_on + drain(2)) == ["unconsumed-message"]
    assert list_kinds(goes_on + drain(2, A)) == []
    assert list_kinds(drain(2) + goes_on) == []  # it may have committed after the drain
    assert list_kinds(txn(1, poll(1, A, B, C)) + drain(2)) == []


@pytest.mark.parametrize("polls", [[], txn(1, poll(1, A), ["abort"])])
def test_a_delivery_is_unknown_if_the_group_consumed_nothing(polls):
    assert check(SENT + polls + DRAINED, "kafka:exactly-once").valid == "unknown"


def test_a_pass_says_from_where_skips_could_not_be_seen():
    events = SENT + txn(2, ["poll"], outcome="info") + JUMP + DRAINED
    assert "skipped some after line 7" in check(events, "kafka:exactly-once").summary


def test_a_message_without_an_offset_is_consumed_too():
    first, rest = txn(1, poll(1, (None, "a"))), txn(1, poll(1, B, C))
    assert check(SENT + first + rest, "kafka:exactly-once").valid == "valid"
    assert check(SENT + first * 2 + rest, "kafka:exactly-once").evidence[0].kind == "repeated-consumption"


def test_a_failed_assign_does_not_make_a_process_a_member():
    failed = [("invoke", 1, "assign", [2]), ("fail", 1, "assign", [2])]
    events = SENT + txn(2, poll(1, A)) + assign(1) + failed + txn(1, poll(1, A, B, C))
    assert check(events, "kafka:exactly-once").valid == "valid"


def test_a_history_of_the_workload_kafka_gets_its_own_checker():
    events = [("invoke", "send", 7), ("ok", "send", [0, 7])]
    events += [("invoke", "drain", None), ("ok", "drain", {"from": 0, "records": []})]
    history = History(Op(at, at, kind, 0, f, "1", value) for at, (kind, f, value) in enumerate(events))
    assert KafkaChecker().check(history).evidence[0].kind == "lost-message"


JEPSEN = """\
{:type :invoke, :process 0, :f :subscribe, :value [8 9]}
{:type :ok, :process 0, :f :subscribe, :value [8 9]}
{:type :invoke, :process 0, :f :txn, :value [[:poll] [:send 8 1]]}
{:type :ok, :process 0, :f :txn, :value [[:poll {}] [:send 8 [0 1]]], :rebalance-log [{:keys [8]}]}
{:type :invoke, :process 1, :f :send, :value [[:send 9 1] [:send 8 2]]}
{:type :OUTCOME, :process 1, :f :send, :value [[:send 9 [nil 1]] [:send 8 2]], :error [:abort "why"]}
{:type :info, :process :nemesis, :f :kill, :value :all}
{:type :invoke, :process 0, :f :crash}
{:type :info, :process 0, :f :crash}
{:type :invoke, :process 2, :f :debug-topic-partitions, :value (8 9)}
{:type :ok, :process 2, :f :debug-topic-partitions, :value {:node "n1"}}
{:type :invoke, :process 2, :f :assign, :value (8 9), :seek-to-beginning? true}
{:type :ok, :process 2, :f :assign, :value (8 9), :seek-to-beginning? true}
{:type :invoke, :process 2, :f :poll, :value [[:poll]], :poll-ms 1000}
{:type :ok, :process 2, :f :poll, :value [[:poll {8 [[0 1] [2 2]], 9 [[0 1]]}]], :poll-ms 1000}
"""


@pytest.mark.parametrize(("outcome", "status", "text"), [("info", 0, "All 3"), ("fail", 1, "Aborted read")])
def test_the_command_reads_jepsens_format(tmp_path, capsys, outcome, status, text):
    (path := tmp_path / "history.edn").write_text(JEPSEN.replace("OUTCOME", outcome))
    assert main(["check", "--model=kafka", str(path)]) == status
    assert text in capsys.readouterr().out


@pytest.mark.parametrize("lines", [slice(None), slice(2, 4)])
def test_check_suggests_the_model(tmp_path, capsys, lines):
    path = tmp_path / "history.edn"
    path.write_text("\n".join(JEPSEN.replace("OUTCOME", "info").splitlines()[lines]))
    main(["check", str(path)])
    assert "try --model=kafka\n" in capsys.readouterr().err


def test_the_summary_counts_the_affected_messages():
    assert check(SENT + drain(1, A)).summary.endswith(" 2 messages are affected.")
