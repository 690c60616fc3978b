"""Matches the runs of a pass with the bugs' signatures, and formats the result."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.outages.bugs import Bug
from benchmarks.outages.releases import Installation
from splitbrain.harness import store
from splitbrain.harness.faults.kinds import RequestRecord
from splitbrain.harness.faults.timeline import Fault, list_effective_faults
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.exercise import is_idle, list_victims
from splitbrain.harness.store.checklist import Cell
from splitbrain.harness.store.night import NightRecord
from splitbrain.harness.store.signatures import list_allowed_keys, list_keys


@dataclass(frozen=True, kw_only=True)
class FailedRun:
    """A run that is red, or whose failures a hunt has turned into a finding."""

    directory: Path
    keys: tuple[str, ...]
    faults: frozenset[tuple[str, str]]
    """The kind and the service of each fault that took effect."""
    kinds: frozenset[str]
    """The kinds of those faults, and of partitions that have no single victim."""
    cell: Cell | None = None
    is_finding: bool = False

    def shows(self, bug: Bug) -> bool:
        is_hit = any((kind, bug.service) in self.faults for kind in bug.faults)
        return is_hit and any(key in bug.keys for key in self.keys)

    def format_faults(self) -> str:
        if self.cell is not None:
            return f"the cell “{self.cell.column}” of {self.cell.row}"
        return ", ".join(f"{kind}:{service}" for kind, service in sorted(self.faults)) or "no fault"


@dataclass(frozen=True)
class Score:
    """The failed runs of the hunt on one release."""

    release: Installation
    runs: Sequence[FailedRun]

    @property
    def find(self) -> FailedRun | None:
        """The run that shows the bug best. Failures come first, then cells, then runs with few faults."""
        finds = (run for run in self.runs if run.shows(self.release.bug))
        return min(finds, key=lambda run: (run.is_finding, run.cell is None, len(run.faults)), default=None)

    def group_others(self) -> dict[tuple[str, bool, str], list[FailedRun]]:
        """Group the failures that are not the bug by their key, by `is_finding` and by their faults."""
        groups: dict[tuple[str, bool, str], list[FailedRun]] = {}
        for run in self.runs:
            for key in run.keys:
                if not (key in self.release.bug.keys and run.shows(self.release.bug)):
                    groups.setdefault((key, run.is_finding, run.format_faults()), []).append(run)
        return groups


def read_failed_run(
    directory: Path, cell: Cell | None = None, *, is_advisory: bool = False
) -> FailedRun | None:
    """Return the run in `directory`, or None if it has not failed. Raises StoreError."""
    results = store.read_results(directory)
    is_finding = is_advisory and results.outcome == "allowed"
    if not is_finding and results.outcome not in store.FAILED:
        return None
    keys = list_allowed_keys(results) if is_finding else list_keys(results)
    # A hunt of release 0.5.0 records no services. Each service has one node, which has its name.
    history = History.read(directory / "history.jsonl")
    faults = [one for one in list_effective_faults(history) if not is_idle(one)]
    return FailedRun(
        directory=directory,
        keys=tuple(keys),
        faults=frozenset((_name_fault(fault), node) for fault in faults for node in list_victims(fault)),
        kinds=frozenset(map(_name_fault, faults)),
        cell=cell,
        is_finding=is_finding,
    )


def _name_fault(fault: Fault) -> str:
    return f"{fault.kind}:{fault.record.action}" if isinstance(fault.record, RequestRecord) else fault.kind


def score_hunt(release: Installation, record: NightRecord, root: Path) -> Score:
    """Read the failed trials, reruns and crash images of the hunt in the store `root`. Raises StoreError."""
    runs = [
        read_failed_run(root / run.folder, entry.cell, is_advisory=entry.is_advisory)
        for entry in record.entries
        for run in entry.trial_runs + entry.list_checked_runs("image")
        if run.folder is not None
    ]
    return Score(release, [run for run in runs if run is not None])


def format_bugs(scores: Sequence[Score]) -> Iterator[str]:
    """Yield the lines of a Markdown table of the releases, and the counts."""
    yield "| bug | release | shown as | faults | run |"
    yield "|---|---|---|---|---|"
    for score in scores:
        release, find = score.release, score.find
        cells = [f"[{release.bug.name}]({release.bug.source})", f"{release.version} ({release.side})"]
        if find is None:
            cells += ["not shown", "", ""]
        else:
            cells += [_name_result(find.is_finding), find.format_faults(), str(find.directory)]
        yield f"| {' | '.join(cells)} |"
    yield ""
    if affected := [score.find for score in scores if score.release.side == "affected"]:
        finds = [find for find in affected if find is not None]
        findings = sum(find.is_finding for find in finds)
        counts = f"as failures: {len(finds) - findings}; as findings: {findings}"
        yield f"Found: {len(finds)} of {len(affected)} ({counts})."
    if fixed := [score.find for score in scores if score.release.side == "fixed"]:
        yield f"Fixed releases that show their bug: {len(fixed) - fixed.count(None)} of {len(fixed)}."


def format_others(scores: Sequence[Score]) -> Iterator[str]:
    """Yield a Markdown list of the failures that are not the release's bug, with one run of each."""
    for score in scores:
        groups = score.group_others()
        yield f"- {score.release} ({score.release.side}):{'' if groups else ' none'}"
        for (key, is_finding, faults), runs in groups.items():
            result = f"{_name_result(is_finding)} `{key}` under {faults}"
            yield f"  - {result} (runs: {len(runs)}): {runs[0].directory}"


def _name_result(is_finding: bool) -> str:
    return "finding" if is_finding else "failure"
