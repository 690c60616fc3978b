"""Chooses the commands that the pages of the index show beside a failure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.reading.index.digests import RunSummary
from splitbrain.harness.reading.index.failures import FailureGroup
from splitbrain.harness.reading.report.trust_advice import advise_on_trust
from splitbrain.harness.store import StoreError, read_test_record
from splitbrain.harness.store.commands import format_published_command, shorten_path
from splitbrain.harness.store.night_files import SMALL, TEST


class SuggestedCommand(NamedTuple):
    title: str
    command: str


def suggest(title: str, command: str, folder: Path) -> SuggestedCommand:
    """Return a command on the run in `folder`, with a title that says if it may need `--trust`."""
    return SuggestedCommand(title + advise_on_trust(command, folder), command)


def suggest_reruns(
    root: Path, runs: Sequence[RunSummary], group: FailureGroup | None = None
) -> Iterator[SuggestedCommand]:
    """Yield the command that repeats the failure of these runs, and then one for its smallest run."""
    there = [root / run.run for run in runs if (root / run.run).is_dir()]
    there = [folder for folder in there if (folder / "report.html").exists()] or there  # CI publishes these
    if replay := group and group.format_replay_command(root):
        yield suggest("Repeat it, or check a fix", replay, root / str(group.example_run_directory))
    for folder in () if replay else there:
        with suppress(StoreError, FileNotFoundError):
            command = format_published_command(read_test_record(folder), folder)
            yield suggest("Repeat it, or check a fix", command, folder)
            break
    choices = [
        (SMALL, "Repeat the smallest run that shows it", "splitbrain replay"),
        (TEST, "The smallest run that shows it, as a test", "pytest"),
    ]
    if not replay and all(run.outcome != "setup failed" for run in runs):
        choices.append(("scenario.json", "Find the smallest run that shows it", "splitbrain shrink"))
    for name, title, program in choices:
        if smallest := next((folder for folder in there if (folder / name).exists()), None):
            yield suggest(title, f"{program} {shlex.quote(shorten_path(smallest / name))}", smallest)
            break
