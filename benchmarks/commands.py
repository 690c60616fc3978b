"""Time every subcommand, the README's scripted test and `elle-py` as whole commands, beside another checkout.

    python -m benchmarks.commands [--against=CHECKOUT] [--rounds=1] [--list] [ROW ...]

A ROW is a name or a pattern such as `check-*`. `everyday` selects the commands that users wait for most,
which takes about four minutes. The other checkout runs in its own `.venv`, or else with this one's libraries.
Both get their bytecode in a temporary directory, as after an installation.

Each command starts with an `empty` cache, and runs `again` at once. One that checks much runs a third time
with the cache `filled`, when nothing is compiled in the background any more. The checkouts take turns.
A figure is the median of the rounds. Processor time includes the children for which the command has waited.

The rows `run-*` and `load-*` are a short and a large run on each kind of system. They and the other rows on
real processes then run once more, for a table of processor time by process and by phase. That table includes
the nodes, and needs an idle machine (`benchmarks.processor_time`).
"""

from __future__ import annotations

import argparse
import fcntl
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from fnmatch import fnmatchcase
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.processor_time import sampler
from benchmarks.processor_time.table import Breakdown, break_down, format_table

_ROOT = Path(__file__).parents[1]
_MODULES = {
    "splitbrain": "splitbrain.harness.cli",
    "elle-py": "splitbrain.checkers.elle",
    "pytest": "pytest",
}
_SIMULATE = "splitbrain test --world=sim --workload=register --nemesis=partition --seed=1"
_FAIL = f"{_SIMULATE} --bug=ReadsWithoutQuorum --nodes=3"
_NIGHT = '[[runs]]\nworld = "sim"\nworkload = "register"\nnemesis = "partition"\nnodes = 3\ntime-limit = 5\n'
_LARGE_STORE_RUNS = 100
_SYSTEMS = {
    "proconsul": "proconsul",
    "http": "etcd.toml",
    "program": "cluster.toml",
    "adapter": "etcd",
}
_RUN_SIZES = {"run": "--nemesis=none --time-limit=1", "load": "--nemesis=kill --time-limit=20 --rate=500"}
_SAMPLE_SECONDS = 0.05
_COMPILE_BYTECODE = """
import compileall, numba.core.registry, splitbrain
for name in ("harness", "checkers", "impl", "nemesis", "workloads"):
    compileall.compile_dir(f"{splitbrain.__path__[0]}/{name}", quiet=2)
import jinja2, pyroute2, uvloop, splitbrain.harness.standalone, splitbrain.impl.program
"""


class Row(NamedTuple):
    command: str
    given: str = ""
    """The input: "registers N" or "appends N" for histories, or "runs N" for a store of failed runs."""
    fills_cache: bool = False
    codes: tuple[int, ...] = (0,)
    has_nodes: bool = False


ROWS = {
    "help": Row("splitbrain --help"),
    "script": Row("pytest -q test_readme.py", has_nodes=True),
    "script-sim": Row("pytest -q test_readme.py --world=sim"),
    "test-sim": Row(_SIMULATE, fills_cache=True),
    "test-real": Row(_SIMULATE.replace("--world=sim", "--world=netns"), fills_cache=True, has_nodes=True),
    **{
        f"{size}-{kind}": Row(
            f"splitbrain test --system={system} --workload=register --seed=1 {options}",
            has_nodes=True,
        )
        for size, options in _RUN_SIZES.items()
        for kind, system in _SYSTEMS.items()
    },
    "elle-small": Row("elle-py --model=list-append appends.edn", "appends 100"),
    "elle-large": Row("elle-py --model=list-append appends.edn", "appends 20000", fills_cache=True),
    "elle-huge": Row("elle-py --model=list-append appends.edn", "appends 200000", fills_cache=True),
    "check-small": Row("splitbrain check events.jsonl", "registers 100"),
    "check-large": Row("splitbrain check events.jsonl", "registers 100000", fills_cache=True),
    "check-huge": Row("splitbrain check events.jsonl", "registers 1000000", fills_cache=True),
    "check-run": Row("splitbrain check store/latest", "runs 1", fills_cache=True, codes=(1,)),
    "export-small": Row("splitbrain export events.jsonl exported.edn", "registers 100"),
    "export-large": Row("splitbrain export events.jsonl exported.edn", "registers 100000", fills_cache=True),
    "init": Row("splitbrain init command example"),
    "doctor": Row("splitbrain doctor"),
    "hosts": Row("splitbrain hosts 127.0.0.1,127.0.0.2"),
    "completion": Row("splitbrain completion bash"),
    "bugs": Row("splitbrain bugs"),
    "sweep-small": Row("splitbrain sweep --seeds=0:1 --workload=register"),
    "sweep-large": Row("splitbrain sweep --seeds=0:8 --workload=register"),
    "night": Row("splitbrain night night.toml"),
    "hunt": Row("splitbrain hunt --world=sim --workload=register --budget=20s", codes=(0, 2)),
    "survey": Row("splitbrain survey --short --runs=1 redis", codes=(0, 1)),
    "replay": Row("splitbrain replay store/latest/scenario.json --trust", "runs 1", codes=(1,)),
    "shrink": Row("splitbrain shrink store/latest --trust --runs=10", "runs 1", codes=(0, 1)),
    "keep": Row("splitbrain keep store/latest --trust --reason=known", "runs 1"),
    "compare": Row("splitbrain compare store/latest store/latest", "runs 1"),
    **{
        f"{name}-{size}": Row(f"splitbrain {name} {options}", f"runs {runs}")
        for name, options in (("index", "store"), ("clean", "--keep=1"), ("serve", "--port=0"))
        for size, runs in (("small", 1), ("large", _LARGE_STORE_RUNS))
    },
}
EVERYDAY = ("help", "script", "script-sim", "test-sim", "elle-large", "check-large")


class Cost(NamedTuple):
    wall: float
    processor: float


class Measurement(NamedTuple):
    costs: dict[str, Cost]
    """The cost in each state of the cache."""
    breakdown: Breakdown | None


class CommandFailed(Exception):
    """A command has ended with an unexpected exit code."""


class Checkout:
    def __init__(self, tree: Path, scratch: Path) -> None:
        self.name = tree.name
        python = tree / ".venv/bin/python"
        self._python = str(python) if python.exists() else sys.executable
        self._environment = os.environ | {
            # The client program needs redis-py from this environment.
            "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]]),
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPYCACHEPREFIX": str(scratch / "bytecode"),
            "PYTHONUNBUFFERED": "1",
            **({} if python.exists() else {"PYTHONPATH": str(tree)}),
        }
        self._scratch = Path(tempfile.mkdtemp(dir=scratch))

    def compile_bytecode(self) -> None:
        (self._scratch / "test_nothing.py").write_text("def test_nothing(): pass\n")
        for arguments in (["-c", _COMPILE_BYTECODE], ["-m", "pytest", "-q"]):
            command = [self._python, *arguments]
            subprocess.run(command, cwd=self._scratch, env=self._environment, capture_output=True, check=True)

    def measure(self, row: Row) -> Measurement:
        """Run a command in each state of the cache. Raises CommandFailed."""
        cache, costs = Path(tempfile.mkdtemp(dir=self._scratch)), {}
        for state in ("empty", "again", *["filled"] * row.fills_cache):
            if state == "filled":
                _await_compilation(cache)
            with self._copy_input(row.given) as directory:
                costs[state] = self._run(row, directory, cache)
        _await_compilation(cache)  # it would disturb the next command
        return Measurement(costs, self._sample(row, cache) if row.has_nodes else None)

    def _sample(self, row: Row, cache: Path) -> Breakdown:
        with self._copy_input(row.given) as directory, tempfile.TemporaryFile("w+") as output:
            recording = sampler.record(
                self._build_command(row),
                self._environment | {"NUMBA_CACHE_DIR": str(cache)},
                _SAMPLE_SECONDS,
                cwd=directory,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
            if recording.code not in row.codes:
                output.seek(0)
                raise CommandFailed(f"exit code {recording.code}: {output.read()[-500:]}")
        return break_down(recording)

    @contextmanager
    def _copy_input(self, given: str) -> Iterator[Path]:
        with tempfile.TemporaryDirectory(dir=self._scratch) as directory:
            shutil.copytree(self._prepare_input(given), directory, symlinks=True, dirs_exist_ok=True)
            yield Path(directory)

    def _prepare_input(self, given: str) -> Path:
        """Return a directory with the input. Each checkout stores its own runs, in its own format."""
        kind, _, count = given.partition(" ")
        directory = (self._scratch if kind == "runs" else self._scratch.parent) / f"input-{kind}{count}"
        if directory.exists():
            return directory
        directory.mkdir()
        if kind == "registers":
            _run_module("benchmarks.targets.history_files", str(directory), "plain", count)
        elif kind == "appends":
            _run_module("benchmarks.elle_command", "--write", count, str(directory / "appends"))
        elif kind == "runs":
            self._run(Row(_FAIL, codes=(1,)), directory, cache := self._scratch / "cache")
            _await_compilation(cache)
            run = (directory / "store/latest").resolve()
            for number in range(1, int(count)):
                shutil.copytree(run, run.with_name(f"{run.name}-{number}"))
        else:
            (directory / "test_readme.py").write_text(_read_readme_block("python"))
            (directory / "etcd.toml").write_text(_read_readme_block("toml"))
            for name in ("cluster.toml", "client.py"):
                shutil.copy(_ROOT / "docs/examples/own-program" / name, directory)
            (directory / "night.toml").write_text(_NIGHT)
        return directory

    def _build_command(self, row: Row) -> list[str]:
        program, *arguments = shlex.split(row.command)
        return [self._python, "-P", "-m", _MODULES[program], *arguments]

    def _run(self, row: Row, directory: Path, cache: Path) -> Cost:
        began = time.monotonic()
        with subprocess.Popen(
            self._build_command(row),
            cwd=directory,
            env=self._environment | {"NUMBA_CACHE_DIR": str(cache)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            assert process.stdout is not None
            output, is_serving = "", False
            for line in process.stdout:
                output += line
                if is_serving := row.command.startswith("splitbrain serve") and "http://" in line:
                    process.terminate()
                    break
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode not in row.codes and not is_serving:
            raise CommandFailed(f"exit code {process.returncode}: {output[-500:]}")
        return Cost(time.monotonic() - began, usage.ru_utime + usage.ru_stime)


def _read_readme_block(language: str) -> str:
    return str(re.findall(rf"```{language}\n(.*?)```", (_ROOT / "README.md").read_text(), re.DOTALL)[0])


def _run_module(*arguments: str) -> None:
    subprocess.run([sys.executable, "-m", *arguments], cwd=_ROOT, check=True)


def _await_compilation(cache: Path) -> None:
    for lock in cache.glob("kernels/*/deferred.lock"):
        with lock.open() as file:
            fcntl.flock(file, fcntl.LOCK_EX)


def _print_row(name: str, checkouts: list[Checkout], rounds: int) -> list[str]:
    """Measure and print a command's times. Return each checkout's table of processor time, if it has one."""
    costs: dict[str, dict[Checkout, list[Cost]]] = defaultdict(lambda: defaultdict(list))
    breakdowns: dict[Checkout, list[Breakdown]] = defaultdict(list)
    for checkout in checkouts * rounds:
        measurement = checkout.measure(ROWS[name])
        for state, cost in measurement.costs.items():
            costs[state][checkout].append(cost)
        if measurement.breakdown:
            breakdowns[checkout].append(measurement.breakdown)
    for state, by_checkout in costs.items():
        ours, *others = (Cost(*map(median, zip(*some, strict=True))) for some in by_checkout.values())
        cells = [f"{one.wall:.2f} s ({one.processor:.2f} s)" for one in (ours, *others)]
        cells += [f"{ours.wall / one.wall:.2f} ({ours.processor / one.processor:.2f})" for one in others]
        print(f"| {name} | {state} | {' | '.join(cells)} |", flush=True)
    return [format_table(f"{name}, {checkout.name}", some) for checkout, some in breakdowns.items()]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("rows", nargs="*", default=["*"], metavar="ROW")
    parser.add_argument("--against", type=Path, metavar="CHECKOUT")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--list", action="store_true", help="print the selected rows, and run nothing")
    options = parser.parse_args()
    names: list[str] = []
    for pattern in options.rows:
        found = EVERYDAY if pattern == "everyday" else [name for name in ROWS if fnmatchcase(name, pattern)]
        if not found:
            parser.error(f"no row {pattern!r}; there are {', '.join(ROWS)}")
        names += found
    if options.list:
        print(*(f"{name:16}{ROWS[name].command}  {ROWS[name].given}" for name in names), sep="\n")
        return 0
    trees, status = [_ROOT, *([options.against.resolve()] if options.against else [])], 0
    headings = [*(f"{tree.name}: wall (processor)" for tree in trees), *["ratio"] * (len(trees) - 1)]
    print(f"| command | cache | {' | '.join(headings)} |\n|---|---|{'--:|' * len(headings)}", flush=True)
    with tempfile.TemporaryDirectory(prefix="commands-") as scratch:
        checkouts = [Checkout(tree, Path(scratch)) for tree in trees]
        with ThreadPoolExecutor() as pool:
            list(pool.map(Checkout.compile_bytecode, checkouts))
        tables = []
        for name in names:
            try:
                tables += _print_row(name, checkouts, options.rounds)
            except CommandFailed as error:
                print(f"{name} was not measured: {error}", file=sys.stderr)
                status = 1
    for table in tables:
        print(f"\n{table}")
    return status


if __name__ == "__main__":
    sys.exit(main())
