"""Keeps a one-line summary of each run in store/runs.jsonl, so that the index reads no run twice.

Rules
-----
1. A run is read once, after it has a verdict. Its line outlives its directory, so a store that keeps only a
   week of reports still knows when a bug appeared. A deleted file is rebuilt from the remaining runs.
2. Lines are only appended, under the file's lock. A line that a full disk or a power cut has truncated is
   skipped, and its run is read again. Only `splitbrain clean` removes lines, to bound a store's size.
3. The files of several stores can be concatenated. If two lines describe one run, the later one counts.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache
from pathlib import Path
from typing import IO, Any

import msgspec

from splitbrain.harness import store
from splitbrain.harness.faults.operations import SCRIPT
from splitbrain.harness.reading.index.conditions import Conditions, collect_conditions
from splitbrain.harness.records import formats
from splitbrain.harness.records.spec import IDLE, PYTEST
from splitbrain.harness.records.standings import Standing, count_outcome
from splitbrain.harness.store import Outcome, Results, StoreError, TestRecord, file_locks, ownership, paths
from splitbrain.harness.store.redaction import redact_argument
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.store.upgrade import upgrade
from splitbrain.harness.store.upgrade.runs import correct_outcome
from splitbrain.harness.support.secrecy import Secrets

FILE = "runs.jsonl"
"""The name of the file in the store."""

_LOCK_SECONDS = 10.0
_NODES, _NODES_OF_MANY = 5, 3
"""The default node counts for one and for several datacenters, which a digest does not mention."""
_DISTINGUISHING = ("--reads=", "--datacenters=", "--nodes=", "--servers=", "--setting=")
_SUMMARY_LENGTH_MAX = 400


class RunSummary(msgspec.Struct, kw_only=True, omit_defaults=True, gc=False):
    """The summary of one run, as stored in one line of the store's runs.jsonl."""

    format: int = 1
    run: paths.RunPath
    """The run's directory in the store: "register-partition/20261217T213629"."""
    night: paths.Stamp
    """The name of the night that the run belongs to (`harness.reading.index.nights`)."""
    system: str
    version: str = ""
    """The system's version; "" if it is unknown."""
    world: str
    workload: str
    nemesis: str
    options: str = ""
    """The other options that distinguish the run, as on the command line: "--nodes=3 --reads=stale"."""
    outcome: Outcome
    symptoms: tuple[str, ...] = ()
    """The keys of the run's failures (`harness.store.signatures`)."""
    said: str = ""
    """The one-sentence reason for the outcome; "" for a valid run."""
    seconds: float = 0.0
    operations: int = 0
    figures: dict[str, float] = {}
    """The metrics that were measured, by the keys of `FIGURES`."""
    causes: dict[str, str] = {}
    """For a hunt's run, the symptoms that are no consequence of another one, each with its evidence."""
    fallback: str = ""
    """`TestRecord.fallback`."""
    conditions: Conditions = Conditions()
    standings: tuple[Standing, ...] = ()
    """`Results.standings`. A known result of the survey is open too, and has no name."""

    @property
    def counted_outcome(self) -> Outcome:
        """The outcome for exit codes, in which an open failure is `allowed`."""
        return count_outcome(self.outcome, self.standings)

    @property
    def is_of_pytest(self) -> bool:
        """Whether a user's test has made the run, so that only that test repeats it."""
        return self.nemesis == SCRIPT or self.system == PYTEST

    def is_open(self, key: str) -> bool:
        return any(standing.key == key and standing.status == "open" for standing in self.standings)

    def list_causes(self) -> tuple[str, ...]:
        return tuple(self.causes) or self.symptoms[:1]

    def get_evidence(self, symptom: str) -> str:
        return self.causes.get(symptom, self.said)

    @property
    def start_timestamp(self) -> str:
        """The run's start time, as in the name of its directory."""
        return self.run.rpartition("/")[2]

    @property
    def comparison_key(self) -> tuple[str, str, str, str, str]:
        """The key that the runs of one test share: system, world, workload, nemesis and options."""
        return self.system, self.world, self.workload, self.nemesis, self.options


FIGURES = {
    "p50": ("median latency", "ms"),
    "p99": ("99th-percentile latency", "ms"),
    "rate": ("successful operations", "per second"),
    "recovery": ("time to a success on every node after the last heal", "s"),
    "detection": ("detection of failures", "s"),
}
"""The label and the unit of each metric that is compared across nights. "recovery" is the time from the last
heal until every node serves, and "detection" the longest time until a failure was noticed."""


def summarize_run(run: str, night: str, test: TestRecord, results: Results) -> RunSummary:
    """Return a run's summary for runs.jsonl.

    `run` is the run's directory, relative to the store. `night` is the name of the night that it belongs to.
    """
    results = correct_outcome(test, results)
    return RunSummary(
        format=formats.DIGEST,
        run=run,
        night=night,
        system=test.system,
        version=describe_tested_version(test),
        world=test.world,
        workload=test.name if test.workload in (IDLE, PYTEST) else test.workload,
        nemesis=test.nemesis,
        options=format_distinguishing_options(_list_non_default_options(test)),
        outcome=results.outcome,
        symptoms=tuple(list_keys(results)),
        said="" if results.outcome == "valid" else _shorten(results.summary),
        seconds=round(results.seconds, 3),
        operations=results.operations,
        figures=_extract_metrics_or_empty(results),
        causes={one.symptom: one.evidence for one in results.failures if not one.follows},
        fallback=test.fallback,
        conditions=collect_conditions(test, results),
        standings=tuple(results.standings),
    )


def _shorten(text: str) -> str:
    """Cut a long text between two words."""
    if len(text) <= _SUMMARY_LENGTH_MAX:
        return text
    return text[: _SUMMARY_LENGTH_MAX - 2].rsplit(" ", 1)[0] + " …"


def describe_tested_version(test: TestRecord) -> str:
    """Return a text that identifies the tested software: its version, its `--agent` and its `--bug`.

    A system that reports no version is most likely the user's own, so the checked-out commit serves as its
    version.
    """
    known = test.versions.get(test.system) or test.versions.get(store.CHECKOUT, "")
    parts = [known, " ".join(test.agent or []), f"with the deliberate bug {test.bug}" if test.bug else ""]
    return ", ".join(filter(None, parts))


def format_distinguishing_options(options: Iterable[str]) -> str:
    """Join the options that change what a run tests, such as `--reads=stale`, into one string.

    Options that only set the run's length or speed are left out.
    """
    return " ".join(sorted(one for one in options if one.startswith(_DISTINGUISHING)))


def _list_non_default_options(test: TestRecord) -> Iterator[str]:
    if test.workload == PYTEST:
        return
    if test.reads != "consistent":
        yield f"--reads={test.reads}"
    nodes = len(test.nodes) // test.datacenters
    if test.datacenters > 1:
        yield f"--datacenters={test.datacenters}"
    if nodes != (_NODES if test.datacenters == 1 else _NODES_OF_MANY):
        yield f"--nodes={nodes}"
    if test.servers != min(nodes, _NODES):
        yield f"--servers={test.servers}"
    yield from (f"--setting={name}={value}" for name, value in test.extra.items() if name not in test.drawn)


def _extract_metrics_or_empty(results: Results) -> dict[str, float]:
    """Return the run's metrics, such as its latency, from the `details` of its verdicts.

    Return `{}` if the details have an unexpected form.
    """
    try:
        return dict(_extract_metrics(results))
    except (AttributeError, TypeError, ValueError):  # a user's checker, or one of another release
        return {}


def _extract_metrics(results: Results) -> Iterator[tuple[str, float]]:
    details: dict[str, dict[str, Any]] = {one.checker: one.details for one in results.verdicts}
    performance = details.get("performance", {})
    latency = performance.get("latency ms", {})
    measured = {
        "p50": latency.get("0.5"),
        "p99": latency.get("0.99"),
        "rate": performance.get("ok per second"),
        "recovery": _find_recovery_seconds(results),
        "detection": max(details.get("gossip", {}).get("detections seconds", ()), default=None),
    }
    return ((name, float(f"{value:.4g}")) for name, value in measured.items() if value is not None)


def _find_recovery_seconds(results: Results) -> float | None:
    """Return when the slowest node served after the last heal, or None unless all nodes have recovered."""
    if any(one.kind in ("crash", "recovery") for one in results.problems):
        return None
    for verdict in results.verdicts:
        if verdict.checker == "availability" and verdict.valid == "valid":
            seconds: dict[str, float] = verdict.details.get("recovered seconds", {})
            return max(seconds.values(), default=None)
    return None


# --- The file ----------------------------------------------------------------------------------------------


class RunSummaryFile:
    """The store's runs.jsonl file, which has a summary line for each run, opened and locked for appending."""

    def __init__(self, path: Path, file: IO[bytes]) -> None:
        self._file = file
        self.by_run = {one.run: one for one in _decode_lines(path, file.read())}
        """The digests that the file had when it was opened."""

    def add(self, new: Iterable[RunSummary]) -> None:
        """Append run summaries to the file. Raises OSError, in which case some may have been written."""
        lines = b"".join(msgspec.json.encode(one) + b"\n" for one in new)
        if not lines:
            return
        end = self._file.seek(0, os.SEEK_END)
        if end:
            self._file.seek(end - 1)
            if self._file.read(1) != b"\n":  # the last line was truncated
                lines = b"\n" + lines
        self._file.write(lines)
        self._file.flush()


@contextmanager
def open_locked_summary_file(root: Path) -> Iterator[RunSummaryFile]:
    """Open the store's runs.jsonl for appending, and hold its lock within the `with` block. Raises
    StoreError.
    """
    path = _find_file(root)
    if os.path.isfile(path) and path.stat().st_size and not ownership.may_write(path.resolve()):
        raise StoreError(f"{path}: splitbrain did not make this file; move it, or use another store")
    try:
        file = path.open("a+b")
    except OSError as error:
        raise store.make_unwritable_error(path, error) from error
    try:
        with file:
            # Go on even if a stalled process keeps the lock: appended lines do not overwrite each other.
            file_locks.acquire(file, seconds=_LOCK_SECONDS)
            file.seek(0)
            yield RunSummaryFile(path, file)
    except OSError as error:  # closing the file can also fail, on a full disk
        raise store.make_unwritable_error(path, error) from error


def read(root: Path) -> dict[str, RunSummary]:
    """Return the run summaries in the store's runs.jsonl, keyed by run directory. Raises StoreError.

    The file is read without taking its lock.
    """
    path = _find_file(root)
    try:
        return {one.run: one for one in _decode_lines(path, path.read_bytes())}
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise StoreError(f"{path}: {error.strerror}") from error


def forget_nights(root: Path, names: Collection[str]) -> None:
    """Remove the lines of these nights from runs.jsonl. Raises StoreError."""
    if not names or not _find_file(root).exists():
        return
    with open_locked_summary_file(root):
        path = _find_file(root)
        lines = path.read_bytes().splitlines(keepends=True)
        kept = [line for line in lines if not any(run.night in names for run in _decode_lines(path, line))]
        ownership.write_file(path, b"".join(kept))


def _find_file(root: Path) -> Path:
    """Return the path of runs.jsonl, or its substitute if that file is foreign. Raises StoreError."""
    paths.require_safe_path(root / FILE)
    return paths.require_safe_path(ownership.find_run_summaries(root))


_decoder = msgspec.json.Decoder(RunSummary)


def _decode_lines(path: Path, lines: bytes) -> list[RunSummary]:
    """Decode the lines of runs.jsonl into run summaries, skipping damaged lines. Raises NewerFormat."""
    lines = upgrade(FILE, lines, path)
    try:
        found = _decoder.decode_lines(lines)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        found = []
        for line in lines.splitlines():
            with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):  # rule 2
                found.append(_decoder.decode(line))
    for one in found:  # release 0.4.0 and earlier ones left secrets in these texts
        one.options, one.said = _hide_in_options(one.options), _hide_in_text(one.said)
        if one.causes:
            one.causes = {name: _hide_in_text(text) for name, text in one.causes.items()}
    return found


_hide_in_text = lru_cache(4096)(Secrets().hide)


@lru_cache(4096)
def _hide_in_options(options: str) -> str:
    return " ".join(map(redact_argument, re.split(" (?=--)", options)))
