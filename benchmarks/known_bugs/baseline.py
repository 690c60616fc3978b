"""Gives a release of splitbrain that has no hunt the same time, under `--nemesis=all`."""

from __future__ import annotations

import subprocess
import time
from collections import Counter, deque
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.known_bugs.rows import Row
from splitbrain import workloads
from splitbrain.harness import store
from splitbrain.harness.reading.index.failures import format_duration

_JOBS = 2


def measure(splitbrain: Sequence[str], rows: Sequence[Row], seconds: float) -> None:
    """Run each workload in turn on the rows' common release, and print the outcomes and the symptoms."""
    release = rows[0].affected
    names, started = deque(workloads.get_workload_class_paths()), time.monotonic()
    outcomes: Counter[str] = Counter()
    found: dict[int, float] = {}

    def work() -> None:
        while names and time.monotonic() - started < seconds:
            name = names.popleft()
            with TemporaryDirectory(prefix="known-bugs-") as root:
                command = [*splitbrain, "test", *release.options, "--nemesis=all", f"--workload={name}"]
                results = _run_test(command, Path(root))
                eligible = [row for row in rows if row.is_logged_in(Path(root, "latest"))]
            if results is None:  # the workload is unknown, or the system does not promise it
                continue
            names.append(name)
            outcomes[results.outcome] += 1
            elapsed = time.monotonic() - started
            print(
                f"[{format_duration(elapsed)}] {name}: {results.outcome}: {results.summary.splitlines()[0]}",
                flush=True,
            )
            for row in eligible:
                if results.outcome in store.FAILED and row.find_symptom(results) is not None:
                    found.setdefault(row.number, elapsed)

    with ThreadPoolExecutor(_JOBS) as pool:
        for job in [pool.submit(work) for _ in range(_JOBS)]:
            job.result()
    print(f"{release}: {outcomes.total()} runs: {dict(outcomes)}")
    for row in rows:
        print(
            f"row {row.number}:",
            f"its symptom after {format_duration(found[row.number])}" if row.number in found else "missed",
        )


def _run_test(command: Sequence[str], root: Path) -> store.Results | None:
    """Run `splitbrain test` in the store `root`. Print its error and return None if it leaves no results."""
    ended = subprocess.run([*command, f"--store={root}"], capture_output=True, text=True, check=False)
    latest = (root / "latest").resolve()
    if (latest / "verdicts.json").exists():
        return store.read_results(latest)
    print(f"  no run: {(ended.stderr or ended.stdout).strip()[-300:]}", flush=True)
    return None
