"""Measure how soon Chromium has drawn the last chart of a report with 100,000 operations.

    python -m benchmarks.report_page [PAGE ...]

Further pages, such as the same report from another release, take turns with it. The target is 2.5 s for the
best of five loads.
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

from splitbrain.harness import report
from splitbrain.harness.store import protocol_trace
from tests.support import screenshot
from tests.support.synthetic_runs import SyntheticRun, requests

DRAWN_SECONDS_MAX = 2.5
LOADS = 5


def write_page(directory: Path) -> Path:
    SyntheticRun(100_000).write(directory)
    protocol_trace.write(directory, requests(10_000, seconds=60), began=0.0)
    return report.write(directory)


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, screenshot.start_browser() as browser:
        pages = [write_page(Path(directory)), *map(Path, sys.argv[1:])]
        seconds: dict[Path, list[float]] = {page: [] for page in pages}
        for page in pages * LOADS:
            screenshot.open_page(browser, page)
            drawn_ms = browser.execute_script("return performance.getEntriesByName('drawn')[0].startTime")
            seconds[page].append(drawn_ms / 1e3)
    for page, times in seconds.items():
        verdict = "met" if min(times) < DRAWN_SECONDS_MAX else "missed"
        print(f"{page}: {' '.join(f'{one:.2f}' for one in sorted(times))} s. The target is {verdict}.")


if __name__ == "__main__":
    main()
