"""Writes a case of default settings as a new user would: as a system file, and options without any time."""

from __future__ import annotations

import json
from dataclasses import asdict

from benchmarks.judgement.defaults import DefaultCase
from benchmarks.judgement.outage_files import format_requests

_NODES = {"single": 1, "three": 3, "five": 5}
_SERVICES = {"database": ("db", "api"), "worker": ("db", "api", "worker")}
_RATE = 6
_MARGIN_SECONDS = 1
"""By how much a declared time exceeds the takeover."""


def format_system_file(case: DefaultCase) -> str:
    arguments = " ".join(f"'{name}={json.dumps(value)}'" for name, value in asdict(case.traits).items())
    command = "command = " + json.dumps(f"python3 planted_defaults.py {arguments}")
    lines = ["port = 8080", f"rate = {_RATE}", _format_promise(case), _format_declaration(case)]
    if case.leader == "named":
        lines.append('leader = { request = "GET /leader" }')
    if case.layout in _NODES:
        lines += [command, f"nodes = {_NODES[case.layout]}", 'env = { PEERS = "{nodes}" }']
    else:
        lines.append('requests_to = ["api"]')
        for service in _SERVICES[case.layout]:
            lines += [f"[service.{service}]", command, "port = 8080" if service == "db" else ""]
    return "\n".join(filter(None, [*lines, format_requests(case.workload)]))


def _format_promise(case: DefaultCase) -> str:
    if case.loses == "0s":
        return "" if case.workload == "invariant" else f'promises = ["{case.workload}"]'
    limit = "" if case.loses == "all" else f', loses = "{case.loses}"'
    return f'promises.{case.workload} = {{ unless = "crash"{limit} }}'


def _format_declaration(case: DefaultCase) -> str:
    seconds = case.traits.takeover_seconds + _MARGIN_SECONDS
    return {
        "nothing": "",
        "failover": f'failover = "{seconds:g}s"',
        "available": f'available = {{ without = ["one"], within = "{seconds:g}s" }}',
        "no-failover": "available = { without = [] }",
    }[case.declares]


def list_options(case: DefaultCase) -> list[str]:
    return [
        "--world=planted_defaults:Defaults",
        f"--workload={case.workload}",
        f"--seed={case.seed}",
        f"--nemesis={case.faults.replace('-', ':').replace('+', ',')}",
    ]
