"""Extracts the statistics of a hunt's trial, and deletes the files that are not needed."""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.campaigns.night.log_templates import read_templates
from splitbrain.harness.execution.stored import delete_node_data as delete_node_data
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.faults.places import add_service, read_notes
from splitbrain.harness.faults.timeline import list_effective_faults, list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.cells import is_about_unserved_majority
from splitbrain.harness.reading.judge.exercise import find_exercise, is_idle, name_fault
from splitbrain.harness.reading.judge.losses import count_losses
from splitbrain.harness.records.availability import TESTED_ENTRIES, AvailabilityPromise
from splitbrain.harness.records.options import map_services
from splitbrain.harness.store import Results, StoreError, read, read_test_record, setup_record
from splitbrain.harness.store.coverage import collect_passing_findings
from splitbrain.harness.store.impact import Impact
from splitbrain.harness.store.run_directory import UNCONFIRMED_IMAGE
from splitbrain.harness.store.signatures import list_keys, list_red_failures
from splitbrain.harness.store.trial_records import ImageStatistics, MeasuredLoad, TrialRecord
from splitbrain.harness.store.upgrade.failure_names import map_symptom_names
from splitbrain.harness.verdict import LATE, NO_TAKEOVER, TAKEOVER_WAIT

_RECORDS = ("test.json", "verdicts.json")
"""The files that the index needs to list a run."""
_FINDINGS = (UNCONFIRMED_IMAGE, "portability")
"""What the crash images of a run that passes may have found."""


def collect_statistics(directory: Path, results: Results, events: Mapping[str, str]) -> TrialRecord:
    """Collect the symptoms, fault counts, log events and places of a hunt's finished run.

    `events` maps each event's name to the text to search for in the nodes' logs.
    """
    faults: Counter[str] = Counter()
    moments: list[str] = []
    history, met = History.read(directory / "history.jsonl"), set[str]()
    for fault in list_effective_faults(history):
        record = fault.record
        faults[name_fault(fault)] += 1
        if not is_idle(fault):
            met.add(fault.kind)
        if record.met_moment:
            moments.append(record.met_moment)
    happened: set[str] = set()
    reached, hit, tried = set[str](), {*moments}, set[tuple[str, str]]()
    test = read_test_record(directory)
    services = map_services(test.nodes, test.roles)
    for log in directory.glob("nodes/*/log"):
        locate = partial(add_service, service=services.get(log.parent.name, ""))
        with suppress(OSError):
            text = log.read_bytes()
            happened.update(name for name, line in events.items() if line.encode() in text)
            for note in read_notes(log):
                reached.update(map(locate, note.reached))
                hit.update(map(locate, note.hit))
                tried.update((locate(label), action) for label, action in note.tried)
                if note.log_size is not None:
                    declared = {one for one in events.values() if text.find(one.encode(), note.log_size) >= 0}
                    lines = read_templates(log, note.log_size) | declared
                    reached.update(locate(f"log:{line}") for line in lines)
    return TrialRecord(
        symptoms=list_keys(results),
        symptom_names=map_symptom_names(list_red_failures(results)),
        faults=dict(faults),
        exercise=find_exercise(history, results, services),
        aimed=len(moments),
        reached=sorted(reached),
        hit=sorted(hit),
        tried=sorted(tried),
        log_findings=[replace(one, excerpt="") for one in results.log_findings],
        findings=[*collect_passing_findings(results.verdicts)],
        events=sorted(happened),
        problems=sorted({one.code for one in results.problems if one.code}),
        has_files=_find_whether_nodes_wrote(directory, history) if results.operations else None,
        idle=sorted({name.partition(":")[0] for name in faults} - met),
        images=find_image_statistics(results),
        losses=count_losses(results),
        load=_read_measured_load(directory),
        late_checks=[name for one in results.verdicts for name in one.details.get(LATE, ())],
        takeover_wait_seconds=max(
            (one.details.get(TAKEOVER_WAIT, 0.0) for one in results.verdicts), default=0.0
        ),
        was_unserved=any(
            is_about_unserved_majority(verdict) and results.outcome == verdict.valid
            for verdict in results.verdicts
        )
        or any(problem.code == NO_TAKEOVER for problem in results.problems),
    )


def map_promised_entries(promise: AvailabilityPromise | None, results: Results) -> dict[str, bool]:
    """Return the value of `TrialRecord.promised_entries`."""
    tested = {name for verdict in results.verdicts for name in verdict.details.get(TESTED_ENTRIES, ())}
    entries = promise.parts if promise and promise.adds_faults else ()
    return {name: name in tested for name in entries}


def read_impact(directory: Path, results: Results) -> Impact:
    """Return what the clients saw in a cell's finished run."""
    from splitbrain.harness.reading.report.impact import measure_impact  # slow to import

    project = None
    if read_test_record(directory).compose:
        with suppress(StoreError, FileNotFoundError):  # the set-up has failed
            project = read(directory / setup_record.FILE, setup_record.SetupRecord)
    return measure_impact(History.read(directory / "history.jsonl"), results, project)


def find_image_statistics(results: Results) -> ImageStatistics | None:
    details = (one.details for one in results.verdicts if one.checker == CRASH_IMAGES.name)
    return next((ImageStatistics(**one) for one in details), None)


def _read_measured_load(directory: Path) -> MeasuredLoad | None:
    record = read_test_record(directory)
    if record.capacity is None or record.capacity.rate <= 0:
        return None
    return MeasuredLoad(capacity=record.capacity.rate, operation_timeout=record.operation_timeout)


def _find_whether_nodes_wrote(directory: Path, history: History) -> bool | None:
    """Return whether any node wrote to its data directory, or None if the run does not show it.

    Where the run's directory has the nodes' disks, every trial shows it. Elsewhere only faults on files do.
    """
    faults = [one for one in list_injected_faults(history) if one.kind_definition.needs_files]
    unwritten = {node for one in faults for node in one.record.unwritten or ()}
    if any(one.record.has_taken_effect and not one.nodes <= unwritten for one in faults):
        return True
    if disks := [*directory.glob("nodes/*/data")]:
        with suppress(OSError):  # a service's own user may have closed its directory
            return any(any(disk.iterdir()) for disk in disks)
        return True
    nodes = {log.parent.name for log in directory.glob("nodes/*/log")}
    return False if unwritten and unwritten >= nodes else None


def delete_run_files_except_records(directory: Path) -> None:
    """Delete everything in a run's directory, except its records and its findings."""
    for path in directory.iterdir():
        if path.name in (*_RECORDS, *_FINDINGS):
            continue
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path, ignore_errors=True)
        else:
            path.unlink(missing_ok=True)
