"""The files in a node's home directory that are read after the run.

A log over `limits.LOG` loses its middle, so that a flood of output does not fill the disk. Its start shows
how the node came up, and its end why the node ended.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from splitbrain.harness import limits

FIXED_HOMES_PATH = "/run/splitbrain-nodes"
"""Where a system file's nodes see their homes, and all nodes do if another run will use their files."""

JOURNAL = "disk.journal"
"""The record of a faulty disk's writes, in the node's home directory."""

MARKER = "log.cut"
"""An empty file beside a log that was cut."""

_TAIL_BYTES_MAX = 1 << 20


def shorten_log(log: Path) -> None:
    """Remove the middle of the log file, in place, if the file is over the size limit.

    Processes may keep writing meanwhile, provided that they opened the file in append mode.
    """
    limit = limits.LOG.value
    with suppress(OSError):  # a missing or read-only log is no reason to end the run
        if log.stat().st_size <= limit:
            return
        with log.open("rb") as file:
            file.seek(-min(limit // 4, _TAIL_BYTES_MAX), os.SEEK_END)
            tail = file.read(_TAIL_BYTES_MAX)
        os.truncate(log, limit // 2)
        notice = f"\n[WARN] splitbrain: {limits.LimitExceeded('output is missing here', limits.LOG)}\n"
        with log.open("ab") as file:
            file.write(notice.encode() + tail[tail.find(b"\n") + 1 :])
        log.with_name(MARKER).touch()


def find_resume_offset(log: Path, offset: int) -> int:
    """Return the offset at which to continue reading the log, after having read up to `offset`.

    This is normally `offset` itself. If the log has been shortened and now ends before `offset`, reading
    continues where the middle of the log was removed.
    """
    size = log.stat().st_size if log.exists() else 0
    return offset if offset <= size else min(size, limits.LOG.value // 2)


def describe_shortened_logs(run: Path) -> list[str]:
    """Return the warnings about node logs that were shortened because they exceeded the size limit.

    `run` is the run's directory. The result is one line that names all affected nodes, or an empty list.
    """
    nodes = ", ".join(sorted(marker.parent.name for marker in run.glob(f"nodes/*/{MARKER}")))
    return [f"the log of {nodes} was cut in the middle; keep more with --limit=log=VALUE"] if nodes else []
