"""Loads the files of a run's directory, tolerating those that are missing or damaged.

A report matters most when the run went wrong. So an unreadable file becomes None, and `StoredRun.warnings`
explains why. Only a missing directory and a file from a newer release are errors.

Everything that this module returns has its secrets hidden. The rest of the report reads no file, except the
logs, which `logs.read` cleans with `StoredRun.secrets`.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from pathlib import Path
from typing import TypeVar

import msgspec

from splitbrain.checkers.script import reveal_requests
from splitbrain.harness.faults.members import list_all_members
from splitbrain.harness.faults.operations import SCRIPT, SCRIPT_CALL
from splitbrain.harness.history import BrokenHistory, History
from splitbrain.harness.history.op import InvalidEventLine, decode_lines
from splitbrain.harness.records import node_files
from splitbrain.harness.records.failure_kinds import get_kind
from splitbrain.harness.records.leadership import LeadershipRecord
from splitbrain.harness.records.spec import CORE_WORKLOADS, PYTEST
from splitbrain.harness.store import (
    FAILED,
    Results,
    StoreError,
    TestRecord,
    calls,
    check_directory_formats,
    paths,
    redaction,
    repeats,
    setup_record,
    signatures,
)
from splitbrain.harness.store import protocol_trace as protocol
from splitbrain.harness.store.calls import Call
from splitbrain.harness.store.protocol_trace import ProtocolEvent
from splitbrain.harness.store.public_files import PublicFiles
from splitbrain.harness.store.repeats import Repeats
from splitbrain.harness.store.run_directory import explain_absent_history
from splitbrain.harness.store.setup_record import SetupRecord
from splitbrain.harness.store.upgrade.failure_names import list_matching_keys
from splitbrain.harness.store.upgrade.runs import add_error_codes, add_excuses, estimate_start_time
from splitbrain.harness.store.violation import VIOLATION_FILE, ViolationPlace
from splitbrain.harness.support.secrecy import Secrets

_Record = TypeVar("_Record")
_TEXT_MAX = 100_000


@dataclass(frozen=True, slots=True)
class StoredRun:
    """A stored run, loaded from its directory for the report. Missing or damaged files are left out."""

    directory: Path
    test: TestRecord | None
    history: History | None
    """None if the history is missing or damaged."""
    results: Results | None
    """None if the run has not been checked."""
    steps: Sequence[ProtocolEvent]
    """The nodes' protocol steps, if the world recorded them."""
    logs: tuple[tuple[str, Path], ...]
    """The name and log path of each node that has a log, in node order."""
    warnings: list[str] = field(default_factory=list)
    calls: Sequence[Call] = ()
    """The calls between services, if the run watched them."""
    setup: SetupRecord | None = None
    repeats: Repeats | None = None
    symptom: str = ""
    """The one of several symptoms that is to be explained."""
    files: PublicFiles | None = None
    place: ViolationPlace | None = None
    script_history: History | None = None
    """The recorded history of a scripted test, if `history` has its requests as operations of clients."""

    @property
    def secrets(self) -> Secrets:
        return self.files.secrets if self.files else Secrets()

    def select_failure(self, key: str) -> StoredRun:
        """Return the run with `key` as its subject. The reruns of another failure say nothing about it."""
        if not key or self.results is None:
            return self
        if self.repeats is None or key in (
            self.repeats.symptom,
            *list_matching_keys(self.results, self.repeats.symptom),
        ):
            return replace(self, symptom=key)
        untried = msgspec.structs.replace(self.repeats, symptom=key, sets=(), smallest=None)
        return replace(self, symptom=key, repeats=untried if self.repeats.is_image else None)

    @property
    def subject(self) -> Results | None:
        """The results that the report is about: all, or those of the symptom that was chosen or rerun."""
        results, symptom = self.results, self.symptom or (self.repeats.symptom if self.repeats else "")
        if results is None or not symptom or results.outcome not in FAILED:
            return results
        symptom = list_matching_keys(results, symptom)[0]
        parts = signatures.split_by_symptom(results)
        if len(parts) < 2 or (part := parts.get(symptom)) is None:
            return results
        if any(one.kind == "crash" for one in part.problems):
            return msgspec.structs.replace(part, outcome="crashed")
        is_outage = get_kind(symptom) == signatures.NOT_RECOVERED
        return msgspec.structs.replace(part, outcome="no liveness" if is_outage else "invalid")

    @property
    def system(self) -> str:
        """The value of `--system`, or "" if the run has no record."""
        return self.test.system if self.test else ""

    @property
    def leadership(self) -> LeadershipRecord:
        return self.test.leadership if self.test else LeadershipRecord()

    @property
    def start_time(self) -> datetime | None:
        """The wall-clock time at which the history began. It is used to align the logs with the history."""
        if self.test is None:
            return None
        try:
            if self.test.cluster_started is not None:
                return datetime.fromisoformat(self.test.cluster_started)
            return estimate_start_time(self.test, self.history, self.directory)
        except (OSError, ValueError):
            return None

    @property
    def nodes(self) -> tuple[str, ...]:
        """The nodes in test.json and the added ones, or else those named in the history or the logs."""
        if self.test is not None and self.history is not None:
            return tuple(list_all_members(self.history, self.test.nodes))
        if self.test is not None:
            return tuple(self.test.nodes)
        names = {op.node for op in self.history.ops if op.node} if self.history is not None else set()
        return tuple(sorted(names | {node for node, _ in self.logs}, key=_natural_sort_key))

    def explain_unknown_faults(self) -> str:
        """Return what a report says in place of the faults, if the run has no history."""
        unreadable = "The faults are unknown, because the history cannot be read."
        return explain_absent_history(self.test) or unreadable

    @property
    def has_cluster(self) -> bool:
        """False for a run of a core or a plain test. Its nodes, reads and faults are placeholders."""
        return self.test is None or self.test.workload not in (*CORE_WORKLOADS, PYTEST)

    @property
    def has_issue(self) -> bool:
        """Whether the run has a failure for the system's bug tracker. A plain test names no system."""
        is_plain_test = self.test is not None and self.test.workload == PYTEST
        return self.results is not None and self.results.outcome in FAILED and not is_plain_test

    @property
    def name(self) -> str:
        return self.test.name if self.test is not None else self.directory.resolve().name


def load(directory: Path) -> StoredRun:
    """Load all readable files of the run. Raises NotADirectoryError or NewerFormat."""
    if not directory.is_dir():
        raise NotADirectoryError(f"{directory}: no such run directory")
    check_directory_formats(directory)
    warnings: list[str] = []
    files = PublicFiles(directory)
    test = _read_record(files, "test.json", TestRecord, "the run's settings are unknown", warnings)
    results = _read_record(
        files,
        "verdicts.json",
        Results,
        "the run ended before it was judged; `splitbrain check` judges the recorded history",
        warnings,
    )
    history = (
        None if explain_absent_history(test) else _read_history(files, "history.jsonl", results, warnings)
    )
    if test is not None and history is not None:
        history = add_error_codes(test, history)
        if results is not None:
            add_excuses(test, history, results)
    order = {node: place for place, node in enumerate(test.nodes)} if test is not None else {}
    logs = []
    for path in directory.glob("nodes/*/log"):
        if not path.is_file():
            warnings.append(f"{path.relative_to(directory)} is not shown: it is not a regular file.")
        elif paths.may_open_path(path, directory):
            logs.append((path.parent.name, path))
        else:
            warnings.append(
                f"{path.relative_to(directory)} is not shown: it links to a file outside the run."
            )
    warnings += [f"{line[0].upper()}{line[1:]}." for line in node_files.describe_shortened_logs(directory)]
    logs.sort(key=lambda item: (order.get(item[0], len(order)), _natural_sort_key(item[0])))
    steps = _read_protocol_trace(files, warnings)
    revealed = _reveal_script_requests(test, history, results)
    return StoredRun(
        directory,
        test,
        revealed or history,
        results,
        steps,
        tuple(logs),
        warnings,
        _read_calls(files, warnings),
        _read_optional(files, setup_record.FILE, SetupRecord, "the commands are not shown", warnings),
        _read_optional(files, repeats.FILE, Repeats, "the reruns are not shown", warnings),
        files=files,
        place=_read_optional(files, VIOLATION_FILE, ViolationPlace, "the stack is not shown", warnings),
        script_history=history if revealed else None,
    )


def _reveal_script_requests(
    test: TestRecord | None, history: History | None, results: Results | None
) -> History | None:
    """Return the history with a scripted test's requests as operations, if a proof refers to them."""
    if test is None or test.nemesis != SCRIPT or history is None or results is None:
        return None
    named = {at for verdict in results.verdicts for one in verdict.evidence for at in one.operations}
    with suppress(BrokenHistory, msgspec.ValidationError):
        if any(op.f == SCRIPT_CALL and op.index in named for op in history.ops):
            return History(reveal_requests(history.ops), source=history.source)
    return None


def read_isolation_notes(run: StoredRun) -> list[str]:
    """Return the sentences that say which of a Compose project's mounts were copied, emptied or shared."""
    path = run.directory / "nodes" / "isolation.txt"
    try:
        if not (path.is_file() and paths.may_open_path(path, run.directory)):
            return []
        with path.open(encoding="utf-8", errors="replace") as file:
            return run.secrets.hide(file.read(_TEXT_MAX)).splitlines()
    except OSError as error:
        return [f"{path.name} cannot be read: {error.strerror}."]


def read_setup_texts(run: StoredRun) -> Sequence[tuple[str, str]]:
    """Return (name, text) for the files that show how the system was tested.

    These are the system file, the nodes' commands and their configuration. A program's source is private.
    """
    setup = run.setup or SetupRecord()
    commands = (f"# {name}\n" + "\n".join(one.preparations + one.starts) for name, one in setup.nodes.items())
    texts = {
        Path(run.system).name: setup.system_file,
        "The nodes' commands": "\n\n".join(commands),
        **read_config_files(run),
    }
    return [(name, text) for name, text in texts.items() if text]


def read_config_files(run: StoredRun) -> dict[str, str]:
    """Return the redacted configuration files by name: the recorded ones, or else those of the first node."""
    if run.setup is not None:
        return {**run.setup.files}
    # The name comes from a file, so it is compared with the directories that exist and never used as a path.
    homes = [home for home in run.directory.glob("nodes/*") if (home.name,) == run.nodes[:1]]
    files = sorted(one for home in homes for one in home.glob("*") if one.suffix in redaction.CONFIG_SUFFIXES)
    return {
        name: run.secrets.hide_source(redaction.redact_configuration(text))
        for name, text in _read_texts(run, files).items()
    }


def _read_texts(run: StoredRun, files: Sequence[Path]) -> dict[str, str]:
    found = {}
    for path in files:
        with suppress(OSError, UnicodeDecodeError):
            if (
                paths.may_open_path(path, run.directory)
                and path.is_file()
                and path.stat().st_size <= _TEXT_MAX
            ):
                text = run.secrets.hide_values(path.read_text(encoding="utf-8"))
                found[path.relative_to(run.directory).as_posix()] = text
    return found


def _read_optional(
    files: PublicFiles, name: str, kind: type[_Record], without: str, warnings: list[str]
) -> _Record | None:
    return _read_record(files, name, kind, without, warnings) if (files.directory / name).exists() else None


def _read_record(
    files: PublicFiles, name: str, kind: type[_Record], without: str, warnings: list[str]
) -> _Record | None:
    try:
        return msgspec.json.decode(files.read(name), type=kind)
    except FileNotFoundError:
        warnings.append(f"{name} is missing: {without}.")
    except (OSError, StoreError, msgspec.MsgspecError, UnicodeDecodeError) as error:
        warnings.append(f"{name} cannot be read ({error}): {without}.")
    return None


def _read_history(
    files: PublicFiles, name: str, results: Results | None, warnings: list[str]
) -> History | None:
    try:
        history = History.read(paths.require_safe_path(files.directory / name))
        if (hidden := files.read_if_changed(name)) is not None:
            events = decode_lines(b"\n".join(hidden.split(b"\n")[: len(history)]))
            history = History(events, source=history.source, warnings=history.warnings)
    except FileNotFoundError:
        why = "the history was not kept" if results and results.seconds else "nothing was recorded"
        warnings.append(f"{name} is missing: {why}.")
    except (BrokenHistory, InvalidEventLine, OSError, StoreError) as error:
        warnings.append(files.secrets.hide(f"The history cannot be trusted, so it is not shown: {error}."))
    else:
        warnings.extend(map(files.secrets.hide, history.warnings))
        return history
    return None


def _read_protocol_trace(files: PublicFiles, warnings: list[str]) -> Sequence[ProtocolEvent]:
    try:
        return _hide_in_records(files, protocol.FILE, protocol.read(files.directory))
    except (OSError, StoreError, msgspec.MsgspecError) as error:
        warnings.append(f"{protocol.FILE} cannot be read ({error}): what the nodes did is not shown.")
        return ()


def _read_calls(files: PublicFiles, warnings: list[str]) -> Sequence[Call]:
    try:
        return _hide_in_records(files, calls.FILE, calls.read(files.directory).calls)
    except (OSError, StoreError, msgspec.MsgspecError, UnicodeDecodeError) as error:
        warnings.append(f"{calls.FILE} cannot be read ({error}): the calls between services are not shown.")
        return ()


def _hide_in_records(files: PublicFiles, name: str, records: Sequence[_Record]) -> Sequence[_Record]:
    has_secret = records and files.secrets.values and files.read_if_changed(name) is not None
    return files.secrets.hide_in(records, files.secrets.hide_values) if has_secret else records


def _natural_sort_key(name: str) -> tuple[int, str]:
    """Return a sort key that puts n2 before n10."""
    return len(name), name
