"""A file that was synced and never touched again is in every later image, and no other image can fail."""

import os
import shutil
import sys
import time
from pathlib import Path, PurePosixPath
from random import Random
from types import SimpleNamespace

import pytest

from splitbrain.harness import store
from splitbrain.harness.cli import main
from splitbrain.harness.crash_images import image
from splitbrain.harness.crash_images.oracle import WrongImage, verify_image
from splitbrain.harness.crash_images.points import Point
from splitbrain.harness.crash_images.recording import Recording, compute_digest
from splitbrain.harness.crash_images.second_crashes import SecondCrashes
from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.worlds.capabilities import DISK_JOURNAL
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.journal import Kind
from splitbrain.harness.worlds.netns.cluster import Netns
from tests.harness.crash_images.random_changes import CHANGES
from tests.support.privileges import require_fuse


def build_recording(directory, *nodes):
    return Recording(directory, SimpleNamespace(nodes=nodes), 0, 0, complete=[*nodes])


@pytest.mark.parametrize("content", [None, "", "da", "date"])
@pytest.mark.parametrize(
    ("steps", "safe_from_kill", "safe_from_power_cut"),
    [
        ("", 0, 0),
        ("create write sync sync-directory", 20, 40),
        ("create write sync", 20, None),
        ("create write sync-directory", 20, None),
        ("create write sync-range sync-directory", 20, None),
        ("create write early-sync sync-directory", 20, None),
        ("create write syncfs", 20, 30),
        ("create write syncfs write", 40, None),
        ("rename-directory sync-root", 10, 20),
        ("snapshot", 10, 10),
    ],
)
def test_only_a_file_that_no_crash_can_take_is_demanded(
    tmp_path, steps, safe_from_kill, safe_from_power_cut, content
):
    file, copy = tmp_path / "nodes/n1/data/d/f", tmp_path / "image/nodes/n1/data/d/f"
    for path, text in ((file, "data"), (copy, content)):
        path.parent.mkdir(parents=True)
        if text is not None:
            path.write_text(text)
    inode, records = file.stat().st_ino, [(Kind.RESET, 5, 1, 0, ".", b""), (Kind.DURABLE, 5, 0, 0, "", b"")]
    for count, step in enumerate(steps.split(), 1):
        at = 10 * count
        records += {
            "create": [(Kind.CREATE, at, inode, 0, "./d/f", b"")],
            "write": [(Kind.WRITE, at, inode, 0, "./d/f", b"data")],
            "sync": [(Kind.SYNC, at, inode, at - 1, "./d/f", b"")],
            "early-sync": [(Kind.SYNC, at, inode, at - 11, "./d/f", b"")],
            "sync-range": [(Kind.SYNC, at, inode, at - 1, "./d/f", b"data 0 2")],
            "sync-directory": [(Kind.SYNC, at, 2, at - 1, "./d", b"")],
            "sync-root": [(Kind.SYNC, at, 1, at - 1, ".", b"")],
            "syncfs": [(Kind.SYNCFS, at, 1, at - 1, ".", b"")],
            "rename-directory": [(Kind.RENAME, at, 0, 0, "./old", b"./d")],
            "snapshot": [(Kind.RESET, at, 1, 0, ".", b""), (Kind.DURABLE, at, 0, 0, "", b"")],
        }[step]
    (tmp_path / "nodes/n1" / JOURNAL).write_bytes(b"".join(journal.encode(*one) for one in records))

    def is_refused(time_ns, is_power_cut):
        try:
            verify_image(
                build_recording(tmp_path, "n1"), Point("n1", time_ns, is_power_cut), tmp_path / "image"
            )
        except WrongImage as error:
            assert "data/d/f of n1" in str(error)
            return True
        return False

    for is_power_cut, first in ((False, safe_from_kill), (True, safe_from_power_cut)):
        refused = [time_ns for time_ns in range(60) if is_refused(time_ns, is_power_cut)]
        assert refused == ([] if first is None else [*range(first, 60)])


@pytest.mark.parametrize("change", [Kind.WRITE, Kind.REMOVE])
def test_a_second_crash_demands_the_first_files_until_the_recovery_changes_them(tmp_path, change):
    (tmp_path / "nodes/n1/data").mkdir(parents=True)
    (copy := tmp_path / "image/nodes/n1/data/ids").parent.mkdir(parents=True)
    (tmp_path / "nodes/n1" / JOURNAL).write_bytes(journal.encode(change, 20, 7, 0, "./ids", b""))
    copy.write_text("synced")
    recording = build_recording(tmp_path, "n1")
    recording.first_files = {"n1": [(PurePosixPath("ids"), 7, compute_digest(copy))]}
    verify_image(recording, Point("n1", 19), tmp_path / "image")
    copy.unlink()
    verify_image(recording, Point("n1", 20), tmp_path / "image")
    with pytest.raises(WrongImage, match="data/ids of n1"):
        verify_image(recording, Point("n1", 19), tmp_path / "image")


def test_each_image_of_real_nodes_has_the_untouched_files_even_before_a_node_starts(tmp_path):
    require_fuse()
    world, nodes = Netns(), ("early", "late")
    world.needed = frozenset({DISK_JOURNAL})
    (tmp_path / "nodes/late/data").mkdir(parents=True)
    (tmp_path / "nodes/late/data/old").write_text("synced")

    async def record():
        cluster = await world.open(nodes, tmp_path / "nodes")
        try:
            began_ns = time.monotonic_ns()
            for node in nodes:
                await cluster.start(node, ["sleep", "600"], {})
                (await cluster.run(node, [sys.executable, "-Sc", CHANGES, node], timeout=120)).check()
            await cluster.end_journals()
            return began_ns
        finally:
            await cluster.close()

    began_ns, recording, built = world.run(record()), build_recording(tmp_path, *nodes), tmp_path / "image"
    times = [one.time_ns for node in nodes for one in recording.read_journal(node) if one.time_ns > began_ns]
    for number, time_ns in enumerate([began_ns, *Random(0).sample(times, 40)]):
        point = Point("early", time_ns, is_power_cut=number % 4 > 0, is_posix=number % 4 == 1)
        for node in nodes:
            (home := built / "nodes" / node).mkdir(parents=True)
            with recording.open_disk(node, tmp_path) as disk:
                image.save_node(recording, disk, node, point, home)
        assert (built / "nodes/late/data/old").read_text() == "synced"
        verify_image(recording, point, built)
        os.truncate(built / "nodes/late/data/old", 3)
        with pytest.raises(WrongImage):
            verify_image(recording, point, built)
        shutil.rmtree(built)


@pytest.fixture
def run_mail(tmp_path, monkeypatch):
    require_fuse()
    monkeypatch.chdir(tmp_path)
    for name in ("mail.py", "mail.toml"):
        shutil.copy(Path(__file__).with_name(name), tmp_path)
    monkeypatch.setattr(SecondCrashes, "take_turn", lambda _, point, *__: not point.recording_file)

    def run(seconds):
        main(["test", "--system=mail.toml", "--time-limit=2", f"--nemesis=crash-images[duration={seconds}]"])
        return store.read_results(tmp_path / "store/latest")

    return run


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_a_service_that_has_not_run_since_the_first_crash_keeps_its_files(run_mail):
    results = run_mail(40)
    assert results.outcome == "valid", results.summary
    assert "bug in splitbrain" not in " ".join(results.untested), results.untested
    assert "a recovery had been crashed again" in " ".join(results.tested)


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_its_twin_that_never_syncs_still_fails(run_mail):
    Path("mail.py").write_text(Path("mail.py").read_text().replace("os.fsync(file.fileno())", "pass"))
    results = run_mail(120)
    assert results.outcome == "invalid" and "sent" in results.summary
