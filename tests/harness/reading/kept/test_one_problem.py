"""An entry accepts one problem: its cause, its consequences, and a loss of its own extent."""

from pathlib import Path

import pytest

from splitbrain.checkers.counter import Counter
from splitbrain.checkers.offsets import Offsets
from splitbrain.harness.campaigns.keeping import writing
from splitbrain.harness.campaigns.keeping.experiments import ScriptExperiment
from splitbrain.harness.campaigns.keeping.lead_time import add_lead_time
from splitbrain.harness.campaigns.keeping.problem import Problem
from splitbrain.harness.campaigns.keeping.proving import ProofOptions, prove_route, repeat_until_proved
from splitbrain.harness.campaigns.night.gate import read_kept_records
from splitbrain.harness.execution.pool import Observation
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.reading.judge.losses import LostWrites
from splitbrain.harness.reading.kept.entries import InvalidEntry, parse_entry, read_entry
from splitbrain.harness.reading.kept.extent import locate_loss, measure_extent
from splitbrain.harness.reading.kept.lost_writes import find_writes
from splitbrain.harness.reading.kept.matching import match_run
from splitbrain.harness.reading.kept.sightings import find_doubt
from splitbrain.harness.records.options import Roles
from splitbrain.harness.scenarios.fault_script import FaultScript, ScriptStep
from splitbrain.harness.scenarios.scenario import Scenario
from splitbrain.harness.store import Results
from splitbrain.harness.store.failures import list_verdict_failures
from splitbrain.harness.verdict import Evidence, Verdict
from tests.support.commands import replace_in
from tests.support.forgetful_store import write_entry, write_system_file
from tests.support.planned_pool import PlannedPool

FORMAT_2 = """\
format = 2
status = "open"
reason = "A kill loses the last half second."
system = "proconsul"
keys = ["lost-write"]
consequences = ["stale-read"]
needs = ["kill"]
lost_before = "0.5s"
lost_after = "0.1s"
repeats = [12, 12]
"""
KILL = frozenset(["kill"])
TAIL = parse_entry(FORMAT_2, Path("tail"))
WIPE = parse_entry(FORMAT_2.replace("lost_before", "#").replace("open", "fixed"), Path("wipe"))
STEPS = [ScriptStep(1, "start-kill", {"nodes": ["n1"]}), ScriptStep(1, "stop-kill")]


def build_script(seconds):
    return Scenario(workload="set", world="netns", time_limit=seconds, script=FaultScript("", steps=STEPS))


def build_history(calls):
    """Each call is (seconds, process, f, argument, result)."""
    ops = []
    for seconds, process, f, *values in sorted(calls, key=lambda call: call[0]):
        for kind, value in zip(
            ("info", "info") if process == NEMESIS else ("invoke", "ok"), values, strict=True
        ):
            ops.append(Op(len(ops), round(seconds * 1e9), kind, process, f, value=value))
    return History(ops)


def lose(since, until, *other_faults):
    """Return the loss of a run with eight writes a second, and a kill from 10 s to 11 s."""
    writes = [step / 8 for step in range(160) if not 80 <= step <= 88]
    calls = [(at, 0, "add", at, at) for at in writes]
    for kind, begin, end, *skew in [("kill", 10, 11), *other_faults]:
        effect = {"clocks": {"n1": skew[0]}} if skew else {"nodes": ["n1"], "condition": "stalled"}
        calls.append((begin, NEMESIS, f"start-{kind}", None, effect))
        calls.append((end, NEMESIS, f"stop-{kind}", None, {"nodes": ["n1"]}))
    lost = [round(at * 1e9) for at in writes if since <= at <= until]
    survived = [round(at * 1e9) for at in writes if not since <= at <= until]
    return locate_loss(build_history(calls), LostWrites(lost, survived), Roles())


def observe(loss, doubt=""):
    shown, losses = {"lost-write": KILL}, {"lost-write": loss}
    return Observation("invalid", "", shown, is_complete=not doubt, faults=KILL, losses=losses, doubt=doubt)


@pytest.mark.parametrize(
    ("lost", "standing"),
    [
        ((8, 10), "open"),
        ((7, 10), "new"),
        ((2, 2), "new"),
        ((9, 14), "new"),
        ((3, 10, ("disk", 3.5, 12)), "open"),
        ((0, 10, ("disk", 3.5, 12)), "new"),
        ((3, 10, ("clock", 3.5, 12, {"offset": -60.0})), "open"),
        ((3, 10, ("clock", 3.5, 12, {"offset": -1.0})), "new"),
        ((3, 10, ("clock", 3.5, 12, {"drift": 0.1})), "new"),
    ],
)
def test_a_far_older_or_later_loss_is_new_unless_a_stall_explains_it(lost, standing):
    matches = match_run([TAIL], dict.fromkeys(TAIL.keys, KILL), {"lost-write": lose(*lost)})
    assert [match.standing for match in matches.values()] == [standing, standing]
    assert ("worse than" in matches["lost-write"].mismatch) == (standing == "new")


@pytest.mark.parametrize(
    ("lost", "bounds"),
    [
        ((9, 10), (0.9, 0.1)),
        ((0, 10), (None, 0.1)),
        ((1, 10), (None, 0.1)),
        ((11, 20), (0.1, None)),
        ((0, 15, ("kill", 15, 15.01)), (None, 0.1)),
    ],
)
def test_only_a_side_with_survivors_gets_a_bound(lost, bounds):
    extent = measure_extent([lose(*lost)], (("kill",),))
    assert (extent.before, extent.after) == bounds


@pytest.mark.parametrize(
    ("kept", "lost", "standing"),
    [
        ((12.5, 13), (12.5, 13.2, ("kill", 13, 18)), "open"),
        ((12.5, 13), (12.5, 18, ("kill", 13, 18)), "new"),
        ((12.5, 13), (12.5, 18, ("kill", 13, 18), ("kill", 18.5, 19)), "open"),
        ((12.5, 14), (12.5, 18, ("kill", 13, 18)), "open"),
    ],
)
def test_a_loss_while_the_victim_is_dead_is_new_unless_the_entry_had_it(kept, lost, standing):
    extent = measure_extent([lose(*kept, ("kill", 13, 14))], (("kill",),))
    entry = parse_entry(f"{FORMAT_2}lost_while_down = {str(extent.while_down).lower()}", Path("tail"))
    matches = match_run([entry], {"lost-write": KILL}, {"lost-write": lose(*lost)})
    assert matches["lost-write"].standing == standing


def test_a_counter_tells_a_loss_in_a_kill_from_a_later_one():
    calls = [(second, 0, "add", 1, 1) for second in (1, 2, 5, 7, 9)]
    calls += [(second, 0, "read", None, count) for second, count in ((6, 2), (8, 2), (10, 3))]
    calls += [(3, NEMESIS, f, None, {"nodes": ["n1"]}) for f in ("start-kill", "stop-kill")]
    history = build_history(calls)
    writes = find_writes(history, list_verdict_failures(Counter().check(history)))
    assert writes.lost_ns == [2 * 10**9, 7 * 10**9]


def test_the_lost_messages_of_a_log_have_their_times():
    sends = [(number, 0, "send", number, [number, number]) for number in range(3)]
    history = build_history([*sends, (5, 0, "drain", None, {"from": 0, "records": [[0, 0]]})])
    assert find_writes(history, list_verdict_failures(Offsets().check(history))) == ([10**9, 2 * 10**9], [0])


@pytest.mark.parametrize(
    ("cause", "shown", "standing"),
    [
        ("crash:abort", [], "new"),
        ("crash:abort", ["crash:other"], "new"),
        ("crash:abort", ["crash:abort"], "open"),
        ("lost-write", [], "open"),
    ],
)
def test_format_1_accepts_each_key_alone_except_a_hang_beside_a_crash(tmp_path, cause, shown, standing):
    write_entry(tmp_path, ["kill"], keys=[cause, "not-recovered"])
    entry = read_entry(tmp_path / "kept-failures/forgets")
    assert (
        match_run([entry], dict.fromkeys([*shown, "not-recovered"], KILL), {})["not-recovered"].standing
        == standing
    )


@pytest.mark.parametrize(("shown", "standing"), [(TAIL.keys, "new"), (["stale-read"], "open")])
def test_keep_accepts_a_key_alone_only_if_it_has_shown_alone(tmp_path, shown, standing):
    problem = Problem(Path(), None, ["lost-write"], KILL)
    problem.add_related_keys(Observation("invalid", "", dict.fromkeys(shown, KILL)))
    entry = writing.write_entry(tmp_path / "lost", "x", "etcd", problem.build_route((1, 1)), None)
    assert match_run([entry], {"stale-read": KILL}, {})["stale-read"].standing == standing


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ('"0.5s"', '"soon"', ":8: lost_before"),
        ('["kill"]', "[]", ":8: .*has none"),
        ("stale-read", "lost-write", ":6: "),
    ],
)
def test_a_mistake_in_format_2_gets_its_line(old, new, message):
    with pytest.raises(InvalidEntry, match=message):
        parse_entry(FORMAT_2.replace(old, new), Path("tail"))


@pytest.mark.parametrize(("kind", "doubt"), [("check-did-not-run", "set-full: why"), ("may-be-lost", "")])
def test_a_doubt_of_the_same_checker_counts(kind, doubt):
    lost, other = Evidence(kind="lost", summary=""), Evidence(kind=kind, summary="why")
    verdict = Verdict(checker="set-full", valid="invalid", summary="", evidence=[lost], doubts=[other])
    results = Results(
        outcome="invalid", summary="", verdicts=[verdict], problems=[], operations=1, counts={}, seconds=1
    )
    assert find_doubt(results) == doubt


def test_the_larger_of_two_losses_with_one_key_is_back_again():
    match = match_run([TAIL, WIPE], {"lost-write": KILL}, {"lost-write": lose(0, 10)})["lost-write"]
    assert (match.standing, match.entry) == ("back again", WIPE)


@pytest.mark.parametrize(
    ("entry", "since", "doubt", "without_faults", "result"),
    [
        (TAIL, 9.5, "", "valid", "returned"),
        (TAIL, 0, "", "valid", "other failure"),
        (TAIL, 9.5, "a check failed", "valid", "no verdict"),
        (TAIL, 9.5, "", "invalid", "other failure"),
        (TAIL, 9.5, "", "unknown", "no verdict"),
        (WIPE, 9.5, "", "valid", "gone"),
        (WIPE, 0, "", "valid", "returned"),
    ],
)
def test_a_proof_obeys_the_gates_rules(entry, since, doubt, without_faults, result):
    control = Observation(
        without_faults, "", {"lost-write": frozenset()} if without_faults == "invalid" else {}
    )
    pool = PlannedPool(lambda run: observe(lose(since, 10), doubt) if run.spec.script.steps else control)
    script, options = (
        ScriptExperiment(build_script(3)),
        ProofOptions(Path(), print, expects_failure=entry.is_open),
    )
    assert repeat_until_proved(pool, script, entry, entry.routes[0], [TAIL, WIPE], options).result == result


@pytest.mark.parametrize(("seconds", "waits"), [(3, [6]), (9, [6, 1, 1, 1])])
def test_a_script_waits_long_enough_and_keeps_its_many_chances(seconds, waits):
    longer = add_lead_time(build_script(seconds), 1.0)
    assert [step.after for step in longer.script.faults] == waits
    assert add_lead_time(longer, 1.0) == longer


@pytest.mark.parametrize(
    ("file", "old", "new", "words"),
    [
        ("app.toml", "stored =", "orders =", "no check “stored” (it has orders)"),
        ("app.toml", "at_least_once", "at_most_once", "cannot report missing-ids"),
        ("failure.toml", "../../app", "app", "forgets/app.toml does not exist"),
        ("failure.toml", "missing-ids", "missing-id", "did you mean missing-ids:stored"),
        ("failure.toml", "missing-ids", "forbidden-log", "does not forbid"),
        ("failure.toml", "kill", "kill@nosuch", "no service “nosuch”"),
    ],
)
def test_a_stale_entry_is_named_and_proves_nothing(tmp_path, file, old, new, words):
    write_system_file(tmp_path)
    write_entry(tmp_path, ["kill"], status="fixed")
    systems = [str(tmp_path / "app.toml")]
    assert not read_kept_records(systems)[0].stale
    replace_in(next(tmp_path.rglob(file)), old, new)
    assert words in read_kept_records(systems)[0].stale
    entry = read_entry(tmp_path / "kept-failures/forgets")
    proof = prove_route(entry, entry.routes[0], [], ProofOptions(tmp_path, print))
    assert proof.result == "no verdict" and words in proof.message
