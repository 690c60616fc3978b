"""A register's value that never returns is a loss, and one that is only late is a stale read."""

import pytest

from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.set_full import SetFull
from splitbrain.harness.campaigns.night.gate import Gate
from splitbrain.harness.execution.pool import Observation
from splitbrain.harness.history import History, Op
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.records.standings import KeptRecord
from splitbrain.harness.store.failures import list_verdict_failures
from splitbrain.harness.store.signatures import shows_symptom
from splitbrain.harness.store.upgrade.failure_names import list_former_names, list_renamed_keys

SEEN = "a=1 a=2 a?2 b?2 c?2"


def build_history(*keys, gap=0.01, functions=("read", "write")):
    """`a=1` is a write through node a, `a?1` a read, `!` a fault, `(` a partition and `)` its
    heal. They follow each other."""
    events = []
    for key, text in enumerate(keys):
        for word in text.split():
            if word == "!":
                events += [{"type": "info", "process": "nemesis", "f": "start-kill"}] * 2
                continue
            if word in "()":
                f, cut = ("start-partition", [["a", "b"]]) if word == "(" else ("stop-partition", [])
                events += [{"type": "info", "process": "nemesis", "f": f, "value": {"cut": cut}}] * 2
                continue
            value, is_write = word[2:] or None, word[1] == "="
            common = {"process": 0, "f": functions[is_write], "node": word[0], "key": key}
            events.append({"type": "invoke", "value": value if is_write else None, **common})
            events.append({"type": "ok", "value": value, **common})
    return History([Op(index=at, time=round(at * gap * 5e8), **one) for at, one in enumerate(events)])


def list_keys(history, **options):
    return [one.key for one in list_verdict_failures(Linearizable(**options).check(history))]


@pytest.mark.parametrize(
    ("rest", "gap", "key"),
    [
        ("a? b? c? a=3 a?3", 3, "lost-write"),
        ("a?1 b?1", 0.01, "lost-write"),
        ("! a?1 b?1 a=3 a?3", 0.01, "lost-write"),
        ("a=1 a=2 a?1 b?1 c?1", 3, "lost-write"),  # repeated values need a search
        ("a? b? c? a?2", 3, "stale-read"),
        ("! c?1 c?1 c?1", 3, "stale-read"),
        ("a?1 b?1 a=3 a?3", 0.01, "stale-read"),
        ("a=3 a?3 ! b?2 c?2", 3, "stale-read"),
    ],
)
def test_a_missing_value_is_lost_only_if_it_stays_missing(rest, gap, key):
    assert list_keys(build_history(f"{SEEN} {rest}", gap=gap)) == [key]


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("a=1 ( b=2 a?1 )", "stale-read"),
        ("a=1 a=2 a?1", "stale-read"),
        ("a=1 a=2 a?2 ( a?1 b?1 a?1 )", "stale-read"),
        ("a=1 ( b=2 a?1 ) a?1", "lost-write"),
        ("a=1 a=2 ( ) b?1", "lost-write"),
        ("a=1 a=2 a?2 ( a?1 b?1 ) a?1", "lost-write"),
    ],
)
def test_a_write_is_lost_only_if_a_read_misses_it_after_the_recovery(text, key):
    history = build_history(text)
    assert list_keys(history) == [key]
    assert shows_symptom(judge_run(history, [Linearizable().check(history)], []), "lost-write")


@pytest.mark.parametrize(("last", "key"), [("", "stale-read"), ("a?", "lost-write")])
def test_so_is_an_element_of_a_set(last, key):
    history = build_history(f"( b=2 a? ) {last}", functions=("read", "add"))
    assert [one.key for one in list_verdict_failures(SetFull(linearizable=True).check(history))] == [key]


@pytest.mark.parametrize(("text", "status"), [("a=1 ( b=2 a?1 )", "open"), ("a=1 ( b=2 a?1 ) a?2", "new")])
def test_a_failure_that_was_kept_as_a_loss_still_matches(text, status):
    history = build_history(text)
    results = judge_run(history, [Linearizable().check(history)], [])
    kept = KeptRecord(name="loss", system="proconsul", status="open", keys=("lost-write",), needs=((),))
    record = resolve.build_test_record(parse_run_options(["--world=sim"]), "register", "partition")
    [standing] = Gate([kept]).list_standings(record, history, results)
    assert (standing.key, standing.status) == ("stale-read", status)
    seen = Observation("invalid", "", {"stale-read": frozenset()}, renamed=list_renamed_keys(results))
    assert [*seen.use_keys(kept.keys).labels] == ["lost-write" if status == "open" else "stale-read"]


def test_a_loss_in_a_store_of_strings():
    assert list_keys(build_history(f"{SEEN} a?1 b?1", functions=("get", "put")), model="kv") == ["lost-write"]


def test_stale_reads_and_a_loss_do_not_hide_each_other():
    stale = f"{SEEN} c?1 a?2"
    keys = list_keys(build_history(*[stale] * 9, f"{stale} a=3 a?3 a?2 b?2"))
    assert keys == ["lost-write", *["stale-read"] * 4]


def test_the_proof_is_the_last_write_and_the_first_read_without_it():
    history = build_history(f"{SEEN} b? c? a?", gap=2)
    [failure] = list_verdict_failures(Linearizable().check(history), history)
    assert (failure.operations, failure.nodes, failure.interval) == ((2, 3, 10, 11), ("a", "b"), (2, 11))
    assert "Stale reads" in list_former_names(failure)
    assert list_keys(history, writes_last=True) == ["stale-read"]
