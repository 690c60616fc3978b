"""Says in plain words what a run's clients did, and what the system should have done."""

from __future__ import annotations

from collections import Counter

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.kinds.narration import join_words
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.report.formatting import has_script_failed
from splitbrain.harness.reading.report.outage_evidence import find_outage_evidence
from splitbrain.harness.reading.report.raft_rules import RULES
from splitbrain.harness.records.spec import IDLE
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.store.anomalies import rank_anomalies
from splitbrain.harness.store.signatures import list_keys
from splitbrain.harness.support.terminal import pluralize


def is_unsupported(completion: Op) -> bool:
    """Return whether a workload tried an operation that the client lacks. It never reached the system."""
    return completion.type == "fail" and completion.error_code == ErrorCode.UNSUPPORTED


def describe_load(test: TestRecord, results: Results, history: History | None = None) -> str:
    """Return the instruction to start the run's clients, or "" if it had none."""
    if test.workload == IDLE or not results.operations:
        return ""
    sent = Counter({name: sum(ends.values()) for name, ends in results.counts.items()})
    if history is not None:
        sent -= Counter(event.f for event in history.ops if is_unsupported(event))
    counts = ", ".join(f"{count:,} `{name}`" for name, count in sent.items())
    if test.drives_application:  # its functions' names are the harness's
        counts = pluralize(sent["submit"], "request")
        if sent["probe"]:
            counts += f", and {sent['probe']:,} more as probes of whether the system had recovered"
    reads = f" Reads use the mode `{test.reads}`." * (test.reads != "consistent")
    return (
        f"Run clients that {test.activity or 'send operations'}: "
        f"{test.concurrency} at a time, with up to {test.highest_rate:g} operations a second in all, "
        f"and a timeout of {test.operation_timeout:g} s. This run sent {counts}.{reads}"
    )


def describe_expectation(test: TestRecord | None, results: Results, rule: str = "") -> str:
    """Return the promise that the failure broke. A crash or an outage breaks none of the workload's.

    `rule` is the program's own statement of a broken invariant.
    """
    if results.outcome == "crashed":
        return "A node that has been started keeps running until it is stopped."
    if results.outcome == "no liveness":
        if has_script_failed(results):
            return "What the test waits for happens within the timeout of that wait."
        outage = find_outage_evidence(results)
        if outage and outage.promise:
            return outage.promise
        if outage and outage.away and outage.within is not None:
            return f"The system serves without {join_words(outage.away)}, after at most {outage.within:g} s."
        if outage and outage.deadline is not None:
            return (
                f"The system works again within {outage.deadline:g} s each time that its faults have ended."
            )
        bound = test and test.said and max(test.said.recovery_bound, test.said.recovery_limit or 0)
        return (
            f"The system works again {f'within {bound:g} s ' if bound else ''}after the last fault has ended."
        )
    broken = {one.checker for one in results.verdicts if one.valid == "invalid"}
    anomalies = rank_anomalies(results)
    if anomalies and anomalies[0].verdict.checker == "replicas":  # as in the headline
        return "After the last fault has ended, all replicas come to hold the same data."
    if list_keys(results) == ["locks:lock-is-not-free"]:
        return "A lock that its holder has abandoned becomes free again."
    if list_keys(results) == ["sessions:version-numbers"]:
        return "Each write takes effect once, and gets a version number of its own."
    if broken == {"harm"}:
        return "Faults cause no lasting latency, busy loop or leak, and a node exits on its stop signal."
    if broken == {"assertions"}:
        return "The system's own assertions hold."
    if not broken and any(one.code == "log-pattern" for one in results.problems):
        return "No node logs a line that the test forbids."
    if not broken and (rules := [one.detail for one in results.problems if one.code == "invariant"]):
        return (
            f"The invariant “{rules[0]}” holds after every step. {RULES.get(rules[0] or '', rule)}".rstrip()
        )
    return test.promise if test else ""
