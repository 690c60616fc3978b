"""The words with which reports and scripts describe each kind of fault."""

import re
from typing import get_args

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.faults import file_calls, requests
from splitbrain.harness.faults.kinds import KINDS, decode_record
from splitbrain.harness.faults.shape import NEEDS
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.reading.report.fault_spans import list_fault_spans
from splitbrain.harness.worlds.disk.mount import SLOW_SECONDS
from splitbrain.harness.worlds.losses import LossTally
from splitbrain.nemesis import crash_point, disk, membership
from splitbrain.nemesis.node_faults import find_action

NODES = ("n1", "n2", "n3")
N2, NONE = {"nodes": ["n2"]}, {"nodes": []}
LOSS = {"losses": {"n2": {"cuts": 1, "bytes": 41_200, "files": [["wal/7.log", 41_200]], "file_count": 1}}}
POINT = {**N2, "step": "synced", "record": "any", "boot": 0.2, "again": False, "heirless": True}
CALL = {**N2, "call": "sync", "file": "wal/#.log", "ordinal": 2, "boot": 0.3, "hold": 0.1}
FIRING = {"syscall": "fsync", "path": "wal/7.log", "after": 0.5}
REQUEST = {**N2, "place": "POST /pay"}
HIT = {"fired": {"n2": {"request": "POST /pay", "caller": "n2", "callee": "n3", "after": 0.5}}}
DAMAGE = {"rotten": "byte 7 of log", "misdirected": "the sector of byte 0 of log is at byte 512"}
JARGON = re.compile(
    r"grudge|\bheir|crash.point|nemesis|relapse|rotten|hold-kill|lose-response|None|[{}]|the fault"
)


def list_spans(*operations, with_missed=True, nodes=NODES):
    events = [(at, f, one) for at, f, value in operations for one in (None, value)]
    ops = [Op(i, round(at * 1e9), "info", NEMESIS, f, value=value) for i, (at, f, value) in enumerate(events)]
    return list_fault_spans(History(ops), nodes, with_missed=with_missed)


def build_span(kind, start, stop):
    [span] = list_spans((1, f"start-{kind}", start), (3, f"stop-{kind}", stop))
    return span


def fire(action):
    outcome = {"killed": "kill" in action} | ({"held": 0.1} if "hold" in action else {})
    return {**CALL, "action": action}, {"fired": {"n2": FIRING | outcome}}


SENTENCES = [
    ("kill", {**N2, "target": "leader"}, N2,
     "n2, the leader, was killed (SIGKILL), and restarted 2.00 s later"),
    ("kill", {**N2, "target": "leader", "note": "no leader was known"}, NONE,
     "n2 was killed (SIGKILL), and stayed down for at least 2.00 s"),
    ("pause", {"nodes": ["n1", "n2"]}, {"nodes": ["n1", "n2"], "leaders": [[1.01, "n1"], [2.5, "n3"]]},
     "n1 (the leader) and n2 were paused (SIGSTOP), and resumed (SIGCONT) 2.00 s later"),
    ("power", N2 | LOSS, N2,
     "n2 lost power, and with it 41 kB of `wal/7.log` that were not yet synced; it restarted 2.00 s later"),
    ("power", N2 | {"losses": {"n2": {"cuts": 1}}}, N2,
     "n2 lost power, without losing any written data; it restarted 2.00 s later"),
    ("power", N2, N2, "n2 lost power; it restarted 2.00 s later"),
    ("crash-point", POINT,
     {"nodes": ["n1"], "fell": ["n2"], "fell_after": 0.5, "killed_peers": ["n1"], **LOSS},
     "n2 lost power right after an fsync, and with it 41 kB of `wal/7.log` that were not yet synced; it "
     "restarted 200 ms later; just before that, n1 was killed (SIGKILL), and stayed down for about 1.30 s"),
    ("partition", {"cut": [["n1", "n2"], ["n2", "n1"], ["n3", "n2"], ["n2", "n3"]]}, {},
     "n2 was cut off from n1 and n3 for 2.00 s (all packets between them were dropped)"),
    ("partition", {"cut": [["n1", "n2"], ["n2", "n1"]]}, {},
     "for 2.00 s, the network dropped all packets between n1 and n2"),
    ("partition", {"cut": [["n1", "n2"], ["n3", "n2"]]}, {},
     "for 2.00 s, the network dropped all packets from n1 and n3 to n2, "
     "but not those in the other direction"),
    ("clock", {"clocks": {"n2": {"offset": -3}}}, {},
     "the clock of n2 was set 3.00 s back; this was undone 2.00 s later"),
    ("disk", {**N2, "condition": "slow"}, NONE,
     f"n2 had a slow disk for 2.00 s (half of all `fsync` calls took up to {SLOW_SECONDS * 1000:g} ms)"),
    ("membership", {**N2, "change": "restart-minority"}, {},
     f"n2 was shut down gracefully, and restarted {membership.ABSENCE_SECONDS:g} s later"),
    ("membership", {**N2, "change": "replace", "note": "too few servers: it was only restarted"}, {},
     "n2 was shut down gracefully and restarted"),
    ("syscall", *fire("kill"),
     "n2 was killed (SIGKILL) just before `fsync` on `wal/7.log`, and restarted 300 ms later"),
    ("request", {**REQUEST, "action": "kill-caller"}, N2 | HIT,
     "n2 was killed (SIGKILL) as it sent `POST /pay`, which did not reach n3; it restarted 1.50 s later"),
    ("gremlin", {**N2, "held": True, "told": "ate `a`\nfile"}, N2,
     "the fault `gremlin` was in effect on n2 for 2.00 s (`ate 'a' file`)"),
]  # fmt: skip

SHAPES = {"held": True, "protocol": "udp"}
VARIANTS = {
    **{name: [(N2, N2)] for name in ("kill", "power", "processor", "memory", "descriptors")},
    "crash-images": [({**N2, "lost": lost}, N2) for lost in (None, "all", "some", "mapped")],
    "terminate": [({**N2, "exits": {"n2": end}}, N2) for end in ("exit status 0", "killed by SIGKILL")],
    "pause": [(N2, N2), (N2, NONE), ({**N2, "held": True}, N2)],
    "partition": [(start, stop) for kind, start, stop, _ in SENTENCES if kind == "partition"],
    "network": [
        ({"links": [["n1", "n2"]], "late": 0.1, name: SHAPES.get(name, 0.5)}, {})
        for name in (*NEEDS, "flap_seconds", "reset_seconds")
    ],
    "clock": [
        ({"clocks": {"n2": {name: 0.5, "period": 1}}}, {}) for name in ("offset", "drift", "strobe", "rate")
    ],
    "disk": [({**N2, "condition": one}, NONE) for one in ("slow", disk.STALLED)],
    "broken-disk": [
        ({**N2, "condition": one} | ({"damaged": {"n2": DAMAGE[one]}} if one in DAMAGE else {}), N2)
        for one in disk.CONDITIONS
    ],
    "crash-point": [
        ({**POINT, "step": step, "record": record, **more}, {"fell": ["n2"]})
        for step in crash_point.STEPS
        for record in (*crash_point.RECORDS, "any")
        for more in ({}, {"again": True}, {"leader": "n1", "absence": 1.5})
    ],
    "membership": [
        ({"nodes": ["n2", "n3"][: 1 + (one in membership.OF_SEVERAL | membership.OF_TWO)], "change": one}, {})
        for one in (*membership.CHANGES, *membership.ONLY_BY_NAME)
    ],
    "maintenance": [({**N2, "condition": "compaction"}, stop) for stop in ({}, {"refused": {"n2": "busy"}})],
    "upgrade": [({**N2, "to": ["/opt/next"]}, N2)],
    "syscall": [
        (fire(one)[0] | phase, fire(one)[1])
        for one in get_args(file_calls.Action)
        for phase in ({}, {"absence": 0.02})
        if one not in file_calls.ERROR_ACTIONS
    ],
    "syscall-error": [*map(fire, file_calls.ERROR_ACTIONS)],
    "goroutine": [
        ({**N2, "functions": ["a.F"], "hold": 0.1}, {"fired": {"n2": {"after": 1, "last": "a.F"}}})
    ],
    "request": [({**REQUEST, "action": one}, N2 | HIT) for one in requests.ACTIONS],
}
VARIANTS |= {name: [(N2, N2)] for name, kind in KINDS.items() if find_action(kind) and name not in VARIANTS}


@pytest.mark.parametrize(("kind", "start", "stop", "sentence"), SENTENCES, ids=[one[0] for one in SENTENCES])
def test_a_sentence_says_what_the_history_has(kind, start, stop, sentence):
    assert build_span(kind, start, stop).sentence == sentence


@pytest.mark.parametrize("name", KINDS)
def test_each_variant_of_each_kind_has_its_own_plain_words(name):
    kind, sentences = KINDS[name].name, set()
    for start, stop in VARIANTS[name]:
        span, step = build_span(kind, start, stop), decode_record(kind, start).describe_step() or ""
        assert not JARGON.search(f"{span.sentence} {span.text} {step}")
        assert "n2" in span.sentence and "n2" in span.hit_nodes and not span.sentence.endswith(".")
        assert (span.kind, span.has_missed) == (kind, False)
        sentences.add(span.sentence)
    assert len(sentences) == len(VARIANTS[name])


@pytest.mark.parametrize(
    ("kind", "start", "stop", "end"),
    [
        ("kill", {**NONE, "all_down": True}, NONE, "no node was running"),
        ("crash-point", POINT, {"fell": []}, "made no such call"),
        ("syscall", {**CALL, "action": "kill"}, {"fired": {}}, "that call never came"),
        ("request", {**REQUEST, "action": "delay"}, {"fired": {}}, "no such request came"),
        ("goroutine", {**N2, "functions": ["a.F"]}, {"fired": {}}, "none got there"),
        ("memory", N2, {"lacked": []}, "no node ran into the limit"),
        ("network", {"links": [["n1", "n2"]], "lost": 0.1}, {"shaped": 0}, "no traffic was affected"),
    ],
)
def test_a_fault_that_missed_says_so_and_is_listed_only_on_request(kind, start, stop, end):
    span = build_span(kind, start, stop)
    assert span.has_missed and not span.hit_nodes and span.sentence.endswith(end)
    assert not list_spans((1, f"start-{kind}", start), (3, f"stop-{kind}", stop), with_missed=False)


def test_the_awaited_line_is_named_only_if_it_came():
    wait, start = (1, "await-moment", {"node": "n3"}), {**N2, "moment": "log:saved snapshot"}
    kill = "n2 was killed (SIGKILL), and stayed down until the end of the test"
    [span] = list_spans(wait, (1.02, "start-kill", start))
    assert span.sentence == f"20.0 ms after n3 logged `saved snapshot`, {kill}"
    assert list_spans(wait, (6, "start-kill", start | {"missed": True}))[0].sentence == kill


def test_a_loss_of_many_files_with_any_names_stays_short():
    tally = LossTally()
    tally.cuts = 1
    tally.files.update({f"./{'d' * 4000}/{number}\udcff": 1000 for number in range(500)})
    tally.undone += [("rename", "./a", "./b")] * 500
    assert len(repr(tally.summarize())) < 1500
    sentence = build_span("power", {**N2, "losses": {"n2": tally.summarize()}}, N2).sentence.encode()
    assert b"497 kB of 497 more files" in sentence and b"`a` to `b` and 497 more changes" in sentence


@given(st.data())
def test_a_record_with_missing_or_foreign_fields_has_a_sentence(data):
    name = data.draw(st.sampled_from([*KINDS]))
    start, stop = (
        {
            key: data.draw(st.sampled_from([item, item, None, [], {}, "x", {"n2": 1}]))
            for key, item in value.items()
        }
        for value in data.draw(st.sampled_from(VARIANTS[name]))
    )
    assert build_span(KINDS[name].name, start, stop).sentence


@pytest.mark.parametrize(("nodes", "subject"), [(["n2"], "n2 was"), (NODES, "n2, the leader, was")])
def test_a_lone_node_is_no_leader(nodes, subject):
    [span] = list_spans((1, "start-kill", {**N2, "target": "leader"}), (3, "stop-kill", N2), nodes=nodes)
    assert span.sentence.startswith(subject)


@pytest.mark.parametrize(
    ("paused", "killed", "end"),
    [
        (
            ["n2", "n3"],
            "n2",
            ", and n3 was resumed (SIGCONT) 3.00 s later; another fault killed n2 1.00 s into the pause",
        ),
        (["n2"], "n2", "; another fault killed n2 1.00 s into the pause"),
        (["n2"], "n1", ", to be resumed 3.00 s later; another fault killed n2 or prolonged the pause"),
    ],
)
def test_a_pause_says_which_nodes_were_resumed_and_which_were_killed(paused, killed, end):
    pause, _ = list_spans(
        (1, "start-pause", {"nodes": paused}),
        (2, "start-kill", {"nodes": [killed]}),
        (4, "stop-pause", {"nodes": paused[1:]}),
        (5, "stop-kill", {"nodes": [killed]}),
    )
    assert pause.sentence.endswith(f"paused (SIGSTOP){end}")
