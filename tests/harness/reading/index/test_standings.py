"""The page, summary.md, JUnit and the terminal agree on what is red."""

from xml.etree import ElementTree

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.reading import index
from splitbrain.harness.reading.index import digests
from splitbrain.harness.reading.index.night_summary import format_night_summary
from splitbrain.harness.reading.index.nights import read_store
from splitbrain.harness.reading.index.view import build_night_view
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.store import repeats
from splitbrain.harness.store.night import RunRecord
from splitbrain.harness.store.signatures import list_keys
from tests.support.nights import entry, plan
from tests.support.pages import text_of


@pytest.mark.parametrize(
    ("fields", "headline", "element"),
    [
        ({}, "❌ 1 new failure", "failure"),
        ({"status": "back again", "name": "old"}, "❌ 1 failure back again", "failure"),
        ({"status": "open", "name": "old"}, "✅ No new failure, 1 open", "skipped"),
        ({"status": "open", "name": "old", "doubt": "A checker broke."}, "❔ Nothing new failed", "error"),
    ],
)
def test_every_output_follows_a_standing_that_came_after_the_verdict(nights, fields, headline, element):
    directory, root = nights.run(("set", "none", "loses writes"), "1.0"), nights.root
    with digests.open_locked_summary_file(root) as file:
        read_store(root, file)
    keys = list_keys(store.read_results(directory))
    standings = [Standing(key=key, reason="<i>See `x`", **fields) for key in keys]
    run = RunRecord(folder=f"set-none/{directory.name}", outcome="invalid", standings=standings)
    plan(nights, entry("set", state="done", runs=[run]))
    page, summary = text_of(index.update(root)), (root / "summary.md").read_text()
    printed = "\n".join(format_night_summary(build_night_view(read_store(root)), lambda failure: []))
    for text in (page, summary, printed):
        assert headline[2:] in text and ("splitbrain keep " in text) == (not fields)
    assert summary.startswith(f"### {headline}") and f"#### {standings[0].status.capitalize()}" in summary
    assert ("❌" in summary) == ("FAILED" in printed) == (element == "failure")
    assert "`" not in page and ("<i>See" in page) == run.is_open
    assert [child.tag for child in ElementTree.parse(root / "junit.xml").findall(".//testcase/*")] == [
        element
    ]
    index.update(root)
    assert len((root / digests.FILE).read_text().splitlines()) == 2


def test_a_cross_checks_first_attempt_without_a_verdict_is_no_error(nights):
    wrongs = enumerate(("loses writes", "", ""))
    failed, vain, passed = (nights.run(("set", "none", wrong), "1.0", minute) for minute, wrong in wrongs)
    store.write_results(vain, replace(store.read_results(vain), outcome="unknown"))
    keys = list_keys(store.read_results(failed))
    standings = [Standing(key=key, status="open", name="old", cross_check="passed") for key in keys]
    runs = [
        RunRecord(folder=f"set-none/{failed.name}", outcome="invalid", standings=standings),
        RunRecord(folder=f"set-none/{vain.name}", outcome="unknown", role="cross-check"),
        RunRecord(folder=f"set-none/{passed.name}", outcome="valid", role="cross-check"),
    ]
    plan(nights, planned := entry("set", state="done", runs=runs))
    page = text_of(index.update(nights.root))
    assert not planned.failures and not ElementTree.parse(nights.root / "junit.xml").findall(".//error")
    assert "No new failure, 1 open" in page


def test_a_portability_finding_is_listed_once_and_is_not_red(nights):
    for minute in (0, 1):
        (finding := nights.run(("set", "none", ""), "1.0", minute) / "portability").mkdir()
        repeats.write(finding, repeats.Repeats(symptom="stale-read", fault_count=1))
    page = text_of(index.update(nights.root))
    assert "All promises were kept" in page and page.count("Stale reads not red") == 1
    assert "PORTABILITY: Stale reads" in format_night_summary(build_night_view(read_store(nights.root)), list)
