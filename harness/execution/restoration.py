"""Restores a run from its report, so that commands work on the pages that a CI job has published.

A report has neither `unconfirmed.image`, whose run `test --again` repeats, nor the data of a run of more than
16 MB, compressed. That needs the report's "command with all options".

Rules
-----
1. A directory with report.html and without test.json gets the data in the report's archive. So do the runs
   that its repeats.json links. No existing file is replaced, and no source file is written.
2. A restored run is as untrusted as any stored run. Its secrets stay hidden.
3. Its report and issues are never rebuilt, because only they still have the nodes' logs.
4. No report has the nodes' files, so a restored crash image has only the place of its crash.
5. An artifact may be unpacked without the store's name. A run that is not at the given path is looked for
   by its own name, in the working directory and up to two levels below it.
"""

from __future__ import annotations

import glob
import os
import re
import sys
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from splitbrain.harness import limits
from splitbrain.harness.history import BrokenHistory
from splitbrain.harness.reading.report import embedded_run
from splitbrain.harness.reading.report.embedded_run import REPORT, RESTORED, is_restored
from splitbrain.harness.store import (
    StoreError,
    check_directory_formats,
    marking,
    ownership,
    paths,
    repeats,
)
from splitbrain.harness.store.run_directory import CRASH_IMAGE
from splitbrain.harness.support.terminal import make_printable

_RUN_PATH = re.compile(r"(?:.*/)?(?P<run>[^/]+/\d{8}T\d{6}(?:-\d+)?)(?:/(?P<file>.*))?")


def restore_run(path: Path) -> Path:
    """Restore the run that `path` names or lies in, if it needs that, and return the path to use.

    Raises StoreError.
    """
    path = _find_download(path)
    directory = path if os.path.isdir(path) else path.parent
    # A scenario of the user's may lie beside an unrelated report.
    is_other_file = os.path.isfile(path) and path.name != REPORT
    if not is_other_file and _has_only_report(directory):
        _unpack(directory)
        _unpack_linked_runs(directory.resolve())
    if is_restored(directory):
        _restore_image(directory)
        if not os.path.lexists(path):
            raise StoreError(
                f"{path}: the run's report does not carry this file; take it from the original store, or "
                "give the run's directory to `splitbrain test --again` or `splitbrain shrink`"
            )
    return path


def _find_download(path: Path) -> Path:
    match = _RUN_PATH.fullmatch(str(path))
    if match is None or os.path.lexists(str(path)[: match.end("run")]):
        return path
    for prefix in ("", "*/", "*/*/"):
        if reports := sorted(glob.glob(f"{prefix}{glob.escape(match['run'])}/{REPORT}")):
            found = [Path(report).parent / (match["file"] or "") for report in reports]
            if len(found) > 1:
                raise StoreError(f"{path}: it does not exist; name {' or '.join(map(str, found))}")
            _print_note(f"using {found[0]}")
            return found[0]
    return path


def _has_only_report(directory: Path) -> bool:
    return ownership.is_own_file(directory / REPORT) and not os.path.lexists(directory / "test.json")


def _unpack(directory: Path) -> None:
    page = paths.require_safe_path(directory / REPORT)
    try:
        if ownership.is_run(run := directory.resolve()) and ownership.is_own_file(
            run.parents[1] / "index.html"
        ):
            marking.prepare_store(run.parents[1])  # an artifact lacks the store's .gitignore
        with TemporaryDirectory(paths.TEMPORARY_SUFFIX, ".", directory) as scratch:
            embedded_run.unpack_run_files(page, Path(scratch))
            check_directory_formats(Path(scratch))
            Path(scratch, RESTORED).touch()
            _move_data_files(Path(scratch), directory)
    except (embedded_run.NoEmbeddedRun, BrokenHistory) as error:
        raise StoreError(f"{page}: {error}") from error
    except limits.LimitExceeded as error:
        raise StoreError(str(error)) from error
    except OSError as error:
        raise StoreError(f"{page}: its run cannot be restored beside it: {error.strerror}") from error
    _print_note(f"restored {os.path.relpath(directory)} from its report")


def _move_data_files(source: Path, directory: Path) -> None:
    files = [*source.iterdir()]
    for file in files:
        target = paths.require_safe_path(directory / file.name)
        if os.path.lexists(target) and target.read_bytes() != file.read_bytes():
            raise StoreError(f"{target}: it is in the way; move {REPORT} into a directory of its own")
    # With test.json last, the next command completes a restoration that was interrupted.
    for file in sorted(files, key=lambda file: file.name == "test.json"):
        if not os.path.lexists(directory / file.name):
            file.rename(directory / file.name)


def _unpack_linked_runs(directory: Path) -> None:
    with suppress(StoreError):  # they only add to what is known
        record = repeats.read(directory)
        for link in (record.original, record.run) if record else ():
            other = Path(os.path.realpath(directory / link))
            if other.parent.parent == directory.parent.parent and _has_only_report(other):
                _unpack(other)


def _restore_image(directory: Path) -> None:
    record = repeats.read(directory)
    if record is None or not record.is_image or os.path.lexists(directory / CRASH_IMAGE):
        return
    from splitbrain.harness.crash_images.outline import write_image_without_files

    try:
        write_image_without_files(directory, record.symptom)
    except (OSError, BrokenHistory, limits.LimitExceeded) as error:
        raise StoreError(f"{directory}: its crash image cannot be restored: {error}") from error


def _print_note(text: str) -> None:
    sys.stderr.write(make_printable(f"note: {text}") + "\n")
