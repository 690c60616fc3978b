"""Embeds a run's files in its report, so that the page alone is enough to check or repeat the run.

    splitbrain check report.html

The files are stored as a gzipped tar archive in base64. A page may be untrusted, so only the names in `FILES`
and `SCENARIOS` are extracted, and none of them is executed.
"""

from __future__ import annotations

import base64
import gzip
import io
import os
import re
import shutil
import tarfile
import zlib
from collections.abc import Mapping
from pathlib import Path

from splitbrain.harness import limits
from splitbrain.harness.history import files
from splitbrain.harness.reading.report.embedded_scenarios import SCENARIOS, read_public_scenarios
from splitbrain.harness.records import formats
from splitbrain.harness.store import (
    StoreError,
    calls,
    paths,
    protocol_trace,
    repeats,
    samples,
    setup_record,
    violation,
)
from splitbrain.harness.store.public_files import PublicFiles
from splitbrain.harness.store.upgrade import upgrade

SIGHTINGS = "sightings.json"
"""What a hunt's other runs have shown of the run's problem (`harness.campaigns.keeping.sightings`)."""

FILES = (
    "test.json",
    "verdicts.json",
    "history.jsonl",
    protocol_trace.FILE,
    calls.FILE,
    samples.FILE,
    violation.VIOLATION_FILE,
    setup_record.FILE,
    repeats.FILE,
    SIGHTINGS,
)

REPORT = "report.html"
RESTORED = "restored"
"""The name of an empty file in a run that was restored from its report (`harness.execution.restoration`)."""

PACKED_MAX = 16 << 20
"""The size limit of the archive in bytes. Issue trackers accept attachments of up to 25 MB."""
_ARCHIVE = re.compile(rb'<script type="text/plain" id="run">([A-Za-z0-9+/=]*)</script>')
_ENTRIES_MAX = 1000
_FORMAT_FILE = "format.json"
_FORMAT_BYTES_MAX = 1 << 16


class NoEmbeddedRun(Exception):
    """An error for a page that has no usable embedded run. The message says why."""


def is_restored(directory: Path) -> bool:
    return os.path.isfile(directory / RESTORED) and os.path.isfile(directory / REPORT)


def pack_run_files(directory: Path) -> str:
    """Archive the files of the run in `directory`, and return the archive as base64 text to embed in a
    report.

    Secrets are hidden. Return "" if the compressed archive is larger than `PACKED_MAX` bytes.
    """
    return pack_public_files(PublicFiles(directory))


def pack_public_files(public: PublicFiles) -> str:
    """Do what `pack_run_files` does, for a run that is loaded already."""
    scenarios = read_public_scenarios(public)
    packed = _pack(public, scenarios)
    return _pack(public, {}) if scenarios and not packed else packed


def _pack(public: PublicFiles, scenarios: Mapping[str, bytes]) -> str:
    packed = io.BytesIO()
    with (
        gzip.GzipFile(fileobj=packed, mode="wb", compresslevel=6, mtime=0) as compressed,
        tarfile.open(fileobj=compressed, mode="w", format=tarfile.PAX_FORMAT) as archive,
    ):
        _add_file(archive, _FORMAT_FILE, b'{"format": %d}\n' % formats.EMBEDDED_RUN)
        for name in FILES:
            try:
                data = public.read(name)
            except (OSError, StoreError):
                continue  # the page reports missing files
            _add_file(archive, name, data)
        for name, data in scenarios.items():
            _add_file(archive, name, data)
    return base64.b64encode(packed.getvalue()).decode() if packed.tell() <= PACKED_MAX else ""


def refresh_archive(directory: Path) -> None:
    """Put the run's present files into its report, if it has one. Raises OSError and StoreError."""
    page = paths.require_safe_path(directory / REPORT)
    text = page.read_bytes() if page.exists() else b""
    if (found := _ARCHIVE.search(text)) and (packed := pack_run_files(directory)):
        paths.write_atomically(page, text[: found.start(1)] + packed.encode() + text[found.end(1) :])


def _add_file(archive: tarfile.TarFile, name: str, data: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(data)
    archive.addfile(entry, io.BytesIO(data))


def unpack_run_files(page: Path, directory: Path) -> None:
    """Extract the run's files that are embedded in the HTML report `page` into `directory`.

    Raises NoEmbeddedRun, NewerFormat, LimitExceeded or OSError.
    """
    found = _ARCHIVE.search(files.read_decompressed(page))
    if found is None:
        raise NoEmbeddedRun("this is not a run's report, or it is from an older splitbrain")
    if not found[1]:
        raise NoEmbeddedRun("the run was too large to embed: check its directory in the store instead")
    try:
        packed = base64.b64decode(found[1])
        with tarfile.open(fileobj=files.decompress(packed, page), mode="r|", bufsize=1 << 20) as archive:
            size = 0
            for count, entry in enumerate(archive):
                size += entry.size
                limits.check_decompressed_size(size, len(packed), page)  # before any of it reaches the disk
                if count >= _ENTRIES_MAX:
                    raise NoEmbeddedRun("its embedded run is damaged: it has more files than a run")
                data = archive.extractfile(entry) if entry.isfile() else None
                if data is not None and entry.name == _FORMAT_FILE:
                    upgrade("report.html", data.read(_FORMAT_BYTES_MAX), page)  # raises NewerFormat
                elif data is not None and entry.name in (*FILES, *SCENARIOS):
                    with (directory / entry.name).open("wb") as file:
                        shutil.copyfileobj(data, file)
    except (tarfile.TarError, EOFError, ValueError, RecursionError, gzip.BadGzipFile, zlib.error) as error:
        raise NoEmbeddedRun(f"its embedded run is damaged: {error}") from error
