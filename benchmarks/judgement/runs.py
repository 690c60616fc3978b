"""Runs cases through the `splitbrain` command of some release, and reads the results."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from queue import SimpleQueue
from typing import Any

from benchmarks.judgement import default_files, oracle, outage_files, outage_oracle
from benchmarks.judgement.cases import REMARKS, Case
from benchmarks.judgement.defaults import DefaultCase
from benchmarks.judgement.outages import Outage
from benchmarks.judgement.planted.planted_server import ACTED
from benchmarks.judgement.scripted import ScriptedCase
from benchmarks.judgement.system_file import format_system_file, list_options

AnyCase = Case | Outage | DefaultCase | ScriptedCase

_COMMANDS_PER_PROCESS = 200
"""Each pytest session leaves some memory behind."""


@dataclass(frozen=True)
class Settings:
    python: str
    """The interpreter for which the release under test is installed."""
    directory: Path
    is_real: bool = False
    checks_again: bool = False
    keeps_runs: bool = False
    knows_available: bool = True


@dataclass(frozen=True)
class Result:
    case: AnyCase
    outcome: str | None
    """The run's outcome in `--json`. None if the command gave none."""
    summary: str = ""
    has_acted: bool = False
    """Whether the server has logged that its bug changed something."""
    symptom: str | None = None
    """What the oracle has found in the history."""
    checked_outcome: str | None = None
    """The outcome of `splitbrain check`, if it ran."""
    remarks: frozenset[str] | None = None
    """Those of `REMARKS` that the terminal has shown, if it was read."""


class _Batch:
    """A process that runs one `splitbrain` command after another."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._process: subprocess.Popen[str] | None = None
        self._commands = 0

    def run(self, output: Path, *arguments: str) -> dict[str, Any]:
        """Return the command's first run in `--json`. Without one, the result has only a summary."""
        code = self.execute(output, *arguments, "--json")
        document = json.loads(output.read_text() or "{}") if code else {}
        failure = {"summary": document.get("error", f"no result, and the exit code {code or 'is missing'}")}
        return (document.get("runs") or [failure])[0]

    def execute(self, output: Path, *arguments: str) -> str:
        """Return the command's exit code, or an empty text if the process has died."""
        if self._process is None:
            is_complete = self._settings.keeps_runs or self._settings.is_real
            self._process = subprocess.Popen(
                [self._settings.python, "planted_batch.py", *([] if is_complete else ["--lean"])],
                cwd=self._settings.directory,
                env={**os.environ, "PYTHONPATH": str(self._settings.directory), "PYTHONHASHSEED": "0"},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        print(json.dumps([str(output), *arguments]), file=self._process.stdin, flush=True)
        code = self._process.stdout.readline().strip()
        self._commands += 1
        if not code or self._commands % _COMMANDS_PER_PROCESS == 0:
            self.close()
        return code

    def close(self) -> None:
        if self._process is not None:
            self._process.communicate()
            self._process = None


def run_cases(cases: Sequence[AnyCase], settings: Settings, jobs: int = 1) -> Iterator[Result]:
    """Yield the results in the order of the cases."""
    # The repository must not be on the path of another release.
    shutil.copytree(Path(__file__).with_name("planted"), settings.directory, dirs_exist_ok=True)
    idle: SimpleQueue[_Batch] = SimpleQueue()
    for _ in range(jobs):
        idle.put(_Batch(settings))

    def run(case: AnyCase) -> Result:
        batch = idle.get()
        try:
            if isinstance(case, ScriptedCase):
                return _run_script(case, settings, batch)
            return _run_case(case, settings, batch)
        finally:
            idle.put(batch)

    pool = ThreadPoolExecutor(jobs)
    try:
        yield from pool.map(run, cases)
    finally:
        pool.shutdown(cancel_futures=True)
        while not idle.empty():
            idle.get().close()


def _write_files(case: Case | Outage | DefaultCase, file: Path, settings: Settings) -> list[str]:
    """Write the system file and any fault plan, and return the options of the test."""
    if isinstance(case, Case):
        file.write_text(format_system_file(case))
        return list_options(case, is_real=settings.is_real)
    if isinstance(case, DefaultCase):
        file.write_text(default_files.format_system_file(case))
        return default_files.list_options(case)
    file.write_text(outage_files.format_system_file(case, knows_available=settings.knows_available))
    plan = settings.directory / case.name / "plan.toml"
    plan.write_text(outage_files.format_plan(case))
    return outage_files.list_options(case, plan)


def _find_symptom(case: AnyCase, history: Path) -> str | None:
    if isinstance(case, Case):
        return oracle.find_symptom(case, oracle.read_history(history))
    return outage_oracle.find_symptom(case, history) if isinstance(case, Outage) else None


def _run_script(case: ScriptedCase, settings: Settings, batch: _Batch) -> Result:
    store = settings.directory / case.name
    store.mkdir(exist_ok=True)
    (settings.directory / f"{case.name}.toml").write_text(case.format_system_file())
    test = settings.directory / f"test_{case.name.replace('.', '_').replace('-', '_')}.py"
    test.write_text(case.format_test_file())
    code = batch.execute(store / "test.out", "pytest", test.name, f"--store={store}")
    verdicts = next(store.glob("*/latest/verdicts.json"), None)
    if verdicts is None:
        return Result(case, None, f"no result, and the exit code {code or 'is missing'}")
    run = json.loads(verdicts.read_text())
    # What pytest says counts, so a stored failure must not hide a green test.
    outcome = "valid" if code == "0" else run["outcome"]
    if not settings.keeps_runs:
        shutil.rmtree(store)
    return Result(case, outcome, run["summary"], has_acted=not case.is_twin)


def _run_case(case: Case | Outage | DefaultCase, settings: Settings, batch: _Batch) -> Result:
    file, store = settings.directory / f"{case.name}.toml", settings.directory / case.name
    store.mkdir(exist_ok=True)
    options = _write_files(case, file, settings)
    run = batch.run(store / "test.out", "test", f"--system={file.name}", f"--store={store}", *options)
    result = Result(case, run.get("outcome"), run["summary"])
    if result.outcome is not None:
        directory = Path(run["path"])
        history = directory / "history.jsonl"
        terminal = " ".join((store / "test.out.log").read_text().split())
        result = replace(
            result,
            remarks=frozenset(remark for remark in REMARKS if remark in terminal),
            has_acted=any(ACTED in log.read_text() for log in directory.glob("nodes/*/log")),
            symptom=_find_symptom(case, history) if history.exists() else None,
        )
        if settings.checks_again and result.outcome != "setup failed":
            checked = batch.run(store / "check.out", "check", "--trust", str(directory))
            result = replace(result, checked_outcome=checked.get("outcome", checked["summary"]))
    if not settings.keeps_runs:
        shutil.rmtree(store)
        file.unlink()
    return result
