"""The versions of the stored formats, and the refusal of newer ones. docs/compatibility.md lists them.

A file without a version has version 1. The version is read before the rest, which a newer release may have
changed in any way. A scenario's version is in `harness.scenarios.scenario`, and that of places.jsonl in
`harness.faults.places`.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from splitbrain.harness.store import ownership, paths
from splitbrain.harness.store.errors import NewerFormat, StoreError

TEST = 7
"""test.json. Format 1 has no `judging`; `harness.execution.recheck` completes it. Format 2 has no
`judging.evidence`, `share`, `roles` or options for Kubernetes, format 3 no `egress` or
`said.works_without_messages`, format 4 no `fallback` or `origin`, and format 5 no `said.membership.wan`,
and no `covers_clean_stops` in exemptions. Format 6 has no `lease` or `permits_loss` in its promise."""
FIRST_TEST_WITH_ORIGIN = 5
VERDICTS = 7
"""verdicts.json. Format 1 has no `tested` or `untested`, and `harness.old_messages` derives its codes.
In format 2, an error has no `former_name`. Format 3 has no excuses, and names failures in English.
Format 4 has no `doubts` or findings in verdicts, and no `mismatch` in standings. Format 5 has no periods in
exits, and no `start_line_name` in errors. Format 6 has no `hint`."""
HISTORY = 6
"""history.jsonl. Each of its lines is an event, so test.json holds its version. Format 1 has no codes,
and format 2 no responses, and no `fault_id`, which tells overlapping faults apart. Format 3 has no
`ended_nodes`, `acts_like` or `failed` in faults, no `phase` or `overdue` in checks, and no `trickle`.
Format 4 has `exits` only in the fault `terminate`. Format 5 has no function `control` of the nemesis, and no
`is_deciding` in checks."""
TRACE = 1
"""protocol.jsonl. test.json holds its version too."""
DIGEST = 4
"""A line of runs.jsonl. Each line has a version, because the files of several stores can be concatenated.
Format 1 has no `causes` or `former_names`, format 2 names crashes as release 0.3.0 did, and format 3 has no
`fallback` or `symptom_names`, and English names in place of keys."""
NIGHT = 7
"""night.json. Format 1 has no hunts, format 2 no codes, format 3 no `--egress` or `role`, and format 4 no
`fallback` or `symptom_names`, and English names in place of keys. Format 5 has no `mismatch` in standings,
no `consequences`, `bounds`, `stale` or `applies` in kept failures, and no checklist. Format 6 has no code
for a system that cannot start, and does not record which promises of availability a trial has tested."""
VARIANTS = 1
"""The version of variants.json."""
CALLS = 3
"""calls.json. Format 1 has no IDs or pushed messages, and has "ok" in place of "answered". Format 2 has no
injected errors."""
REPEATS = 2
"""repeats.json. Format 1 has an English name in place of a key."""
SETUP = 2
"""setup.json. Format 1 has no `client` or `steps`, and only the commands of each node."""
SECRET_INDEX = 1
"""A line of redactions.jsonl."""
PRIVATE_OPTIONS = 1
"""nodes/options.json."""
CRASH_IMAGE = 4
"""crash.image. Its first line holds the version. Format 1 has an English name in place of a key,
format 2 always has the nodes' files, and format 3 has no `start_lines`."""
PLACES = 2
"""A table in places/. Format 1 has no services and no `recorded`, and masks only the numbers in a call."""
EMBEDDED_RUN = 2
"""The archive in report.html. Its first member, format.json, holds the version. Format 1 has no scripts or
scenarios."""
SAMPLES = 2
"""samples.json. Format 1 has 0 in place of a figure that was not measured."""
SIGHTINGS = 1
"""sightings.json."""

_BY_FILE = {
    "test.json": TEST,
    "verdicts.json": VERDICTS,
    "night.json": NIGHT,
    "repeats.json": REPEATS,
    "setup.json": SETUP,
}


class _FormatHeader(msgspec.Struct):
    format: int = 1
    history_format: int = 1
    trace_format: int = 1


def reject_newer_format(place: object, data: bytes, newest_supported: int) -> None:
    """Raise NewerFormat if the `format` field of the JSON in `data` is greater than `newest_supported`.

    Malformed JSON is ignored.
    """
    if (found := _parse_header(data).format) > newest_supported:
        raise NewerFormat(place, found, newest_supported)


def check_file_format(path: Path, data: bytes) -> None:
    """Raise NewerFormat if a file of the store has a format version that is too new for this release.

    `data` is the content of the file at `path`. If it also records the format versions of history.jsonl and
    protocol.jsonl, as test.json does, those are checked too.
    """
    if path.name not in _BY_FILE:
        return
    header = _parse_header(data)
    for file, found, known in (
        (path, header.format, _BY_FILE[path.name]),
        (path.with_name("history.jsonl"), header.history_format, HISTORY),
        (path.with_name("protocol.jsonl"), header.trace_format, TRACE),
    ):
        if found > known:
            raise NewerFormat(file, found, known)


def check_directory_formats(directory: Path) -> None:
    """Raise NewerFormat if the directory of a run or a night has a file that a newer release wrote."""
    for name in _BY_FILE:
        check_file_format(directory / name, _read_bytes(directory / name))


def check_store_formats(root: Path) -> None:
    """Raise NewerFormat if a newer release wrote any of the store's runs, nights or lines of runs.jsonl."""
    summaries = ownership.find_run_summaries(root)
    if not summaries.exists() and ownership.is_own_file(root / "index.html"):
        summaries = root / "runs.jsonl"  # a newer release may have changed it beyond recognition
    for line in _read_bytes(summaries).splitlines():
        reject_newer_format(summaries, line, DIGEST)
    for inner in (root, *ownership.list_inner_stores(root)):
        for directory in (*ownership.list_nights(inner), *ownership.iter_runs(inner)):
            check_directory_formats(directory)


def _read_bytes(path: Path) -> bytes:
    with suppress(OSError, StoreError):
        return paths.require_safe_path(path).read_bytes()
    return b""


def _parse_header(data: bytes) -> _FormatHeader:
    with suppress(msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return msgspec.json.decode(data, type=_FormatHeader)
    return _FormatHeader()
