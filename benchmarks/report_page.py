"""Measure how soon Chromium opens a report with 100,000 operations, and how soon it applies each filter.

    python -m benchmarks.report_page

A page is open when its list, charts and logs are drawn. A filter is applied when the next frame is painted.
The targets are 2 s and 0.2 s, for the median of five loads. Exits with 1 if one is missed.
"""

from __future__ import annotations

import sys
import tempfile
from collections import defaultdict
from pathlib import Path
from statistics import median

from splitbrain.harness.reading import report
from splitbrain.harness.store import protocol_trace
from tests.support import screenshot
from tests.support.synthetic_runs import SyntheticRun, requests

OPENED_SECONDS_MAX = 2.0
FILTERED_SECONDS_MAX = 0.2
LOADS = 5
FILTERS = [
    {"node": "n2"},
    {"process": "4"},
    {"key": "k1"},
    {"f": "read"},
    {"outcome": "ok"},
    {"from": "8", "to": "18"},
    {},
]
"""Each one replaces the one before it. The last shows all operations again."""

# Bokeh paints in the first frame after a change, so that frame is complete when the second begins.
_APPLY = """
const [filter, done] = arguments, began = performance.now();
view.change({...view.NO_FILTERS, from: "", to: "", ...filter});
requestAnimationFrame(() => requestAnimationFrame(() => done(performance.now() - began)));
"""
_SHOW = """
const [done] = arguments, began = performance.now();
$("#operations").scrollIntoView();
report.plots;
requestAnimationFrame(() => requestAnimationFrame(() => done(performance.now() - began)));
"""


def write_page(directory: Path) -> Path:
    SyntheticRun(100_000).write(directory)
    protocol_trace.write(directory, requests(10_000, seconds=60), began=0.0)
    return report.write(directory)


def main() -> int:
    seconds: defaultdict[tuple[str, float], list[float]] = defaultdict(list)
    with tempfile.TemporaryDirectory() as directory, screenshot.start_browser() as browser:
        page = write_page(Path(directory))
        for _ in range(LOADS):
            browser.get("about:blank")
            screenshot.open_page(browser, page)
            drawn_ms = browser.execute_script("return performance.getEntriesByName('drawn')[0].startTime")
            # The charts are filled when they are scrolled to, and that counts as part of the opening.
            shown_ms = browser.execute_async_script(_SHOW)
            seconds["open", OPENED_SECONDS_MAX].append((drawn_ms + shown_ms) / 1e3)
            for one in FILTERS:
                name = f"filter by {' and '.join(one) or 'nothing'}"
                seconds[name, FILTERED_SECONDS_MAX].append(browser.execute_async_script(_APPLY, one) / 1e3)
    for (name, target), times in seconds.items():
        verdict = "met" if median(times) < target else "missed"
        print(
            f"{name}: {median(times):.3f} s ({min(times):.3f} to {max(times):.3f}); {target:g} s is {verdict}"
        )
    return int(any(median(times) >= target for (_, target), times in seconds.items()))


if __name__ == "__main__":
    sys.exit(main())
