"""Invariants of service discovery while servers cannot be reached.

Verifies
--------
- Outages Are Not Absences: a DNS lookup whose first query fails gets SERVFAIL, unless its datacenter is
  unknown. Any other response tells the client that the name has no records.
"""

from __future__ import annotations

import asyncio

from splitbrain.impl.requests import RequestFailed
from splitbrain.impl.simulation.shell.hooks import Observation, observe_async
from splitbrain.impl.simulation.shell.subject import Subject


def _read_answer_code(response: bytes) -> str | None:
    """Return the name of a response's RCODE (RFC 1035, section 4.1.1), or None if it reports a failure."""
    return {0: "NOERROR", 3: "NXDOMAIN"}.get(response[3] & 0xF)


def observe_dns(subject: Subject, server: object) -> None:
    """Check the response codes of the DNS server `server`. Each lookup has its own task."""
    errors: dict[object, list[str]] = {}  # the error of each of a lookup's queries, or "" for an answer

    def observe_query(*request: object, **options: object) -> Observation:
        outcomes = errors.get(asyncio.current_task(), [])
        try:
            yield
            outcomes.append("")
        except RequestFailed as error:
            outcomes.append("" if str(error).endswith("No path to datacenter") else str(error))

    def observe_lookup(*request: object, **options: object) -> Observation:
        task = asyncio.current_task()
        outcomes = errors[task] = []
        try:
            response = yield
        finally:
            del errors[task]
        if outcomes and outcomes[0] and response and (code := _read_answer_code(response)):
            subject.report("Outages Are Not Absences", f"responds {code} after the error {outcomes[0]!r}")

    observe_async(subject.agent, "send_request", observe_query)
    observe_async(server, "_build_response", observe_lookup)
