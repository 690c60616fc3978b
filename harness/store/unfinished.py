"""Recognizes a run that was killed before its results were written, and removes its scratch files."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.records.run import ProblemRecord
from splitbrain.harness.store import ownership
from splitbrain.harness.store.run_directory import LOCK, UNFINISHED, read_test_record

IMAGE_SCRATCH = "images-"
"""The prefix of the temporary directories for crash images, in a run's directory."""


def list_unfinished_problems(directory: Path) -> list[ProblemRecord]:
    """Return the doubt about a run without verdicts.json, unless only its checkers were left to run."""
    has_images = False
    with suppress(NemesisError):  # the faults of a scripted test are no plan
        has_images = read_test_record(directory).plan.images is not None
    is_unfinished = has_images or (directory / UNFINISHED).exists() or (directory / LOCK).exists()
    return [build_unfinished_problem(has_images=has_images)] if is_unfinished else []


def build_unfinished_problem(*, has_images: bool) -> ProblemRecord:
    what = (
        "its crash images have no verdict"
        if has_images
        else "its last operations and its nodes' exits are unknown"
    )
    message = f"The run did not finish, so {what}. Run the test again."
    return ProblemRecord(kind="doubt", message=message, code="unfinished")


def list_scratch_files(directory: Path) -> list[Path]:
    """Return what only the run's crash images or its shrinking needed. No symbolic link is followed."""
    found = [path for pattern in ownership.RUN_SCRATCH for path in directory.glob(f"{pattern}/")]
    found = [path for path in found if not ownership.is_foreign_scratch(path)]
    found += [path for home in ownership.list_node_directories(directory) for path in home.glob(JOURNAL)]
    return [path for path in found if path.resolve() == directory.resolve() / path.relative_to(directory)]


def remove_scratch_files(directory: Path) -> list[Path]:
    """Remove and return the run's scratch files."""
    own = list_scratch_files(directory.resolve())
    for path in own:
        with suppress(OSError):
            ownership.remove([path], path.parent)
    return [path for path in own if not path.exists()]
