"""Measures crash images: the checks a minute, the cost of recording, and the memory for a long journal.

    python -m benchmarks.crash_images rate --system=etcd       # any further options are those of a run
    python -m benchmarks.crash_images recording --system=etcd
    python -m benchmarks.crash_images memory

The first two need /dev/fuse and an idle machine. `rate` gives each check the whole pool, with the waits that
a run has. The aims on two cores are 1,000 quick checks a minute for etcd and NATS and 100 for ZooKeeper, 20
thorough ones for etcd, and under 15% more processor time for a run that records.
"""

from __future__ import annotations

import argparse
import math
import multiprocessing
import resource
import stat
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import islice
from pathlib import Path
from random import Random

from splitbrain.harness import assembly, store
from splitbrain.harness.crash_images.jobs import (
    QUICK_POINTS_MAX,
    ImageJob,
    QuickJob,
    ThoroughJob,
    save_recording,
)
from splitbrain.harness.crash_images.points import Points
from splitbrain.harness.crash_images.recording import Recording, RunRecorder
from splitbrain.harness.execution.images import create_image_pool
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.runner import Run, run_and_check, write_record
from splitbrain.harness.workers.pool import JobGroup
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.journal import Kind

_USUAL_WRITES = 20_000
"""About what one node of NATS or ZooKeeper writes in a busy trial."""


def build_run(words: Sequence[str], nemesis: str = "crash-images") -> Run:
    defaults = ["--world=netns", "--nodes=3", "--workload=register", "--time-limit=15", "--seed=1"]
    options = parse_run_options([*defaults, *words], "hunt")
    record = resolve.build_test_record(options, str(options.workload), nemesis)
    return Run(record, assembly.build_test(record), resolve.build_world(options))


def attach_recorder(run: Run, recorder: RunRecorder) -> Run:
    return replace(run, test=replace(run.test, cluster_observer=recorder))


def read_busy_seconds() -> float:
    """Return the machine's processor time. That of a pid namespace's processes reaches no parent."""
    user, nice, system, _, _, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / 100


def run_jobs(make_job: Callable[[], ImageJob | None], deadline: float) -> Iterator[object]:
    pool = create_image_pool()
    with closing(JobGroup[ImageJob](pool)) as group:
        while True:
            has_room = len(group.running) < pool.get_concurrency_limit()
            if has_room and time.monotonic() < deadline and (job := make_job()):
                group.start(job)
            elif group.running:
                yield from (update for ended in group.wait(0.2) for update in ended.updates)
            else:
                return


def measure_rate(recording: Recording, seconds: float, *, is_quick: bool) -> None:
    points = iter(Points(recording, Random(1)).list_in_turns({}))
    file = save_recording(recording, recording.directory)
    began, busy = time.monotonic(), read_busy_seconds()

    def make_job() -> ImageJob | None:
        directory = Path(tempfile.mkdtemp(dir=recording.directory))
        if not (batch := [*islice(points, QUICK_POINTS_MAX if is_quick else 1)]):
            return None
        if is_quick:
            return QuickJob(recording_file=file, directory=directory, points=batch, deadline=began + seconds)
        return ThoroughJob(recording_file=file, directory=directory, point=batch[0])

    updates = [
        one for one in run_jobs(make_job, began + seconds) if isinstance(one, tuple | store.Results | str)
    ]
    count = len({one[0] for one in updates if isinstance(one, tuple)}) + sum(
        one.outcome in store.KEPT | store.FAILED for one in updates if isinstance(one, store.Results)
    )
    print(
        f"{'quick' if is_quick else 'thorough'}: {60 * count / (time.monotonic() - began):,.0f} a minute, "
        f"{(read_busy_seconds() - busy) / max(count, 1):.3f} processor s each; "
        f"{count:,} checked, {len(updates) - count} without a result"
    )


def measure_recording(words: Sequence[str], directory: Path) -> None:
    run = build_run(words)
    nemesis = replace(run.test.nemesis, capabilities=frozenset({"power"}))
    plain = replace(run, test=replace(run.test, nemesis=nemesis))
    seconds: dict[bool, list[float]] = {False: [], True: []}
    for records in (False, *(False, True) * 3):
        busy = read_busy_seconds()
        chosen = attach_recorder(run, RunRecorder(run.test)) if records else plain
        run_and_check(chosen, Path(tempfile.mkdtemp(dir=directory)))
        seconds[records].append(read_busy_seconds() - busy)
    without, with_ = (statistics.median(seconds[one][-3:]) for one in (False, True))  # the first run warms up
    print(f"processor s: {without:.2f} on the same disk, {with_:.2f} recording ({with_ / without - 1:+.0%})")


def measure_memory(writes: int, directory: Path) -> None:
    """Find the points of a journal with 1,000 writes a second, and rebuild its end."""
    (file := directory / "nodes/n1" / JOURNAL).parent.mkdir(parents=True)
    (directory / "history.jsonl").touch()
    with file.open("wb") as stream:
        stream.write(journal.encode(Kind.CREATE, 0, 2, stat.S_IFREG | 0o644, "./log", b""))
        for number in range(writes):
            at = (number + 1) * 10**6
            stream.write(journal.encode(Kind.WRITE, at, 2, 1001 * number, "./log", b"x" * 1001))
            if number % 4 == 0:
                stream.write(journal.encode(Kind.SYNC, at + 2, 2, at + 1, "./log", b""))
    recording = Recording(directory, build_run(["--nodes=1"], "none").record, 0, 2**62)
    count = Points(recording, Random(1)).counts.total()
    with recording.open_disk("n1", directory) as disk:
        disk.advance(math.inf)
        disk.save(directory / "image", Random(1))
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
    print(f"a journal of {file.stat().st_size >> 20} MB with {count:,} points: {peak} MB of memory")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("measure", choices=("rate", "recording", "memory"))
    parser.add_argument("--seconds", type=float, default=60.0, help="for each check (default: 60)")
    parser.add_argument("--only", choices=("quick", "thorough"), help="the check whose rate is measured")
    arguments, words = parser.parse_known_args()
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        if arguments.measure == "recording":
            measure_recording(words, directory)
        elif arguments.measure == "memory":
            for writes in (_USUAL_WRITES, 10 * _USUAL_WRITES):
                child = multiprocessing.Process(target=measure_memory, args=(writes, directory / str(writes)))
                child.start()
                child.join()
        else:
            run = write_record(build_run(words), directory)
            recorder = RunRecorder(run.test)
            recording = recorder.build_recording(
                run_and_check(attach_recorder(run, recorder), directory), directory
            )
            for check in [arguments.only] if arguments.only else ("quick", "thorough"):
                measure_rate(recording, arguments.seconds, is_quick=check == "quick")


if __name__ == "__main__":
    main()
