"""Runs one whole hunt, and prints its time, its memory, how much it has tried, and its processor time.

    python -m benchmarks.whole_hunt STORE --system=etcd --budget=10min --seed=1   # any options of a hunt
    python -m benchmarks.whole_hunt STORE --checkout=../release --system=etcd     # with another source tree
    python -m benchmarks.whole_hunt STORES --against=../release --rounds=2 --system=etcd   # both, in turn
    python -m benchmarks.whole_hunt STORE                                         # only count a finished one

With `--against` or `--rounds`, each hunt has a store of its own in the directory. The processor time is
divided by process and by phase (`benchmarks.processor_time`).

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
import sys
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from benchmarks.processor_time import sampler
from benchmarks.processor_time.table import Breakdown, break_down, format_table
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

_SAMPLE_SECONDS = 0.2
_MEMORY_SAMPLE_SECONDS = 2.0
_FILE_PLACES = ("call", "kill", "power")
"""The kinds of place whose labels have the names of files."""
_NO_PLACES = (*SIGNS, "posix", "turn", "unjudged")
"""The other rows in the tables of crash images."""


class _PeakMemory:
    """The highest memory of this process's descendants."""

    def __init__(self) -> None:
        self.bytes = 0
        self._next_sample = 0.0

    def sample(self) -> None:
        if time.monotonic() >= self._next_sample:
            tree = processes.list_descendants(os.getpid())
            self.bytes = max(self.bytes, sum(processes.read_memory_bytes(process.pid) for process in tree))
            self._next_sample = time.monotonic() + _MEMORY_SAMPLE_SECONDS


def measure_hunt(checkout: Path, root: Path, options: Sequence[str]) -> tuple[dict[str, object], Breakdown]:
    """Run a hunt in the store `root`, with its output on standard error. Raises MeasurementFailed."""
    print("compiling", file=sys.stderr, flush=True)
    warm_up(checkout, workloads.get_workload_class_paths())
    command = [sys.executable, "-P", "-m", "splitbrain.harness.cli", "hunt", *options, f"--store={root}"]
    environment = {**os.environ, "PYTHONPATH": str(checkout), "PYTHONDONTWRITEBYTECODE": ""}
    peak = _PeakMemory()
    recording = sampler.record(command, environment, _SAMPLE_SECONDS, peak.sample, stdout=sys.stderr)
    figures: dict[str, object] = {
        "exit code": recording.code,
        "wall time": f"{recording.wall_seconds:.0f} s",
        "peak memory": f"{peak.bytes / 1e9:.2f} GB",
    }
    return figures, break_down(recording)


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
        "faults that took effect": summary.faults.total(),
        "trials with images": len(summary.images),
        "failures": len(summary.failures),
        "quick checks": sum(images.quick for images in summary.images),
        "thorough checks": sum(images.thorough for images in summary.images),
        **count_places(map(places.read_table, root.glob("places/*.json"))),
        "untried maintenance": ", ".join(untried) or "none",
    }


def _print_figures(figures: dict[str, object]) -> None:
    for name, value in figures.items():
        print(f"{name}: {value}", flush=True)


def _print_hunts(root: Path, checkouts: Sequence[Path], rounds: int, options: Sequence[str]) -> None:
    """Let the checkouts hunt in turn. Raises MeasurementFailed and StoreError."""
    turns = [*checkouts] * rounds
    stores = [root / f"{number}-{tree.name}" for number, tree in enumerate(turns, 1)] if turns[1:] else [root]
    for store in stores:
        if night_files.list_nights(store):
            raise MeasurementFailed(
                f"{store} has a hunt already; name a new store, or leave out the hunt's options"
            )
    breakdowns: dict[Path, list[Breakdown]] = {checkout: [] for checkout in checkouts}
    for checkout, store in zip(turns, stores, strict=True):
        figures, breakdown = measure_hunt(checkout, store, options)
        breakdowns[checkout].append(breakdown)
        _print_figures({"store": store} | figures | count_work(store))
        print()
    print("\n\n".join(format_table(checkout.name, some) for checkout, some in breakdowns.items()))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter, allow_abbrev=False
    )
    parser.add_argument("store", type=Path)
    parser.add_argument("--checkout", type=Path, default=CHECKOUT, help="default: this tree")
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    parser.add_argument("--rounds", type=int, default=1)
    arguments, options = parser.parse_known_args()
    checkouts = [tree.resolve() for tree in (arguments.checkout, arguments.against) if tree]
    for checkout in checkouts:
        if not (checkout / "splitbrain" / "__init__.py").exists():
            parser.error(f"{checkout} is not a source tree of splitbrain")
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    try:
        if options:
            _print_hunts(arguments.store.resolve(), checkouts, arguments.rounds, options)
        else:
            _print_figures(count_work(arguments.store.resolve()))
    except (MeasurementFailed, StoreError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
