"""A real Consul and proconsul, asked the same: what is compared of their answers, and what is not.

What is drawn by chance or counted by each for itself is compared by its place: ids, indexes, addresses.
"""

from __future__ import annotations

import http.client
import json
import re
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from tests.support.recordings import classify_error

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")

OTHERWISE = frozenset(
    (
        # What proconsul does not have, or Consul leaves out if it is 0.
        *("Partition", "Namespace", "PeerName", "Locality", "ExposedPort", "Port"),
        *("Proxy", "Connect", "ServiceProxy", "ServiceConnect"),
        *("grpc_port", "grpc_tls_port", "non_voter", "read_replica"),
        *("serf_protocol_current", "serf_protocol_max", "serf_protocol_min"),
        # See docs/proconsul/consul.md: LockIndex fences, and the rest is told of fewer, or of more.
        *("LockIndex", "Definition", "Type", "Interval", "Timeout", "StableSince", "Alive"),
        # What Consul says of some transactions and queries besides.
        *("ConsistencyLevel", "NotModified", "Backend", "ResultsFilteredByACLs", "Index"),
        *("LastContact", "KnownLeader"),
    )
)
COUNTED = ("CreateIndex", "ModifyIndex", "LTime", "LastTerm", "LastIndex")
"""Each counts for itself."""

NULLS = ("/execute", "/v1/txn", "/v1/agent/health")
"""Lists are null there that are empty everywhere else."""

PARSERS = {
    "request": "Request decode failed",
    "transaction": "Failed to parse body|cannot read the transaction",
    "filter": "Failed to create boolean|invalid filter",
    "limit": r"Bad limit|\?limit:",
    "node filter": "Invalid node filter",
    "autopilot": "Error parsing autopilot|cannot read the autopilot",
    "DNS TTL": "Bad DNS TTL",
}
"""The start of each parser's errors. The rest comes from a library, and is not compared."""

HEADERS = ("content-type", "allow", "x-consul-reason", "x-consul-contenthash", "x-consul-default-acl-policy")
PRESENT = ("x-consul-index", "x-consul-knownleader", "x-consul-lastcontact")
"""Only whether they are there."""


def shorten_parser_error(text: str) -> str:
    for subject, start in PARSERS.items():
        text = re.sub(f"(?:{start}).*", f"<unreadable {subject}>", text, flags=re.DOTALL)
    return re.sub(r"(Session TTL '.*?' invalid).*", r"\1", text, flags=re.DOTALL)


class Step(NamedTuple):
    method: str
    path: str
    content: Any = ""
    session: str = ""
    """By what name later steps know the session or the query that this one makes."""


class Side:
    """One of the two."""

    def __init__(self, command: list[str], address: str, log: Path) -> None:
        self.address = address
        argv = [*command, "agent", "-dev", "-node=node", f"-bind={address}", f"-client={address}"]
        argv.append("-hcl=connect { enabled = false } peering { enabled = false }")
        with log.open("wb") as file:
            self.process = subprocess.Popen(argv, stdout=file, stderr=file, cwd=log.parent)
        self.sessions: dict[str, str] = {}
        self.indexes: dict[str, int] = {}
        self._connection = http.client.HTTPConnection(address, 8500, timeout=20)

    def stop(self) -> None:
        self._connection.close()
        self.process.terminate()
        self.process.wait()

    def ask(self, method: str, path: str, body: bytes = b"") -> tuple[int, Mapping[str, str], bytes]:
        """Status, headers and body."""
        try:
            self._connection.request(method, path, body)
            answer = self._connection.getresponse()
            return answer.status, {name.lower(): value for name, value in answer.getheaders()}, answer.read()
        except (http.client.HTTPException, OSError):
            self._connection.close()
            raise

    def await_ready(self) -> None:
        def is_ready() -> bool:
            try:
                return bool(json.loads(self.ask("GET", "/v1/health/node/node")[2]))
            except (http.client.HTTPException, OSError, ValueError):
                return False

        self.until(is_ready)

    def until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + 40
        while not condition():
            assert time.monotonic() < deadline, f"{self.address} is not ready"
            time.sleep(0.1)

    def has(self, path: str) -> bool:
        return self.ask("GET", path)[0] == 200

    def do(self, step: Step) -> Any:
        """What is compared of the answer."""
        content = step.content if isinstance(step.content, str) else json.dumps(step.content)
        status, headers, body = self.ask(step.method, self._own(step.path), self._own(content).encode())
        if any(one in step.path for one in NULLS):
            body = re.sub(rb'"(Checks|Tags|ServiceTags)": null', rb'"\1": []', body)
        try:
            value = json.loads(body)
        except ValueError:
            value = body.decode().strip()
        if step.session and status == 200:
            self.sessions[step.session] = value["ID"]
        for entry in value if isinstance(value, list) else ():
            if "Key" in entry:
                self.indexes[entry["Key"]] = entry["ModifyIndex"]
        if "?passing" in step.path and status == 200:  # whoever is left out there disturbs the order
            value.sort(key=lambda one: (one["Node"]["Node"], one["Service"]["ID"]))
        if "/execute" in step.path and status == 200:  # in any order
            value["Nodes"].sort(key=lambda one: (one["Node"]["Node"], one["Service"]["ID"]))
        if step.path.startswith(("/v1/session/list", "/v1/session/node")) and status == 200:  # by their ids
            value.sort(key=lambda one: one["CreateIndex"])
        return status, self._told(headers) if status == 200 else (), self._comparable(value)

    def _told(self, headers: Mapping[str, str]) -> tuple[Any, ...]:
        return (
            *(headers.get(name, "").replace("; charset=utf-8", "") for name in HEADERS),
            *(name in headers for name in PRESENT),
        )

    def _own(self, text: str) -> str:
        """With this side's ids and indexes."""
        text = re.sub(
            r"SESSION\d",
            lambda name: self.sessions.get(name[0], f"{'0' * 8}-0000-4000-8000-{'0' * 12}"),
            text,
        )
        return re.sub(r"INDEX\(([^)]*)\)", lambda key: str(self.indexes.get(key[1], 77)), text)

    def _comparable(self, value: Any, name: str = "") -> Any:
        match value:
            case dict():
                return {
                    self._named(key): self._comparable(one, key)
                    for key, one in value.items()
                    if key not in OTHERWISE
                }
            case list():
                shown = [self._comparable(one) for one in value]
                if name == "Checks" and all("CheckID" in one for one in shown):  # in any order
                    shown.sort(key=lambda one: (one["Node"], one["CheckID"]))
                return shown
            case str():
                value = re.sub(
                    r"modify index \d+ != \d+", "modify index", value.replace(self.address, "ADDRESS")
                )
                return classify_error(self._named(shorten_parser_error(value)))
        return bool(value) if name in COUNTED else value

    def _named(self, text: str) -> str:
        names = {id_: session for session, id_ in self.sessions.items()}
        return UUID.sub(lambda id_: names.get(id_[0], "ID"), text)
