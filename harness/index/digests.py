"""What the index keeps of each run, a line each, so that no run is read twice.

    store/runs.jsonl

Rules
-----
1. A run is read once, when it has been judged. Its line stays when its folder is deleted: a store that
   keeps the reports of a week still knows since when a bug is there. Who deletes the file has it made
   again, of the runs whose folders are left.
2. Lines are only ever appended, by whoever holds the lock on the file. One that was cut short, by a full
   disk or a power cut, is left out, and its run is read again.
3. Lines of several stores can be put into one file; of two about one run the later one counts.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any

import msgspec

from splitbrain.harness import store
from splitbrain.harness.store import Outcome, Results, StoreError, TestRecord, file_locks, formats, paths
from splitbrain.harness.store.signatures import symptoms

FILE = "runs.jsonl"
"""In the store."""

_LOCK_SECONDS = 10.0
_NODES, _NODES_OF_MANY = 5, 3
"""So many are not worth a word."""
_APART = ("--reads=", "--datacenters=", "--nodes=", "--servers=", "--setting=")
_SAID_MAX = 400


class Digest(msgspec.Struct, kw_only=True, omit_defaults=True, gc=False):
    """One run."""

    format: int | None = None
    """None in lines that were written before they had a version, which have format 1."""
    run: paths.RunPath
    """Its folder in the store: "register-partition/20261217T213629"."""
    night: paths.Stamp
    """The folder of the night that it belongs to (`harness.index.nights`)."""
    system: str
    version: str = ""
    """Of the system; "" if it is not known."""
    world: str
    workload: str
    nemesis: str
    options: str = ""
    """What else sets it apart from others, as on the command line: "--nodes=3 --reads=stale"."""
    outcome: Outcome
    symptoms: tuple[str, ...] = ()
    """What went wrong (`harness.store.signatures`)."""
    said: str = ""
    """Of a run that is not valid: the sentence that goes with the outcome."""
    seconds: float = 0.0
    operations: int = 0
    figures: dict[str, float] = {}
    """By the names of `FIGURES`, as far as they were measured."""

    @property
    def stamp(self) -> str:
        """When it began, as its folder is called."""
        return self.run.rpartition("/")[2]

    @property
    def series(self) -> tuple[str, str, str, str, str]:
        """What it has in common with runs that it can be compared to."""
        return self.system, self.world, self.workload, self.nemesis, self.options


FIGURES = {
    "p50": ("latency p50", "ms"),
    "p99": ("latency p99", "ms"),
    "rate": ("ok operations", "a second"),
    "recovery": ("recovery", "s"),
    "detection": ("detection of failures", "s"),
}
"""What is compared from night to night: what it is called, and its unit. (recovery: from the last heal until
every node serves; detection: of the failure that took longest to be noticed.)"""


def digest(run: str, night: str, test: TestRecord, results: Results) -> Digest:
    """What is kept of a run."""
    if _is_allowed_staleness(test, results):
        results = msgspec.structs.replace(results, outcome="allowed")
    return Digest(
        format=formats.DIGEST,
        run=run,
        night=night,
        system=test.system,
        version=version_of(test),
        world=test.world,
        workload=test.workload,
        nemesis=test.nemesis,
        options=apart(_options(test)),
        outcome=results.outcome,
        symptoms=tuple(symptoms(results)),
        said="" if results.outcome == "valid" else results.summary[:_SAID_MAX],
        seconds=round(results.seconds, 3),
        operations=results.operations,
        figures=_measured(results),
    )


def _is_allowed_staleness(test: TestRecord, results: Results) -> bool:
    """Return whether the first release, which had no `allowed`, called unpromised freshness `invalid`."""
    failed = {verdict.checker for verdict in results.verdicts if verdict.valid != "valid"}
    return (
        test.said is None
        and test.promise.startswith("Nothing about freshness")
        and results.outcome == "invalid"
        and failed == {"linearizable"}
        and not results.problems
    )


def version_of(test: TestRecord) -> str:
    """The version of what was tested, the command that ran in place of the system's own agent, and its bug.

    A system that tells no version is most likely one's own: then it is the commit that was checked out.
    """
    known = test.versions.get(test.system) or test.versions.get(store.CHECKOUT, "")
    parts = [known, " ".join(test.agent or []), f"with {test.bug}" if test.bug else ""]
    return ", ".join(filter(None, parts))


def apart(options: Iterable[str]) -> str:
    """Those options of a run that set it apart: what it is about, and not how long or how fast."""
    return " ".join(sorted(one for one in options if one.startswith(_APART)))


def _options(test: TestRecord) -> Iterator[str]:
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


def _measured(results: Results) -> dict[str, float]:
    """What checkers measured. (Whatever is not there, or not as expected, is not known.)"""
    try:
        return dict(_figures(results))
    except (AttributeError, TypeError, ValueError):  # a checker of somebody's own, or of another version
        return {}


def _figures(results: Results) -> Iterator[tuple[str, float]]:
    details: dict[str, dict[str, Any]] = {one.checker: one.details for one in results.verdicts}
    performance = details.get("performance", {})
    latency = performance.get("latency ms", {})
    measured = {
        "p50": latency.get("0.5"),
        "p99": latency.get("0.99"),
        "rate": performance.get("ok per second"),
        "recovery": max(details.get("availability", {}).get("recovered seconds", {}).values(), default=None),
        "detection": max(details.get("gossip", {}).get("detections seconds", ()), default=None),
    }
    return ((name, float(f"{value:.4g}")) for name, value in measured.items() if value is not None)


# --- The file ----------------------------------------------------------------------------------------------


class Digests:
    """The open file. Nobody else writes it meanwhile."""

    def __init__(self, path: Path, file: IO[bytes]) -> None:
        self._file = file
        self.by_run = {one.run: one for one in _decoded(path, file.read())}
        """Those that were there when it was opened."""

    def add(self, new: Iterable[Digest]) -> None:
        """Keep them, too. Raises OSError, and then some may be in the file all the same."""
        lines = b"".join(msgspec.json.encode(one) + b"\n" for one in new)
        if not lines:
            return
        end = self._file.seek(0, os.SEEK_END)
        if end:
            self._file.seek(end - 1)
            if self._file.read(1) != b"\n":  # somebody was cut short
                lines = b"\n" + lines
        self._file.write(lines)
        self._file.flush()


@contextmanager
def opened(root: Path) -> Iterator[Digests]:
    """The digests of a store, to be added to. Raises StoreError if they cannot be written."""
    path = paths.check(root / FILE)
    try:
        file = path.open("a+b")
    except OSError as error:
        raise store.unwritable(path, error) from error
    try:
        with file:
            # Who stands still with the lock is not waited for: lines of two are there one after the other.
            file_locks.take(file, seconds=_LOCK_SECONDS)
            file.seek(0)
            yield Digests(path, file)
    except OSError as error:  # also when it is closed, with what had no room
        raise store.unwritable(path, error) from error


def read(root: Path) -> dict[str, Digest]:
    """The digests of a store by run, as they are in the file now. Raises StoreError."""
    path = paths.check(root / FILE)
    try:
        return {one.run: one for one in _decoded(path, path.read_bytes())}
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise StoreError(f"{path}: {error.strerror}") from error


_decoder = msgspec.json.Decoder(Digest)


def _decoded(path: Path, lines: bytes) -> list[Digest]:
    """Return the undamaged lines. Raises NewerFormat."""
    try:
        found = _decoder.decode_lines(lines)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        found = []
        for line in lines.splitlines():
            try:
                found.append(_decoder.decode(line))
            except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
                formats.check(path, line, formats.DIGEST)  # otherwise it is damaged (rule 2)
    if (newest := max((one.format or 1 for one in found), default=1)) > formats.DIGEST:
        raise store.NewerFormat(path, newest, formats.DIGEST)
    return found
