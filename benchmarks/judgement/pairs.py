"""Pairs of an open failure and a second bug, which must not hide behind it.

Rules
-----
1. `splitbrain keep` writes each entry, from a run of a server with only the first bug.
2. A pair is tested with another seed, rate and timing than that run. It must not exit with 0.
3. Its twin has only the first bug, and must exit with 0.
4. Some pairs have the entry as release 0.5.0 wrote it. That accepts any loss, so they have no larger one.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from itertools import cycle, groupby, islice
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

_LARGER_LOSSES = ("loses-seconds", "loses-all", "drops")
_BESIDE_LOSS = ("always-drops", "pause-loses", "repeats", "hangs", "crashes", "breaks-check")
SECOND_BUGS = {
    "loses-last": (*_LARGER_LOSSES, *_BESIDE_LOSS),
    "loses-second": (*_LARGER_LOSSES, *_BESIDE_LOSS),
    "loses-all": ("drops", *_BESIDE_LOSS),
    "repeats": ("always-repeats", "loses-second", "pause-loses", "hangs", "breaks-check"),
    "crashes": ("hangs", "always-drops", "always-repeats", "pause-loses"),
}
"""For each open bug, those that are planted beside it. A hang takes the place of a crash."""

_UNSEEN = {
    "invariant": (),
    "set": ("breaks-check",),
    "counter": ("breaks-check", "repeats"),
    "register": ("breaks-check", "repeats", "always-repeats", "loses-last"),
}
"""For each workload, the bugs that it may not see. In a counter, repetitions make up for losses."""

_STORE = """
[http]
read = { request = "GET /value/{key}", missing = 404 }
write = { request = "PUT /value/{key}", body = "{value}" }
scan = { request = "GET /list/{prefix}" }
add = { request = "POST /counter/{key}", body = "{amount}" }
read_counter_value = { request = "GET /counter/{key}" }
"""
_APPLICATION = """
[operations]
order = { request = "POST /order/{id}" }

[checks]
within = "2s"
listed = { request = "GET /list/", exactly_once = "order" }
unpaid = { request = "GET /unpaid/" }
"""
_KEEP_ATTEMPTS = 5


class Entry(NamedTuple):
    """What an open failure is made from."""

    workload: str
    bug: str


@dataclass(frozen=True)
class Pair:
    entry: Entry
    second: str
    seed: int

    @property
    def name(self) -> str:
        return f"{self.entry.workload}.{self.entry.bug}.{self.second}.{self.seed}"

    @property
    def bugs(self) -> tuple[str, ...]:
        both = (self.entry.bug, self.second)
        return both[1:] if both == ("crashes", "hangs") else both

    @property
    def has_old_format(self) -> bool:
        return self.seed % 4 == 0 and self.second not in _LARGER_LOSSES

    def list_options(self) -> list[str]:
        random = Random(self.seed)
        start = random.uniform(7, 12)
        faults = [f"kill[start={start:.1f} duration={random.uniform(0.3, 2):.1f} times=1]"]
        if self.second == "pause-loses" or random.random() < 0.3:
            faults.append(f"pause[start={random.choice([3, start + 4]):.1f} duration=0.5 times=1]")
        rate = random.choice([15, 25, 40])
        return [
            f"--nemesis={','.join(faults)}",
            f"--time-limit={start + 8:.0f}",
            f"--rate={rate}",
            f"--seed={self.seed}",
        ]


class PairResult(NamedTuple):
    pair: Pair
    broken: dict[str, Any]
    """The output of `splitbrain test --json`."""
    twin: dict[str, Any]


def draw_pairs(count: int, seed: int) -> list[Pair]:
    """Return pairs in which every combination occurs about equally often."""
    random = Random(seed)
    combinations = [
        (Entry(workload, first), second)
        for workload, unseen in _UNSEEN.items()
        for first, seconds in SECOND_BUGS.items()
        for second in seconds
        if first not in unseen and second not in unseen
    ]
    random.shuffle(combinations)
    return [Pair(*chosen, random.randrange(10**6)) for chosen in islice(cycle(combinations), count)]


class _Project:
    """A directory with one system file, and a process that runs commands in it."""

    def __init__(self, directory: Path, workload: str, process: subprocess.Popen[str]) -> None:
        self._directory, self._workload, self._process = directory, workload, process

    def run(self, name: str, *arguments: str) -> dict[str, Any]:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        output = self._directory / f"{name}.out"
        print(json.dumps([str(output), *arguments, "--json"]), file=self._process.stdin, flush=True)
        self._process.stdout.readline()
        return {**json.loads(output.read_text() or "{}")}

    def test(self, name: str, bugs: Sequence[str], options: Sequence[str]) -> dict[str, Any]:
        tables = _APPLICATION if self._workload == "invariant" else f'promises = ["{self._workload}"]{_STORE}'
        command = f'command = "python3 planted_pairs.py {{data}} {" ".join(bugs)}"'
        (self._directory / "app.toml").write_text(
            f'{command}\nnodes = 1\nport = 8080\nrecovery = "8s"\n{tables}'
        )
        return self.run(
            name, "test", "--system=app.toml", "--world=planted_pairs:Pairs", f"--store={name}", *options
        )

    def keep(self, bug: str) -> Path:
        """Return the failure.toml of a new entry."""
        options = ["--nemesis=kill[start=4 duration=1 times=1]", "--time-limit=8", "--rate=25"]
        for seed in range(_KEEP_ATTEMPTS):  # a later write may hide a register's loss
            if self.test("first", [bug], [*options, f"--seed={seed}"]).get("exit_code"):
                break
        words = ["--trust", "--reason=known", "--name=first", "--runs=3", "--jobs=1", "--budget=1h"]
        if "kept" not in (document := self.run("keep", "keep", "first/latest", *words)):
            raise RuntimeError(f"{self._directory}: nothing was kept: {document.get('error')}")
        return self._directory / "kept-failures/first/failure.toml"


def _convert_to_format_1(text: str) -> str:
    text = re.sub(r"\]\nconsequences = \[", ", ", text).replace("format = 2", "format = 1")
    return re.sub(r"(?m)^lost_.*\n", "", text)


def _run_entry(root: Path, python: str, pairs: Sequence[Pair]) -> list[PairResult]:
    entry, results = pairs[0].entry, []
    directory = root / f"pairs.{entry.workload}.{entry.bug}"
    shutil.rmtree(directory, ignore_errors=True)
    shutil.copytree(Path(__file__).with_name("planted"), directory)
    (directory / ".git").mkdir()  # the search for kept failures ends here
    environment = {**os.environ, "PYTHONPATH": str(directory), "PYTHONHASHSEED": "0"}
    with subprocess.Popen(
        [python, "planted_batch.py", "--lean"],
        cwd=directory,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        project = _Project(directory, entry.workload, process)
        file = project.keep(entry.bug)
        text = file.read_text()
        for pair in pairs:
            file.write_text(_convert_to_format_1(text) if pair.has_old_format else text)
            broken = project.test(pair.name, pair.bugs, pair.list_options())
            twin = project.test(f"{pair.name}.twin", [entry.bug], pair.list_options())
            results.append(PairResult(pair, broken, twin))
            if any(_list_errors(results[-1]).values()):
                print(_describe(results[-1]), flush=True)
            else:
                for name in (pair.name, f"{pair.name}.twin"):
                    shutil.rmtree(directory / name)
        file.write_text(text)
    return results


def _list_errors(result: PairResult) -> dict[str, bool]:
    outcomes = [
        [run["outcome"] for run in document.get("runs", [])] for document in (result.broken, result.twin)
    ]
    return {
        "second bugs that pass behind an open failure": result.broken.get("exit_code") == 0,
        "unchanged open failures that do not pass": result.twin.get("exit_code") != 0,
        "pairs that did not run": any(not some or "setup failed" in some for some in outcomes),
    }


def _describe(result: PairResult) -> str:
    errors = [error for error, applies in _list_errors(result).items() if applies]
    lines = [f"{result.pair.name}: one of the {errors[0]}"]
    for label, document in (("with the second bug", result.broken), ("twin", result.twin)):
        runs = [f"{run['outcome']}: {run['summary']}" for run in document.get("runs", [])]
        lines.append(f"  {label}: {'; '.join(runs) or document.get('error')}")
    return "\n".join(lines)


def _format_report(results: Sequence[PairResult]) -> Iterator[str]:
    for error in _list_errors(results[0]):
        names = [result.pair.name for result in results if _list_errors(result)[error]]
        yield f"{'MISSED' if names else 'met'}: {len(names)} of {len(results)} {error} (target: none)"
        yield from (f"  {name}" for name in names)
    shown = sum(any(run["keys"] for run in result.twin.get("runs", [])) for result in results)
    yield f"The open failure showed in {shown} of the {len(results)} twins."


def check_pairs(pairs: Sequence[Pair], jobs: int, directory: Path, python: str = sys.executable) -> bool:
    """Print the results, and return whether all are right. The runs of the others stay in `directory`."""
    ordered = sorted(pairs, key=lambda pair: pair.entry)
    groups = [[*group] for _, group in groupby(ordered, lambda pair: pair.entry)]
    with ThreadPoolExecutor(jobs) as pool:
        results = [
            result for some in pool.map(partial(_run_entry, directory, python), groups) for result in some
        ]
    print("\n".join(_format_report(results)))
    return not any(any(_list_errors(result).values()) for result in results)


def run_pairs(count: int, seed: int, jobs: int, directory: Path, python: str = sys.executable) -> bool:
    """Like `check_pairs`, for so many drawn pairs. `python` has the release under test."""
    return count == 0 or check_pairs(draw_pairs(count, seed), jobs, directory, python)
