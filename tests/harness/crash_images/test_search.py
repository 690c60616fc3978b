"""What the search of a recording checks first, with how many jobs, and what an image gets of the set-up."""

import json
import math
from collections import Counter
from random import Random
from types import SimpleNamespace

import pytest

from splitbrain.harness.assembly import find_workload
from splitbrain.harness.crash_images import adapter_state
from splitbrain.harness.crash_images.history import (
    consists_of_probes,
    list_reads_of_earlier_keys,
)
from splitbrain.harness.crash_images.jobs import ImageJob, QuickJob
from splitbrain.harness.crash_images.points import Point, Points
from splitbrain.harness.crash_images.recording import NoImages, Recording
from splitbrain.harness.crash_images.search import ImageSearch
from splitbrain.harness.crash_images.second_crashes import SecondCrashes
from splitbrain.harness.crash_images.triage import Tally
from splitbrain.harness.execution import images
from splitbrain.harness.faults.places import read_notes
from splitbrain.harness.history import Op
from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.records.options import Roles
from splitbrain.harness.systems.described.forms import KnownForms, compute_form
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.writeback import Keep
from splitbrain.workloads.ids import UniqueIdsWorkload
from tests.harness.crash_images.builders import build_results, record, write


def test_each_last_change_gets_a_turn_before_any_gets_a_second(tmp_path, monkeypatch):
    (tmp_path / "history.jsonl").touch()
    (tmp_path / "nodes/n1").mkdir(parents=True)
    writes = (
        journal.encode(journal.Kind.WRITE, at, 2, 0, name, b"x") for at, name in enumerate("aabacadaea", 1)
    )
    (tmp_path / "nodes/n1" / JOURNAL).write_bytes(b"".join(writes))
    recording = Recording(tmp_path, SimpleNamespace(nodes=["n1"], roles=Roles()), 0, 99, crashes=("kill",))
    for seed in range(10):
        points = Points(recording, Random(seed))
        turns = points.list_in_turns({})
        assert {one.last.path for one in turns[:5]} == {*"abcde"}
        assert points.list_in_turns({turns[0].place: 1})[-1] == turns[0]
    points.note_calls()
    [note] = read_notes(tmp_path / "nodes/n1/log")
    assert note.reached == [f"call:running write {name}" for name in "abcde"]
    monkeypatch.setattr(f"{Points.__module__}.list_interrupted_maintenance", lambda _, time_ns: time_ns == 7)
    assert {Points(recording, Random(seed)).list_in_turns({})[0].last.path for seed in range(5)} == {"d"}


def record_writes(directory, writes, **fields):
    (directory / "history.jsonl").touch()
    (directory / "nodes/n1").mkdir(parents=True)
    records = (journal.encode(journal.Kind.WRITE, at, 2, 0, *write) for at, write in enumerate(writes, 1))
    (directory / "nodes/n1" / JOURNAL).write_bytes(b"".join(records))
    record = SimpleNamespace(nodes=["n1"], roles=Roles(), seed=1)
    return Recording(directory, record, 0, 99, crashes=("kill", "power"), **fields)


def test_a_torn_write_goes_first_and_its_recovery_is_recorded(tmp_path):
    recording = record_writes(tmp_path, [("a", b"x"), ("log", bytes(5000)), ("b", b"x"), ("c", b"x")])
    for seed in range(10):
        recording.record.seed = seed
        torn, other, *_ = Points(recording, Random(seed)).list_in_turns({})
        assert torn.place == "power:write log, torn"
        second = SecondCrashes(recording, Tally(), is_hunt=True)
        assert second.take_turn(other, ()) and second.take_turn(torn, ())


def test_urgent_places_are_not_slowed_down_by_recoveries_that_would_only_wait(tmp_path):
    second = SecondCrashes(record_writes(tmp_path, []), Tally(), is_hunt=True)
    torn = (Point("n1", 1, True, place, forced_keep=Keep.TORN) for place in "abcdef")
    assert [second.take_turn(next(torn), (), is_urgent=True) for _ in range(4)] == [True, False, False, True]
    assert second.take_turn(next(torn), ["warning:new"], is_urgent=True)
    assert second.take_turn(next(torn), ())


def test_second_crashes_get_half_of_the_thorough_checks_and_each_new_place_gets_some_check(tmp_path):
    second = SecondCrashes(record_writes(tmp_path, []), Tally(quick=Counter("d")), is_hunt=False)
    second.add([Point("n1", 1, place=place) for place in ("end", *"abcde")])
    taken = [second.take_point(first_crashes) for first_crashes in (1, 1, 3, 3, 9)]
    assert [point and point.place for point in taken] == ["end", None, "a", "b", None]
    assert [[point.place for point in batch] for batch in second.quick_batches] == [["c", "e"]]


@pytest.mark.parametrize("end", ["hunt's budget", "untried places", "thorough checks"])
def test_quick_checks_use_the_wait_for_a_hunts_last_thorough_checks(tmp_path, monkeypatch, end):
    search = ImageSearch(record_writes(tmp_path, [(name, b"x") for name in "abcdef"]), tmp_path, Tally())
    monkeypatch.setattr(search.triage, "choose_check", lambda running: None)
    monkeypatch.setattr(f"{ImageSearch.__module__}.QUICK_POINTS_MAX", 1)
    search._slots_min, search._is_thrifty = 2, True
    quick = search._choose_job([])
    thorough = search._choose_job([quick])
    search._learn_signs(quick.points[0], set())

    search._deadline = -math.inf
    late = search._choose_job([thorough])
    assert isinstance(late, QuickJob)
    assert search._choose_job([thorough, late]) is None

    if end == "hunt's budget":
        search._quick_deadline = -math.inf
    elif end == "untried places":
        for point in search.points.list_in_turns({}):
            search._learn_signs(point, set())
    else:
        del search._checks[thorough.directory]
    assert search._choose_job([]) is None


@pytest.mark.parametrize("failing_from", range(0, 300, 20))
def test_a_hunt_starts_no_check_whose_failure_it_could_not_confirm(tmp_path, monkeypatch, failing_from):
    clock, failed = SimpleNamespace(now=0.0), []
    monkeypatch.setattr("time.monotonic", lambda: clock.now)
    monkeypatch.setattr(f"{ImageSearch.__module__}.expect", lambda *_, **__: None)
    recording = record(tmp_path, [write(name) for name in "abcdefgh" * 20])
    search = ImageSearch(recording, tmp_path, Tally(), failures_max=6)

    class SlowGroup(dict):
        running = property(lambda self: self)
        close = dict.clear

        def start(self, job, output):
            updates = [(point, set()) for point in job.points] if isinstance(job, QuickJob) else []
            self[job.directory] = SimpleNamespace(job=job, began=clock.now, updates=updates, death="")

        def wait(self, seconds):
            clock.now += 1
            ended = [self.pop(name) for name, one in [*self.items()] if clock.now - one.began >= 40]
            for one in (one for one in ended if not isinstance(one.job, QuickJob)):
                role = search._checks[one.job.directory].role
                has_failed = role == "repeat" or (role == "first" and one.began >= failing_from)
                failed.extend([one] * has_failed)
                one.updates = [build_results("lost" * has_failed), frozenset()]
            return ended

    monkeypatch.setattr(f"{ImageSearch.__module__}.JobGroup", {ImageJob: lambda pool: SlowGroup()})
    search.triage.deadline = 300
    pool = SimpleNamespace(least=2, get_concurrency_limit=lambda: 2)
    search.run(pool, 290, lambda line: None, is_thrifty=True, may_prolong=lambda: True)
    assert clock.now <= 300 and search.tally.outcomes.total() > 1
    assert len(search.triage.confirmed) == bool(failed)


def test_a_recording_with_only_unflushed_mapped_writes_says_so(tmp_path):
    recording = record_writes(tmp_path, [], has_mapped_writes=True, mapped_files=["map"])
    with pytest.raises(NoImages, match=r"only through mmap \(map\)"):
        ImageSearch(recording, tmp_path, Tally())


@pytest.mark.parametrize(
    ("is_worker", "has_fixed_jobs", "sizes"),
    [(False, False, (48, 128)), (True, False, (4, 128)), (True, True, (2, 2))],
)
def test_only_a_run_on_its_own_takes_the_machine(monkeypatch, is_worker, has_fixed_jobs, sizes):
    monkeypatch.setattr(images.capacity, "count_parallel_runs", lambda per_core: 16 * per_core)
    monkeypatch.setattr(images, "is_worker", lambda: is_worker)
    pool = images.create_image_pool(has_fixed_jobs=has_fixed_jobs)
    assert (pool.least, pool.most) == sizes


def test_an_adapter_keeps_only_the_plain_values_that_its_set_up_has_changed():
    adapter = SimpleNamespace(password="secret", tokens={}, ports={})
    before = adapter_state.copy_plain_attributes(adapter)
    adapter.tokens["n1"], adapter.ports[1], adapter.cluster_id, adapter.client = "abc", 80, 7, object()
    test = SimpleNamespace(system=SimpleNamespace())
    adapter_state.restore_adapter(test, None, adapter_state.find_changed_attributes(adapter, before))
    assert vars(test.system) == {"tokens": {"n1": "abc"}, "cluster_id": 7}


def copy_through_json(knowledge):
    copy = type(knowledge)()
    copy.import_state(json.loads(json.dumps(knowledge.export_state())))
    return copy


def test_an_image_doubts_the_responses_that_the_recorded_run_would():
    empty, locked = (compute_form(body, "k", ["value"]) for body in ("{}", '{"error": "database is locked"}'))
    forms = KnownForms()
    forms.learn_empty_result("read", [empty])
    assert copy_through_json(forms).admit_result("read", empty, is_empty=True)
    assert not copy_through_json(forms).admit_result("read", locked, is_empty=True)
    forms.holds_only_integers = True
    forms.learn("write", [compute_form("stored", "k"), compute_form('{"index": 1}', "k")], free_words=1)
    assert vars(copy_through_json(forms)) == vars(forms)


def test_a_key_that_was_only_written_is_read_after_the_crash():
    events = [Op(0, 0, "invoke", 0, "read", key="r0"), Op(1, 1, "invoke", 1, "write", key="r1", value=1)]
    reads = list_reads_of_earlier_keys(
        SimpleNamespace(workload=find_workload("register"), promise=None), events
    )
    assert [(one.f, one.key) for one in reads] == [("read", "r1"), ("read", "r0")]


def test_the_oldest_key_and_some_in_between_are_read_too():
    events = [Op(key, key, "invoke", 0, "read", key=key) for key in range(100)]
    test = SimpleNamespace(workload=find_workload("register"), promise=None)
    keys = [one.key for one in list_reads_of_earlier_keys(test, events)]
    assert keys == [*range(99, 79, -1), *range(0, 80, 11)]


def test_no_hidden_probe_may_take_a_duplicate_id():
    test, generate = (
        SimpleNamespace(workload=UniqueIdsWorkload()),
        Op(0, 0, "invoke", 0, "generate", key="ids"),
    )
    assert consists_of_probes(test, [generate])
    assert not consists_of_probes(test, [generate, Op(1, 1, "invoke", 1, "read")])
