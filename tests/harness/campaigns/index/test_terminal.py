"""How a hunt and a night end in the terminal."""

from pathlib import Path

import pytest

from splitbrain.harness.campaigns.index import terminal
from splitbrain.harness.campaigns.index.hunt import format_summary, summarize
from splitbrain.harness.cli.machine_output import add_night
from splitbrain.harness.store.checklist import PlannedCell
from splitbrain.harness.store.impact import Damage, Disruption, Impact
from tests.support.hunt_records import build_hunt, build_trial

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
    for number, entry in enumerate(doubts):
        entry.runs[0].trial.symptoms = [f"no-verdict:reason {number}"]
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
