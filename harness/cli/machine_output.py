"""The option `--json`: a command prints one JSON object for programs, and its usual output to standard
error.

Every command that runs or checks something has `runs`. Each element has the fields of verdicts.json, and
these:

    path, report, command   the run's directory, its page, and its full command line
    keys, symptoms          the failures that count, with the likely cause first; their English names
    allowed_keys            the anomalies that the promise or an exemption permits
    findings                each finding's title, with its sentence
    log_findings            each logged error: kind, name, message, frame, node, line, count, excerpt;
                            unless the run has failed, the message is the name, and the excerpt is empty

In verdicts.json, a failure that does not count has an `excuse`, with a `rule`, a `reason` and a `kind`. The
kind is "exemption" if the failure is permitted, whether by a declaration or by a built-in rule, and "doubt"
if another cause is possible. Crashes and the run's own errors are `problems`.

A night or a hunt adds these:

    outcome, reasons        its outcome, and why; each reason has a `code`
    failures                each bug once: status ("new", "back again" or "open"), kept_as, system, title,
                            key, keys, run, issue, variants, and the command `keep`
    portability             the failures that ext4 and XFS would not show: key, title, run, issue
    kept                    each kept failure: name, status, keys, needs, has_stopped_failing, and how many
                            runs were failures, passes, or unchecked by a rerun without its faults
    unfinished              the planned runs that did not end
    hunts                   an element for each hunt

A hunt's element has these:

    checklist               rows, columns and cells, or null; a cell has row, column, status, text, run,
                            attempts, and its measurements as impact
    failures                an element for each cause
    findings, log_findings  each finding once, with the number of its runs and the first one
    tried, faults, places   what it tried, how many faults took effect, and the places that it learned
    gaps, left_out          what it did not reach, and what it could not use
    untried_promises        the promises, and as untried_faults the faults, that no trial with a verdict had
    untried_pairs           the untried cells; without a checklist, the kills and pauses that never hit a
                            service alone
    never_passed            each promise, fault or cell without a pass: kind, name, service, reason, runs
    unconfirmed             the runs with a failed crash image that stays in doubt
    ended_waits             the runs that were cut off while work or service was missing
    failed_starts           the set-ups that failed, and were tried again

An element of a hunt's `failures` has these:

    key, name               the failure's key, and its English name
    run, smallest_run       the trial, and the run that failed with the fewest faults
    without_faults          "same failure", "other failure", "passed", "no verdict" or "not run"
    fault_count             the number of the trial's faults
    fault_sets              each subset whose reruns had a verdict: size, kinds, runs, failures
    smallest_set            the smallest of them that failed, or null
    is_out_of_time          whether the time ran out before all subsets of interest were tried

`splitbrain keep` prints the object `kept`, with name, directory, status, reason, keys (including the
consequences), needs, lost_before, lost_after, lost_while_down, file, repeats, required_runs, and added
("entry", "route" or "nothing").
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.harness.support.secrecy import Secrets, hide_in_streams, hide_recent_secrets

if TYPE_CHECKING:
    from splitbrain.harness.reading.index.checklist import ChecklistTable
    from splitbrain.harness.reading.index.listing import ListedFailure, Sighting
    from splitbrain.harness.reading.index.view import NightView
    from splitbrain.harness.reading.judge.nights import NightJudgement
    from splitbrain.harness.store import Results
    from splitbrain.harness.store.night import NightRecord

FLAG = "--json"

Document = dict[str, Any]


def add_json_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        FLAG, action="store_true", help="print the results as JSON, and all other output to standard error"
    )


@contextmanager
def collect_document(is_wanted: bool) -> Iterator[Document]:
    """Yield a dict for the command to fill. If `is_wanted`, it becomes the block's only standard output.

    Every command runs within this block, which also hides known secrets in all that it prints.
    """
    document: Document = {}
    with hide_in_streams(), _print_document(document) if is_wanted else nullcontext():
        yield document


@contextmanager
def _print_document(document: Document) -> Iterator[None]:
    import msgspec

    sys.stdout.flush()
    # Child processes print too, so the descriptor is redirected, and not only `sys.stdout`.
    with os.fdopen(os.dup(1), "wb") as output:
        os.dup2(2, 1)
        try:
            yield
        finally:
            sys.stdout.flush()
            os.dup2(output.fileno(), 1)
            shown = Secrets().hide_in(document, hide_recent_secrets)
            output.write(msgspec.json.format(msgspec.json.encode(shown, enc_hook=str)) + b"\n")


def add_results(document: Document, path: Path, results: Results) -> None:
    """Add the results of one run or history file."""
    import msgspec

    from splitbrain.harness.store.coverage import collect_findings
    from splitbrain.harness.store.fallback import read_fallback
    from splitbrain.harness.store.signatures import (
        list_allowed_keys,
        list_failure_signatures,
        list_keys,
        list_red_failures,
    )
    from splitbrain.harness.store.upgrade.failure_names import get_symptom_name, map_symptom_names

    fields = msgspec.structs.asdict(results)
    del fields["format"]
    fields["fallback"] = read_fallback(path) or None
    names = map_symptom_names(list_red_failures(results))
    fields["failures"] = [
        {
            **msgspec.structs.asdict(one),
            "key": one.symptom,
            "symptom": get_symptom_name(names, one.symptom),
            "follows": get_symptom_name(names, one.follows),
        }
        for one in results.failures
    ]
    report = path / "report.html"
    document.setdefault("runs", []).append(
        {
            "path": str(path),
            "report": str(report) if report.is_file() else None,
            "symptoms": list_failure_signatures(results),
            "keys": list_keys(results) if names else [],
            "allowed_keys": list_allowed_keys(results),
            "findings": collect_findings(results.verdicts),
            **fields,
        }
    )


def add_stored_run(document: Document, directory: Path) -> None:
    """Add the results of a stored run, unless it has none."""
    from splitbrain.harness import store

    try:
        add_results(document, directory, store.read_results(directory))
        document["runs"][-1]["command"] = store.read_test_record(directory).command
    except (store.StoreError, FileNotFoundError):
        return


def add_failures(
    document: Document, view: NightView, list_flags: Callable[[ListedFailure], list[str]]
) -> None:
    """Add the problems of the night or hunt that has just run, and what it has shown of the kept failures."""
    from splitbrain.harness.reading.index.kept_notes import has_stopped_failing

    root = view.store.root

    def describe(sighting: Sighting) -> Document:
        files = {"run": root / sighting.run, "issue": sighting.find_issue(root)}
        return {"key": sighting.key, "title": sighting.title, **files}

    document["failures"] = [
        {
            **describe(failure.main),
            "system": failure.system,
            "status": failure.status,
            "kept_as": failure.standing.name or None,
            "keys": failure.keys,
            "variants": [*map(describe, failure.variants)],
            "keep": failure.format_keep_command(root, list_flags(failure), [one.kept for one in view.kept]),
        }
        for failure in view.failures
    ]
    document["portability"] = [*map(describe, view.portability_findings)]
    document["kept"] = [
        {
            **{name: getattr(tally.kept, name) for name in ("name", "status", "keys", "needs", "stale")},
            "failures": len(tally.failed),
            "passes": tally.passes,
            "unchecked": len(tally.unchecked),
            "has_stopped_failing": has_stopped_failing(tally),
        }
        for tally in view.kept
    ]


def add_judgement(document: Document, judgement: NightJudgement, root: Path, *, is_lone_hunt: bool) -> None:
    """Add the outcome of the night or hunt that has just run, and its reasons."""
    from splitbrain.harness.reading.index.reasons import describe_reason

    document["outcome"] = judgement.outcome
    document["reasons"] = [
        {
            **{name: getattr(reason, name) for name in ("code", "outcome", "names")},
            "text": describe_reason(reason, is_lone_hunt=is_lone_hunt),
            "hunt": reason.hunt or None,
            "run": reason.run and root / reason.run,
            "command": reason.entry and reason.entry.command,
        }
        for reason in judgement.reasons
    ]


def _describe_checklist(table: ChecklistTable, root: Path) -> Document:
    cells = [
        {
            **{
                name: getattr(cell, name)
                for name in ("row", "column", "status", "text", "attempts", "impact")
            },
            "run": cell.run and root / cell.run,
        }
        for cell in table.cells
    ]
    return {"rows": [*table.rows], "columns": table.columns, "cells": cells}


def add_night(document: Document, record: NightRecord, root: Path) -> None:
    """Add the runs of a night or a hunt, and its entries that did not run."""
    from dataclasses import replace

    from splitbrain.harness.options.stored import suggest_trust_flag
    from splitbrain.harness.reading.index.hunt import summarize
    from splitbrain.harness.reading.index.hunt_doubts import explain_missing_verdict
    from splitbrain.harness.reading.index.remarks import list_findings
    from splitbrain.harness.reading.judge.nights import judge_night
    from splitbrain.harness.store.upgrade.failure_names import get_symptom_name

    document["index"] = str(root / "index.html")
    if record.hunt is not None:
        summary = summarize(record)
        names = ("untried_promises", "untried_faults", "untried_pairs", "left_out", "places")
        tallies = ("outcomes", "faults", "tried", "gaps", "images")
        hunt: dict[str, Any] = {"headline": " ".join(summary.list_headline_sentences(passed="valid"))}
        hunt |= {name: getattr(summary, name) for name in (*names, *tallies)}
        hunt["outcome"] = judge_night([record]).outcome
        fields = ("title", "evidence", "reruns", "repeats", "without_faults")
        trials = (run.trial for entry in record.entries for run in entry.runs if run.trial)
        words = {key: former for trial in trials for key, former in trial.symptom_names.items()}
        hunt["failures"] = [
            {
                **{name: getattr(one, name) for name in fields},
                "key": one.name,
                "keys": one.keys,
                "status": one.standing.status,
                "name": get_symptom_name(words, one.name),
                "consequences": [get_symptom_name(words, key) for key in one.consequences],
                "others": {get_symptom_name(words, key): runs for key, runs in one.others.items()},
                "trials": one.trial_count,
                "run": root / str(one.example_run_directory),
                "smallest_run": one.find_best_run(root),
                "fault_count": one.fault_sets.fault_count,
                "fault_sets": one.fault_sets.sets,
                "smallest_set": one.fault_sets.smallest_set,
                "is_out_of_time": one.fault_sets.is_out_of_time,
                "command": one.format_best_command(root, suggest_trust_flag(root, record.hunt.options)),
            }
            # This list has an element for each cause. The document's own `failures` has one for each problem.
            for problem in summary.failures
            for one in (replace(problem, variants=()), *problem.variants)
        ]
        hunt["log_findings"] = [
            {"error": one.error, "trials": one.trial_count, "run": root / one.run, "log": root / one.log}
            for one in summary.log_findings
        ]
        hunt["findings"] = [
            {"title": one.topic, "sentence": one.sentence, "runs": one.count, "run": root / one.run}
            for one in list_findings(root, summary.run_directories)
        ]
        starts = summary.failed_starts.runs if summary.failed_starts else ()
        hunt["ended_waits"] = [
            {"run": root / wait.folder, "missing": wait.missing} for wait in summary.ended_waits
        ]
        hunt["checklist"] = summary.checklist and _describe_checklist(summary.checklist, root)
        hunt["never_passed"] = [
            {
                **subject._asdict(),
                "reason": explain_missing_verdict(entries[0].trial_runs[0]),
                "runs": [root / str(entry.trial_runs[0].folder) for entry in entries],
            }
            for subject, entries in summary.judgement.never_passed
        ]
        hunt["unconfirmed"] = [root / run for run in summary.unconfirmed]
        hunt["failed_starts"] = [root / str(run.folder) for run in starts]
        document.setdefault("hunts", []).append(hunt)
    document.setdefault("runs", [])
    for entry in record.entries:
        for run in entry.runs:
            if run.folder is not None:
                add_stored_run(document, root / run.folder)
        if entry.state != "done":
            described = {
                name: getattr(entry, name) for name in ("system", "workload", "nemesis", "state", "reason")
            }
            document.setdefault("unfinished", []).append(described)
