"""Ends `splitbrain night` and `splitbrain hunt` alike: with true pages, the outcome and its exit code."""

from __future__ import annotations

import argparse
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from splitbrain.harness.campaigns.night.plan import PlanError
from splitbrain.harness.campaigns.night.start import publish_night
from splitbrain.harness.cli import machine_output
from splitbrain.harness.cli._output import INTERRUPTED, print_error, print_line
from splitbrain.harness.options import stored
from splitbrain.harness.store import EXIT_CODES, StoreError
from splitbrain.harness.store.night import STOPPED
from splitbrain.harness.store.night_files import NightRecordWriter, list_hunts, read_hunts
from splitbrain.harness.store.run_directory import CRASH_IMAGE
from splitbrain.harness.workers.interrupts import describe_stop

if TYPE_CHECKING:
    from splitbrain.harness.reading.index.listing import ListedFailure
    from splitbrain.harness.reading.index.view import NightView


class EarlyEnd(NamedTuple):
    """The signal or the error that has ended a night before its time."""

    message: str
    is_signal: bool = False


def run_to_end(
    run: Callable[[], None], writer: NightRecordWriter, root: Path, format_hint: Callable[[], str]
) -> EarlyEnd | None:
    """Call `run`, and close the night's record. The store's pages show this night from the start."""
    from splitbrain.harness.campaigns.hunt.obstacles import HuntAborted

    try:
        with closing(writer):
            publish_night(root)
            run()
    except KeyboardInterrupt:
        why = describe_stop()
        _record_stop(writer, why)
        return EarlyEnd(f"{why}: {format_hint()}", is_signal=True)
    except StoreError as error:
        return EarlyEnd(f"{error}; {format_hint()}")
    except (HuntAborted, PlanError) as error:
        if isinstance(error, PlanError) and writer.record.hunt is None:
            raise
        return EarlyEnd(str(error))
    finally:
        if writer.record.finished is None:  # the last update may show it as running
            publish_night(root)
    return None


def _record_stop(writer: NightRecordWriter, why: str) -> None:
    """Name the signal in the records. The workers get the same interrupt after any."""
    with suppress(StoreError, OSError):
        for folder, record in {
            writer.folder: writer.record,
            **dict.fromkeys(list_hunts(writer.folder)),
        }.items():
            with closing(NightRecordWriter(folder, record)) as reopened:
                for entry in reopened.record.entries:
                    if entry.state == "running" or entry.reason_code == STOPPED:
                        entry.state, entry.reason, entry.reason_code = "interrupted", why, STOPPED
                reopened.save()


def conclude(
    options: argparse.Namespace,
    writer: NightRecordWriter,
    root: Path,
    view: NightView | None,
    end: EarlyEnd | None,
) -> int:
    """Print the night's outcome and its reason, fill in the output of `--json`, and return the exit code."""
    from splitbrain.harness.reading.index.reasons import format_outcome_line
    from splitbrain.harness.reading.index.view import list_unrecorded_runs
    from splitbrain.harness.reading.judge.nights import judge_night

    is_lone_hunt = writer.record.hunt is not None
    records = [record.hide_secrets() for record in (writer.record, *read_hunts(writer.folder))]
    others = list_unrecorded_runs(records, view.runs if view else ())
    judgement = judge_night(records, others, has_error=end is not None and not end.is_signal)
    code = INTERRUPTED if end and end.is_signal else EXIT_CODES[judgement.outcome]
    if end is not None:
        for line in f"splitbrain {'hunt' if is_lone_hunt else 'night'}: {end.message}".splitlines():
            print_error(line)
    print_line(format_outcome_line(judgement, code, is_lone_hunt=is_lone_hunt))
    if options.json:
        add_records(options.document, writer, root)
        machine_output.add_judgement(options.document, judgement, root, is_lone_hunt=is_lone_hunt)
        if view is not None:
            machine_output.add_failures(options.document, view, partial(list_trust_flags, view))
    return code


def add_records(document: machine_output.Document, writer: NightRecordWriter, root: Path) -> None:
    for record in (*read_hunts(writer.folder), writer.record):
        machine_output.add_night(document, record, root)


def list_trust_flags(view: NightView, failure: ListedFailure) -> list[str]:
    """Return the flags for commands on a failure of the user's own night."""
    directory = view.store.root / failure.main.run
    if (directory / CRASH_IMAGE).exists():
        return ["--trust"]
    for entry in (entry for night in view.records for entry in night.entries):
        if any(run.folder == failure.main.run for run in entry.runs):
            return ["--trust"] if entry.test else stored.suggest_trust_flag(directory, entry.command)
    return []


def read_night_view(root: Path, folder: Path) -> NightView | None:
    """Return what the index knows of a night, or None if the store cannot be read."""
    from splitbrain.harness.reading.index.nights import read_store
    from splitbrain.harness.reading.index.view import build_night_view

    with suppress(StoreError, OSError):  # updating the index has reported it, and the exit code must survive
        return build_night_view(read_store(root), folder.name)
    return None
