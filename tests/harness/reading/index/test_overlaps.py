"""Runs that overlap in time share a night, so that no pass hides a failure beside it."""

import shutil
from contextlib import closing
from datetime import timedelta
from itertools import permutations

import pytest
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.reading import index
from splitbrain.harness.reading.index.nights import read_store
from splitbrain.harness.store import night, night_files
from tests.support.nights import entry, plan

PASS, FAILURE = ("register", "none", ""), ("set", "none", "loses writes")
NOON = 14 * 60


def add_run(nights, real, minute, minutes_long=0):
    run = nights.run(real, "1.0", minute)
    store.write_results(run, replace(store.read_results(run), seconds=minutes_long * 60.0))
    index.update(nights.root)
    return run


def list_sizes(nights):
    return [len(one.runs) for one in read_store(nights.root).nights]


def is_red(nights):
    has_failure = "<failure" in (nights.root / "junit.xml").read_text()
    assert has_failure != ("All promises were kept" in (nights.root / "summary.md").read_text())
    return has_failure


@pytest.mark.parametrize("start", [0, NOON - 30])
@pytest.mark.parametrize("order", [*permutations(range(3))])
def test_the_order_of_endings_does_not_matter(nights, start, order):
    runs = [(FAILURE, start, 60), (PASS, start + 25, 20), (PASS, start + 40, 1)]
    for number in order:
        add_run(nights, *runs[number])
    assert list_sizes(nights) == [3]
    assert is_red(nights)


def test_a_pass_is_not_green_while_an_earlier_run_is_in_progress(nights):
    failure = nights.run(FAILURE, "1.0", NOON - 60)
    verdicts = shutil.move(failure / "verdicts.json", nights.root.parent)
    with store.hold_run_lock(failure):
        add_run(nights, PASS, NOON + 60)
        assert "All promises were kept" not in (nights.root / "summary.md").read_text()
    shutil.move(verdicts, failure)
    index.update(nights.root)
    assert list_sizes(nights) == [2]
    assert is_red(nights)


@pytest.mark.parametrize(("pause", "sizes"), [(2, [2]), (60, [1, 1])])
def test_noon_does_not_split_a_command(nights, pause, sizes):
    add_run(nights, FAILURE, NOON - 1)
    add_run(nights, PASS, NOON - 1 + pause)
    assert list_sizes(nights) == sizes
    assert is_red(nights) == (sizes == [2])


def test_runs_that_never_pause_do_not_stay_one_night(nights):
    for day in range(3):
        add_run(nights, PASS, day * 24 * 60, 24 * 60)
    assert list_sizes(nights) == [2, 1]


def add_planned_night(nights):
    failure = nights.run(FAILURE, "1.0", 1)
    runs = [night.RunRecord(folder=f"set-none/{failure.name}", outcome="invalid")]
    plan(nights, entry("set", state="done", outcome="invalid", runs=runs))
    [folder] = night_files.list_nights(nights.root)
    store.write(folder / "night.json", replace(night_files.read(folder), spent_seconds=600.0))
    return folder


@pytest.mark.parametrize(
    ("minute", "minutes_long", "sizes"), [(5, 1, [2]), (-2, 3, [2]), (-2, 1, [1, 1]), (10, 1, [1, 1])]
)
def test_only_a_run_during_a_planned_night_joins_it(nights, minute, minutes_long, sizes):
    add_planned_night(nights)
    add_run(nights, PASS, minute, minutes_long)
    assert list_sizes(nights) == sizes


def test_a_run_beside_a_resumed_night_does_not_hide_it(nights):
    with closing(night_files.NightRecordWriter(add_planned_night(nights))):
        nights.begins += timedelta(days=1)
        add_run(nights, PASS, 0)
    index.update(nights.root)
    assert is_red(nights)
