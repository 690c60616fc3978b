"""An open loss is matched by what a fault did, and explains only the doubts that it causes."""

import pytest

from splitbrain.harness.campaigns.night.cross_check import JudgedRun, cross_check
from splitbrain.harness.campaigns.night.gate import Gate
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.reading.judge.judgement import judge_run
from splitbrain.harness.reading.judge.third_party import BACK
from splitbrain.harness.records.standings import Extent, KeptRecord
from splitbrain.harness.store import ProblemRecord
from splitbrain.harness.verdict import Evidence, Verdict

APPLICATION = """
requests_to = ["api"]
port = 8080
[service.db]
command = "true"
port = 5432
[service.api]
command = "true"
[operations]
add = { request = "POST /{id}" }
[checks]
stored = { request = "GET /", exactly_once = "add" }
"""
KEY, KILL = "missing-ids:stored", (("kill@db",),)
DB, KEPT_DISKS = {"nodes": ["db"]}, {"nodes": ["db"], "forgot_connections": True, "kept_disks": True}


@pytest.fixture
def build_record(tmp_path):
    (file := tmp_path / "app.toml").write_text(APPLICATION)
    options = parse_run_options([f"--system={file}", "--world=netns", "--seed=1"])
    return lambda nemesis: resolve.build_test_record(options, "invariant", nemesis)


def keep(needs=KILL, status="open", keys=(KEY,)):
    extents = (Extent(needs, 0.5, 0.1, keys),)
    return Gate([KeptRecord(name="tail", system="", status=status, keys=keys, needs=needs, extents=extents)])


def judge(gate, record, faults, lost=(), problems=(), doubts=()):
    """Return a run with two writes a second. The faults begin at 10 s, one each 4 s."""
    calls = [(step / 2 + 0.1, 0, "submit", step, step) for step in range(40)]
    for number, (kind, value) in enumerate(faults):
        calls.append((10 + 4 * number, NEMESIS, f"start-{kind}", None, value))
        calls.append((10.05 + 4 * number, NEMESIS, f"stop-{kind}", None, {"nodes": value["nodes"]}))
    ops, ends = [], {}
    for seconds, process, f, *values in sorted(calls, key=lambda call: call[0]):
        for kind, value in zip(("invoke", "ok") if process == 0 else ("info", "info"), values, strict=True):
            ops.append(Op(len(ops), round(seconds * 1e9), kind, process, f, value=value))
        ends[values[0]] = len(ops) - 1
    undone = [ends[step] for step in lost]
    found = Evidence(
        kind="missing", summary="", details={"check": "stored", "affected": undone, "undone": undone}
    )
    verdicts = [Verdict(checker="invariant", valid="invalid" if lost else "valid", summary="")]
    verdicts[0].evidence.extend([found] if lost else [])
    lacks = [
        Evidence(
            kind="effects", summary=text, details={"unseen": [ends[step] for step in steps]} if steps else {}
        )
        for text, steps in doubts
    ]
    verdicts += (
        [Verdict(checker="evidence", valid="unknown", summary=lacks[0].summary, evidence=lacks)]
        if lacks
        else []
    )
    results = judge_run(history := History(ops), verdicts, problems)
    gate.review(record, history, results)
    return JudgedRun(record, history, results)


@pytest.mark.parametrize(
    ("kind", "value", "is_kill"),
    [
        ("kill", DB, True),
        ("readdress", DB, True),
        ("readdress", {"nodes": ["api"]}, False),
        ("silent-kill", DB, True),
        ("power", KEPT_DISKS, True),
        ("power", {**DB, "forgot_connections": True, "unwritten": ["db"]}, True),
        ("power", {**DB, "forgot_connections": True}, False),
        ("crash-images", DB, True),
        ("crash-images", {**DB, "lost": "all"}, False),
        ("terminate", DB, False),
        ("pause", DB, False),
        ("my-own", DB, False),
    ],
)
def test_a_loss_is_open_within_its_bounds_after_any_fault_that_only_kills(build_record, kind, value, is_kill):
    def find_standing(*lost):
        return judge(keep(), build_record("kill"), [(kind, value)], lost).results.standings[0]

    assert find_standing(18, 19).status == ("open" if is_kill else "new")
    for worse in (find_standing(2, 19), find_standing(19, 35)):
        assert (worse.status, "worse than" in worse.mismatch) == ("new", is_kill)


@pytest.mark.parametrize(
    ("gate", "kind", "status"),
    [
        (keep((("silent-kill@db",),)), "power", "open"),
        (keep((("silent-kill@db",),)), "silent-kill", "open"),
        (keep((("power@db",),)), "silent-kill", "new"),
        (keep((("readdress@db",),)), "kill", "new"),
        (keep((("readdress@db",),)), "power", "new"),
        (keep(status="fixed"), "readdress", "new"),
    ],
)
def test_other_needs_keep_their_meaning(build_record, gate, kind, status):
    run = judge(gate, build_record(kind), [(kind, KEPT_DISKS)], [19])
    assert run.results.standings[0].status == status


@pytest.mark.parametrize(("kind", "status"), [("kill", "open"), ("readdress", "new")])
def test_an_outage_beside_the_loss_needs_the_named_fault(build_record, kind, status):
    gate, hang = keep(keys=(KEY, "not-recovered")), ProblemRecord(kind="recovery", message="no answer")
    standings = judge(gate, build_record(kind), [(kind, DB)], [19], [hang]).results.standings
    assert {one.key: one.status for one in standings} == {KEY: "open", "not-recovered": status}


def test_a_harmless_power_cut_does_not_cover_for_a_later_one(build_record):
    cuts = [("power", {**DB, "forgot_connections": True, "unwritten": ["db"]}), ("power", DB)]
    assert judge(keep(), build_record("power"), cuts, [19]).results.is_red


@pytest.mark.parametrize(("lost", "result"), [((), "passed"), ([19], "failed")])
@pytest.mark.parametrize(("kind", "value"), [("readdress", DB), ("silent-kill", DB)])
def test_the_cross_check_has_no_fault_that_only_kills(build_record, kind, value, lost, result):
    gate, record = keep(), build_record(f"{kind}:db,pause:db")

    def rerun(again):
        assert again.plan.kinds == ("pause",)
        return judge(gate, again, [("pause", DB)], lost)

    cross_check(run := judge(gate, record, [(kind, value), ("pause", DB)], [19]), gate, rerun)
    assert (run.results.standings[0].other_faults, run.results.standings[0].cross_check) == (
        ("pause@db",),
        result,
    )


@pytest.mark.parametrize(
    ("doubts", "rest"),
    [
        ([("lost", [18, 19])], ""),
        ([("partly lost", [17, 18])], "evidence: partly lost"),
        ([("lost", [19]), ("unrelated", [])], "evidence: unrelated"),
    ],
)
def test_a_loss_explains_only_that_its_own_writes_were_not_seen(build_record, doubts, rest):
    results = judge(keep(), build_record("kill"), [("kill", DB)], [18, 19], doubts=doubts).results
    assert (results.standings[0].doubt, results.counted_outcome) == (rest, "unknown" if rest else "allowed")


@pytest.mark.parametrize("has_outage", [False, True])
def test_an_open_loss_does_not_hide_an_outage_after_a_new_address(build_record, has_outage):
    problems = [ProblemRecord(kind="recovery", message="no answer")] * has_outage
    run = judge(keep(), build_record("readdress"), [("readdress", DB)], [19], problems)
    assert run.results.is_red == has_outage


@pytest.mark.parametrize(
    ("problems", "doubts", "outcome"),
    [
        ([], [], "allowed"),
        ([ProblemRecord(kind="recovery", message="no answer", node="api")], [], "unknown"),
        ([ProblemRecord(kind="crash", message="api ended", node="api", at=16)], [], "unknown"),
        ([], [("unrelated", [])], "unknown"),
    ],
)
def test_an_open_loss_and_a_third_party_that_came_back_hide_nothing(build_record, problems, doubts, outcome):
    crash = ProblemRecord(kind="crash", message="db ended", node="db", at=15, code=BACK)
    run = judge(keep(), build_record("kill"), [("kill", DB)], [19], [crash, *problems], doubts)
    assert run.results.counted_outcome == outcome
