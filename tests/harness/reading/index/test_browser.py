"""The page of a night in a real browser."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from splitbrain.harness import store
from splitbrain.harness.reading import index, report
from splitbrain.harness.reading.index import digests
from splitbrain.harness.store import night_files
from splitbrain.harness.store.impact import Damage, Disruption, Impact
from tests.harness.reading.index.many import runs
from tests.support import screenshot
from tests.support.hunt_records import build_hunt, build_trial
from tests.support.nights import Nights
from tests.support.pages import CONTRAST

OPENED_MS_MAX = 1000
"""0.1 s on two cores that others use, too."""

pytestmark = pytest.mark.skipif(
    screenshot.find_missing_dependency() is not None, reason=str(screenshot.find_missing_dependency())
)


@pytest.fixture(scope="module")
def chromium() -> Iterator[Any]:
    with screenshot.start_browser() as driver:
        yield driver


@pytest.fixture(scope="module")
def thousand(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A store of a thousand nights, of which only the digests and the pages are left."""
    root = tmp_path_factory.mktemp("thousand")
    summaries, empty = [*runs(1000)], index.update(root).read_text()
    with digests.open_locked_summary_file(root) as kept:
        kept.add(summaries)
    for name in {run.night for run in summaries}:  # each night has left its page, so only the last is written
        (root / night_files.FOLDER / name).mkdir(parents=True)
        (root / night_files.FOLDER / name / "index.html").write_text(empty)
    return index.update(root)


@pytest.mark.parametrize("dark", [False, True], ids=["light", "dark"])
def test_everything_can_be_read_in_both_themes_and_fits_a_phone(
    chromium: Any, six_nights: Nights, dark: bool
) -> None:
    page = index.update(six_nights.root)
    for width in (1280, 390):
        screenshot.open_page(chromium, page, width=width, dark=dark)
        assert chromium.execute_script(CONTRAST) == []
        assert chromium.execute_script("return document.documentElement.scrollWidth") <= width
    assert screenshot.read_console(chromium) == []


@pytest.mark.alone
def test_a_thousand_nights_open_within_a_second(chromium: Any, thousand: Path) -> None:
    def opened() -> float:
        screenshot.open_page(chromium, thousand)
        script = 'return performance.getEntriesByType("navigation")[0].loadEventEnd'
        return float(chromium.execute_script(script))

    assert any(opened() < OPENED_MS_MAX for _ in range(5))


def test_the_history_describes_ten_nights_and_folds_the_others(chromium: Any, thousand: Path) -> None:
    screenshot.open_page(chromium, thousand)
    rows = chromium.find_elements("css selector", "#nights > ul > li")
    assert len(rows) == 10 and "Runs of 2026-09-26 22:00" in rows[0].text
    assert chromium.execute_script("return document.querySelectorAll('#nights details li').length") == 990


@pytest.mark.parametrize(("width", "height"), [(1280, 720), (520, 900)])
def test_the_first_screen_has_each_failure_with_its_age_and_its_command(
    chromium: Any, nights: Nights, width: int, height: int
) -> None:
    nights.night("1.0", "reads stale")
    nights.run(("set", "none", "loses writes"), "1.1")
    screenshot.open_page(chromium, index.update(nights.root), width=width, height=height)
    assert chromium.find_element("css selector", "h1").text == "1 new failure, 1 earlier"
    new, earlier = chromium.find_elements("css selector", ".first li")
    assert new.text.startswith("Acknowledged writes were lost new · in set, none (2026-03-03 22:00)")
    assert earlier.text.startswith("Stale reads stands since 2026-03-02 · in register, partition (2026-03-02")
    assert "--workload=set --nemesis=none" in new.find_element("css selector", "pre").text
    assert "--workload=register --nemesis=partition" in earlier.find_element("css selector", "pre").text
    assert earlier.rect["y"] + earlier.rect["height"] <= height
    assert chromium.execute_script(CONTRAST) == []


def test_the_first_screen_tells_a_deliberate_bug_from_a_real_failure(chromium: Any, nights: Nights) -> None:
    nights.run(("register", "partition", "reads stale"), "1.0")
    run = nights.run(("set", "none", "loses writes"), "1.0", 1)
    store.write_test_record(run, msgspec.structs.replace(store.read_test_record(run), bug="Forgets"))
    screenshot.open_page(chromium, index.update(nights.root))
    texts = [item.text for item in chromium.find_elements("css selector", ".first li")]
    marks = {text.partition(" new ")[0]: "with the deliberate bug Forgets" in text for text in texts}
    assert marks == {"Acknowledged writes were lost": True, "Stale reads": False}


def test_a_long_plan_stays_text_and_wraps(chromium: Any, six_nights: Nights, tmp_path: Path) -> None:
    plan = f'kill[at="log:</script><b id=injected>{"x" * 200}"]' + ",pause:leader[duration=2s]" * 9
    run = tmp_path / "set-plan" / "20260101T000000"
    shutil.copytree(store.list_runs(six_nights.root)[0], run)
    record = store.read_test_record(run)
    command = [*record.command, f"--nemesis={plan}"]
    store.write_test_record(run, msgspec.structs.replace(record, nemesis=plan, command=command))
    for page in (report.write(run), index.update(tmp_path)):
        screenshot.open_page(chromium, page, width=390)
        chromium.execute_script("document.querySelectorAll('#explanation details').forEach(d => d.open = 1)")
        assert plan in chromium.execute_script("return document.body.innerText")
        assert chromium.execute_script("return document.getElementById('injected')") is None
        assert chromium.execute_script("return document.documentElement.scrollWidth") <= 390
    assert chromium.execute_script("return document.querySelector('.grid thead th + th').offsetWidth") <= 390


def test_a_red_hunt_has_its_failure_and_a_wide_table_on_the_first_screen(
    chromium: Any, tmp_path: Path
) -> None:
    columns = ["restart", "crash", "long outage", "freeze", "cut off", "power cut", "new address", "errors"]
    columns += ["callers start without it", "leader cut off", "leader killed", "leader frozen"]
    columns += ["partial partition", "one-way partition"]
    hung = Impact(
        requests=50, fault_seconds=5, during=Disruption(symptom="hung", requests=50), back_seconds=2
    )
    loss = Impact(damage=(Damage(key="lost-write", count=3),))
    trials = [
        build_trial("invalid", "kill db", cell=(row, column), impact=loss)
        if row == "db" and column in ("crash", "leader cut off")
        else build_trial("valid", "kill db", cell=(row, column), impact=hung)
        for row in ("db", "api", "queue", "worker", "cache")
        for column in columns
    ]
    night_files.create_night(tmp_path, build_hunt(*trials)).close()
    page = index.update(tmp_path)
    screenshot.open_page(chromium, page, width=1280, height=800)
    box = chromium.find_element("css selector", ".checklist").rect
    assert box["y"] + box["height"] <= 800 and box["x"] + box["width"] <= 1280 - box["x"] + 1
    listed = chromium.find_element("css selector", ".first").text
    assert "Acknowledged writes were lost" in listed and "in 2 tests of the table" in listed
    card = chromium.find_element("css selector", ".bug").text
    assert "2 tests of the table: crash on db; leader cut off on db" in card
    screenshot.open_page(chromium, page, width=390, dark=True)
    assert chromium.execute_script("return document.documentElement.scrollWidth") <= 390
    assert chromium.execute_script(CONTRAST) == []
