"""Runs `splitbrain` and `pytest` as a user would, in a directory of the user's own."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.cli import main

ROOT = Path(__file__).parents[2]
SPLITBRAIN = [sys.executable, "-m", "splitbrain.harness.cli"]
PYTEST = [sys.executable, "-m", "pytest", "-pno:cacheprovider"]
SHORT_DEFAULTS = """
import sys
from splitbrain.harness.cli import main
from splitbrain.harness.systems.described import guarantees

guarantees.RECOVERY_SECONDS, guarantees.RECOVERY_LIMIT_SECONDS = 1.0, 10.0
sys.exit(main(sys.argv[sys.argv.index("test") :]))
"""
"""A program that runs `splitbrain test` with short default deadlines."""


def build_environment():
    return {**os.environ, "PYTHONPATH": str(ROOT)}


def run(command, directory):
    return subprocess.run(
        command,
        cwd=directory,
        env=build_environment(),
        capture_output=True,
        text=True,
        check=False,
        timeout=600,
    )


def run_test(directory, *options, prefix=()):
    """Run `splitbrain test -v --json`, and return its document with the other output under "text"."""
    done = run([*prefix, *SPLITBRAIN, "test", "-v", "--json", *options], directory)
    document = json.loads(done.stdout)
    assert document["exit_code"] == done.returncode
    return {**document, "text": done.stderr}


def get_only_run(document):
    assert len(document.get("runs", ())) == 1, document["text"]
    return document["runs"][0]


def require_programs(*names):
    for name in names:
        if shutil.which(name) is None:
            pytest.skip(f"{name} is not installed")


def write_example(route, directory):
    require_programs("node")
    assert main(["init", route, str(directory)]) == 0
    return directory


def replace_in(file, old, new):
    text = file.read_text()
    assert old in text
    file.write_text(text.replace(old, new))
