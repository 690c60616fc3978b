"""Writes a case as a user would: as a system file, and the options of `splitbrain test`."""

from __future__ import annotations

from benchmarks.judgement.cases import FAULT_AT, FAULT_SECONDS, RUN_SECONDS, Case
from benchmarks.judgement.planted.planted_server import PORT

RATE = 12

STORE = """
[http]
fail = 429
read = { request = "GET /value/{key}", missing = 404 }
write = { request = "PUT /value/{key}", body = "{value}" }
scan = { request = "GET /list/{prefix}" }
add = { request = "POST /counter/{key}", body = "{amount}" }
read_counter_value = { request = "GET /counter/{key}" }
"""

_APPLICATION = """
[operations]
order = { request = "POST /order/{id}", fail = 429, conflict = 409 }

[checks]
within = "2s"
listed = { request = "GET /list/", exactly_once = "order" }
"""

_AUDITED = _APPLICATION.replace("exactly_once", "at_least_once") + 'doubled = { request = "GET /doubled/" }\n'


def _has_other_service(case: Case) -> bool:
    needs_services = case.exemption.name in ("unless-failover", "own-unless")
    return needs_services or case.fault.victim == "other" or bool(case.exemption.other)


def format_system_file(case: Case) -> str:
    workload, exemption = case.workload, case.exemption
    lines = [f"port = {PORT}"]
    if not case.behaviour.has_queue:  # only the measurement of the capacity fills the queue
        lines.append(f"rate = {RATE}")
    if workload.promise:
        keys = ", ".join(filter(None, [f'model = "{workload.model}"', exemption.promise]))
        lines.append(f"promises = {{ {workload.promise} = {{ {keys} }} }}")
    elif exemption.promise:
        lines.append(f"promises.invariant = {{ {exemption.promise} }}")
    if case.behaviour.ignores_stop:
        lines.append('grace = "100ms"')
    if _has_other_service(case):
        lines += ['requests_to = ["server"]', "[service.other]", 'command = "python3 planted_server.py"']
        lines += [f"port = {PORT}", exemption.other, "[service.server]"]
    else:
        lines.append("nodes = 1")
    database = "{other}" if case.behaviour.needs_database else "none"
    lines.append(f'command = "python3 planted_server.py {{data}} {database} {case.behaviour.format()}"')
    application = _AUDITED if workload.is_audited else _APPLICATION
    return "\n".join(filter(None, [*lines, exemption.server, STORE if workload.promise else application]))


def list_options(case: Case, *, is_real: bool) -> list[str]:
    return [
        f"--world={'netns' if is_real else 'planted_world:Virtual'}",
        f"--workload={case.workload.promise or 'invariant'}",
        f"--nemesis={_format_fault(case)}",
        f"--time-limit={RUN_SECONDS}",
        f"--seed={case.seed}",
    ]


def _format_fault(case: Case) -> str:
    fault = case.fault
    if fault.kind is None:
        return "none"
    timing = f"start={FAULT_AT} duration={FAULT_SECONDS} times=1"
    if fault.name == "no-effect":
        return f"{fault.kind}[{timing}]"
    node = (fault.victim or "server") if _has_other_service(case) else "n1"
    return f"{fault.kind}:{node}[{timing}{' at=log:never' if fault.name == 'missed' else ''}]"
