"""Run `splitbrain night` as a process and read its record."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from splitbrain.harness.store import night_files
from splitbrain.harness.store.night import NightRecord

ROOT = Path(__file__).resolve().parents[2]


def begin(cwd: Path, *arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "splitbrain.harness.cli", "night", *arguments],
        cwd=cwd,
        env={**os.environ, "PYTHONPATH": os.pathsep.join([str(ROOT), str(cwd)])},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def last(cwd: Path) -> NightRecord:
    return night_files.read(night_files.list_nights(cwd / "store")[0])


def plan(cwd: Path, text: str) -> str:
    (cwd / "night.toml").write_text(text)
    return "night.toml"
