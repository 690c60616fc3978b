"""The pages of a store, and what CI systems read beside them."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import msgspec
import pytest

from splitbrain.harness import cli, store
from splitbrain.harness.reading import index
from splitbrain.harness.store import StoreError
from tests.support.nights import Nights
from tests.support.pages import text_of


def test_the_page_says_what_is_new_what_is_ongoing_and_what_is_fixed(six_nights: Nights) -> None:
    six_nights.night("1.4", "reads stale")
    last = text_of(index.update(six_nights.root))
    assert "1 unresolved failure" in last
    assert "Seen before Stale reads failing since 2026-03-04" in last and "It stays red" in last
    assert "First seen on 2026-03-04 22:03 in memory 1.3" in last
    assert "Fixed Acknowledged writes were lost fixed" in last
    assert "has passed 6 runs since, first on 2026-03-06 22:00 in memory 1.4" in last
    assert "splitbrain test --system=memory --workload=register --nemesis=partition --seed=7" in last
    third = text_of(six_nights.root / "nights" / "20260304T220000" / "index.html")
    assert "2 new failures" in third
    assert "New Acknowledged writes were lost new" in third and "22:00 in memory 1.3. Before" in third


def test_every_link_of_every_page_leads_to_a_file_of_the_store(six_nights: Nights) -> None:
    index.update(six_nights.root)
    pages = [six_nights.root / "index.html", *six_nights.root.glob("nights/2*/index.html")]
    assert len(pages) == 7
    for page in pages:
        links = re.findall(r'<a [^>]*href="([^"#][^"]*)"', page.read_text())
        assert [link for link in links if not (page.parent / link).is_file()] == []
        assert any("register-partition" in link for link in links)


def test_no_link_is_left_to_reports_that_were_cleaned(six_nights: Nights) -> None:
    index.update(six_nights.root)
    assert cli.main(["clean", "--keep=1", str(six_nights.root)]) == 0
    for page in [six_nights.root / "index.html", *six_nights.root.glob("nights/2*/index.html")]:
        for link in re.findall(r'<a [^>]*href="([^"#][^"]*)"', page.read_text()):
            assert (page.parent / link).is_file()
    assert "First seen on 2026-03-04 22:03 in memory 1.3" in text_of(six_nights.root / "index.html")


def test_a_night_without_a_run_has_a_page_that_says_so(tmp_path: Path) -> None:
    assert "No run has come to a verdict yet." in text_of(index.update(tmp_path))


def test_runs_without_a_verdict_are_told_as_what_they_are(nights: Nights) -> None:
    nights.night("1.0")
    running, ended, damaged = (nights.run(("set", "none", ""), "1.0", minute) for minute in (1, 2, 3))
    for directory in (running, ended):
        (directory / "verdicts.json").unlink()
        (directory / "history.jsonl").touch()
    (damaged / "verdicts.json").write_text("{")
    with store.hold_run_lock(running):
        said = text_of(index.update(nights.root))
    assert "1 run is in progress." in said
    assert f"set-none/{running.name} in progress" in said
    assert f"set-none/{ended.name} ended early: before it was judged. splitbrain check" in said
    assert f"set-none/{damaged.name} damaged" in said


def test_what_a_system_said_is_text_and_never_markup(nights: Nights) -> None:
    directory = nights.run(("register", "partition", "reads stale"), "<b>1</b>")
    results = store.read_results(directory)
    bad = "<script>alert(1)</script>\x00 | `x`\n# [y](z)"
    store.write_results(directory, msgspec.structs.replace(results, summary=bad))
    page = index.update(nights.root)
    assert "<script>alert" not in page.read_text()
    assert "<script>alert" in text_of(page)
    summary = (nights.root / "summary.md").read_text()
    assert r"\<script\>alert(1)\</script\>" in summary
    assert r"\| `x` \# \[y\](z)" in summary
    [failure] = ElementTree.parse(nights.root / "junit.xml").iter("failure")
    assert "<script>alert(1)</script>�" in str(failure.text)


def test_a_run_that_showed_what_is_allowed_is_no_failure_anywhere(nights: Nights) -> None:
    nights.run(("set", "partition", ""), "1.1")
    stale = nights.run(("register", "partition", "reads stale"), "1.1")
    results = store.read_results(stale)
    for verdict in results.verdicts:
        verdict.valid = "allowed" if verdict.valid == "invalid" else verdict.valid
    store.write_results(stale, msgspec.structs.replace(results, outcome="allowed"))
    said = text_of(index.update(nights.root))
    assert "Nothing failed, but 1 run had allowed anomalies" in said
    assert "Of 2 runs 1 was valid and 1 had an allowed anomaly." in said
    assert "Failures" not in said
    assert "✅ allowed" in (nights.root / "summary.md").read_text()
    assert not list(ElementTree.parse(nights.root / "junit.xml").iter("failure"))


def test_junit_has_a_case_for_each_run_and_a_failure_for_each_that_failed(six_nights: Nights) -> None:
    index.update(six_nights.root)
    suites = ElementTree.parse(six_nights.root / "nights" / "20260304T220000" / "junit.xml").getroot()
    [suite] = suites
    assert {name: suite.get(name) for name in ("tests", "failures", "errors", "skipped")} == {
        "tests": "4",
        "failures": "3",
        "errors": "0",
        "skipped": "0",
    }
    failed = {case.get("name"): case[0].get("message") for case in suite if len(case)}
    assert failed == {
        "set, none": "Acknowledged writes were lost",
        "set, partition": "Acknowledged writes were lost",
        "register, partition": "Stale reads",
    }


AT_ONCE = """
import os, sys
from pathlib import Path
from splitbrain.harness.reading import index

runs = [Path(run) for run in sys.argv[1:]]
wait, go = os.pipe()
for run in runs:
    if os.fork() == 0:
        os.close(go)
        os.read(wait, 1)
        (run / "later").rename(run / "verdicts.json")
        index.update(run.parents[1])
        os._exit(0)
os.close(go)
sys.exit(any(os.wait()[1] for _ in runs))
"""


def test_of_runs_that_end_at_once_none_is_lost(nights: Nights) -> None:
    """Each process judges a run of its own, and updates the index of the store that they share."""
    directories = [nights.run(("set", "none", ""), "1.0", minute) for minute in range(6)]
    for directory in directories:
        (directory / "verdicts.json").rename(directory / "later")
    done = subprocess.run([sys.executable, "-c", AT_ONCE, *directories], check=False)
    assert done.returncode == 0
    assert "All 6 runs were valid." in text_of(nights.root / "index.html")
    assert not list(nights.root.glob("**/.*"))


def test_a_store_that_cannot_be_written_is_told_with_its_path(tmp_path: Path) -> None:
    (tmp_path / "nights").write_text("a file")
    (tmp_path / "runs.jsonl").mkdir()
    with pytest.raises(StoreError, match=f"cannot write the store at {tmp_path}"):
        index.update(tmp_path)
