"""Compares a run with the project's kept failures, and so decides whether it is red.

Rules
-----
1. Each red key is matched alone, with the faults from before it was seen. An open key excuses no other key.
2. Any other fault of the run may have caused the same key again, however late it came. So may the planned
   faults of a run that a violation has cut short. Those call for a cross-check (`harness.night.cross_check`).
3. An open failure does not excuse a problem of the harness, or a checker that gave up. Only an outage
   explains missing evidence: a node that is down, no recovery, or a run that ended early.
4. The recorded run is the cross-check of its crash images: it had the same faults, without the last crash.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

import msgspec
from msgspec.structs import replace

from splitbrain.harness.execution.supervisors import ImageOrigin
from splitbrain.harness.faults.timeline import SCRIPT
from splitbrain.harness.history import History
from splitbrain.harness.kept import needs
from splitbrain.harness.kept.entries import KeptFailure, load_entries
from splitbrain.harness.kept.matching import match_entries
from splitbrain.harness.night.trial import find_image_statistics
from splitbrain.harness.store import FAILED, KEPT, Results, TestRecord
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.store.standings import KeptRecord, Standing

_HARNESS_PROBLEMS = ("setup", "injection", "harness", "store", "client")
_OUTAGES = ("crash", "recovery", "violation")


def read_kept_records(systems: Iterable[str]) -> list[KeptRecord]:
    """Read the kept failures of these values of `--system`. Raises InvalidEntry."""
    return [
        KeptRecord(
            name=entry.name,
            system=system,
            status=entry.status,
            reason=entry.reason,
            keys=entry.keys,
            needs=entry.needs,
            repeats=entry.repeats,
            workload=_read_workload(entry),
            is_image=any(route.file and route.file.suffix == ".image" for route in entry.routes[:1]),
        )
        for system in dict.fromkeys(systems)
        for entry in load_entries(system)
    ]


class _ScriptHeader(msgspec.Struct):
    workload: str = ""


def _read_workload(entry: KeptFailure) -> str:
    """Return the workload of the entry's scripts, or "" unless they all have the same one."""
    workloads = set[str]()
    for file in (route.file for route in entry.routes if route.file and route.file.suffix == ".json"):
        with suppress(OSError, ValueError, msgspec.MsgspecError, RecursionError):  # its own test reports that
            workloads.add(msgspec.json.decode(file.read_bytes(), type=_ScriptHeader).workload)
    return workloads.pop() if len(workloads) == 1 else ""


@dataclass(frozen=True)
class Gate:
    """The kept failures of one system. It reads no file, so it also works on another machine."""

    kept: Sequence[KeptRecord] = ()

    def list_standings(
        self, record: TestRecord, history: History, results: Results, origin: ImageOrigin | None = None
    ) -> list[Standing]:
        """Return the standings of a run before its cross-checks, or those of a crash image."""
        if not self.kept or results.outcome not in FAILED:
            return []
        standings, suspects = [], _list_suspects(record, history, results)
        for key in list_keys(results):
            labels = needs.list_fault_labels(history, results, key, record.roles)
            match = match_entries(self.kept, key, labels)
            standing = Standing(key=key, status=match.standing, faults=tuple(sorted(labels)))
            if match.entry is not None:
                standing = replace(standing, name=match.entry.name, reason=match.entry.reason)
            if match.standing == "open":
                standing = replace(standing, doubt=_find_doubt(results))
            if origin is None:
                standing = self._note_other_faults(standing, suspects)
            else:
                standing = self._compare_with_recording(standing, *origin)
            standings.append(standing)
        return standings

    def _compare_with_recording(self, standing: Standing, recorded: Results, crash: str) -> Standing:
        known = self.list_known_needs(standing)
        needs_crash = any(needs.may_match(need, crash) for need in known)
        if known and not needs_crash and standing.key not in list_keys(recorded):
            return Standing(key=standing.key, faults=standing.faults)
        return standing

    def review(self, record: TestRecord, history: History, results: Results) -> bool:
        """Add the standings to a run's results, as a `Destination.review`. A crash image has them already."""
        images = find_image_statistics(results)
        if not (images and images.symptom):
            results.standings = self.list_standings(record, history, results)
        return True

    def list_known_needs(self, standing: Standing) -> frozenset[str]:
        """Return all alternative needs of the open entries with this key, or none if no fault is needed."""
        entries = (kept for kept in self.kept if kept.status == "open" and standing.key in kept.keys)
        alternatives = [needed for kept in entries for needed in kept.needs]
        if standing.status != "open" or not all(alternatives):
            return frozenset()
        # A fault that is only half of an unmet need explains nothing.
        return frozenset(
            need
            for needed in alternatives
            if len(needed) == 1 or needs.are_needs_met(needed, standing.faults)
            for need in needed
        )

    def list_open_keys(self, record: TestRecord, history: History) -> frozenset[str]:
        """Return the keys that would be open if the run showed them at the end of this history."""
        entries = self._list_provoked(record, history)
        return frozenset(key for kept in entries if kept.status == "open" for key in kept.keys)

    def list_withstood(self, record: TestRecord, history: History, results: Results) -> list[str]:
        """Return the value of `RunRecord.withstood`."""
        entries = self._list_provoked(record, history) if results.outcome in KEPT else []
        return [kept.name for kept in entries if kept.workload in ("", record.workload) and not kept.is_image]

    def _list_provoked(self, record: TestRecord, history: History) -> list[KeptRecord]:
        labels = needs.list_labels_before(history, record.roles) if self.kept else frozenset()
        return [kept for kept in self.kept if any(needs.are_needs_met(some, labels) for some in kept.needs)]

    def _note_other_faults(self, standing: Standing, suspects: Collection[str]) -> Standing:
        known = self.list_known_needs(standing)
        others = sorted(label for label in suspects if not any(needs.is_match(need, label) for need in known))
        if not (known and others):
            return standing
        return replace(
            standing, other_faults=tuple(others), cross_check="not run", obstacle="the test ended first"
        )


def is_cut_short(results: Results) -> bool:
    """Return whether a violation may have ended the run before its time."""
    return any(problem.kind == "violation" for problem in results.problems)


def _list_suspects(record: TestRecord, history: History, results: Results) -> frozenset[str]:
    labels = needs.list_labels_before(history, record.roles)
    if is_cut_short(results) and record.nemesis != SCRIPT:
        for fault in record.plan.faults:
            planned = needs.label_planned_fault(fault, record.roles)
            if not any(needs.is_match(possible, label) for possible in planned for label in labels):
                labels |= planned
    return labels


def _find_doubt(results: Results) -> str:
    """Return why the run cannot rule out other failures. A lack of evidence may follow from an outage."""
    for problem in results.problems:
        if problem.kind in _HARNESS_PROBLEMS and problem.excuse is None:
            return problem.message
    has_outage = any(problem.kind in _OUTAGES for problem in results.problems) or any(
        verdict.outcome == "liveness" and verdict.valid == "invalid" for verdict in results.verdicts
    )
    for verdict in results.verdicts:
        may_follow = has_outage and "traceback" not in verdict.details
        if verdict.valid == "unknown" and verdict.excuse is None and not may_follow:
            return f"{verdict.checker}: {verdict.summary}"
    return ""
