"""Tries the place of a kept crash image in a new run.

The image's own bytes were written by the old program. They would go on failing after a fix of the code that
writes, and say nothing about what today's program leaves behind. So each try records a new run, and starts
the cluster on a few of its images. A fix often removes the exact place, as by adding a sync or a rename.
The other places at the same files then stand for it.

A power cut may fail by what it takes from a file that was written long before its place. So the points at
which the needed losses recur go first, and the places at their files count too. Best are those that leave
the same remains: a program may accept an empty file, and crash on one that is full of zeros.

An image with two crashes is tried in two steps: the recovery from the first place is recorded in its turn.
"""

from __future__ import annotations

import math
import os
import shutil
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import zip_longest
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory, mkdtemp

import msgspec

from splitbrain.harness import assembly, store
from splitbrain.harness.crash_images import image, thorough
from splitbrain.harness.crash_images.life import Life
from splitbrain.harness.crash_images.points import NodeLoss, Point, Points
from splitbrain.harness.crash_images.recording import NoImages, Recording, RunRecorder
from splitbrain.harness.execution import MissingDependency, find_missing_run_dependency
from splitbrain.harness.execution.pool import Observation, delete_node_data
from splitbrain.harness.faults.kinds import KILL
from splitbrain.harness.faults.kinds.images import CrashImageRecord, DiskChange, LostChange
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.file_patterns import classify_file
from splitbrain.harness.history import History
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.records import formats
from splitbrain.harness.runner import Run, run_and_check, write_record
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.store.run_directory import CRASH_IMAGE
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.worlds.guarded import open_guarded_directory

_POINTS_AT_PLACE = 4
_POINTS_NEARBY = 8
_PROBES_MAX = 16
_REDUCED_POINTS = 2
_SAMPLE_BYTES = 64

Remains = frozenset[tuple[str, str]]
"""Files, each with what stands in the place of a lost write: "nothing", "zeros" or "data"."""


@dataclass(frozen=True)
class ImageExperiment:
    """A new recording with the options `spec`, and its images at the place of `crash`."""

    spec: TestRecord
    crash: CrashImageRecord
    file: Path
    remains: Remains = frozenset()
    first_crash: CrashImageRecord | None = None
    """The crash whose recovery `crash` has hit, if the image has two."""
    life: Life | None = None
    file_name = CRASH_IMAGE

    @staticmethod
    def read(file: Path) -> ImageExperiment:
        """Read an image's file. Raises StoreError."""
        with open_guarded_directory() as scratch:
            header = image.unpack(file, unpacked := Path(scratch, "image"))
            faults = list_injected_faults(History.read(unpacked / "history.jsonl"))
            crashes = [fault.record for fault in faults if isinstance(fault.record, CrashImageRecord)]
            if not crashes:
                raise store.StoreError(f"{file}: its history has no crash; copy it again")
            remains = read_remains(unpacked, crashes[-1].needed or ())
            life = header.life and Life(maintenance=header.life.maintenance, earlier=header.life.earlier)
            first = crashes[0] if crashes[1:] else None
            return ImageExperiment(header.record, crashes[-1], file, remains, first, life)

    def write(self, file: Path, repeats: tuple[int, int]) -> None:
        """Write the old image, with the faults that the new recordings get."""
        with open_guarded_directory() as scratch:
            header = image.unpack(self.file, unpacked := Path(scratch, "image"))
            image.write_header(unpacked, msgspec.structs.replace(header, record=self.spec))
            image.pack(unpacked, file)

    def build_record(self) -> TestRecord:
        """Describe a recording that starts now, with this machine's capabilities. Raises SetupError."""
        return msgspec.structs.replace(
            self.spec,
            started=store.format_current_time(),
            history_format=formats.HISTORY,
            measures_capacity=False,
            **assembly.probe_world_capabilities(
                assembly.create_configured_world(self.spec), self.spec.nemesis
            ),
        )

    def observe(self, directory: Path, results: Results) -> Observation:
        """Like `Observation.of_run`. A failure leaves the other images untried, so it rules out no key."""
        seen = Observation.of_run(directory, results)
        return replace(seen, has_untried_images=bool(seen.labels))

    def run(self, root: Path, *, is_known: bool, deadline: float = math.inf) -> tuple[Path, Results]:
        """Return the first run that does not pass, or else the last. Raises NoImages, MissingDependency.

        After the `deadline` on the monotonic clock, only a first image is started.
        """
        record = self.build_record()
        test, world = assembly.build_test(record), assembly.create_configured_world(record)
        if (missing := find_missing_run_dependency(test, world)) is not None:
            raise MissingDependency(missing)
        recorder, directory = RunRecorder(test), store.create_run_directory(root, record.name).resolve()
        run = write_record(Run(record, test, world), directory)
        checked = run_and_check(replace(run, test=replace(test, cluster_observer=recorder)), directory)
        has_problem = any(problem.code != "never-succeeded" for problem in checked.results.problems)
        if checked.results.outcome in store.FAILED or (
            has_problem and checked.results.outcome not in store.KEPT
        ):
            return directory, write_results_and_report(directory, checked.results)
        try:
            last = None
            for last in self._check_images(recorder.build_recording(checked, directory), root):
                if last[1].outcome not in store.KEPT or time.monotonic() > deadline:
                    break
            if last is None:
                raise NoImages("no recovery of a new run could be crashed again at the same location")
            return last
        finally:
            shutil.rmtree(directory, ignore_errors=True)

    def _check_images(self, recording: Recording, root: Path) -> Iterator[tuple[Path, Results]]:
        if self.first_crash is None:
            for point in self._choose_points(recording):
                yield _check_point(recording, point, root, self.life)
            return
        life = Life(maintenance=self.life.earlier if self.life else ())
        for point in replace(self, crash=self.first_crash)._choose_points(recording):
            results, recovery = _record_recovery(recording, point, life)
            if results.outcome in store.FAILED:
                yield _check_point(recording, point, root, life)
            elif recovery is not None:
                with suppress(NoImages):  # this recovery had nothing to repair
                    yield from replace(self, first_crash=None)._check_images(recovery, root)

    def _choose_points(self, recording: Recording) -> list[Point]:
        if self.crash.last is None:  # a plain restart failed
            is_power_cut = self.crash.lost not in (None, "mapped")
            return [Point(recording.list_victims(KILL.name)[0], recording.end_ns, is_power_cut)]
        points = Points(recording, Random()).list_in_turns({})
        reduced = iter_reduced_points(self.crash, points, partial(_list_losses, recording))
        ranked = sorted(reduced, key=lambda point: len(self.remains - _build_remains(recording, point)))
        if chosen := [*ranked[:_REDUCED_POINTS], *choose_points(self.crash, points)]:
            return chosen
        raise NoImages(f"a new run had no such crash near {self.crash.last}")


def choose_points(crash: CrashImageRecord, points: Sequence[Point]) -> list[Point]:
    """Return the first points at a crash's place, or else one for each place at its files."""
    alike, files = _select_alike(crash, points), _list_files(crash)
    same = [point for point in alike if _describe_place(point) == _describe_place(crash)]
    lost = _list_lost_files(crash)
    if same:
        sizes = [change.size for change in _list_changes(crash)]  # they tell a record's header from its body
        same.sort(key=lambda point: [change.size for change in _list_changes(point)] != sizes)
        elsewhere = [point for point in alike if (lost - files) & _list_files(point)]
        return _interleave(same, elsewhere)[:_POINTS_AT_PLACE]
    nearby = [point for point in alike if (files | lost) & _list_files(point)]
    return nearby[: min(max(len({point.place for point in nearby}), _POINTS_AT_PLACE), _POINTS_NEARBY)]


def iter_reduced_points(
    crash: CrashImageRecord, points: Sequence[Point], list_losses: Callable[[Point], list[NodeLoss]]
) -> Iterator[Point]:
    """Yield points whose power cuts take what the crash needed, and spare the rest, which could mask it."""
    if not crash.needed:
        return
    alike, lost = _select_alike(crash, points), _list_lost_files(crash)
    needed = {*map(_describe_loss, crash.needed)}
    same = [point for point in alike if _describe_place(point) == _describe_place(crash)]
    for point in _interleave(same, [point for point in alike if lost & _list_files(point)])[:_PROBES_MAX]:
        losses = tuple(loss for loss in list_losses(point) if _describe_loss(loss.to_record()) in needed)
        if {_describe_loss(loss.to_record()) for loss in losses} == needed:
            yield point._replace(losses=losses)


def _select_alike(crash: CrashImageRecord, points: Sequence[Point]) -> list[Point]:
    is_power_cut, is_posix = crash.lost not in (None, "mapped"), bool(crash.is_posix_only)
    return [point._replace(is_posix=is_posix) for point in points if point.is_power_cut == is_power_cut]


def _interleave(first: Sequence[Point], second: Sequence[Point]) -> list[Point]:
    return [
        *dict.fromkeys(point for pair in zip_longest(first, second) for point in pair if point is not None)
    ]


def _list_losses(recording: Recording, point: Point) -> list[NodeLoss]:
    with TemporaryDirectory(dir=recording.directory) as scratch:
        return image.build_image(
            recording, assembly.build_test(recording.record), point, Path(scratch, "image")
        )


def _build_remains(recording: Recording, point: Point) -> Remains:
    with TemporaryDirectory(dir=recording.directory) as scratch:
        built = Path(scratch, "image")
        losses = image.build_image(recording, assembly.build_test(recording.record), point, built)
        return read_remains(built, (loss.to_record() for loss in losses))


def read_remains(unpacked: Path, losses: Iterable[LostChange]) -> Remains:
    remains = set[tuple[str, str]]()
    for lost in losses:
        path = lost.change.to or lost.change.path
        file = Path(os.path.realpath(unpacked / "nodes" / lost.node / "data" / path))
        if lost.change.call == "write" and file.is_relative_to(unpacked.resolve()) and file.is_file():
            with file.open("rb") as stream:
                stream.seek(lost.change.offset)
                sample = stream.read(_SAMPLE_BYTES)
            remains.add((classify_file(path), "data" if any(sample) else "zeros" if sample else "nothing"))
    return frozenset(remains)


def _describe_loss(lost: LostChange) -> tuple[str, str, bool]:
    return lost.change.call, classify_file(lost.change.to or lost.change.path), lost.survivor is not None


def _list_lost_files(crash: CrashImageRecord) -> set[str]:
    return {classify_file(lost.change.to or lost.change.path) for lost in crash.needed or ()}


def _list_changes(place: Point | CrashImageRecord) -> list[DiskChange]:
    return [change for change in (place.last, place.following) if change is not None]


def _describe_place(place: Point | CrashImageRecord) -> list[tuple[str, str]]:
    return [(change.call, classify_file(change.to or change.path)) for change in _list_changes(place)]


def _list_files(place: Point | CrashImageRecord) -> set[str]:
    return {
        classify_file(path) for change in _list_changes(place) for path in (change.path, change.to) if path
    }


def _record_recovery(recording: Recording, point: Point, like: Life) -> tuple[Results, Recording | None]:
    scratch = Path(mkdtemp(dir=recording.directory))
    built, run = scratch / "image", scratch / "run"
    run.mkdir()
    image.build_image(recording, assembly.build_test(recording.record), point, built, like)
    return thorough.record_recovery(recording, built, image.read_header(built), run, os.rename)


def _check_point(recording: Recording, point: Point, root: Path, like: Life | None) -> tuple[Path, Results]:
    directory = store.create_run_directory(root, recording.record.name).resolve()
    with TemporaryDirectory(dir=recording.directory) as scratch:
        built = Path(scratch, "image")
        image.build_image(recording, assembly.build_test(recording.record), point, built, like)
        header = image.read_header(built)
        command = ["splitbrain", "replay", "--trust", str(directory / CRASH_IMAGE)]
        record = msgspec.structs.replace(header.record, command=command)
        results = thorough.check_cluster(built, msgspec.structs.replace(header, record=record), directory)
        if results.outcome in store.FAILED:
            image.write_header(built, msgspec.structs.replace(header, symptom=list_keys(results)[0]))
            image.pack(built, directory / CRASH_IMAGE)
    delete_node_data(directory)
    if results.outcome not in store.KEPT:
        return directory, write_results_and_report(directory, results)
    store.write_results(directory, results)
    return directory, results
