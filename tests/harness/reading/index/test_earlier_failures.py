"""The index stays red until a failure's own test has passed, and a night's page keeps its own verdict."""

import re
from datetime import timedelta

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.reading import index
from splitbrain.harness.reading.index.view import RECENT_DAYS
from splitbrain.harness.records.run import FailureRecord
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.store.signatures import list_keys
from tests.support.hunt_records import build_hunt
from tests.support.nights import entry, plan
from tests.support.pages import text_of

FAILING, REPAIRED = ("set", "none", "loses writes"), ("set", "none", "")
UNRELATED = ("register", "none", "")


def run_next_day(nights, real, days=1):
    nights.begins += timedelta(days=days)
    return nights.run(real, "1.1")


def read_tone(page):
    return re.search(r'class="verdict (\w+)"', page.read_text())[1]


@pytest.mark.parametrize("other", [UNRELATED, ("set", "partition", "")])
def test_an_unrelated_pass_leaves_the_index_red_and_its_own_night_green(nights, other):
    failed = nights.run(FAILING, "1.0")
    run_next_day(nights, other)
    page = index.update(nights.root)
    assert read_tone(page) == "bad" and text_of(page).startswith("1 earlier failure still stands")
    assert f'href="set-none/{failed.name}/report.html"' in page.read_text()
    assert read_tone(nights.root / "nights/20260303T220000/index.html") == "good"
    summary = (nights.root / "summary.md").read_text()
    assert summary.startswith("### ✅") and "1 earlier failure still stands" in summary


def test_a_pass_of_the_same_test_ends_that_but_the_failure_stays_on_the_first_screen(nights):
    nights.run(FAILING, "1.0")
    for real in (REPAIRED, UNRELATED):
        run_next_day(nights, real)
        page = index.update(nights.root)
        assert read_tone(page) == "good"
        assert "Acknowledged writes were lost not seen · in set, none (2026-03-02 22:00)" in text_of(page)


def test_a_rerun_that_passes_by_chance_in_the_same_night_does_not(nights):
    nights.run(FAILING, "1.0")
    nights.run(REPAIRED, "1.0", 1)
    run_next_day(nights, UNRELATED)
    assert read_tone(index.update(nights.root)) == "bad"


def test_only_days_with_runs_age_a_failure(nights):
    nights.run(FAILING, "1.0")
    for _ in range(RECENT_DAYS - 1):
        run_next_day(nights, UNRELATED, days=30)
    assert read_tone(index.update(nights.root)) == "bad"
    run_next_day(nights, UNRELATED)
    page = index.update(nights.root)
    assert read_tone(page) == "good" and "Not seen this time Acknowledged writes" in text_of(page)


def test_an_open_failure_does_not_make_a_later_index_red(nights):
    run = nights.run(FAILING, "1.0")
    results = store.read_results(run)
    standings = [Standing(key=key, status="open", name="old") for key in list_keys(results)]
    store.write_results(run, replace(results, standings=standings))
    run_next_day(nights, UNRELATED)
    assert read_tone(index.update(nights.root)) == "good"


@pytest.mark.parametrize(
    ("workload", "is_hunt", "stands"), [("set", True, False), ("register", True, True), ("set", False, True)]
)
def test_only_a_later_hunt_of_the_workload_answers_for_a_trial(nights, workload, is_hunt, stands):
    trial = nights.run(FAILING, "1.0")
    results = store.read_results(trial)
    failures = [FailureRecord(symptom=list_keys(results)[0], evidence="Lost.")]
    store.write_results(trial, replace(results, failures=failures))
    later = run_next_day(nights, (workload, "partition", ""))
    if is_hunt:
        (folder := nights.root / "nights" / later.name).mkdir(parents=True)
        store.write(folder / "night.json", replace(build_hunt(), spent_seconds=60))
    text = text_of(index.update(nights.root))
    assert ("1 earlier failure still stands" in text) == stands
    assert ("Hunt of 2026-03-03 22:00" in text.rpartition("History")[2]) == is_hunt


def test_a_nights_page_says_nothing_of_a_later_night(nights):
    nights.begins -= timedelta(days=1)
    nights.run(REPAIRED, "1.0")
    plan(nights, entry("set"))
    index.update(nights.root)
    text = text_of(nights.root / "nights/20260301T220000/index.html")
    assert "2026-03-02" not in text and "No run has come to a verdict" not in text
