"""The parts of crash images that need no process: disks, points, histories, files and plans."""

import base64
import gzip
import math
import stat
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from splitbrain.harness.crash_images import image
from splitbrain.harness.crash_images.history import cut_history
from splitbrain.harness.crash_images.homes import HomeWatcher
from splitbrain.harness.crash_images.points import iter_points
from splitbrain.harness.crash_images.recording import find_difference
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_text import format_plan, parse_plan, read_faults
from splitbrain.harness.faults.timeline import list_cluster_fault_states, list_injected_faults
from splitbrain.harness.history import NEMESIS, History, Op
from splitbrain.harness.records import formats
from splitbrain.harness.store import StoreError
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.journal import Kind, Record
from splitbrain.harness.worlds.disk.rebuild import RebuiltDisk
from splitbrain.nemesis import FaultTiming, build_package

FILE = stat.S_IFREG | 0o644
BEGINNING = [
    Record(Kind.RESET, 0, 1, 0o755, ".", b""),
    Record(Kind.CREATE, 0, 2, FILE, "./state", b""),
    Record(Kind.WRITE, 0, 2, 0, "", b"old"),
    Record(Kind.DURABLE, 0, 0, 0, "", b""),
]
REPLACEMENT = [
    *BEGINNING,
    Record(Kind.CREATE, 10, 3, FILE, "./17.tmp", b""),
    Record(Kind.WRITE, 20, 3, 0, "./17.tmp", b"new"),
    Record(Kind.SYNC, 30, 3, 29, "./17.tmp", b""),
    Record(Kind.RENAME, 40, 0, 0, "./17.tmp", b"./state"),
    Record(Kind.SYNC, 50, 1, 49, ".", b""),
]
UNSYNCED = [one for one in REPLACEMENT if one.kind != Kind.SYNC]


@pytest.mark.parametrize(
    ("records", "time_ns", "after_kill", "after_power_cuts"),
    [
        (REPLACEMENT, 39, "old", {"old"}),
        (REPLACEMENT, 49, "new", {"old", "new"}),
        (REPLACEMENT, 50, "new", {"new"}),
        (UNSYNCED, 50, "new", {"old", "", "new"}),
        (UNSYNCED, 31e9, "new", {"new"}),
    ],
)
def test_a_power_cut_takes_only_what_is_unsynced(tmp_path, records, time_ns, after_kill, after_power_cuts):
    with closing(RebuiltDisk(records, tmp_path)) as disk:
        disk.advance(time_ns)
        for seed in range(40 * len(after_power_cuts)):
            disk.save(tmp_path / f"cut-{seed}", Random(seed))
        disk.save(tmp_path / "kill")
    assert {path.read_text() for path in tmp_path.glob("cut-*/state")} == after_power_cuts
    assert (tmp_path / "kill/state").read_text() == after_kill


def test_a_power_cut_names_the_files_that_lost_data(tmp_path):
    with closing(RebuiltDisk([*UNSYNCED, REPLACEMENT[-1]], tmp_path)) as disk:
        disk.advance(50)
        assert disk.save(tmp_path / "cut", Random(0), may_keep_some=False) == ["state"]
        assert disk.save(tmp_path / "kill") == []


def test_a_copy_keeps_links_holes_and_modes(tmp_path):
    (source := tmp_path / "source").mkdir(0o700)
    with (source / "sparse").open("wb") as file:
        file.seek(1 << 22)
        file.write(b"end")
    (source / "hard").hardlink_to(source / "sparse")
    (source / "soft").symlink_to("missing")
    image.copy_tree(source, copy := tmp_path / "copy")
    assert find_difference(source, copy) is None
    assert (copy / "hard").samefile(copy / "sparse")
    assert (copy / "hard").stat().st_blocks < 1000
    assert ((copy / "soft").readlink(), stat.S_IMODE(copy.stat().st_mode)) == (Path("missing"), 0o700)
    (copy / "hard").write_text("other")
    assert find_difference(source, copy) == Path("hard")


def test_a_full_journal_ends_and_says_when(tmp_path):
    writer = journal.Journal(str(tmp_path / "journal"), bytes_max=1000)
    for size in (400, 400, 400, 1):
        writer.add(Kind.WRITE, 2, "./log", 0, bytes(size))
    full_ns = writer.close()["full_ns"]
    with (tmp_path / "journal").open("rb") as stream:
        assert [record.time_ns < full_ns for record in journal.read_records(stream)] == [True, True]


def test_a_point_is_the_last_instant_before_the_next_change():
    assert [(one.time_ns, one.place) for one in iter_points("n1", REPLACEMENT, False)] == [
        (19, "kill:create #.tmp, then write #.tmp"),
        (39, "kill:write #.tmp, then rename state"),
    ]
    assert [one.time_ns for one in iter_points("n1", REPLACEMENT, True)] == [19, 29, 39, 49]


def test_a_rename_that_replaces_a_file_has_its_own_places():
    records = [one._replace(number=1) if one.kind == Kind.RENAME else one for one in REPLACEMENT]
    *_, point = iter_points("n1", records, False)
    assert point.place == "kill:write #.tmp, then replace state"
    assert str(point.following) == "the rename of `17.tmp` over `state`"


def test_no_point_divides_a_write_that_the_kernel_has_split():
    parts = [(10, 4000, 96), (20, 4096, 50), (30, 4146, 1)]
    writes = [Record(Kind.WRITE, at, 2, offset, "./state", bytes(size)) for at, offset, size in parts]
    assert [one.time_ns for one in iter_points("n1", [*BEGINNING, *writes], False)] == [29]


def test_whole_pages_are_separate_writes():
    writes = [Record(Kind.WRITE, 10 + i, 2, 4096 * i, "./state", bytes(4096)) for i in range(3)]
    assert len([*iter_points("n1", [*BEGINNING, *writes], False)]) == 2


def test_each_version_of_a_file_beside_the_data_is_kept_except_the_end_of_a_log(tmp_path):
    watcher, texts = HomeWatcher(tmp_path), ["1", "12", "3", *("x" * size for size in range(2, 20)), "new"]
    for since_ns, text in enumerate(texts, 1):
        (tmp_path / "file").write_text(text)
        watcher.poll(since_ns)
    assert [one.content.decode() for one in watcher.versions] == [*texts[:11], "new"]
    for number in range(201):
        (tmp_path / str(number)).touch()
    watcher.poll(99)
    assert (watcher.full_ns, watcher.unrecorded) == (99, {"file"})


def test_the_crash_ends_open_operations_and_faults():
    events = [
        ("invoke", 0, "write", 1),
        ("ok", 0, "write", 1),
        ("invoke", 1, "write", 2),
        ("info", NEMESIS, "start-partition", "one"),
        ("fail", 1, "write", 2),
        ("info", NEMESIS, "start-partition", {"cut": [["n1", "n2"]]}),
    ]
    whole = History([Op(i, 10 * i, *event[:3], value=event[3]) for i, event in enumerate(events)])
    cut = History(cut_history(whole, 35, {"nodes": ["n1", "n2"], "lost": "all"}))
    assert [(op.value, op.type) for op in cut.ops if op.f == "write" and op.type != "invoke"] == [
        (1, "ok"),
        (2, "info"),
    ]
    state = list_cluster_fault_states(cut)[-1]
    assert (state.cut, state.dead) == (set(), {"n1", "n2"})
    assert [one.kind_definition.loses_unsynced for one in list_injected_faults(cut)] == [False, True]


@pytest.mark.parametrize("sample", ["format-1.image.base64", "format-2.image.base64"])
def test_an_image_of_each_format_opens(tmp_path, sample):
    file = tmp_path / "crash.image"
    file.write_bytes(base64.b64decode(Path(__file__).with_name(sample).read_bytes()))
    header = image.unpack(file, tmp_path / "image")
    assert "JSONDecodeError" in header.symptom
    assert (tmp_path / "image/nodes/n1/data/state.json").read_bytes() == b""
    (crash,) = list_injected_faults(History.read(tmp_path / "image/history.jsonl"))
    assert crash.record.following.call == "write"


@pytest.mark.parametrize(
    ("version", "path", "length", "message"),
    [
        (formats.CRASH_IMAGE + 1, "./file", math.inf, "newer"),
        (1, "./file", 5, "cut short"),
        (1, "./../escaped", math.inf, "never created"),
        (1, "./link/escaped", math.inf, "no path in the directory"),
    ],
)
def test_a_bad_file_gets_one_error_and_writes_nothing_outside(tmp_path, version, path, length, message):
    link = Record(Kind.CREATE, 0, 3, stat.S_IFLNK | 0o777, "./link", b"..")
    data = b"".join(
        journal.encode(*one) for one in [*BEGINNING, link, Record(Kind.CREATE, 0, 4, FILE, path, b"")]
    )
    file = tmp_path / "crash.image"
    file.write_bytes(gzip.compress(b"splitbrain crash image %d\n" % version + data[: min(length, len(data))]))
    with pytest.raises(StoreError, match=message):
        image.unpack(file, tmp_path / "image")
    assert [*tmp_path.iterdir()] == [file]


@pytest.mark.parametrize("text", ["crash-images", "all,crash-images:kill", "kill,crash-images[duration=90]"])
def test_images_join_any_plan_and_leave_its_timing_alone(text):
    plan = parse_plan(text)
    assert (format_plan(plan), plan.has_only_options) == (text, True)
    assert "crash-images" not in plan.kinds


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("crash-images:leader", "its variants are kill, power and posix"),
        ("crash-images[every=3]", "takes only"),
        ("crash-images:kill,crash-images:power", "named twice"),
        ("crash-images", "needs --world=netns and /dev/fuse"),
    ],
)
def test_a_request_that_cannot_be_met_is_refused(text, message):
    with pytest.raises(NemesisError, match=message):
        build_package(text, capabilities=frozenset({"kill"}), nodes=3, timing=FaultTiming(10), seed=0)


def test_a_plan_file_asks_for_images_in_its_last_table():
    tables = [{"kind": "kill"}, {"kind": "crash-images", "variant": "power", "duration": "2min"}]
    assert format_plan(read_faults(tables)) == "kill[],crash-images:power[duration=120]"
    with pytest.raises(NemesisError, match="make this table the last"):
        read_faults(tables[::-1])
