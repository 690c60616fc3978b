"""Bugs followed from night to night: what is new, ongoing, fixed, or only silent."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
import pytest

from splitbrain.harness import store
from splitbrain.harness.reading.index import digests, nights, words
from splitbrain.harness.reading.index.bugs import Bug, collect_bugs_with_status
from splitbrain.harness.reading.index.digests import RunSummary
from splitbrain.harness.reading.index.nights import NightRuns
from splitbrain.harness.reading.index.summary import format_markdown
from splitbrain.harness.reading.index.view import build_night_view
from splitbrain.harness.reading.kept.proof import count_required_runs
from splitbrain.harness.records.run import CapacityRecord
from splitbrain.harness.store import Outcome, night_files
from splitbrain.harness.store import night as record
from tests.support.nights import Nights, entry, plan

LOST, STALE = "lost-write", "stale-read"


def test_two_bugs_come_in_the_third_night_and_one_is_fixed_once_enough_runs_pass(six_nights: Nights) -> None:
    six_nights.night("1.4", "reads stale")
    seen = nights.read_store(six_nights.root)
    too_few_runs = (
        "1 unresolved failure",
        "Of 4 runs 3 were valid and 1 failed. 1 earlier failure did not show, which proves nothing.",
        [(STALE, "ongoing"), (LOST, "not seen")],
    )
    told = []
    for night in seen.nights:
        shown = build_night_view(seen, night.name)
        word, _, why = words.build_headline(shown)
        told.append((word, why, [(bug.symptom, bug.status) for bug in shown.bugs]))
    assert told == [
        ("All promises were kept", "All 4 runs were valid.", []),
        ("All promises were kept", "All 4 runs were valid.", []),
        ("2 new failures", "Of 4 runs 1 was valid and 3 failed.", [(LOST, "new"), (STALE, "new")]),
        (
            "2 unresolved failures",
            "Of 4 runs 1 was valid and 3 failed.",
            [(LOST, "ongoing"), (STALE, "ongoing")],
        ),
        too_few_runs,
        too_few_runs,
        (
            "1 unresolved failure",
            "Of 4 runs 3 were valid and 1 failed. One failure is fixed.",
            [(STALE, "ongoing"), (LOST, "fixed")],
        ),
    ]
    stale, lost = build_night_view(seen).bugs
    assert words.describe_bug_history(stale) == (
        "First seen on 2026-03-04 22:03 in memory 1.3. "
        "Before that, its test passed on 2026-03-03 22:03 in memory 1.2. "
        "It failed 5 of 5 runs, last on 2026-03-08 22:03 in memory 1.4."
    )
    assert words.describe_bug_history(lost).endswith(
        "It failed 4 of 4 runs, last on 2026-03-05 22:01 in memory 1.3. "
        "Its test has passed 6 runs since, first on 2026-03-06 22:00 in memory 1.4."
    )
    new = build_night_view(seen, seen.nights[2].name).bugs[0]
    assert words.describe_bug_history(new).startswith(
        "First seen on 2026-03-04 22:00 in memory 1.3. "
        "Before that, its test passed on 2026-03-03 22:01 in memory 1.2. It failed 2 of 2 runs"
    )


def history(outcomes: str, workload: str = "set") -> list[NightRuns]:
    """A night for each letter: "x" shows a bug, "." does not, "?" came to no verdict."""
    found = []
    for number, letter in enumerate(outcomes):
        outcome: Outcome = {"x": "invalid", ".": "valid", "?": "unknown"}[letter]  # type: ignore[assignment]
        symptoms = {"x": (LOST,), ".": (), "?": ("No answer",)}[letter]
        name = f"202603{number + 1:02}T220000"
        run = RunSummary(run=f"set/{name}", night=name, system="s", world="w", workload=workload,
                         nemesis="kill", outcome=outcome, symptoms=symptoms,
                         version=f"1.{number}")  # fmt: skip
        found.append(NightRuns(name, [run]))
    return found


def lost(nights_: Sequence[NightRuns]) -> Bug:
    [found] = [bug for bug in collect_bugs_with_status(nights_) if bug.symptom == LOST]
    return found


def test_a_flaky_bug_is_not_fixed_by_one_quiet_night() -> None:
    flaky = lost(history("x..x.x.."))
    assert flaky.status == "not seen"
    assert (flaky.seen, flaky.tried, flaky.quiet) == (3, 6, 2)
    assert "It is flaky, and failed 3 of 6 runs" in words.describe_bug_history(flaky)
    assert "That may be chance: a fix needs" in words.describe_bug_history(flaky)


def test_the_rarer_a_bug_is_the_longer_its_silence_has_to_be() -> None:
    def quiet_until_fixed(before: str) -> int:
        return next(n for n in range(1, 99) if lost(history(before + "." * n)).status == "fixed")

    assert quiet_until_fixed("xxxx") == count_required_runs(4, 4)
    assert quiet_until_fixed("x.x.x") == count_required_runs(3, 5) > count_required_runs(4, 4)


def test_a_fixed_bug_that_comes_again_is_back() -> None:
    again = lost(history("xxxx.....x"))
    assert again.status == "back"
    assert again.first.night.startswith("20260310")
    assert words.describe_bug_history(again).startswith(
        "Back again on 2026-03-10 22:00 in s 1.9. Before that, its test passed on 2026-03-09 22:00 in s 1.8."
    )


def test_a_bug_is_not_fixed_and_back_within_one_night() -> None:
    name = "20260301T220000"
    runs = [msgspec.structs.replace(night.runs[0], night=name) for night in history("xxxx.....x")]
    found = lost([NightRuns(name, runs)])
    assert (found.status, found.seen, found.tried) == ("new", 5, 10)


def test_a_run_without_a_verdict_mends_nothing() -> None:
    assert lost(history("xxxx??????")).status == "not looked for"


def test_a_run_of_another_kind_could_not_have_shown_it() -> None:
    others = history("xxxx........")
    for night in others[4:]:
        night.runs[0].workload = "gossip"
    assert lost(others).status == "not looked for"


def judge_passes(real, failing, passing, *, has_faults=True):
    """Return the status after four failed nights and five passed ones, each with its changed options."""
    found = history("xxxx.....")
    for night in found:
        has_failed = bool(night.runs[0].symptoms)
        test, results = real["set", "partition", "loses writes" if has_failed else ""]
        if not (has_failed or has_faults):
            results = real["set", "none", ""][1]
        test = msgspec.structs.replace(test, **(failing if has_failed else passing))
        night.runs[0] = digests.summarize_run(night.runs[0].run, night.name, test, results)
    return lost(found).status


@pytest.mark.parametrize(
    "change",
    [{"time_limit": 0.1}, {"rate": 5.0}, {"concurrency": 1}, {"moment": "election"}, {"fault_duration": 0.1}],
    ids=str,
)
def test_runs_with_other_options_have_not_looked_for_it(real, change):
    assert judge_passes(real, {}, change) == "not looked for"


def test_another_program_and_seed_prove_a_fix_only_if_the_faults_fire(real):
    change = {"agent": ["fixed"], "seed": 8}
    assert judge_passes(real, {}, change) == "fixed"
    assert judge_passes(real, {}, change, has_faults=False) == "not looked for"


@pytest.mark.parametrize(("rate", "status"), [(450.0, "fixed"), (50.0, "not looked for")])
def test_a_measured_rate_may_vary_a_little(real, rate, status):
    measured = {"capacity": CapacityRecord(rate=1000, clients=10, latency=0.01)}
    assert judge_passes(real, measured, measured | {"rate": rate}) == status


def test_a_test_that_seldom_fails_does_not_borrow_the_rate_of_another():
    found = history("x" * 12 + "." * 8)
    for night in found[11:]:
        night.runs[0].nemesis = "pause"
    assert lost(found).status == "not seen"


def test_passes_of_the_night_and_version_that_failed_prove_nothing():
    *first, second = history("xxxx.......")
    runs = [msgspec.structs.replace(night.runs[0], night=first[0].name, version="1") for night in first]
    assert lost([NightRuns(first[0].name, runs), second]).status == "not seen"


def test_what_only_comes_with_a_graver_symptom_is_a_sign_of_it() -> None:
    both = history("x")
    both[0].runs[0].symptoms = (LOST, STALE)
    [bug] = collect_bugs_with_status(both)
    assert (bug.symptom, bug.signs) == (LOST, [STALE])


@pytest.mark.parametrize(("nights_", "told"), [("?", 1), ("?x", 0), (".?", 1), ("?.", 0)])
def test_a_doubt_is_told_in_its_own_night_alone(nights_: str, told: int) -> None:
    assert len([bug for bug in collect_bugs_with_status(history(nights_)) if bug.is_inconclusive]) == told


def test_a_known_bug_stays_one_though_its_last_run_was_in_doubt_as_well() -> None:
    """A fault that was not injected, say, beside a system that did not recover."""
    nights_ = history("xx.")
    nights_[1].runs[0].outcome = "injection failed"
    assert lost(nights_).status == "not seen"


def test_a_cluster_that_did_not_come_up_is_forgotten_once_it_does() -> None:
    """Whoever mistypes an option tries again, and the page of the night is read by others."""
    mistyped, tried_again = (night.runs[0] for night in history("?."))
    mistyped.outcome, mistyped.symptoms = "setup failed", ("The cluster did not come up",)
    tried_again.options = "--nodes=3"
    assert [bug.status for bug in collect_bugs_with_status([NightRuns(mistyped.night, [mistyped])])] == [
        "new"
    ]
    assert not collect_bugs_with_status([NightRuns(mistyped.night, [mistyped, tried_again])])
    tried_again.world = "docker"
    assert collect_bugs_with_status([NightRuns(mistyped.night, [mistyped, tried_again])])


# --- Which runs make a night -------------------------------------------------------------------------


def test_runs_until_the_next_noon_are_one_night(nights: Nights) -> None:
    for minute in (0, 13 * 60, 14 * 60 + 1):  # 22:00, 11:00, 12:01
        nights.run(("set", "none", ""), "1.0", minute)
    seen = look(nights)
    assert [(night.name, len(night.runs)) for night in seen.nights] == [
        ("20260302T220000", 2),
        ("20260303T120100", 1),
    ]


def test_a_planned_night_has_the_runs_that_its_record_names(nights: Nights) -> None:
    planned = nights.run(("set", "none", ""), "1.0", 5)
    nights.run(("register", "none", ""), "1.0", 6)  # somebody's, beside it
    runs = [record.RunRecord(folder=f"set-none/{planned.name}", outcome="valid")]
    plan(nights, entry("set", state="done", runs=runs))
    seen = look(nights)
    assert {night.name: [run.workload for run in night.runs] for night in seen.nights} == {
        "20260302T220000": ["set"],
        "20260302T220600": ["register"],
    }


def test_a_night_whose_runs_were_all_skipped_tested_nothing(nights: Nights) -> None:
    plan(nights, entry("gossip", state="skipped", reason="no Docker engine"))
    assert words.build_headline(build_night_view(look(nights)))[:2] == ("Nothing was tested", "doubt")


@pytest.mark.parametrize(
    ("state", "word", "said"),
    [
        ("skipped", "All runs kept their promises", "The plan is done: 1 done, 1 skipped."),
        (
            "interrupted",
            "Nothing failed, but some runs did not finish",
            "The plan was not finished: 1 done, 1 interrupted.",
        ),
    ],
)
def test_nothing_is_promised_of_what_has_not_run(
    nights: Nights, state: record.State, word: str, said: str
) -> None:
    ran = nights.run(("set", "none", ""), "1.0", 5)
    plan(
        nights,
        entry("set", state="done", runs=[record.RunRecord(folder=f"set-none/{ran.name}", outcome="valid")]),
        entry("gossip", state=state, reason="no time was left"),
    )
    shown = build_night_view(look(nights))
    assert words.build_headline(shown)[0] == word
    assert next(words.describe_plan_progress(shown)) == said
    assert shown.planned is not None
    keeper = night_files.NightRecordWriter(
        nights.root / night_files.FOLDER / "20260302T220000", shown.planned
    )
    try:
        assert words.build_headline(build_night_view(look(nights)))[0] == "No failure so far"
    finally:
        keeper.close()


def look(nights_: Nights) -> nights.StoreSnapshot:
    return nights.read_store(nights_.root)


# --- What is kept ------------------------------------------------------------------------------------


def test_since_when_a_bug_is_there_is_known_after_its_runs_are_deleted(six_nights: Nights) -> None:
    with digests.open_locked_summary_file(six_nights.root) as kept:
        before = nights.read_store(six_nights.root, kept)
    for folder in six_nights.root.glob("*-*/202603*"):
        six_nights.delete(folder)
    after = nights.read_store(six_nights.root)
    assert [words.describe_bug_history(bug) for bug in build_night_view(after).bugs] == [
        words.describe_bug_history(bug) for bug in build_night_view(before).bugs
    ]


def test_a_line_that_was_cut_short_is_written_again(six_nights: Nights) -> None:
    with digests.open_locked_summary_file(six_nights.root) as kept:
        nights.read_store(six_nights.root, kept)
    file = six_nights.root / digests.FILE
    whole = file.read_bytes()
    file.write_bytes(whole[:-40])
    with digests.open_locked_summary_file(six_nights.root) as kept:
        assert len(kept.by_run) == 23
        nights.read_store(six_nights.root, kept)
    assert len(digests.read(six_nights.root)) == 24


def test_the_summary_has_no_row_for_an_entry_whose_run_filled_in_its_options(nights: Nights) -> None:
    ran = nights.run(("set", "none", "loses writes"), "1.0", 5)
    test = store.read_test_record(ran)
    store.write_test_record(
        ran, msgspec.structs.replace(test, nodes=["a", "b", "c"], servers=3, bug="Forgets")
    )
    done = entry(
        "set", state="done", runs=[record.RunRecord(folder=f"set-none/{ran.name}", outcome="invalid")]
    )
    plan(nights, done, entry("register", state="interrupted"))
    summary = format_markdown(build_night_view(look(nights)))
    rows = [line for line in summary.splitlines() if line.startswith(("| set", "| register"))]
    assert rows == [
        f"| set --nodes=3 | ❌ invalid | {test.promise} |",
        "| register --nodes=3 | interrupted |  |",
    ]
    assert "**Acknowledged writes were lost** (new)" in summary
    assert "In 1 run of memory 1.0, with the deliberate bug Forgets." in summary


def test_many_reasons_for_skipped_runs_are_counted_together(nights: Nights) -> None:
    unpromised = [entry(name, state="skipped", reason=f"no {name}") for name in ("wr", "bank", "lock", "ids")]
    plan(nights, entry("set", state="skipped", reason="no time", reason_code=record.OUT_OF_TIME), *unpromised)
    late, others = words.describe_plan_progress(build_night_view(look(nights)))
    assert "1 of 5 runs did not fit into the budget" in late and others.startswith("4 skipped for")
