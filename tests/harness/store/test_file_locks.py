"""Locks on files, which say that a process is at work."""

from __future__ import annotations

import errno
import fcntl
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.store import file_locks


def test_a_lock_ends_with_its_process_whatever_ends_it(tmp_path: Path) -> None:
    path = tmp_path / "lock"
    program = (
        "import sys; from splitbrain.harness.store import file_locks; file = open(sys.argv[1], 'wb');"
        "print(file_locks.acquire(file), flush=True); sys.stdin.read()"
    )
    argv = [sys.executable, "-c", program, str(path)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"True\n"
        assert file_locks.is_held(path)
        process.kill()
        process.wait()
        assert not file_locks.is_held(path)


def test_where_files_cannot_be_locked_nobody_is_kept_from_working(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def flock(*_: object) -> None:
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(fcntl, "flock", flock)
    path = tmp_path / "lock"
    with path.open("wb") as file:
        assert file_locks.acquire(file)
    assert file_locks.is_held(path)  # the file is taken at its word
