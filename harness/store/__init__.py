"""The results of runs on disk.

    store/<test name>/<timestamp>/
        test.json        what was run (`TestRecord`)
        history.jsonl    what happened (`harness.history`), written while it happens
        history.columns  the same once more, to load at once; can be deleted
        verdicts.json    what it means (`Results`)
        report.html      the same for people; it carries all that is needed to judge the run again
        adapter.py       how the harness understood the system: its source
        workload.py      the source of a workload of somebody's own
        nodes/<node>/log each node's output
        lock             there while the run goes on, and held by its process
    store/<test name>/latest -> <timestamp>
    store/latest -> <test name>/<timestamp>

test.json is there before the first operation and history.jsonl grows as the run goes, so a run killed at any
moment can still be checked: `splitbrain check STORE`.
"""

from __future__ import annotations

import errno
import importlib.metadata
import itertools
import os
import platform
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import datetime
from functools import cache
from pathlib import Path
from typing import Literal, TypeVar

import msgspec

from splitbrain.harness.store import file_locks, redaction
from splitbrain.harness.store.spec import Spec
from splitbrain.harness.systems import MembershipBounds, Promise
from splitbrain.harness.verdict import Verdict

Outcome = Literal[
    "valid", "allowed", "invalid", "unknown", "no liveness", "crashed", "injection failed", "setup failed"
]

EXIT_CODES: Mapping[Outcome, int] = {
    "valid": 0,
    "allowed": 0,
    "invalid": 1,
    "unknown": 2,
    "no liveness": 3,
    "crashed": 4,
    "injection failed": 5,
    "setup failed": 5,
}

KEPT: frozenset[Outcome] = frozenset({"valid", "allowed"})
"""Outcomes of runs in which every promise was kept. `allowed`: something was seen that a stronger promise
would forbid, as stale reads where nobody promised fresh ones."""

FORMAT = 2
"""The version of test.json. Format 1 has no `format` and no `judging`; `harness.execution.recheck` completes
it."""

CHECKOUT = "checkout"
"""Among the versions of a run: the commit."""
_GIT_SECONDS = 2.0

ADAPTER, WORKLOAD = "adapter.py", "workload.py"
"""In the folder of a run: sources."""

LOCK = "lock"
"""In the folder of a run that goes on."""

_Record = TypeVar("_Record", bound=msgspec.Struct)


class StoreError(Exception):
    """The store cannot be written or read; the message names the path and says what to do."""


class MarkRecord(msgspec.Struct, kw_only=True):
    """How to draw one kind of fault: shaded from an event of `start` to the next one of `stop`."""

    name: str
    start: list[str]
    stop: list[str]
    colour: str


class SaidRecord(msgspec.Struct, kw_only=True):
    """What the system and the world said of themselves that the run is judged by. So it can be judged where
    nobody has the adapter (`harness.store.recorded_system`)."""

    promise: Promise | None
    recovery_bound: float
    fault_seconds: float
    membership: MembershipBounds | None
    replicated: bool
    capabilities: list[str]
    """Of the world."""


class JudgingRecord(msgspec.Struct, kw_only=True):
    """What the verdict depends on besides the `Spec` and the `SaidRecord`."""

    final: bool
    """Whether the run was to end with final operations and a comparison of the replicas."""
    safety_only: bool
    """Whether the faults went beyond what a system has to recover from."""
    asked: list[list[str]]
    """Groups of fault kinds. At least one fault of each group had to take effect."""


class TestRecord(Spec, frozen=True, kw_only=True):
    """test.json: the run's `Spec`, how to repeat the run, and what its verdict depends on."""

    __test__ = False  # pytest takes classes named Test... for its own

    format: int = 1
    """`FORMAT` once the run has started."""
    name: str
    """"register-partition"."""
    started: str
    """Local time with offset, ISO 8601."""
    command: list[str]
    """The argv that reproduces the run, its seed spelt out."""
    adopted: bool = False
    """Whether the system had been running on them."""
    promise: str
    """What the system promises of this workload under these options, with its source."""
    marks: list[MarkRecord]
    """The faults that the nemesis knows, and how to draw them."""
    skipped: dict[str, str] = msgspec.field(default_factory=dict)
    """Faults that this world cannot do, and why."""
    besides: list[str] = msgspec.field(default_factory=list)
    """What the nodes could do beyond their world's own capabilities, if a fault may have needed it."""
    forbidden: dict[str, str] = msgspec.field(default_factory=dict)
    """What kept them from others of these, by capability."""
    shaped_by: str | None = None
    """What loses and delays packets between nodes, if a fault does and the world has a choice."""
    drawn: list[str] = msgspec.field(default_factory=list)
    """Those of the settings in `extra` that the seed has drawn."""
    versions: dict[str, str] = msgspec.field(default_factory=dict)
    """Of splitbrain, Python, the kernel, the commit that is checked out, and the system, if it tells one."""
    said: SaidRecord | None = None
    judging: JudgingRecord | None = None


class _Format(msgspec.Struct):
    format: int = 1


class ProblemRecord(msgspec.Struct, kw_only=True):
    """Trouble with the run itself; `kind` as in `harness.run.loop.Problem`."""

    kind: str
    message: str
    at: float | None = None
    """Of a crash: seconds since the first operation."""


class Results(msgspec.Struct, kw_only=True):
    """verdicts.json: what came out."""

    outcome: Outcome
    summary: str
    """One plain sentence: the weightiest reason for the outcome."""
    verdicts: list[Verdict]
    problems: list[ProblemRecord]
    operations: int
    """Invocations of clients."""
    counts: dict[str, dict[str, int]]
    """Per function: how many ended "ok", "fail", "info", and how many were left "open"."""
    seconds: float
    """From the first event to the last."""


def create(root: Path, name: str) -> Path:
    """A new folder for a run of the test, with `latest` links to it. Raises StoreError."""
    directory = new_folder(root / name)
    try:
        _link(root / "latest", f"{name}/{directory.name}")
    except OSError as error:
        raise unwritable(root, error) from error
    return directory


def new_folder(parent: Path) -> Path:
    """A new folder there that is called by the time, with a `latest` link to it. Raises StoreError."""
    stamp = datetime.now().astimezone().strftime("%Y%m%dT%H%M%S")
    try:
        parent.mkdir(parents=True, exist_ok=True)
        for attempt in itertools.count(1):
            directory = parent / (stamp if attempt == 1 else f"{stamp}-{attempt}")
            try:
                directory.mkdir()
                break
            except FileExistsError:
                continue  # another one began in the same second
        _link(parent / "latest", directory.name)
    except OSError as error:
        raise unwritable(parent, error) from error
    return directory


@contextmanager
def at_work(directory: Path) -> Iterator[None]:
    """Say that the run goes on, for as long as this process is at it. Raises StoreError."""
    path = directory / LOCK
    try:
        file = path.open("wb")
    except OSError as error:
        raise unwritable(path, error) from error
    with file:
        file_locks.take(file, seconds=1.0)  # somebody may look just now
        try:
            yield
        finally:
            path.unlink(missing_ok=True)


def write_test(directory: Path, record: TestRecord) -> None:
    """Write test.json, without the secrets among its settings. Raises StoreError."""
    shown = msgspec.structs.replace(
        record,
        extra={name: redaction.setting(name, value) for name, value in record.extra.items()},
        upgrade_to=list(map(redaction.assignment, record.upgrade_to)),
        command=list(map(redaction.argument, record.command)),
    )
    write(directory / "test.json", shown)


def write_results(directory: Path, results: Results) -> None:
    """Write verdicts.json. Raises StoreError."""
    write(directory / "verdicts.json", results)


def read_test(directory: Path) -> TestRecord:
    """Read test.json. Raises StoreError."""
    path = directory / "test.json"
    # The version is read first, because a newer format may fail to decode.
    if (found := read(path, _Format).format) > FORMAT:
        raise StoreError(
            f"{path}: format {found} is newer than {FORMAT}, which this splitbrain reads: upgrade it"
        )
    return read(path, TestRecord)


def read_results(directory: Path) -> Results:
    """Read verdicts.json. Raises StoreError; FileNotFoundError if the run did not come so far."""
    return read(directory / "verdicts.json", Results)


def runs(root: Path) -> list[Path]:
    """The folders of all runs in a store, the newest first."""
    directories = {path.parent for path in root.glob("*/*/test.json") if not path.parent.is_symlink()}
    return sorted(directories, key=lambda directory: directory.name, reverse=True)


def write(path: Path, value: msgspec.Struct) -> None:
    """Write it as JSON in place of what the file holds, or not at all. Raises StoreError."""
    temporary = path.with_name(f".{path.name}.new")
    try:
        temporary.write_bytes(msgspec.json.format(msgspec.json.encode(value), indent=2) + b"\n")
        temporary.replace(path)
    except OSError as error:
        with suppress(OSError):
            temporary.unlink()
        raise unwritable(path, error) from error


def read(path: Path, kind: type[_Record]) -> _Record:
    """What `write` has written. Raises StoreError; FileNotFoundError if there is no such file."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=kind)
    except FileNotFoundError:
        raise
    except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StoreError(f"{path}: {error}") from error


def _link(path: Path, target: str) -> None:
    """Point a symbolic link at the target, atomically."""
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(target)
    temporary.replace(path)


def unwritable(path: Path, error: OSError) -> StoreError:
    """What to say of a store that cannot be written."""
    full = error.errno in (errno.ENOSPC, errno.EDQUOT)
    return StoreError(
        f"cannot write the store at {path}: {error.strerror or error}; {'free some space, or ' * full}choose "
        "another folder with --store=DIR"
    )


def now() -> str:
    """Local time with offset, ISO 8601: when a run started."""
    return datetime.now().astimezone().strftime("%Y-%m-%dT%H:%M:%S%z")


def versions() -> dict[str, str]:
    """Of splitbrain, Python, the kernel, and the checkout that this is, if it is one."""
    try:
        ours = importlib.metadata.version("splitbrain")
    except importlib.metadata.PackageNotFoundError:
        ours = "not installed"
    known = {"splitbrain": ours, "python": platform.python_version(), "kernel": platform.release()}
    return known | _checkout()


@cache
def _checkout() -> dict[str, str]:
    """What git calls the commit that is checked out here: people know their own system by that."""
    describe = ["git", "describe", "--always", "--tags", "--dirty"]
    try:
        said = subprocess.run(
            describe,
            capture_output=True,
            text=True,
            timeout=_GIT_SECONDS,
            check=True,
            stdin=subprocess.DEVNULL,
        )
    except (OSError, subprocess.SubprocessError):
        return {}
    return {CHECKOUT: said.stdout.strip()}


def note_version(directory: Path, version: str) -> None:
    """Add to test.json, if there is one, what the system said of its version. Raises StoreError."""
    try:
        record = read_test(directory)
    except FileNotFoundError:
        return
    record.versions[record.system] = version
    write_test(directory, record)
