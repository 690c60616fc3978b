"""Compares a run with the project's kept failures, and so decides whether it is red.

Rules
-----
1. Each red key is matched with the faults from before it was seen. An open key excuses no other key.
2. The same key may also have another cause: any other fault of the run, however late it came, the planned
   faults that a violation or a crash forestalled, or none. So a cross-check follows (`night.cross_check`).
3. An open failure does not excuse a problem of the harness, or a doubt, even of its own checker. Only an
   outage explains missing evidence: a node that is down, no recovery, or a run that ended early. Lost or
   unfinished work explains that the same work was not seen.
4. The recorded run is the cross-check of its crash images: it had the same faults, without the last crash.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import assembly
from splitbrain.harness.campaigns.night.staleness import Project
from splitbrain.harness.campaigns.night.trial import find_image_statistics
from splitbrain.harness.execution.supervisors import ImageOrigin
from splitbrain.harness.faults.operations import SCRIPT
from splitbrain.harness.history import History
from splitbrain.harness.reading.kept import needs
from splitbrain.harness.reading.kept.entries import (
    KeptFailure,
    identify_system,
    is_orphan,
    load_nearby_entries,
    read_workload,
)
from splitbrain.harness.reading.kept.matching import match_run
from splitbrain.harness.reading.kept.sightings import find_doubt, locate_losses
from splitbrain.harness.records.failure_kinds import get_kind
from splitbrain.harness.records.standings import KeptRecord, Standing
from splitbrain.harness.store import FAILED, KEPT, Results, TestRecord
from splitbrain.harness.store.failures import list_verdict_failures
from splitbrain.harness.store.signatures import list_keys, list_red_failures
from splitbrain.harness.store.upgrade.failure_names import list_renamed_keys


def read_kept_records(systems: Iterable[str]) -> list[KeptRecord]:
    """Read the kept failures of these values of `--system`. Raises InvalidEntry.

    An entry whose system file is gone may have been meant for any of them, and is listed with the first.
    """
    records, project, orphans = [], Project(), set[Path]()
    for system in dict.fromkeys(systems):
        identity = identify_system(system)
        for entry in load_nearby_entries(system):
            if entry.system == identity:
                records.append(_build_record(entry, system, project))
            elif is_orphan(entry) and entry.directory not in orphans:
                orphans.add(entry.directory)
                records.append(_build_record(entry, system, project))
    return records


def _build_record(entry: KeptFailure, system: str, project: Project) -> KeptRecord:
    staleness = project.check(entry)
    return KeptRecord(
        name=entry.name,
        system=system,
        status=entry.status,
        reason=entry.reason,
        keys=entry.keys,
        needs=entry.needs,
        repeats=entry.repeats,
        workload=read_workload(entry),
        is_image=any(route.file and route.file.suffix == ".image" for route in entry.routes[:1]),
        consequences=entry.consequences,
        extents=entry.extents,
        stale=staleness.reason,
        applies=staleness.applies,
    )


def _add_renamed_keys(kept: KeptRecord, results: Results) -> KeptRecord:
    """Return the entry with today's key beside each that an earlier release gave to a failure of the run."""

    def add(keys: tuple[str, ...]) -> tuple[str, ...]:
        new = (key for old, key in list_renamed_keys(results) if old in keys and key not in keys)
        return (*keys, *dict.fromkeys(new))

    extents = tuple(replace(extent, keys=add(extent.keys)) for extent in kept.extents)
    return replace(kept, keys=add(kept.keys), consequences=add(kept.consequences), extents=extents)


@dataclass(frozen=True)
class Gate:
    """The kept failures of one system. It reads no file, so it also works on another machine."""

    kept: Sequence[KeptRecord] = ()

    @cached_property
    def _applicable(self) -> list[KeptRecord]:
        return [kept for kept in self.kept if kept.applies]

    def list_standings(
        self, record: TestRecord, history: History, results: Results, origin: ImageOrigin | None = None
    ) -> list[Standing]:
        """Return the standings of a run before its cross-checks, or those of a crash image."""
        if not self.kept or results.outcome not in FAILED:
            return []
        if (renamed := [_add_renamed_keys(kept, results) for kept in self.kept]) != [*self.kept]:
            return Gate(renamed).list_standings(record, history, results, origin)
        standings, suspects = [], _list_suspects(record, history, results)
        shown = {
            key: needs.list_fault_labels(history, results, key, record.roles) for key in list_keys(results)
        }
        keys = {key for kept in self.kept for key in kept.keys}
        failures = [failure for failure in list_red_failures(results) if failure.key in keys]
        losses = locate_losses(history, failures, record.roles)
        for key, match in match_run(self._applicable, shown, losses).items():
            faults = tuple(sorted(shown[key] | match.implied))
            standing = Standing(key=key, status=match.standing, faults=faults, mismatch=match.mismatch)
            if match.standing == "new" and not match.mismatch:
                standing = replace(standing, mismatch=self._name_stale_entry(key))
            if match.entry is not None:
                standing = replace(standing, name=match.entry.name, reason=match.entry.reason)
            if match.standing == "open":
                standing = replace(standing, doubt=find_doubt(results))
            if origin is None:
                standing = self._note_other_faults(standing, suspects)
            else:
                standing = self._compare_with_recording(standing, *origin)
            standings.append(standing)
        return standings

    def _name_stale_entry(self, key: str) -> str:
        for kept in self.kept:
            if kept.stale and get_kind(key) in map(get_kind, kept.keys):
                return f"The kept failure {kept.name} may be meant for it, but is outdated: {kept.stale}."
        return ""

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
        """Return all alternative needs of the open entries with this key, or none if no fault is needed.

        They include the labels of the run's faults that have met a need by only killing.
        """
        entries = (kept for kept in self._applicable if kept.status == "open" and standing.key in kept.keys)
        alternatives = [needed for kept in entries for needed in kept.needs]
        if standing.status != "open" or not all(alternatives):
            return frozenset()
        # A fault that is only half of an unmet need explains nothing.
        known = frozenset(
            need
            for needed in alternatives
            if len(needed) == 1 or needs.are_needs_met(needed, standing.faults)
            for need in needed
        )
        met = {label for label in standing.faults if any(needs.is_match(need, label) for need in known)}
        return known.union(label for label in standing.faults if needs.imply_kill(label) in met)

    def list_open_keys(self, record: TestRecord, history: History) -> frozenset[str]:
        """Return the keys that would be open if the run showed them at the end of this history."""
        entries = [kept for kept in self._list_provoked(record, history) if kept.status == "open"]
        keys = {key for kept in entries for key in kept.keys if key not in kept.consequences}
        may_kill = self.kept and needs.map_implied_labels(history, record.roles)
        if "check" in history.fs and (may_kill or any(kept.extents for kept in entries)):
            # Work that would make a loss worse than its entry may only be late.
            test = assembly.build_test(record)
            verdict = test.workload.checkers(test)[0].check(history)
            losses = locate_losses(history, list_verdict_failures(verdict), record.roles)
            shown = dict.fromkeys(losses, needs.list_labels_before(history, record.roles))
            matches = match_run([kept for kept in self._applicable if kept.status == "open"], shown, losses)
            keys -= {key for key, match in matches.items() if match.mismatch}
            keys |= {key for key, match in matches.items() if match.standing == "open"}
        return frozenset(keys)

    def list_withstood(self, record: TestRecord, history: History, results: Results) -> list[str]:
        """Return the value of `RunRecord.withstood`."""
        entries = self._list_provoked(record, history) if results.outcome in KEPT else []
        tested = (kept for kept in entries if not (kept.is_image or kept.stale))
        return [kept.name for kept in tested if kept.workload in ("", record.workload)]

    def _list_provoked(self, record: TestRecord, history: History) -> list[KeptRecord]:
        labels = needs.list_labels_before(history, record.roles) if self.kept else frozenset()
        return [
            kept for kept in self._applicable if any(needs.are_needs_met(some, labels) for some in kept.needs)
        ]

    def _note_other_faults(self, standing: Standing, suspects: Collection[str]) -> Standing:
        known = self.list_known_needs(standing)
        others = sorted(label for label in suspects if not any(needs.is_match(need, label) for need in known))
        if not known:
            return standing
        return replace(
            standing, other_faults=tuple(others), cross_check="not run", obstacle="the test ended first"
        )


def is_cut_short(results: Results) -> bool:
    """Return whether a violation may have ended the run before its time."""
    return any(problem.kind == "violation" for problem in results.problems)


def _list_suspects(record: TestRecord, history: History, results: Results) -> frozenset[str]:
    labels = needs.list_labels_before(history, record.roles)
    has_crash = any(problem.kind == "crash" for problem in results.problems)  # later faults miss that node
    if (has_crash or is_cut_short(results)) and record.nemesis != SCRIPT:
        for fault in record.plan.faults:
            planned = needs.label_planned_fault(fault, record.roles)
            if not any(needs.is_match(possible, label) for possible in planned for label in labels):
                labels |= planned
    return labels
