"""What a page says about the architecture's claims, the promises, and the tests that did not run."""

from __future__ import annotations

import re
from typing import Any

import pytest

from splitbrain.harness import cli
from splitbrain.harness.reading import index
from splitbrain.harness.reading.index import updates
from splitbrain.harness.reading.index.claims import CLAIMS, SCALE_CLAIM, TESTS
from splitbrain.harness.store import Outcome
from splitbrain.harness.store.night import OUT_OF_TIME, EntryRecord, RunRecord
from tests.support.nights import Nights, entry, plan
from tests.support.pages import text_of

LATE: dict[str, Any] = {"state": "skipped", "reason": "no time was left", "reason_code": OUT_OF_TIME}


@pytest.fixture
def passed(nights: Nights) -> list[EntryRecord]:
    """An entry with a passing run for each test of a claim."""
    entries = []
    for minute, test in enumerate(TESTS, 1):
        run = RunRecord(
            folder=f"set-none/{nights.run(('set', 'none', ''), '1', minute).name}", outcome="valid"
        )
        entries.append(
            EntryRecord(
                system="proconsul",
                world="netns",
                workload=test.workload,
                nemesis=test.nemesis,
                options=[*test.options],
                seed=1,
                state="done",
                runs=[run],
            )
        )
    return entries


def test_a_short_night_leads_with_its_claims_and_admits_what_is_undone(
    nights: Nights, passed: list[EntryRecord]
) -> None:
    plan(nights, *passed, *(entry(f"late{number}", **LATE) for number in range(30)))
    page = text_of(index.update(nights.root))
    for text in (page, (nights.root / "summary.md").read_text()):
        assert "All tested claims held" in text and f"{len(CLAIMS)} held, 1 not tested" in text
        assert f"30 of {len(passed) + 30} runs did not fit into the budget of 1 min" in text
        assert all(claim.sentence in text for claim in CLAIMS)
        assert "skipped" not in text and "The plan is done" not in text
    assert f"{SCALE_CLAIM} ? not tested" in page
    assert all(f"late{number}," in page for number in range(30))


@pytest.mark.parametrize(
    ("outcomes", "said"),
    [
        (["valid", "invalid"], "✗ test failed"),
        (["unknown", "crashed"], "✗ test failed"),
        (["unknown", "valid"], "? no verdict"),
        (["setup failed"], "? no verdict"),
        ([], "? not tested"),
    ],
)
def test_a_claim_holds_only_if_all_its_runs_pass(
    nights: Nights, passed: list[EntryRecord], outcomes: list[Outcome], said: str
) -> None:
    passed[-1].runs = [RunRecord(folder=passed[-1].runs[0].folder, outcome=one) for one in outcomes or [None]]
    plan(nights, *passed)
    assert f"{CLAIMS[-1].sentence} {said}" in text_of(index.update(nights.root))


def test_a_run_with_weaker_reads_tests_no_claim(nights: Nights, passed: list[EntryRecord]) -> None:
    passed[-1].options.append("--reads=stale")
    plan(nights, *passed)
    assert "Nothing failed, but 1 claim went untested" in text_of(index.update(nights.root))


def test_a_sweep_that_the_budget_ended_is_not_called_done(nights: Nights) -> None:
    plan(nights, entry("set", state="done", outcome="valid", seeds=100, tried=7))
    page = text_of(index.update(nights.root))
    assert "after 7 of 100 seeds" in page and "The plan is done" not in page


def test_a_first_page_names_the_promise_links_every_run_and_has_no_history(nights: Nights) -> None:
    runs = [nights.run(("register", "partition", ""), "1", minute) for minute in range(3)]
    page = index.update(nights.root)
    assert "register Linearizable: one table" in text_of(page)
    assert all(f"{run.name}/report.html" in page.read_text() for run in runs)
    assert not re.search("night to night|The lines|History|claims", text_of(page))


def test_a_later_page_has_trends(six_nights: Nights) -> None:
    assert "Performance from night to night" in text_of(index.update(six_nights.root))


def test_an_old_page_loses_its_links_to_deleted_runs(
    six_nights: Nights, monkeypatch: pytest.MonkeyPatch
) -> None:
    index.update(six_nights.root)
    oldest = min(six_nights.root.glob("nights/2*/index.html"))
    assert "report.html" in oldest.read_text()
    monkeypatch.setattr(updates, "_RECENT_PAGES", 2)
    assert cli.main(["clean", "--keep=1", str(six_nights.root)]) == 0
    assert "report.html" not in oldest.read_text()
