"""How a hunt and a night end in the terminal."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.cli.machine_output import add_night
from splitbrain.harness.reading.index import terminal
from splitbrain.harness.reading.index.hunt import format_summary, summarize
from splitbrain.harness.reading.index.night_summary import format_night_summary
from splitbrain.harness.reading.index.nights import read_store
from splitbrain.harness.reading.index.view import build_night_view
from splitbrain.harness.reading.index.words import build_headline
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.store.checklist import PlannedCell
from splitbrain.harness.store.impact import Damage, Disruption, Impact
from splitbrain.harness.store.night import RunRecord
from splitbrain.harness.verdict import UNTESTED, Verdict
from tests.support.hunt_records import build_hunt, build_trial
from tests.support.nights import entry, plan

SERVICES = ("db", "cache", "api")
COLUMNS = [
    *("restart", "crash", "long outage", "freeze", "cut off", "power cut", "new address", "errors"),
    *("callers start without it", "one replica is cut off", "one replica is killed"),
    *("one replica is frozen", "partial partition", "a one-way partition of the present leader"),
]
FRAME_LINES = 4
"""What the command adds: a blank line on each side, the index and the outcome."""


@pytest.fixture(autouse=True)
def hundred_columns(monkeypatch):
    monkeypatch.setenv("COLUMNS", "100")


def build_pass(row, column):
    """Return a trial whose outage is the longer, the further right its column is."""
    impact = Impact(
        requests=50,
        fault_seconds=5,
        during=Disruption(symptom="hung", requests=40),
        back_seconds=1.0 + COLUMNS.index(column),
        unsupervised=(row,) * (column == "power cut"),
    )
    return build_trial("valid", "kill db", cell=(row, column), impact=impact)


def build_wide_hunt(*others):
    columns = [column for column in COLUMNS if column != "errors"]
    reason = "it speaks TLS, or neither HTTP/1 nor Redis's protocol, on port 5432"
    planned = [PlannedCell(row=row, column="errors", reason=reason) for row in SERVICES]
    return build_hunt(
        *(build_pass(row, column) for row in SERVICES for column in columns), *others, planned=planned
    )


def format_lines(record, **options):
    return [*format_summary(summarize(record), Path(), **options)]


@pytest.mark.parametrize("doubt_count", [0, 12])
def test_a_passing_hunt_of_three_services_ends_with_at_most_35_lines(doubt_count):
    doubts = [build_trial("unknown") for _ in range(doubt_count)]
    for number, doubt in enumerate(doubts):
        doubt.runs[0].trial.symptoms = [f"no-verdict:reason {number}"]
    lines = format_lines(build_wide_hunt(*doubts))
    assert len(lines) + FRAME_LINES <= 35 and max(map(len, lines)) <= 100
    text = " ".join(" ".join(lines).split())
    assert text.count(f"12 faults passed: at worst requests hung, back in 14 s ({COLUMNS[-1]})") == 3
    assert text.count("errors not tested: it speaks TLS") == 3
    assert text.count("power cut passed: requests hung, back in 6 s; Compose would not restart it") == 3


def test_a_table_that_fits_has_each_result():
    lines = format_lines(build_hunt(*(build_pass(row, column) for row in SERVICES for column in COLUMNS[:5])))
    assert sum("passed: requests hung, back in" in line for line in lines) == 15


def test_only_unusual_cells_have_a_legend_unless_the_hunt_is_verbose():
    loss = Impact(damage=(Damage(key="lost-write", count=3),))
    record = build_wide_hunt(build_trial("invalid", "kill db", cell=("db", "crash"), impact=loss))
    terms = [*COLUMNS, "passed", "failed", "hung", "Compose would not restart it"]
    brief, verbose = format_lines(record), format_lines(record, is_verbose=True)
    for lines, explained in ((brief, ["crash", "failed", "Compose would not restart it"]), (verbose, terms)):
        assert [term for term in terms if any(line.startswith(f"{term}: ") for line in lines)] == explained
        assert any("FAILED: 3 acknowledged" in line for line in lines)
    assert sum("passed: requests hung" in line for line in verbose) == 38


@pytest.mark.parametrize("has_trials", [False, True])
@pytest.mark.parametrize("needed_seconds", [0, 421])
def test_a_short_hunt_says_once_which_budget_it_needs(needed_seconds, has_trials):
    record = build_hunt(
        *[build_pass("db", "crash")] * has_trials, planned=[PlannedCell(row="db", column="freeze")]
    )
    record.hunt.checklist.needed_seconds = needed_seconds
    text = " ".join(" ".join(format_lines(record)).split())
    assert text.count("All tests need about 8 minutes") == bool(needed_seconds)
    assert ("a larger budget" in text or "Raise the budget" in text) == (not needed_seconds)


def test_a_full_screen_hides_no_note_on_something_untested():
    topics = [[[f"note {number}"] for number in range(40)], [terminal.Caveat(["untested"])] * 30]
    lines = [*terminal.format_screen(["head"], [], topics)]
    assert lines.count("untested") == 30 and "note 39" not in lines
    assert "note 39" in terminal.format_screen(["head"], [], topics, is_verbose=True)


def test_json_keeps_the_stored_name_of_a_pass(tmp_path):
    record, document = build_hunt(build_pass("db", "crash")), {}
    add_night(document, record, tmp_path)
    assert "0 failed, 1 valid, " in document["hunts"][0]["headline"]
    assert "0 failed, 1 valid, " in format_lines(record)[0]


def format_passing_night(nights, notes, hunts=(), **options):
    """Return the summary of a night with a run for each of the notes on what was not tested."""
    entries = []
    for minute, note in enumerate(notes):
        run = nights.run(("set", "none", ""), "1.0", minute)
        results = store.read_results(run)
        results.verdicts = [replace(results.verdicts[0], details={UNTESTED: [note]})]
        store.write_results(run, results)
        runs = [RunRecord(folder=f"set-none/{run.name}", outcome="valid")]
        entries.append(entry("set", state="done", runs=runs))
    plan(nights, *entries)
    for number, hunt in enumerate(hunts, 1):
        (folder := nights.root / f"nights/20260302T220000/hunts/{number:05}").mkdir(parents=True)
        store.write(folder / "night.json", hunt)
    view = build_night_view(read_store(nights.root))
    assert view.judgement.outcome == "valid"
    return format_night_summary(view, lambda _: [], **options)


@pytest.mark.parametrize("hunt_count", [0, 3])
def test_a_passing_night_ends_within_25_lines_and_counts_what_it_leaves_out(nights, hunt_count):
    notes = [f"Nothing tested {'x' * length}." for length in range(1, 32)]
    lines = format_passing_night(nights, notes, [build_wide_hunt()] * hunt_count)
    assert len(lines) + FRAME_LINES <= 25
    assert "The page lists 31 things that single runs did not test." in lines
    assert sum("39 passed" in line for line in lines) == hunt_count


@pytest.mark.parametrize("is_verbose", [False, True])
def test_a_night_gives_no_advice_on_the_options_of_its_runs(nights, is_verbose):
    notes = ["No failover was seen: raise --interval.", "The copies were not compared."]
    text = "\n".join(format_passing_night(nights, notes, is_verbose=is_verbose))
    assert notes[1] in text and "The page lists 2 things" in text
    assert ("--interval" in text) == is_verbose


def test_a_red_night_begins_with_its_failures_and_only_counts_the_gaps(nights):
    passed, failed = (
        nights.run(("set", "none", ""), "1.0"),
        nights.run(("set", "none", "loses writes"), "1.0", 1),
    )
    results = store.read_results(passed)
    results.verdicts[0].details[UNTESTED] = "The copies were not compared."
    store.write(passed / "verdicts.json", results)
    runs = {passed: "valid", failed: "invalid"}
    records = [RunRecord(folder=f"set-none/{run.name}", outcome=outcome) for run, outcome in runs.items()]
    plan(nights, *(entry("set", state="done", runs=[record]) for record in records))
    lines = format_night_summary(build_night_view(read_store(nights.root)), lambda _: [])
    assert lines[1:4] == [
        "The page lists 1 thing that single runs did not test.",
        "",
        "FAILED: Acknowledged writes were lost",
    ]
    assert "The copies" not in "".join(lines)


def test_a_lone_failure_does_not_claim_that_nothing_else_ran(nights):
    nights.run(("set", "none", "loses writes"), "1.0")
    *_, counts = build_headline(build_night_view(read_store(nights.root)))
    assert counts == "The only run with a report failed."


def test_another_symptom_of_a_run_is_not_called_a_consequence(nights):
    failed = nights.run(("set", "none", "loses writes"), "1.0")
    results = store.read_results(failed)
    results.verdicts.append(
        Verdict(checker="model", valid="invalid", summary="In instance 2, get returned 7.")
    )
    results.failures = [
        FailureRecord(symptom="lost-write", evidence=""),
        FailureRecord(symptom="model", evidence="", follows="lost-write"),
    ]
    store.write(failed / "verdicts.json", results)
    record = RunRecord(folder=f"set-none/{failed.name}", outcome="invalid")
    plan(nights, entry("set", state="done", runs=[record]))
    lines = format_night_summary(build_night_view(read_store(nights.root)), lambda _: [])
    assert "Also in its runs: A response contradicts the model." in " ".join(" ".join(lines).split())
