"""Keeps a failure's repeats.json (`harness.store.repeats`) and its reports up to date with its reruns."""

from __future__ import annotations

import itertools
import shutil
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path
from typing import Self

import msgspec
from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.reading import report
from splitbrain.harness.scenarios.scenario import Scenario, suggest_trust_flag
from splitbrain.harness.store import night_files, paths, repeats
from splitbrain.harness.store.repeats import FaultSet, Repeats


def identify_fault_set(scenario: Scenario) -> FaultSet:
    """Return a scenario's faults without any runs. Its key differs if the program or a setting does."""
    names = [one.f for one in (*scenario.startup, *scenario.faults)]
    if (script := scenario.script) is not None:
        names = [step.f for step in script.all_steps]
        scenario = replace(scenario, script=replace(script, symptom="", runs=0, failures=0))
    kinds = [parse_fault_name(name) for name in names if is_fault_start(name)]
    as_read = msgspec.json.decode(msgspec.json.encode(scenario), type=Scenario)  # 1 becomes 1.0
    fields = msgspec.to_builtins(as_read)
    del fields["key"], fields["optional"]  # the records of earlier releases have the digest without them
    fields.pop("origin", None)
    if not scenario.own_kinds:
        del fields["own_kinds"]
    return FaultSet(
        size=len(kinds),
        kinds=tuple(dict.fromkeys(kinds)),
        is_looped=bool(script and script.steps),
        key=blake2b(msgspec.json.encode(fields, order="sorted"), digest_size=8).hexdigest(),
    )


def find_rerun_file(directory: Path) -> Path:
    """Return the path of a run's fault script, or else of its scenario."""
    script = directory / night_files.FAULT_SCRIPT
    return script if script.exists() else directory / "scenario.json"


def is_in_store(directory: Path) -> bool:
    """Return whether a directory is a run at its place in a store, so that reruns can be stored beside it."""
    directory = directory.resolve()
    with suppress(store.StoreError, FileNotFoundError):
        return store.read_test_record(directory).name == directory.parent.name
    return False


@dataclass
class RepeatedFailure:
    """A failure's record, with the directories of the runs that have a copy of it."""

    record: Repeats
    original: Path
    smallest: Path | None = None
    """The run that failed with the fewest faults."""

    @classmethod
    def read(cls, directory: Path) -> Self | None:
        """Return the failure of which a run has a record, or None. Raises StoreError."""
        directory = directory.resolve()
        if not is_in_store(directory) or (record := repeats.read(directory)) is None:
            return None
        original = _follow_link(directory, record.original) or directory
        if (latest := repeats.read(original)) is not None and latest.symptom == record.symptom:
            directory, record = original, latest
        return cls(record, original, _follow_link(directory, record.run) if record.smallest_set else None)

    def add_runs(self, runs: Iterable[tuple[Scenario, Path | None]]) -> None:
        """Count more reruns, each a scenario with its directory if it failed, and write the record.

        A new smallest run is copied into the original's store. Raises OSError and StoreError.
        """
        former, before, failed = self.smallest, self.record.smallest_set, dict[str, Path]()
        for scenario, directory in runs:
            faults = identify_fault_set(scenario)
            self.record = self.record.add_run(faults, has_failed=directory is not None)
            if directory is not None:
                failed.setdefault(faults.key, directory)
        best = self.record.smallest_set
        if best and best.key in failed and not (former and before and before.key == best.key):
            self.smallest = self._copy_into_store(failed[best.key].resolve())
        self.write(former or self.original)

    def _copy_into_store(self, directory: Path) -> Path:
        if directory.parents[1] == self.original.parents[1]:
            return directory
        parent = paths.require_safe_path(self.original.parents[1] / directory.parent.name)
        parent.mkdir(exist_ok=True)
        stamp = directory.name.partition("-")[0]
        names = itertools.chain([stamp], (f"{stamp}-{number}" for number in itertools.count(2)))
        kept = next(parent / name for name in names if not (parent / name).exists())
        shutil.copytree(
            directory, kept, symlinks=True, ignore=lambda at, _: ["data"] * Path(at).match("nodes/*")
        )
        file = find_rerun_file(kept)
        command = ["splitbrain", "replay", *suggest_trust_flag(file), str(file)]
        store.write_test_record(kept, replace(store.read_test_record(kept), command=command))
        return kept

    def write(self, *others: Path) -> None:
        """Write the record into both runs and the `others`, and rebuild their reports. Raises StoreError.

        A run keeps the record of another symptom.
        """
        written = []
        for directory in dict.fromkeys([self.smallest or self.original, self.original, *others]):
            if (former := repeats.read(directory)) is not None and former.symptom != self.record.symptom:
                continue
            run, original = (_make_link(directory, one) for one in (self.smallest, self.original))
            if self.smallest is None and former is not None:  # that run was deleted, and is not this one
                run = former.run
            repeats.write(directory, replace(self.record, run=run, original=original))
            written.append(directory)
        for directory in written:  # reports are slow, and the end of a hunt's budget may kill this process
            try:
                report.write(directory)
            except Exception as error:  # no error may hide the verdict
                raise store.StoreError(f"{directory}: no report: {type(error).__name__}: {error}") from error


def _make_link(source: Path, target: Path | None) -> str:
    return "" if target is None or target == source else f"../../{target.parent.name}/{target.name}"


def _follow_link(directory: Path, link: str) -> Path | None:
    """Return the run that a link names, or None if it was deleted or lies outside the store."""
    target = (directory / link).resolve()
    return (
        target
        if target.parent.parent == directory.parent.parent and (target / "test.json").exists()
        else None
    )
