"""What `splitbrain replay` does with the file of a crash image."""

from __future__ import annotations

import argparse
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from splitbrain.harness import index, store
from splitbrain.harness.cli import scripts
from splitbrain.harness.cli._output import BROKEN_INPUT, CommandError, print_lines
from splitbrain.harness.crash_images import image, thorough
from splitbrain.harness.crash_images.adapter_state import find_state_problem
from splitbrain.harness.execution import find_missing_run_dependency
from splitbrain.harness.execution.images import write_repeats
from splitbrain.harness.faults.kinds.images import CrashImageRecord
from splitbrain.harness.faults.kinds.narration import Narration
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.night.trial import delete_node_data
from splitbrain.harness.options import WrongOption
from splitbrain.harness.results import write_results_and_report
from splitbrain.harness.run.checking import pick_most_severe_outcome
from splitbrain.harness.store import Results, formats, redaction
from splitbrain.harness.store.errors import UnwritableStore, make_unwritable_error
from splitbrain.harness.store.failure_kinds import format_title
from splitbrain.harness.store.run_directory import CRASH_IMAGE
from splitbrain.harness.store.signatures import shows_symptom
from splitbrain.harness.trust import TrustRequired

_RUNS = 3
"""How often an image is tried without `--budget`. A failure may depend on which node is elected."""


def replay_image(options: argparse.Namespace) -> int:
    """Start the cluster on an image until its failure returns, and return the exit code."""
    file: Path = options.scenario
    if not options.trust:
        raise TrustRequired(file, "crash image", file.name, "holds the nodes' files, which can name commands")
    source = file.resolve()  # the first run moves the link in store/latest/crash.image
    with _create_scratch_directory(options.store) as scratch:
        unpacked = Path(scratch, "image").resolve()
        header = _apply_options(options, _unpack(file, unpacked))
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
        runs = _run_until_failure(options, unpacked, header)
        directory, results = runs[-1]
        judged = sum(one.outcome in store.KEPT | store.FAILED for _, one in runs)
        if _has_symptom(results, header):
            image.copy_image(source, directory / CRASH_IMAGE)
            write_repeats(directory, history, header.symptom, judged, 1)
            print_lines(f"the failure returned: {format_title(header.symptom)}")
        else:
            worst = pick_most_severe_outcome(one.outcome for _, one in runs)
            directory, results = next(one for one in runs if one[1].outcome == worst)
            what = "the failure did not return" if judged else "it is unknown whether the failure returns"
            print_lines(f"{what}: {format_title(header.symptom)}")
            scripts.print_other_failures(one for _, one in runs)
    results = write_results_and_report(directory, results)
    index.update_or_print_error(options.store, sys.stderr)
    if (directory / "issue.md").exists():
        print_lines(f"issue:  {directory / 'issue.md'}")
    print_lines(f"report: {directory / 'report.html'}")
    return store.EXIT_CODES[results.outcome]


def _create_scratch_directory(root: Path) -> TemporaryDirectory[str]:
    try:
        root.mkdir(parents=True, exist_ok=True)
        return TemporaryDirectory(prefix=".image-", dir=root)
    except OSError as error:
        raise make_unwritable_error(root, error) from error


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


def _run_until_failure(
    options: argparse.Namespace, unpacked: Path, header: image.Header
) -> list[tuple[Path, Results]]:
    deadline, runs = time.monotonic() + scripts.parse_budget(options, 0.0), []
    while True:
        directory = store.create_run_directory(options.store, header.record.name).resolve()
        with store.hold_run_lock(directory):
            results = thorough.check_cluster(unpacked, header, directory)
            store.write_results(directory, results)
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
