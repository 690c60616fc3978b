"""Stores with many nights of runs, for the tests of the index."""

from __future__ import annotations

import shutil
import threading
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import store
from splitbrain.harness.assembly import build_test
from splitbrain.harness.checker_assembly import build_checkers
from splitbrain.harness.history import History, Op
from splitbrain.harness.run import checking
from splitbrain.harness.run.loop import run_synchronously
from splitbrain.harness.store import Results, TestRecord, night_files
from splitbrain.harness.store.night import EntryRecord, NightRecord, PlanRecord
from splitbrain.harness.worlds.memory import Memory

Real = tuple[str, str, str]
"""Workload, nemesis, and what is wrong with the system: "", "loses writes" or "reads stale"."""
Runs = Mapping[Real, tuple[TestRecord, Results]]
FIRST = datetime.fromisoformat("2026-03-02T22:00:00+01:00")
PLAN = [(workload, nemesis) for workload in ("set", "register") for nemesis in ("none", "partition")]
"""What runs each night."""
REAL: Sequence[Real] = [
    *((workload, nemesis, "") for workload, nemesis in PLAN),
    ("set", "none", "loses writes"),
    ("set", "partition", "loses writes"),
    ("register", "partition", "reads stale"),
]
_DECODING = threading.Lock()
"""msgspec can crash if a thread decodes a type while another still prepares it for its first use."""


class Unseen:
    """Observes nothing."""

    def on_phase(self, name: str) -> None: ...

    def on_event(self, event: Op) -> None: ...


def drive(real: Real, directory: Path) -> tuple[TestRecord, Results]:
    """A real run, into this folder. On a busy machine, a short one has too few operations to show its bug."""
    for seconds in (0.4, 2.0, 10.0):
        shutil.rmtree(directory, ignore_errors=True)
        record, results = _run(real, directory, seconds)
        if results.outcome != "unknown" and (results.outcome == "valid") != bool(real[2]):
            break
    return msgspec.structs.replace(record, time_limit=0.4), results  # the index compares only like runs


def _run(real: Real, directory: Path, seconds: float) -> tuple[TestRecord, Results]:
    workload, nemesis, wrong = real
    record = TestRecord(
        name=f"{workload}-{nemesis}", started="", seed=7, world="memory", system="memory", workload=workload,
        command=["splitbrain", "test", "--system=memory", f"--workload={workload}", f"--nemesis={nemesis}",
                 "--seed=7"],
        nemesis=nemesis, nodes=["n1", "n2", "n3", "n4", "n5"], servers=5, agent=None, concurrency=10,
        rate=500.0, time_limit=seconds, operation_timeout=1.0, marks=[],
        promise="Linearizable: one table behind it all (harness/systems/memory/adapter.py).",
        extra={"fault": "lose-writes"} if wrong == "loses writes" else {},
        reads="stale" if wrong == "reads stale" else "consistent",
    )  # fmt: skip
    directory.mkdir()
    problems = run_synchronously(build_test(record), Memory(), directory, Unseen())
    # What went wrong is the system's, and nothing that anybody asked for.
    record = msgspec.structs.replace(record, extra={}, reads="consistent")
    with _DECODING:
        store.write_test_record(directory, record)
        history = History.read(directory / "history.jsonl")
        results = checking.check_history_and_decide_outcome(
            history, build_checkers(build_test(record)), problems
        )
        store.write_results(directory, results)
    return record, results


class Nights:
    """A store in the making: each night runs the whole plan, on one version of the system."""

    def __init__(self, root: Path, runs: Runs) -> None:
        self.root = root
        self._runs = runs
        self.begins = FIRST

    def night(self, version: str, *wrong: str) -> None:
        """The next one. `wrong`: what is wrong with the system."""
        for minute, (workload, nemesis) in enumerate(PLAN):
            possible = [(workload, nemesis, one) for one in wrong if (workload, nemesis, one) in self._runs]
            self.run(possible[0] if possible else (workload, nemesis, ""), version, minute)
        self.begins += timedelta(days=1)

    def run(self, real: Real, version: str, minute: int = 0) -> Path:
        """One run, that many minutes after the night has begun."""
        record, results = self._runs[real]
        began = self.begins + timedelta(minutes=minute)
        directory = self.root / record.name / began.strftime("%Y%m%dT%H%M%S")
        directory.mkdir(parents=True)
        started, versions = began.isoformat(), {"splitbrain": "0.1.0", "memory": version}
        store.write_test_record(
            directory, msgspec.structs.replace(record, started=started, versions=versions)
        )
        store.write_results(directory, results)
        (directory / "report.html").write_text("<!doctype html><title>A report</title>")
        return directory

    def delete(self, directory: Path) -> None:
        """As `splitbrain clean` does."""
        shutil.rmtree(directory)


def entry(workload: str, **what: Any) -> EntryRecord:
    return EntryRecord(system="memory", world="memory", workload=workload, nemesis="none", seed=7, **what)


def plan(nights_: Nights, *entries: EntryRecord) -> None:
    """Say that these were planned for the first night."""
    folder = nights_.root / night_files.FOLDER / "20260302T220000"
    folder.mkdir(parents=True)
    told = NightRecord(
        started="", plan=PlanRecord(path=None, text=""), budget_seconds=60, versions={}, entries=list(entries)
    )
    if all(one.state not in ("planned", "running") for one in entries):
        told.finished = "2026-03-02T22:30:00+01:00"
    store.write(folder / "night.json", told)
