"""Creates the directories of runs, and reads and writes their records."""

from __future__ import annotations

import itertools
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import TypeVar

import msgspec

from splitbrain.harness.records.run import Results, TestRecord
from splitbrain.harness.records.spec import CORE_WORKLOADS, PYTEST
from splitbrain.harness.store import (
    file_locks,
    marking,
    ownership,
    paths,
    public_files,
    redaction,
    secret_index,
)
from splitbrain.harness.store.errors import StoreError, make_unwritable_error
from splitbrain.harness.store.upgrade import upgrade
from splitbrain.harness.support.secrecy import Secrets, process

ADAPTER, WORKLOAD = "adapter.py", "workload.py"
"""The names of the copied source files in a run's directory."""

UNCONFIRMED_IMAGE = "unconfirmed.image"
CRASH_IMAGE = "crash.image"
"""The name of the file that repeats a run which began with a crash image."""

LOCK = "lock"
"""The name of the lock file in the directory of a run that is in progress."""

UNFINISHED = "unfinished"
"""The name of an empty file that exists while the history alone cannot give the run's results."""

new_run_listeners: list[Callable[[Path], None]] = []
"""Each is called with the directory of every run that this process begins."""

_Record = TypeVar("_Record", bound=msgspec.Struct)


def create_run_directory(root: Path, name: str) -> Path:
    """Create and return the directory for a new run of the test `name`. Raises StoreError.

    The symbolic links `root/latest` and `root/name/latest` are updated to point to it.
    """
    directory = create_timestamped_directory(root / name)
    try:
        ownership.point_latest_link(root, f"{name}/{directory.name}")
    except OSError as error:
        raise make_unwritable_error(root, error) from error
    for listener in new_run_listeners:
        listener(directory)
    return directory


def mark_as_latest(directory: Path) -> None:
    """Point the store's link `latest` at a run, although later ones have begun."""
    with suppress(OSError):  # the link is only a convenience
        ownership.point_latest_link(directory.parents[1], f"{directory.parent.name}/{directory.name}")


def create_timestamped_directory(parent: Path, mode: int = 0o700) -> Path:
    """Create and return a subdirectory named after the current time, with a `latest` link.

    A run's directory is closed to other users until `write_results`. Raises StoreError.
    """
    stamp = datetime.now().astimezone().strftime("%Y%m%dT%H%M%S")
    try:
        marking.prepare_subdirectory(parent)
        for attempt in itertools.count(1):
            directory = parent / (stamp if attempt == 1 else f"{stamp}-{attempt}")
            try:
                directory.mkdir(mode)
                break
            except FileExistsError:
                continue  # another run began in the same second
        ownership.point_latest_link(parent, directory.name)
    except OSError as error:
        raise make_unwritable_error(parent, error) from error
    return directory


@contextmanager
def hold_run_lock(directory: Path) -> Iterator[None]:
    """Hold the run's lock file within a block, to show that the run is in progress. Raises StoreError."""
    path = directory / LOCK
    try:
        file = path.open("wb")
    except OSError as error:
        raise make_unwritable_error(path, error) from error
    with file:
        file_locks.acquire(file, seconds=1.0)  # a reader may hold the lock for a moment
        try:
            yield
        finally:
            path.unlink(missing_ok=True)


def write_test_record(directory: Path, record: TestRecord) -> None:
    """Write the record to the run's test.json, with its secrets hidden. Raises StoreError."""
    secrets = process.get_run_secrets(directory) or Secrets()
    write(directory / "test.json", redaction.hide_in_record(record, secrets))


def write_results(directory: Path, results: Results) -> None:
    """Hide the run's secrets in `results` itself, and write them to verdicts.json. Raises StoreError."""
    _assign_fields(results, redaction.withhold_log_lines(results))
    secrets = hide_secrets_in_results(directory, results)
    is_first = not (directory / "verdicts.json").exists()
    write(directory / "verdicts.json", results)
    if is_first:  # later, the modes are the user's choice
        public_files.open_run_directory(directory)
    with suppress(OSError):  # the verdicts take precedence
        (directory / UNFINISHED).unlink()
    with suppress(OSError):  # the fingerprints then stay
        secret_index.write_positions(directory, secrets)
    with suppress(FileNotFoundError):  # the run has learned secrets since its record was written
        if secrets.values:
            write(directory / "test.json", redaction.hide_in_record(read_test_record(directory), secrets))


def hide_secrets_in_results(directory: Path, results: Results) -> Secrets:
    """Change the results of the run in `directory`, and return its secrets. Raises StoreError."""
    secrets = secret_index.load_secrets(directory)
    secret_index.add_evident_secrets(directory, secrets)
    _add_quoted_words(directory, results, secrets)
    _assign_fields(results, secrets.hide_in(results))
    return secrets


def _add_quoted_words(directory: Path, results: Results, secrets: Secrets) -> None:
    """Add the random-looking words that the results quote from logs, errors and responses."""

    def add_words(text: str) -> str:
        secrets.add_random_words(text)
        return text

    quoting: list[object] = [results.problems, results.tolerated, results.log_findings]
    if (directory / "history.jsonl").exists():  # without it, a proof's own values cannot be told from those
        quoting += [results.summary, results.verdicts]
    Secrets().hide_in(quoting, add_words)


def _assign_fields(results: Results, source: Results) -> None:
    for name, value in msgspec.structs.asdict(source).items():
        setattr(results, name, value)


def read_test_record(directory: Path) -> TestRecord:
    """Read test.json. Raises StoreError."""
    return read(directory / "test.json", TestRecord)


def explain_absent_history(record: TestRecord | None) -> str:
    """Return why this kind of run never has a history, and how to replay it. Return "" for other runs."""
    if record is not None and record.workload == PYTEST:
        return f"This is the result of a pytest test, and has no history. {paths.PYTEST_LOG} has its output."
    if record is None or record.workload not in CORE_WORKLOADS:
        return ""
    return f"A run of {record.workload} records no history. Replay it with `{shlex.join(record.command)}`."


def read_results(directory: Path) -> Results:
    """Read verdicts.json. Raises StoreError; FileNotFoundError if the run has no verdict."""
    return read(directory / "verdicts.json", Results)


def list_runs(root: Path) -> list[Path]:
    """Return the directories of all runs in a store, the newest first."""
    directories = [
        directory
        for directory in (path.parent for path in root.glob("*/*/test.json"))
        if not directory.is_symlink() and not directory.parent.is_symlink()
        if directory.name != ownership.LATEST and directory.parent.name != ownership.LATEST
        if ownership.is_own_file(directory / "test.json") or ownership.is_run(directory)
    ]
    return sorted(directories, key=lambda directory: directory.name, reverse=True)


def write(path: Path, value: msgspec.Struct) -> None:
    """Replace a file atomically with the value as JSON. Raises StoreError."""
    try:
        paths.write_atomically(path, msgspec.json.format(msgspec.json.encode(value), indent=2) + b"\n")
    except OSError as error:
        raise make_unwritable_error(path, error) from error


def read(path: Path, kind: type[_Record], usual_name: str = "") -> _Record:
    """Read a JSON file of any release as the type `kind`. A copy has the format of its `usual_name`.

    Raises FileNotFoundError if there is no such file, and StoreError if it cannot be read or decoded.
    """
    try:
        data = paths.require_safe_path(path).read_bytes()
        return msgspec.json.decode(upgrade(usual_name or path.name, data, path), type=kind)
    except FileNotFoundError:
        raise
    except (OSError, msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise StoreError(f"{path}: {error}") from error


def format_current_time() -> str:
    """Return the local time with its offset, in ISO 8601."""
    return datetime.now().astimezone().strftime("%Y-%m-%dT%H:%M:%S%z")


def record_system_version(directory: Path, version: str) -> None:
    """Add the system's version to test.json, if that file exists. Raises StoreError."""
    try:
        record = read_test_record(directory)
    except FileNotFoundError:
        return
    record.versions[record.system] = version
    write_test_record(directory, record)


def record_cluster_start_time(directory: Path, time_ns: int) -> None:
    """Store in the run's test.json what the cluster's wall clock showed when the history began.

    Do nothing if that file does not exist. Raises StoreError.
    """
    try:
        record = read_test_record(directory)
    except FileNotFoundError:
        return
    started = datetime.fromtimestamp(time_ns / 1e9).astimezone().isoformat()
    write_test_record(directory, msgspec.structs.replace(record, cluster_started=started))
