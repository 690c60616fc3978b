"""Stores in which clocks went back, disks were full, and somebody else left files: their pages are true."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import msgspec
import pytest

from splitbrain.harness import cli, store
from splitbrain.harness.reading import index
from splitbrain.harness.reading.index import nights as index_nights
from splitbrain.harness.store import night as record
from splitbrain.harness.store import night_files
from tests.support.nights import Nights, entry, plan
from tests.support.pages import text_of
from tests.support.privileges import require_root

ROOT = Path(__file__).parents[4]

pytestmark = pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")


# --- 1. A clock that goes back: the end of summer time, or workers of a cluster that live in UTC


def test_a_planned_night_has_its_runs_though_the_clock_went_back(nights: Nights) -> None:
    ran = nights.run(("set", "none", "loses writes"), "1.0", -30)  # planned at 22:00, and it is 21:30 again
    later = nights.run(("register", "none", ""), "1.0", 5)
    failed = record.RunRecord(folder=f"{ran.parent.name}/{ran.name}", outcome="invalid")
    passed = record.RunRecord(folder=f"{later.parent.name}/{later.name}", outcome="valid")
    plan(nights, entry("set", state="done", runs=[failed]), entry("register", state="done", runs=[passed]))
    said = text_of(index.update(nights.root))
    assert "All promises were kept" not in said
    assert [len(night.runs) for night in index_nights.read_store(nights.root).nights] == [2]


# --- 2. A night in which nothing could run


def test_a_night_that_skipped_everything_is_not_silent_about_it(nights: Nights) -> None:
    """harness/campaigns/night/plan.py, rule 3. Last night all was well; tonight the engine was gone."""
    nights.night("1.0")
    folder = nights.root / night_files.FOLDER / "20260303T220000"
    folder.mkdir(parents=True)
    told = record.NightRecord(
        started="", finished="x", plan=record.PlanRecord(path=None, text=""), budget_seconds=60, versions={},
        entries=[entry("set", state="skipped", reason="no Docker engine answers")],
    )  # fmt: skip
    store.write(folder / "night.json", told)
    said = text_of(index.update(nights.root))
    assert "no Docker engine answers" in said
    assert "All promises were kept" not in said


# --- 3. One run whose files are odd


@pytest.mark.parametrize(
    "spoil",
    [
        lambda run: (run / "verdicts.json").write_bytes(
            (run / "verdicts.json").read_bytes().replace(b"valid", b"\xffalid", 1)
        ),
        lambda run: store.write_results(run, odd(store.read_results(run))),
    ],
    ids=["a flipped bit", "a figure that is none"],
)
def test_one_odd_run_does_not_cost_the_index(nights: Nights, spoil: object) -> None:
    nights.night("1.0")
    spoil(nights.run(("set", "none", ""), "1.0", 30))  # type: ignore[operator]
    assert "4" in text_of(index.update(nights.root))


def odd(results: store.Results) -> store.Results:
    from splitbrain.harness.verdict import Verdict

    details = {"latency ms": {"0.5": "not measured"}}
    of_somebody = Verdict(checker="performance", valid="valid", outcome="safety", summary="", details=details)
    return msgspec.structs.replace(results, verdicts=[of_somebody])


def test_a_store_on_a_disk_of_its_own_has_an_index(nights: Nights, tmp_path: Path) -> None:
    """There is a lost+found, which is root's alone."""
    require_root("it makes a directory that another user cannot read")
    nights.night("1.0")
    (nights.root / "lost+found").mkdir(mode=0o700)
    os.chmod(nights.root, 0o777)
    for folder in tmp_path.parents:
        if folder.name.startswith(("pytest-", "popen-")):
            os.chmod(folder, 0o755)
    os.chmod(tmp_path, 0o755)
    os.seteuid(65534)
    try:
        index.update(nights.root)
    finally:
        os.seteuid(0)


# --- 5. Odd characters


def test_junit_can_be_read_whatever_the_options_say(nights: Nights) -> None:
    run = nights.run(("set", "none", ""), "1.0")
    store.write_test_record(
        run, msgspec.structs.replace(store.read_test_record(run), extra={"banner": "\x1b[1mhi"})
    )
    index.update(nights.root)
    ElementTree.parse(nights.root / "junit.xml")


def test_a_reason_is_text_in_the_summary_too(nights: Nights) -> None:
    ran = nights.run(("set", "none", ""), "1.0", 5)
    plan(
        nights,
        entry("set", state="done", runs=[record.RunRecord(folder=f"set-none/{ran.name}", outcome="valid")]),
        entry("wr", state="skipped", reason="no module <img src=x> @everyone"),
    )
    index.update(nights.root)
    assert " <img" not in (nights.root / "summary.md").read_text()


def test_control_characters_reach_neither_the_summary_nor_junit(nights: Nights) -> None:
    text = "\x1b]0;title\x07\x9b\u202e"
    run = nights.run(("set", "none", ""), "1.0")
    store.write_test_record(run, msgspec.structs.replace(store.read_test_record(run), system=text))
    plan(nights, entry("wr", state="skipped", reason=text, options=[f"--setting=a={text}"]))
    index.update(nights.root)
    for name in ("summary.md", "junit.xml"):
        written = (nights.root / name).read_text()
        assert "0;title" in written and not {*"\x1b\x07\x9b\u202e"} & {*written}


def test_a_systems_name_is_text_where_the_summary_is_html(nights: Nights) -> None:
    """What begins with <details> is no Markdown: a backslash escapes nothing there."""
    run = nights.run(("set", "none", ""), "1.0")
    store.write_test_record(run, msgspec.structs.replace(store.read_test_record(run), system="<img src=x>"))
    index.update(nights.root)
    [line] = [one for one in (nights.root / "summary.md").read_text().splitlines() if "<details>" in one]
    assert "<img" not in line


# --- 6. A disk that is full


def test_a_full_disk_is_told_as_that(nights: Nights) -> None:
    nights.night("1.0")
    program = (
        "import resource, sys; from pathlib import Path; from splitbrain.harness import store\n"
        "from splitbrain.harness.reading import index\n"
        "import splitbrain.harness.reading.index.view, splitbrain.harness.reading.index.page\n"
        "resource.setrlimit(resource.RLIMIT_FSIZE, (100, 100))\n"
        "try: index.update(Path(sys.argv[1]))\n"
        "except store.StoreError: print('told')\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", program, nights.root], cwd=ROOT, capture_output=True, text=True
    )
    assert done.stdout == "told\n", done.stderr[-400:]


# --- 7. `splitbrain clean` while a run goes on


def test_a_run_that_goes_on_is_not_deleted(nights: Nights) -> None:
    running = nights.run(("set", "none", ""), "1.0")
    nights.run(("set", "none", ""), "1.0", 1)
    with store.hold_run_lock(running):
        assert cli.main(["clean", "--keep=1", str(nights.root)]) == 0
        assert running.exists()


# --- 8. Two nights in one store


def test_the_page_of_a_night_that_is_over_does_not_say_that_it_goes_on(nights: Nights) -> None:
    ran = nights.run(("set", "none", ""), "1.0", 5)
    runs = [record.RunRecord(folder=f"set-none/{ran.name}", outcome="valid")]
    plan(nights, entry("set", state="done", runs=runs), entry("wr", state="planned"))
    folder = nights.root / night_files.FOLDER / "20260302T220000"
    keeper = night_files.NightRecordWriter(folder, night_files.read(folder))
    nights.run(("register", "none", ""), "1.0", 60)  # somebody's, beside it
    index.update(nights.root)
    assert "The plan is running" in text_of(folder / "index.html")
    keeper.record.entries[1].state, keeper.record.finished = "skipped", "x"
    keeper.save()
    keeper.close()
    index.update(nights.root)  # as the scheduler does in the end
    assert "The plan is running" not in text_of(folder / "index.html")


def test_the_page_of_a_night_that_was_killed_does_not_say_for_ever_that_it_goes_on(nights: Nights) -> None:
    ran = nights.run(("set", "none", ""), "1.0", 5)
    runs = [record.RunRecord(folder=f"set-none/{ran.name}", outcome="valid")]
    plan(nights, entry("set", state="done", runs=runs), entry("wr", state="running"))
    folder = nights.root / night_files.FOLDER / "20260302T220000"
    keeper = night_files.NightRecordWriter(folder, night_files.read(folder))
    index.update(nights.root)
    keeper.close()  # it is killed
    nights.run(("register", "none", ""), "1.0", 24 * 60)  # the next night
    index.update(nights.root)
    assert "The plan is running" not in text_of(folder / "index.html")
