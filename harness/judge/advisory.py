"""Turns the failures after a new address into a finding, in a hunt whose user has not named that fault.

Some deployments have fixed addresses. A failure from before the fault stays a failure, and so does a run that
has only open failures.

The user names the fault in `--nemesis`, as the cell's own command does, or in `survives`, a kept failure or
`must_survive`.
"""

from __future__ import annotations

from msgspec.structs import replace

from splitbrain.harness.faults.timeline import list_effective_faults
from splitbrain.harness.history import History
from splitbrain.harness.records.standings import describe_keys_beside_open
from splitbrain.harness.store import FAILED, Results
from splitbrain.harness.store.failures import list_all_failures
from splitbrain.harness.verdict import FINDINGS, Excuse, Verdict

_EXCUSE = Excuse("exemption", "fixed-addresses", "The system does not promise to survive a new address.")
_REMEDY = 'To make this a failure, set `must_survive = ["readdress"]` under [hunt].'


def demote_failures(results: Results, history: History, service: str) -> None:
    """Make the run `allowed`, with a finding, if the new address of `service` can explain its failures."""
    starts = [fault.start.begun.time / 1e9 for fault in list_effective_faults(history) if fault.start]
    if results.outcome not in FAILED or not starts or results.is_open:
        return
    failures = [failure for failure in list_all_failures(results, history) if failure.excuse is None]
    if any(failure.interval and failure.interval[1] < min(starts) for failure in failures):
        return
    sources = {id(failure.source) for failure in failures}
    title = f"The system fails if {service} gets a new address"
    why = describe_keys_beside_open(results.standings) or results.summary.removesuffix(".")
    sentence = f"{title}: {why}. {_REMEDY}"
    results.problems = [
        replace(problem, excuse=_EXCUSE) if id(problem) in sources else problem
        for problem in results.problems
    ]
    results.verdicts = [
        replace(verdict, valid="allowed", excuse=_EXCUSE) if verdict.valid == "invalid" else verdict
        for verdict in results.verdicts
    ]
    results.verdicts.append(
        Verdict(
            checker="new-address", valid="valid", summary=f"{title}.", details={FINDINGS: {title: sentence}}
        )
    )
    results.outcome, results.summary, results.standings = "allowed", sentence, []
