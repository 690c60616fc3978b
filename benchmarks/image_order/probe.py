"""Records a run on one node, and prints a line of JSON for each thorough check of its images.

It runs as a script under the source tree that is measured, so it uses only what release 0.5.0 has too.
"""

from __future__ import annotations

import json
import shutil
import sys
from contextlib import suppress
from pathlib import Path

from benchmarks.crash_images import attach_recorder, build_run
from benchmarks.known_bugs.rows import describe_failures
from splitbrain.harness.crash_images.jobs import ImageJob
from splitbrain.harness.crash_images.recording import Recording, RunRecorder
from splitbrain.harness.crash_images.search import ImageSearch
from splitbrain.harness.crash_images.triage import Check, Observation, Tally
from splitbrain.harness.execution.images import create_image_pool
from splitbrain.harness.runner import run_and_check, write_record

_SECONDS_MAX = 3600.0


class _EndlessSearch(ImageSearch):
    """A search that keeps the runs of failed images, and goes on without examining them."""

    def __init__(self, recording: Recording, scratch: Path) -> None:
        super().__init__(recording, scratch, Tally())
        self._numbers: dict[Path, int] = {}
        self._learn_in_triage, self.triage.learn = self.triage.learn, self._report
        self._failures = recording.directory / "failures"

    def _make_job(self, check: Check) -> ImageJob:
        job = super()._make_job(check)
        if check.role == "first":
            self._numbers[job.directory] = len(self._numbers)
        return job

    def _report(self, check: Check, seen: Observation) -> None:
        self._learn_in_triage(check, seen)
        self.triage.waiting.clear()
        if check.role != "first":
            return
        number, failures = self._numbers[seen.directory], []
        if seen.results and (seen.symptoms or seen.results.log_findings):
            failures = [*describe_failures(seen.results)]
            for file in [*seen.directory.glob("run/nodes/*/log"), seen.directory / "run/history.jsonl"]:
                copy = self._failures / str(number) / file.relative_to(seen.directory / "run")
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(file, copy)
        print(json.dumps({"number": number, "place": check.point.place, "failures": failures}), flush=True)


def main(directory: Path, nemesis: str, options: list[str]) -> None:
    options = ["--nodes=1", "--concurrency=3", *options]
    run = write_record(build_run(options, f"{nemesis},crash-images"), directory)
    recorder = RunRecorder(run.test)
    checked = run_and_check(attach_recorder(run, recorder), directory)
    (scratch := directory / "scratch").mkdir()
    search = _EndlessSearch(recorder.build_recording(checked, directory), scratch)
    print(f"{checked.results.outcome}; {len(search.points.counts)} places", file=sys.stderr)
    with suppress(KeyboardInterrupt):
        search.run(create_image_pool(), _SECONDS_MAX, lambda line: print(line, file=sys.stderr))
    shutil.rmtree(scratch, ignore_errors=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2], sys.argv[3:])
