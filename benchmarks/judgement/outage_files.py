"""Writes a case of an outage as a user would: as a system file, a fault plan and options."""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path

from benchmarks.judgement.outages import VICTIMS, Outage
from benchmarks.judgement.system_file import STORE

_APPLICATION = """
[operations]
order = { request = "POST /order/{id}", fail = 503 }

[checks]
listed = { request = "GET /list/", exactly_once = "order" }
"""
_REPLICAS = {"three": 3, "five": 5, "unpromised": 3}
_MAY_BE_AWAY = {"three": "one", "five": "minority", "cache": "cache"}


def format_system_file(case: Outage, *, knows_available: bool = True) -> str:
    """Return the file. For a release without `[available]`, it sets `failover` instead."""
    arguments = " ".join(f"'{name}={json.dumps(value)}'" for name, value in asdict(case.design).items())
    command = "command = " + json.dumps(f"python3 planted_outages.py {arguments}")
    lines = ["port = 8080"]
    if case.schedule != "default":
        lines.append(f"rate = {_choose_rate(case)}")
    if case.deadline != "default":
        lines.append(f'recovery = "{case.deadline}"')
    if case.workload != "invariant":
        lines.append(f'promises = ["{case.workload}"]')
    if case.is_during_fault and knows_available and case.layout in _MAY_BE_AWAY:
        lines.append(
            f'available = {{ without = ["{_MAY_BE_AWAY[case.layout]}"], within = "{case.deadline}" }}'
        )
    elif case.is_during_fault:
        lines.append(f'failover = "{case.deadline}"')
    if case.layout in _REPLICAS:
        lines += [command, f"nodes = {_REPLICAS[case.layout]}", 'leader = { request = "GET /leader" }']
    elif case.layout == "single":
        lines += [command, "nodes = 1"]
    else:
        lines += ['requests_to = ["api"]', f"[service.{VICTIMS[case.layout][0]}]", command, "port = 8080"]
        lines += ["[service.api]", command]
    return "\n".join([*lines, format_requests(case.workload)])


def format_requests(workload: str) -> str:
    """Return the tables of a workload's requests, for a server that refuses with the status 503."""
    return _APPLICATION if workload == "invariant" else STORE.replace("429", "503")


def _choose_rate(case: Outage) -> int:
    if case.deadline == "default":  # such runs are long
        return 6
    return 10 if case.is_during_fault else 15


def format_plan(case: Outage) -> str:
    return "\n".join(
        f'[[faults]]\nkind = "{fault.kind}"\ntarget = {json.dumps(fault.nodes)}\n'
        f"start = {fault.start:.1f}\nduration = {fault.seconds:.1f}\ntimes = 1\n"
        for fault in case.plan_faults()[0]
    )


def list_options(case: Outage, plan: Path) -> list[str]:
    options = ["--world=planted_outages:Outages", f"--workload={case.workload}", f"--seed={case.seed}"]
    if case.schedule == "default":
        target = "leader" if case.layout in _REPLICAS else VICTIMS[case.layout][0]
        return [*options, f"--nemesis={case.fault}:{target}"]
    return [*options, f"--nemesis={plan}", f"--time-limit={case.plan_faults()[1]:.1f}"]
