"""Recorded responses of a real Consul, so that comparisons with it also run where it is not installed.

A recording is a gzipped file of JSON lines in `tests/support/consul/`: Consul's version, and then one
`[request, response]` pair per line, with errors reduced to their kinds.
After changing a recorded test, put `consul` on the PATH and run

    SPLITBRAIN_RECORD=1 pytest tests/impl -k test_record_consul
"""

from __future__ import annotations

import gzip
import json
import os
import re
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

ERROR_KINDS = {
    "denied": r"lacks permission|^Permission denied: .* needs '",
    "policy name as token": "root ACL|default policy is not",
    "no UUID": "36 characters|wrong length|improperly formatted|is not a UUID",
    "bad name": "invalid Name",
    "no query": "non-existent prepared query",
    "query name taken": "existing query name|query named",
    "second catch-all": "with an empty name|catch-all",
    "template by ID": "resolved up by|template by its name",
    "query without session": "bound to a session|Template or a Session",
    "query without service": "name to query|Service.Service is required",
    "negative NearestN": "NearestN '",
    "two read modes": r"\?stale \w+ \?consistent",
    "no mesh": "Connect must|connect.enabled",
    "no peering": "peering must|no peering",
    "bad config kind": "config entry kind|kind of config entry",
    "bad path": "URL path|no such path",
    "session TTL": "Invalid Session TTL",
    "no session": "Session id |no session '",
    "passing weight": r"Weights\W+Passing",
    "warning weight": r"Weights\W+Warning",
    "two check types": "Interval and TTL",
    "no TTL": "TTL must|positive TTL",
    "no interval": "Interval must|positive Interval",
    "no enable": r"Missing value for|\?enable is",
    "bad enable": r"for enable:|\?enable:",
    "bad passing": r"\?passing",
    "tag without service": r"tag filter without|\?tag needs",
    "default reason": "no reason was|a stated reason",
    "no peer named": r"either \?id|by \?id",
    "two peers named": r"one of \?id|\?id and",
    "no such peer": "not found in the Raft",
    "no address": "SkipNodeUpdate",
    "no service name": r"Must provide.*Service\.Service",
    "other node": "not match node|register request node",
    "check of no service": "^ServiceID |has no service ",
    "no service": "^Unknown service",
    "no check": "^Unknown check",
    "stale index": "index is stale",
    "other index": "modify index",
    "other session": "session check for|has another session",
    "no key for index": "check index,|has no index",
    "no key for session": "check session,|it has no session",
    "lock delay": "lock delay",
    "locked": "already held|another session holds",
    "not locked": "isn't held|does not hold",
}
"""The errors that proconsul words differently, each with the keywords of both programs."""


def classify_error(text: str) -> str:
    """Reduce an error of `ERROR_KINDS` to its kind and the names that it quotes. Other text is unchanged."""
    text = re.sub(r"Keyring is empty.*|this agent has no keys.*", "<no keys>", text)
    for kind, keywords in ERROR_KINDS.items():
        if re.search(keywords, text):
            quoted = re.findall(r"""(?<!\w)(?:"[^"]*"|'(?![-_]')[^' ]*')""", text)
            return " ".join([f"<{kind}>", *quoted])
    return text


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
