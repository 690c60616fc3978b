"""The order of the thorough checks, and how searches share it."""

import math
import time
from collections import Counter
from contextlib import contextmanager
from random import Random
from types import SimpleNamespace

import pytest

from splitbrain.harness.crash_images.history import cut_history
from splitbrain.harness.crash_images.points import Point, Points
from splitbrain.harness.crash_images.recording import Recording
from splitbrain.harness.crash_images.risk import Risk
from splitbrain.harness.crash_images.search import ImageSearch
from splitbrain.harness.crash_images.triage import Tally
from splitbrain.harness.history import History, Op, encode
from splitbrain.harness.reading.judge.resumed import UNREAD, has_read_earlier_data
from splitbrain.harness.reading.report.image_coverage import describe_image_coverage
from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.records.options import Roles
from splitbrain.harness.store import ProblemRecord, places
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.store.trial_records import ImageStatistics
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.journal import Kind
from tests.harness.crash_images.builders import (
    COMPACTION,
    ZERO_NS,
    build_results,
    create,
    empty,
    open_agenda,
    open_shared_agenda,
    record,
    remove,
    replace,
    take_places,
    write,
)


@pytest.mark.parametrize("seed", range(5))
def test_a_half_done_commit_goes_first_and_unused_files_last(tmp_path, seed):
    agenda = open_agenda(record(tmp_path, COMPACTION, setup=[write("unused", 9000)]), seed=seed)
    order = take_places(agenda, 9)
    assert order[0] == "replace table, then remove log"
    assert {*order[1:3]} == {"write new, then replace table", "remove log, then write journal"}
    assert {*order[-2:]} == {"empty unused, then remove unused", "remove unused, then remove lock"}


@pytest.mark.parametrize(
    ("changes", "risk"),
    [
        ([write("a"), empty("a"), write("a")], Risk.HALFWAY),
        ([write("a"), remove("a"), (Kind.CREATE, 0, "a", b"")], Risk.HALFWAY),
        ([write("d/a"), replace("d", "old"), remove("other")], Risk.HALFWAY),
        ([write("wal/a"), remove("wal/a"), replace("tables/new", "tables/b"), write("wal/c")], Risk.HALFWAY),
        ([write("a"), replace("a", "meta"), create("sum.tmp")], Risk.HALFWAY),
        ([write("a", offset=4096), (Kind.RESIZE, 4096, "a", b""), write("a", offset=4096)], Risk.HALFWAY),
        ([write("a"), (Kind.RESIZE, 40, "a", b""), write("b")], Risk.HIGH),
        ([write("a"), replace("a", "b"), (Kind.CREATE, 0, "a", b"")], Risk.HIGH),
        ([write("a"), (Kind.RESIZE, 4000, "a", b""), write("a")], Risk.ORDINARY),
    ],
)
def test_the_risk_follows_from_what_a_change_does_to_data(tmp_path, changes, risk):
    points = Points(record(tmp_path, changes), Random(0)).list_in_turns({})
    assert next(point.risk for point in points if point.time_ns == ZERO_NS + 2) is risk


def assess_places(recording):
    return {label.partition(":")[2]: one.risk for label, one in Points(recording, Random(0)).places.items()}


@pytest.mark.parametrize(("synced", "risk"), [("d", Risk.HALFWAY), ("d/other", Risk.HIGH)])
def test_a_sync_of_the_directory_does_not_separate_two_steps(tmp_path, synced, risk):
    steps = [remove("d/log"), (Kind.SYNC, 0, synced, b""), replace("d/new", "d/table")]
    recording = record(tmp_path, [write("d/log"), write("d/new"), *steps, write("x"), write("d/x")])
    recording.crashes = ("power",)
    points = Points(recording, Random(0)).list_in_turns({})
    assert next(point.risk for point in points if point.time_ns == ZERO_NS + 4) is risk


def test_data_that_is_published_by_a_link_is_data(tmp_path):
    changes = [write("tmp/m"), (Kind.LINK, 0, "new/m", b""), remove("tmp/m"), write("tmp/n")]
    risks = assess_places(record(tmp_path, [*changes, empty("new/m"), create("new/other")]))
    assert risks["empty new/m, then create new/other"] is Risk.HIGH


def record_restart(directory, changes, restarted):
    """Return a recording in which a node restarts after five seconds. The changes are those of n1."""
    for node, own in (("n1", changes), ("n2", [])):
        (directory / "nodes" / node).mkdir(parents=True)
        encoded = (journal.encode(kind, int(at * 1e9), 2, *rest) for at, (kind, *rest) in own)
        (directory / "nodes" / node / JOURNAL).write_bytes(b"".join(encoded))
    names = enumerate(["start-kill", "start-kill", "stop-kill", "stop-kill"])
    ops = [Op(n, 5 * 10**9 + n, "info", "nemesis", f, value={"nodes": [restarted]}) for n, f in names]
    (directory / "history.jsonl").write_bytes(b"".join(map(encode, ops)))
    test = SimpleNamespace(nodes=["n1", "n2"], roles=Roles())
    return Recording(directory, test, 0, 60 * 10**9, crashes=("kill",))


@pytest.mark.parametrize(("restarted", "risk"), [("n1", Risk.IDLE), ("n2", Risk.HALFWAY)])
def test_only_a_nodes_own_restart_explains_its_writes(tmp_path, restarted, risk):
    changes = [(5.1, write("spool", 9000)), (9, empty("spool")), (9.1, create("spool"))]
    risks = assess_places(record_restart(tmp_path, changes, restarted))
    assert risks["empty spool, then create spool"] is risk


@pytest.mark.parametrize(("size", "risk"), [(4000, Risk.HALFWAY), (40, Risk.IDLE)])
def test_data_that_a_recovery_has_copied_is_still_data(tmp_path, size, risk):
    recovery = [(5.1, write("new", size)), (5.2, replace("new", "table")), (5.3, remove("wal"))]
    changes = [(1, write("wal", 9000)), *recovery, (20, remove("table")), (20.1, create("table"))]
    assert assess_places(record_restart(tmp_path, changes, "n1"))["remove table, then create table"] is risk


@pytest.mark.parametrize("seed", range(5))
def test_a_place_is_first_checked_when_it_has_the_most_to_lose(tmp_path, seed):
    changes = [change for size in (1, 3, 900, 2, 5) for change in (write("spool", size), empty("spool"))]
    point = open_agenda(record(tmp_path, [*changes, write("spool", 1)]), seed=seed).take_point(())
    assert (point.place, point.stake) == ("kill:empty spool, then write spool", 900)


def test_places_that_differ_by_another_threads_change_share_a_turn(tmp_path):
    noise = [change for name in "abcdef" for change in (write("x"), remove("x"), write(name))]
    agenda = open_agenda(record(tmp_path, [*noise, write("y", 10), remove("y"), write("y/z", 10)]))
    order = take_places(agenda, 4)
    assert {place.partition(",")[0] for place in order} == {"write x", "remove x", "write y", "remove y"}
    assert not agenda.has_urgent_place()


def test_one_step_shares_its_turn_in_all_directories(tmp_path):
    paths = ["orders/index", "users/index", "wal/1", "tables/1"]
    changes = [change for path in paths for change in (write(path), empty(path), write(path))]
    turns = {one.turn for one in Points(record(tmp_path, changes), Random(0)).places.values()}
    assert {turn for turn in turns if "empty" in turn} == {
        f"turn:kill:empty {name}" for name in ("index", "wal/#", "tables/#")
    }


@pytest.mark.parametrize("seed", range(5))
def test_a_turn_begins_with_the_place_that_has_the_most_to_lose(tmp_path, seed):
    sizes = {"a": 1, "b": 20, "c": 900}
    steps = ((write("new", size), replace("new", "head"), remove(name)) for name, size in sizes.items())
    agenda = open_agenda(record(tmp_path, [change for step in steps for change in step]), seed=seed)
    assert take_places(agenda, 1) == ["replace head, then remove c"]


def test_a_place_that_never_gets_a_verdict_does_not_block_the_others(tmp_path):
    changes = [*(write("wal/x", offset=100 * n) for n in range(300)), *COMPACTION]
    agenda, taken = open_agenda(record(tmp_path, changes)), Counter()
    for _ in range(11):
        taken[place := agenda.take_point(()).place] += 1
        if place == "kill:write wal/x, then write wal/x":
            agenda.give_back(place)
    assert (taken["kill:write wal/x, then write wal/x"], len(taken)) == (2, 10)


def test_every_place_gets_its_turn_over_several_runs(tmp_path):
    recording, checks = record(tmp_path, COMPACTION), Counter()
    taken = [place for run in range(4) for place in take_places(open_agenda(recording, checks, run), 2)]
    assert len({*taken}) == len(Points(recording, Random(0)).places) == 8


def test_searches_that_run_at_once_check_different_places(tmp_path):
    recording, warnings = record(tmp_path / "run", COMPACTION), []
    first, second = (open_shared_agenda(recording, tmp_path / "store", warnings) for _ in range(2))
    taken = [place for _ in range(4) for agenda in (first, second) for place in take_places(agenda, 1)]
    assert (len({*taken}), warnings) == (8, [])
    first.give_back(f"kill:{taken[0]}")
    assert take_places(open_shared_agenda(recording, tmp_path / "store", warnings), 1) == taken[:1]


def test_a_damaged_table_stays_and_costs_no_check(tmp_path):
    path = places.get_image_table_path(tmp_path / "store", "store", 1)
    with places.edit_table(path):
        pass
    path.write_text("{")
    agenda = open_shared_agenda(record(tmp_path / "run", COMPACTION), tmp_path / "store", warnings := [])
    assert len({*take_places(agenda, 8)}) == 8
    assert (len(warnings), path.read_text()) == (2, "{")


def test_a_lost_scheduler_does_not_cost_the_table(tmp_path):
    @contextmanager
    def edit(key):
        yield {}
        raise ConnectionError("closed")

    recording, shared = record(tmp_path / "run", COMPACTION), SimpleNamespace(edit=edit)
    take_places(open_shared_agenda(recording, tmp_path / "store", warnings := [], shared), 3)
    table = places.read_table(places.get_image_table_path(tmp_path / "store", "store", 1))
    assert sum(label.startswith("kill:") for label in table.places) == 3
    assert warnings == ["other trials may check the same locations: closed"]


@pytest.fixture
def search(tmp_path, monkeypatch):
    search = ImageSearch(record(tmp_path, COMPACTION), tmp_path, Tally())
    monkeypatch.setattr(search.triage, "choose_check", lambda running: None)
    return search


def finish(search, job, results):
    search._learn(SimpleNamespace(job=job, updates=[results, frozenset()], death=None, began=0.0))


@pytest.mark.parametrize(("outcome", "counts"), [("valid", True), ("unknown", False), ("unread", False)])
def test_only_a_check_that_has_judged_the_data_counts(search, outcome, counts):
    job, results = search._choose_job([]), build_results("unknown" if outcome == "unknown" else "")
    if outcome == "unread":
        results.problems.append(ProblemRecord(kind="untested", message="", code=UNREAD))
    finish(search, job, results)
    assert (job.point.place in search.checked_places, search.agenda.checks[job.point.place]) == (
        counts,
        counts,
    )


@pytest.mark.parametrize(
    ("is_prolonged", "is_last", "seconds_left", "checks"),
    [(False, True, 600, 1), (True, False, 600, 3), (True, True, 600, 8), (True, True, 5, 1)],
)
def test_a_hunt_prolongs_a_recording_for_its_best_places(search, is_prolonged, is_last, seconds_left, checks):
    job = search._choose_job([])
    search._deadline = search._quick_deadline = -math.inf
    search._is_prolonged, search._last_stretch = is_prolonged, -math.inf if is_last else math.inf
    search.triage.deadline = time.monotonic() + seconds_left
    while job:
        finish(search, job, build_results(""))
        job = search._choose_job([])
    assert len(search.checked_places) == checks


def test_second_crashes_get_a_quarter_of_the_checks_while_data_is_untried(tmp_path):
    search = ImageSearch(record(tmp_path, [write(name) for name in "abcdefghijk"]), tmp_path, Tally())
    search._second.waiting += (Point("n1", at, place="again:", recording_file=tmp_path) for at in range(9))
    checks = [search._choose_new_image([], only_urgent=False).point.place for _ in range(12)]
    assert checks.count("again:") == 3


def test_a_recording_that_only_repeats_a_known_failure_is_not_prolonged(search):
    job, results = search._choose_job([]), build_results("lost")
    search.triage.known.update(list_keys(results))
    search._deadline = search._quick_deadline = -math.inf
    search._is_prolonged = True
    finish(search, job, results)
    assert search.agenda.has_urgent_place() and search._choose_job([]) is None


def test_the_coverage_of_a_hunt_counts_each_place_once():
    first = ImageStatistics(seconds=90, checked_places=2, risky_checked=[1, 2], risky_untried=[3, 4, 5, 6, 7])
    second = ImageStatistics(seconds=30, checked_places=1, risky_checked=[3], risky_earlier=[1, 4, 9])
    assert describe_image_coverage([first, second]) == (
        "Crash images: checked 3 of 8 locations that could damage data, and 1 in earlier runs; "
        "the other 4 would take about 3 min."
    )
    assert describe_image_coverage([first, second], elapsed_seconds=90).endswith("about 2 min.")
    assert describe_image_coverage([ImageStatistics(places=4)]) == ""
    assert "no recorded write replaces, removes or tears data" in describe_image_coverage(
        [ImageStatistics(checked_places=4)]
    )


def build_history(*events):
    return History(
        [Op(at, at, kind, 0, f, key=key, value=value) for at, (kind, f, key, value) in enumerate(events)]
    )


@pytest.mark.parametrize(("submit", "is_read"), [("ok", True), ("fail", False)])
def test_an_applications_check_reads_the_work_from_before_the_crash(submit, is_read):
    work = [("invoke", "submit", "add", 1), (submit, "submit", "add", 1)]
    check = [("invoke", "check", "stored", {}), ("ok", "check", "stored", {"ids": [[1]]})]
    assert has_read_earlier_data(build_history(*work, *check), 2) == is_read


@pytest.mark.parametrize(
    ("kind", "value", "noted"),
    [
        ("ok", 7, {"expected": 7}),
        ("info", {"received": 7}, {"expected": 7}),
        ("ok", None, None),
        ("fail", 7, None),
    ],
)
def test_an_open_dequeue_notes_the_element_that_it_was_about_to_get(kind, value, noted):
    history = build_history(("invoke", "dequeue", "q", None), (kind, "dequeue", "q", value))
    ended = cut_history(history, 0, {"nodes": ["n1"]})[-1]
    assert (ended.type, ended.value) == ("info", noted)
