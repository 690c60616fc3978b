"""The quick and the thorough check as jobs of the pool."""

from __future__ import annotations

import os
import pickle
import shutil
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import msgspec

from splitbrain.harness import assembly, registry, store
from splitbrain.harness.crash_images import image, oracle, quick, thorough
from splitbrain.harness.crash_images.aimed_crashes import build_aimed_run
from splitbrain.harness.crash_images.points import Point
from splitbrain.harness.crash_images.recording import Recording
from splitbrain.harness.crash_images.second_crashes import list_second_points
from splitbrain.harness.errors import describe_exception
from splitbrain.harness.reading.judge.refusals import REFUSED_CALL
from splitbrain.harness.store.unfinished import remove_scratch_files
from splitbrain.harness.workers.pool import Job

QUICK_POINTS_MAX = 250
"""The most points of one `QuickJob`."""


def save_recording(recording: Recording, scratch: Path) -> Path:
    """Write a recording for this process's own jobs, and return its file."""
    (file := scratch / "recording.pickle").write_bytes(pickle.dumps(recording))
    return file


class ImageJob(Job[Any], kw_only=True):
    """A check of images. If the check itself fails, its last update is the reason, as a string."""

    recording_file: Path
    """The result of `save_recording`. A pool cannot start with a job as large as a recording."""
    directory: Path
    """An empty directory that belongs to the job."""
    module_directories: Sequence[Path] = msgspec.field(default_factory=registry.list_used_search_directories)

    def read_recording(self) -> Recording:
        recording: Recording = pickle.loads(self.recording_file.read_bytes())
        return recording

    def run(self, send_update: Callable[[Any], None]) -> None:
        try:
            with registry.extend_module_search_path(self.module_directories):
                self.check(send_update)
        except Exception as error:
            send_update(describe_exception(error))

    def check(self, send_update: Callable[[Any], None]) -> None:
        raise NotImplementedError


class QuickJob(ImageJob, kw_only=True):
    """Its updates are pairs of a point and its signs. It gets many points, because its world is costly."""

    points: Sequence[Point]
    deadline: float

    def stop(self) -> None:
        """Make the job end after its current point. An interrupt would cost the pool its process."""
        (self.directory / "stop").touch()

    def is_stopped(self) -> bool:
        return time.monotonic() >= self.deadline or (self.directory / "stop").exists()

    def check(self, send_update: Callable[[Any], None]) -> None:
        def report(point: Point, signs: set[str]) -> bool:
            send_update((point, signs))
            return not self.is_stopped()

        with TemporaryDirectory(dir=self.directory) as scratch:
            quick.check_alone(self.read_recording(), self.points, Path(scratch), report)


class ThoroughJob(ImageJob, kw_only=True):
    """Its updates are the run's `Results`, the signs in its logs, the image's losses, and its second points.

    It leaves the directory `run`, and `image` if that has failed.
    """

    point: Point
    is_patient: bool = False
    records_recovery: bool = False

    def check(self, send_update: Callable[[Any], None]) -> None:
        built, run = self.directory / "image", self.directory / "run"
        recording = self.read_recording()
        test = assembly.build_test(recording.record)
        losses = image.build_image(recording, test, self.point, built)
        run.mkdir()
        # Few images fail, so building those again is cheaper than copying all.
        header, recovery, points = image.read_header(built), None, []
        if self.records_recovery:
            results, recovery = thorough.record_recovery(recording, built, header, run, os.rename)
            if any(problem.code == REFUSED_CALL for problem in results.problems):
                # Only the disk that keeps a journal refuses calls, so an ordinary one settles the doubt.
                shutil.rmtree(built)
                shutil.rmtree(run)
                msgspec.structs.replace(self, records_recovery=False).check(send_update)
                return
        else:
            results = thorough.check_cluster(
                built, header, run, is_patient=self.is_patient, transfer=os.rename
            )
        if recovery is not None:
            points = list_second_points(recovery, save_recording(recovery, self.directory))
        elif self.records_recovery:
            remove_scratch_files(run)
        if results.outcome in store.FAILED:
            if not (built / "nodes").exists():
                image.build_image(recording, test, self.point, built)
            oracle.verify_image(recording, self.point, built)
        for update in (results, quick.read_logged_signs(test, run), losses, points):
            send_update(update)


class RealRestartJob(ImageJob, kw_only=True):
    """Its updates are the `Results` of a live run, and whether that has missed the place of `point`."""

    point: Point | None = None

    def check(self, send_update: Callable[[Any], None]) -> None:
        recording = self.read_recording()
        if self.point is None:
            send_update(thorough.check_live_record(thorough.add_last_kill(recording.record), self.directory))
            return
        run, crashes = build_aimed_run(recording, self.point)
        send_update(thorough.check_live_run(run, self.directory))
        send_update(crashes.has_missed)


def preload_modules(job: ImageJob) -> None:
    """Import the built-in system and workload once for all workers. A user's module may start threads."""
    record = job.read_recording().record
    if ":" not in record.system + record.workload:
        registry.create_system(record.system)
        assembly.find_workload(record.workload)
