"""Which instants of an outage are checked first, and where their live crashes aim."""

from random import Random
from types import SimpleNamespace

import pytest

from splitbrain.harness.crash_images.aimed_crashes import find_aim
from splitbrain.harness.crash_images.points import Points
from splitbrain.harness.crash_images.recording import Recording
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.history.op import encode
from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.records.options import Roles
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.change_trap import ANY_CHANGE, ChangePattern
from splitbrain.harness.worlds.disk.journal import Kind, Record

SECOND = 10**9
APPEND, REWRITE = "kill:write spool, then write spool @relay", "kill:empty spool, then write spool @relay"


@pytest.fixture
def recording(tmp_path):
    """A write each second, a pause of the sink from 10.5 s to 30.5 s, and truncations at 33 s and 36 s."""
    steps = [(10.5, "start-pause")] * 2 + [(30.5, "stop-pause")] * 2
    events = [
        Op(index, int(at * SECOND), "info", NEMESIS, f, value={"nodes": ["sink"]})
        for index, (at, f) in enumerate(steps)
    ]
    (tmp_path / "history.jsonl").write_bytes(b"".join(map(encode, events)))
    (home := tmp_path / "nodes/relay").mkdir(parents=True)
    kinds = {second: Kind.RESIZE if second in (33, 36) else Kind.WRITE for second in range(1, 40)}
    records = (journal.encode(kind, at * SECOND, 1, 0, "./spool", b"x") for at, kind in kinds.items())
    (home / JOURNAL).write_bytes(b"".join(records))
    record = SimpleNamespace(nodes=["relay", "sink"], roles=Roles(has_majority=False))
    return Recording(tmp_path, record, 0, 40 * SECOND, crashes=("kill",), protected={"kill": ["sink"]})


def find_point(recording, second):
    points = Points(recording, Random(0)).list_in_turns({})
    return next(point for point in points if point.time_ns == second * SECOND - 1)


@pytest.mark.parametrize("seed", range(3))
def test_the_places_of_a_backlog_go_first_at_its_peak(recording, seed):
    points = Points(recording, Random(seed)).list_in_turns({})
    assert len(points) == len({*points}) == 38
    assert points[2].place == APPEND
    seconds = {point.place: round(point.time_ns / SECOND) for point in points[:3]}
    assert (seconds[REWRITE], seconds[APPEND]) == (34, 31)


def test_a_fault_that_was_active_at_the_point_stays(recording):
    aim = find_aim(recording, find_point(recording, 30))
    assert [(step.f, step.value) for step in aim.faults] == [("start-pause", {"nodes": ["sink"]})]
    assert 15 < aim.ordinal < 20


def test_the_trap_for_a_catch_up_is_armed_before_the_heal(recording):
    aim = find_aim(recording, find_point(recording, 34))
    assert aim.faults[-1].f == "stop-pause"
    assert 30 * SECOND < aim.armed_ns < aim.faults[-1].time
    matches = filter(aim.pattern.is_completed_by, recording.read_journal("relay"))
    assert ([record.time_ns // SECOND for record in matches], aim.ordinal) == ([34, 37], 1)


def test_a_disk_with_mapped_files_is_not_set_back(recording):
    recording.has_mapped_writes = True
    aim = find_aim(recording, find_point(recording, 34))
    assert (aim.sets_disk_back, aim.pattern.arguments[0]) == (False, ["RESIZE ./spool"])


@pytest.mark.parametrize(
    ("second", "sees_syncs", "matches"),
    [("WRITE ./a/#", False, [3]), ("WRITE ./a/#", True, []), (ANY_CHANGE, False, [2])],
)
def test_a_pattern_looks_past_other_directories(second, sees_syncs, matches):
    changes = [(Kind.REMOVE, "./a/1"), (Kind.SYNC, "./a/2"), (Kind.WRITE, "./b/log"), (Kind.WRITE, "./a/2")]
    records = [Record(kind, time, 1, 0, path, b"") for time, (kind, path) in enumerate(changes)]
    pattern = ChangePattern(["REMOVE ./a/#", second], sees_syncs)
    assert [record.time_ns for record in records if pattern.is_completed_by(record)] == matches
