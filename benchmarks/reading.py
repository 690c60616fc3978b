"""Measure the time to read a history in each format, optionally alternating with another checkout.

    python -m benchmarks.reading [--events=1000000] [--rounds=3] [--only=run,edn] [--against=CHECKOUT]

Each measurement is a new process, which first reads a short history to load its compiled code.
The table has the best CPU time and the peak memory. `git archive COMMIT | tar -x -C DIR`
makes a checkout.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

_ROOT = Path(__file__).parents[1]
_MEASURE = """
import resource, sys, time
from splitbrain.checkers.elle import reader
from splitbrain.harness.history import formats
read = reader.read if sys.argv[1].startswith("elle") else formats.read
read(sys.argv[2])
began = time.process_time()
read(sys.argv[3])
print(time.process_time() - began, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10)
"""
_WARM_UP_EVENTS = 60_000

Event = dict[str, Any]


def _events(count: int, transactions: bool) -> Iterator[Event]:
    for index in range(count):
        number, type_ = index // 2, ("invoke", "ok")[index % 2]
        event = {"index": index, "time": 1000 * index, "type": type_, "process": number % 10}
        if transactions:
            read = ["r", number // 8, [number] if type_ == "ok" else None]
            yield event | {"f": "txn", "value": [["append", number // 8, number], read]}
        elif number % 2:
            yield event | {"f": "read", "value": number - 1 if type_ == "ok" else None}
        else:
            yield event | {"f": "write", "value": number}


def _compact(event: Event) -> str:
    return json.dumps({name: one for name, one in event.items() if one is not None}, separators=(",", ":"))


def _edn(event: Event) -> str:
    value = json.dumps(event["value"]).replace("null", "nil").replace('["', "[:").replace('",', "")
    return (
        "{{:index {index}, :time {time}, :type :{type}, :process {process}, :f :{f}, :value ".format(**event)
        + value
        + "}"
    )


def _lines(format_: Callable[[Event], str]) -> Callable[[Iterator[Event]], str]:
    return lambda events: "".join(format_(event) + "\n" for event in events)


FORMS: dict[str, Callable[[Iterator[Event]], str]] = {
    "run": _lines(_compact),
    "compact": _lines(_compact),
    "run-unicode": _lines(lambda event: _compact(event).replace('"f":', '"node":"nœud","f":')),
    "unicode": _lines(lambda event: _compact(event).replace('"f":', '"node":"nœud","f":')),
    "spaced": _lines(json.dumps),
    "array": lambda events: "[" + ",\n".join(map(json.dumps, events)) + "]",
    "edn": _lines(_edn),
    "log": _lines(lambda event: "{process}\t:{type}\t:{f}\t{value}".format(**event).replace("None", "nil")),
    "elle-json": _lines(_compact),
    "elle-edn": _lines(_edn),
}
"""The writer of each format. `run` is a stored run without history.columns. `elle-*` are read by elle-py."""


def _write(directory: Path, form: str, count: int) -> Path:
    directory.mkdir()
    if form.startswith("run"):
        (directory / "test.json").write_text('{"world": "sim", "workload": "register"}')
    path = directory / ("history" if form in ("array", "edn", "log", "elle-edn") else "history.jsonl")
    path.write_text(FORMS[form](_events(count, form.startswith("elle"))))
    return path


def _measure(checkout: Path, form: str, paths: list[Path]) -> tuple[float, int]:
    command = [sys.executable, "-c", _MEASURE, form, *map(str, paths)]
    environment = os.environ | {"PYTHONPATH": str(checkout)}
    seconds, megabytes = subprocess.check_output(command, cwd=checkout, env=environment).split()
    return float(seconds), int(megabytes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--events", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default=",".join(FORMS), help="default: %(default)s")
    parser.add_argument("--against", type=Path, help="another checkout of splitbrain")
    options = parser.parse_args()
    checkouts = [_ROOT, *([options.against.resolve()] if options.against else [])]
    print(
        f"{'form':<12}" + "".join(f"{name:>22}" for name in ("this checkout", "the other")[: len(checkouts)])
    )
    for form in options.only.split(","):
        with tempfile.TemporaryDirectory() as directory:
            has_kernels = form not in ("array", "edn", "log")
            sizes = {"warm": _WARM_UP_EVENTS if has_kernels else 2, "measured": options.events}
            paths = [_write(Path(directory, name), form, count) for name, count in sizes.items()]
            rounds = [[_measure(one, form, paths) for one in checkouts] for _ in range(options.rounds)]
        best = map(min, zip(*rounds, strict=True))
        print(
            f"{form:<12}" + "".join(f"{seconds:>11.2f} s{peak:>6} MB" for seconds, peak in best), flush=True
        )


if __name__ == "__main__":
    main()
