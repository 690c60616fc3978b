"""Recorded responses of a real Consul, so that comparisons with it also run where it is not installed.

A recording is a gzipped file of JSON lines in `tests/support/consul/`: Consul's version, and then one
`[request, response]` pair per line. After changing a recorded test, put `consul` on the PATH and run

    SPLITBRAIN_RECORD=1 pytest tests/impl -k test_record_consul
"""

from __future__ import annotations

import gzip
import json
import os
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

DIRECTORY = Path(__file__).with_name("consul")
CONSUL = shutil.which("consul")

Exchange = tuple[Any, Any]
"""A request and its response, as JSON values."""

needs_consul = pytest.mark.skipif(
    CONSUL is None, reason="no `consul` on PATH: only its recorded responses are compared"
)
records = pytest.mark.skipif(
    not os.environ.get("SPLITBRAIN_RECORD"), reason="SPLITBRAIN_RECORD=1 records the `consul` on PATH again"
)


def save(name: str, exchanges: Iterable[Exchange]) -> None:
    assert CONSUL is not None, "no `consul` on PATH"
    version = subprocess.run([CONSUL, "version"], capture_output=True, text=True, check=True).stdout
    lines = [version.splitlines()[0], *exchanges]
    text = "".join(json.dumps(line, sort_keys=True) + "\n" for line in lines)
    (DIRECTORY / f"{name}.jsonl.gz").write_bytes(gzip.compress(text.encode(), mtime=0))


def load(name: str) -> list[Exchange]:
    with gzip.open(DIRECTORY / f"{name}.jsonl.gz", "rt") as file:
        _version, *exchanges = map(json.loads, file)
    return exchanges


def assert_matches(name: str, exchanges: Iterable[Exchange]) -> None:
    """Compare `exchanges` with the recording, and stop at the first difference."""
    for number, (actual, recorded) in enumerate(zip(exchanges, load(name), strict=True), 2):
        request, response = json.loads(json.dumps(actual))
        where = f"{name}.jsonl.gz, line {number}"
        assert request == recorded[0], f"{where}: the test sends other requests; record Consul again"
        assert response == recorded[1], f"{where}: {request}\nproconsul: {response}\nConsul: {recorded[1]}"
