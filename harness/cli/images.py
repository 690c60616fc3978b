"""What `splitbrain replay` does with the file of a crash image."""

from __future__ import annotations

import argparse
import dataclasses
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import store
from splitbrain.harness.campaigns.keeping.images import ImageExperiment
from splitbrain.harness.campaigns.night.trial import delete_node_data
from splitbrain.harness.cli import scripts
from splitbrain.harness.cli._output import BROKEN_INPUT, CommandError, print_lines
from splitbrain.harness.crash_images import image, thorough
from splitbrain.harness.crash_images.adapter_state import find_state_problem
from splitbrain.harness.crash_images.recording import NoImages
from splitbrain.harness.execution import MissingDependency, find_missing_run_dependency
from splitbrain.harness.execution.images import write_repeats
from splitbrain.harness.faults.kinds.images import CrashImageRecord
from splitbrain.harness.faults.kinds.narration import Narration
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.options import WrongOption
from splitbrain.harness.reading import index
from splitbrain.harness.reading.results import write_results_and_report
from splitbrain.harness.records import formats
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.run.checking import pick_most_severe_outcome
from splitbrain.harness.store import Results, marking, redaction
from splitbrain.harness.store.errors import UnwritableStore
from splitbrain.harness.store.run_directory import CRASH_IMAGE
from splitbrain.harness.store.signatures import shows_symptom
from splitbrain.harness.trust import TrustRequired

_Run = tuple[Path, Results]

_RUNS = 3
"""How often an image is tried without `--budget`. A failure may depend on which node is elected."""


def replay_image(options: argparse.Namespace) -> int:
    """Start the cluster on an image until its failure returns, and return the exit code."""
    file: Path = options.scenario
    if not options.trust:
        raise TrustRequired(file, "crash image", file.name, "holds the nodes' files, which can name commands")
    source = file.resolve()  # the first run moves the link in store/latest/crash.image
    with marking.open_scratch_directory(options.store) as scratch:
        unpacked = Path(scratch, "image").resolve()
        header = _apply_options(options, _unpack(file, unpacked))
        if not header.has_files:
            return _replay_place(options, source, header)
        run = thorough.build_run(unpacked, header)
        if (problem := find_state_problem(run.test.system, header.adapter_state)) is not None:
            raise CommandError(f"{file}: its adapter's state is damaged: {problem}", BROKEN_INPUT)
        if (missing := find_missing_run_dependency(run.test, run.world)) is not None:
            raise WrongOption(missing)
        history = History.read(unpacked / "history.jsonl")
        for fault in list_injected_faults(history):
            if isinstance(fault.record, CrashImageRecord):
                print_lines(
                    f"At {fault.begin_ns / 1e9:.3f} s, {fault.record.narrate(Narration(run.test.nodes))}."
                )
        runs = _run_until_failure(options, header, partial(_start_on_image, options.store, unpacked, header))
        directory, results = runs[-1]
        if _has_symptom(results, header):
            image.copy_image(source, directory / CRASH_IMAGE)
    return _report_run(options, *_conclude(runs, header))


def _replay_place(options: argparse.Namespace, file: Path, header: image.Header) -> int:
    """Crash new recordings at the place of an image that lacks the nodes' files."""
    scripts.require_secrets(header.record, file)
    print_lines("A report does not carry the nodes' files, so a new run is crashed at the same location.")
    experiment = dataclasses.replace(ImageExperiment.read(file), spec=header.record)
    try:
        runs = _run_until_failure(options, header, partial(experiment.run, options.store, is_known=True))
    except MissingDependency as error:
        raise WrongOption(str(error)) from error
    except NoImages as error:
        message = f"it is unknown whether the failure returns: {error}"
        raise CommandError(message, store.EXIT_CODES["unknown"]) from error
    return _report_run(options, *_conclude(runs, header))


def _conclude(runs: list[_Run], header: image.Header) -> _Run:
    """Say whether the failure has returned, and return the most telling run."""
    directory, results = runs[-1]
    judged = sum(one.outcome in store.KEPT | store.FAILED for _, one in runs)
    if _has_symptom(results, header):
        if (directory / CRASH_IMAGE).exists():  # a new recording may fail before any crash
            write_repeats(directory, History.read(directory / "history.jsonl"), header.symptom, judged, 1)
        print_lines(f"the failure returned: {format_title(header.symptom)}")
        return directory, results
    what = "the failure did not return" if judged else "it is unknown whether the failure returns"
    print_lines(f"{what}: {format_title(header.symptom)}")
    scripts.print_other_failures(one for _, one in runs)
    worst = pick_most_severe_outcome(one.outcome for _, one in runs)
    return next(one for one in runs if one[1].outcome == worst)


def _report_run(options: argparse.Namespace, directory: Path, results: Results) -> int:
    results = write_results_and_report(directory, results)
    index.update_or_print_error(options.store, sys.stderr)
    if (directory / "issue.md").exists():
        print_lines(f"issue:  {directory / 'issue.md'}")
    print_lines(f"report: {directory / 'report.html'}")
    return store.EXIT_CODES[results.outcome]


def _unpack(file: Path, directory: Path) -> image.Header:
    try:
        return image.unpack(file, directory)
    except UnwritableStore:
        raise
    except store.StoreError as error:
        raise CommandError(str(error), BROKEN_INPUT) from error


def _apply_options(options: argparse.Namespace, header: image.Header) -> image.Header:
    if options.world not in (None, header.record.world):
        raise WrongOption(f"--world={options.world}: a crash image starts only in {header.record.world}")
    record = scripts.apply_agent_and_settings(options, header.record)
    record = replace(record, history_format=formats.HISTORY)  # the replay adds new events
    for name in (name for name, value in record.extra.items() if redaction.HIDDEN in value):
        raise WrongOption(f"{options.scenario}: its setting {name} is secret; add --setting={name}=VALUE")
    changes = [f"--agent={options.agent}"] * (options.agent is not None)
    changes += [f"--setting={one}" for one in options.setting]
    command = ["splitbrain", "replay", "--trust", *changes, str(options.scenario.resolve())]
    return replace(header, record=replace(record, command=command), symptom=options.symptom or header.symptom)


def _start_on_image(root: Path, unpacked: Path, header: image.Header) -> _Run:
    directory = store.create_run_directory(root, header.record.name).resolve()
    with store.hold_run_lock(directory):
        results = thorough.check_cluster(unpacked, header, directory)
        store.write_results(directory, results)
    return directory, results


def _run_until_failure(
    options: argparse.Namespace, header: image.Header, run: Callable[[], _Run]
) -> list[_Run]:
    deadline, runs = time.monotonic() + scripts.parse_budget(options, 0.0), []
    while True:
        directory, results = run()
        runs.append((directory, results))
        why = f": {results.summary}" * (results.outcome != "valid")
        print_lines(f"run {len(runs)}: {results.outcome}{why}")
        if _has_symptom(results, header):
            return runs
        delete_node_data(directory)
        if len(runs) == _RUNS if options.budget is None else time.monotonic() >= deadline:
            return runs


def _has_symptom(results: Results, header: image.Header) -> bool:
    return shows_symptom(results, header.symptom)
