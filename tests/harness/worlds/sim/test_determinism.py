"""The same seed gives the same run: to the byte of the history and the logs, and to the callback.

In one process and in several, whatever the order of sets of strings, and whatever the Python.
"""

from __future__ import annotations

import functools
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[4]
SCRIPT = Path(__file__).with_name("fingerprints.py")

CASES = ("register/partition/1", "gossip/kill/2", "set/swarm/3", "register/swarm/4")

OTHER_PYTHONS = [
    path
    for minor in range(11, 20)
    if minor != sys.version_info.minor
    and (path := shutil.which(f"python3.{minor}", path=os.environ.get("SPLITBRAIN_PYTHONS")))
]


def fingerprints(*cases: str, hash_seed: str, python: str = sys.executable) -> list[list[str | int]]:
    """Of each case, in a process of its own for all of them: what `fingerprints.py` prints."""
    done = subprocess.run(
        [python, str(SCRIPT), *cases],
        env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


@functools.cache
def first_fingerprints() -> list[list[str | int]]:
    return fingerprints(*CASES, hash_seed="0")


def test_a_seed_gives_the_same_run_twice_in_one_process_and_in_another_where_strings_hash_differently() -> (
    None
):
    firsts = dict(zip(CASES, first_fingerprints(), strict=True))
    # Each comes after others than there, and one after itself: nothing is left of what ran before.
    cases = (*reversed(CASES), CASES[0])
    for case, again in zip(cases, fingerprints(*cases, hash_seed="1"), strict=True):
        assert again == firsts[case], case


def test_another_seed_gives_another_run() -> None:
    runs = fingerprints("register/partition/1", "register/partition/5", hash_seed="0")
    for one, other in zip(*runs, strict=True):
        assert one != other


@pytest.mark.parametrize("python", OTHER_PYTHONS or [None])
def test_a_seed_gives_the_same_run_on_every_other_python_here(python: str | None) -> None:
    if python is None:
        pytest.skip("there is no other Python here (their folders can be given as SPLITBRAIN_PYTHONS)")
    modules = ("harness.run.loop", "harness.worlds.sim", "impl.program", "workloads.register")
    needed = "; ".join(f"import splitbrain.{module}" for module in modules)
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    if subprocess.run([python, "-c", needed], env=environment, capture_output=True, check=False).returncode:
        pytest.skip(f"{python} has not what splitbrain depends on")
    assert fingerprints(*CASES, hash_seed="2", python=python) == first_fingerprints()
