"""Runs one whole hunt, and prints its time, its memory and how much it has tried.

    python -m benchmarks.whole_hunt STORE --system=etcd --budget=10min --seed=1   # any options of a hunt
    python -m benchmarks.whole_hunt STORE --checkout=../release --system=etcd     # with another source tree
    python -m benchmarks.whole_hunt STORE                                         # only count a finished one

It needs an idle machine. Bytecode and kernels are compiled beforehand. The memory is the highest sum of the
proportional set sizes of all the hunt's processes. A place counts if a fault took effect there, or if one of
its images had a check. Random names are masked as in this source tree, whichever one has hunted. A torn
write is no further place.

The figures include the ordinary faults and the reruns of failures. The counts of crash images vary
severalfold between hunts, because a recorded run that fails by itself has no images.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from benchmarks.targets.comparison import CHECKOUT, MeasurementFailed
from benchmarks.targets.warm_up import warm_up
from splitbrain import workloads
from splitbrain.harness.crash_images.points import TORN
from splitbrain.harness.crash_images.quick import SIGNS
from splitbrain.harness.crash_images.second_crashes import AGAIN
from splitbrain.harness.faults.kinds import MAINTENANCE
from splitbrain.harness.file_patterns import classify_file
from splitbrain.harness.reading.index.hunt import summarize
from splitbrain.harness.store import StoreError, night_files, places
from splitbrain.harness.workers import processes

_SAMPLE_SECONDS = 2.0
_FILE_PLACES = ("call", "kill", "power")
"""The kinds of place whose labels have the names of files."""
_NO_PLACES = (*SIGNS, "posix", "turn", "unjudged")
"""The other rows in the tables of crash images."""


def measure_hunt(checkout: Path, root: Path, options: Sequence[str]) -> dict[str, object]:
    """Run a hunt in the store `root`, with its output on standard error. Raises MeasurementFailed."""
    print("compiling", file=sys.stderr, flush=True)
    warm_up(checkout, workloads.get_workload_class_paths())
    command = [sys.executable, "-P", "-m", "splitbrain.harness.cli", "hunt", *options, f"--store={root}"]
    environment = {**os.environ, "PYTHONPATH": str(checkout), "PYTHONDONTWRITEBYTECODE": ""}
    began, peak = time.monotonic(), 0
    with subprocess.Popen(command, env=environment, stdout=sys.stderr) as hunt:
        while hunt.returncode is None:
            tree = processes.list_descendants(os.getpid())
            peak = max(peak, sum(processes.read_memory_bytes(process.pid) for process in tree))
            with suppress(subprocess.TimeoutExpired):
                hunt.wait(_SAMPLE_SECONDS)
    return {
        "exit code": hunt.returncode,
        "wall time": f"{time.monotonic() - began:.0f} s",
        "peak memory": f"{peak / 1e9:.2f} GB",
    }


def mask_place(label: str) -> str:
    """Return a label without its service, and with this tree's mask over those of earlier releases."""
    kind, _, name = re.sub(r" @\S+$", "", label).partition(":")
    if kind in _FILE_PLACES or label.startswith(AGAIN):
        name = re.sub(r"[^\s,]+", lambda word: classify_file(word[0].replace("#", "1")), name)
    return f"{kind}:{name}"


def count_places(tables: Iterable[places.PlaceTable]) -> dict[str, int]:
    rows = [
        (mask_place(label), place)
        for table in tables
        for label, place in table.places.items()
        if label.partition(":")[0] not in _NO_PLACES and TORN not in label
    ]
    faults = {label for label, place in rows if place.hits}
    quick = {label for label, place in rows if place.tries.get("quick")}
    thorough = {label for label, place in rows if place.tries.get("thorough")}
    return {
        "places hit by a fault or an image": len(faults | quick | thorough),
        "places hit by a fault": len(faults),
        "places with a quick check": len(quick),
        "places with a thorough check": len(thorough),
        "places of a second crash": sum(label.startswith(AGAIN) for label in quick | thorough),
    }


def count_work(root: Path) -> dict[str, object]:
    """Return the figures of the only hunt in a store. Raises MeasurementFailed and StoreError."""
    if len(hunts := [*filter(night_files.is_hunt, night_files.list_nights(root))]) != 1:
        raise MeasurementFailed(f"{root} has {len(hunts)} hunts, and must have one")
    summary = summarize(record := night_files.read(hunts[0]))
    untried = [name for name in summary.untried_faults if name.partition(":")[0] == MAINTENANCE.name]
    return {
        "budget": f"{record.budget_seconds:.0f} s",
        "trials": summary.outcomes.total(),
        "trials with a verdict": summary.conclusive_trial_count,
        "trials with images": len(summary.images),
        "failures": len(summary.failures),
        "quick checks": sum(images.quick for images in summary.images),
        "thorough checks": sum(images.thorough for images in summary.images),
        **count_places(map(places.read_table, root.glob("places/*.json"))),
        "untried maintenance": ", ".join(untried) or "none",
    }


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter, allow_abbrev=False
    )
    parser.add_argument("store", type=Path)
    parser.add_argument("--checkout", type=Path, default=CHECKOUT, help="default: this tree")
    arguments, options = parser.parse_known_args()
    root, checkout = arguments.store.resolve(), arguments.checkout.resolve()
    if not (checkout / "splitbrain" / "__init__.py").exists():
        parser.error(f"{checkout} is not a source tree of splitbrain")
    if options and night_files.list_nights(root):
        parser.error(f"{root} has a hunt already; name a new store, or leave out the hunt's options")
    try:
        figures = measure_hunt(checkout, root, options) if options else {}
        for name, value in (figures | count_work(root)).items():
            print(f"{name}: {value}")
    except (MeasurementFailed, StoreError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
