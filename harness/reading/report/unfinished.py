"""Says what a run is still waiting for at the end of its history: missing work, or a service that is down."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

import msgspec

from splitbrain.checkers._invariant.evidence import describe_violation
from splitbrain.checkers._invariant.run import Run
from splitbrain.checkers._invariant.violations import list_unfinished_work
from splitbrain.checkers.service_account import get_service_account
from splitbrain.checkers.service_record import select_requests
from splitbrain.harness.history import History
from splitbrain.harness.reading.report import outages
from splitbrain.harness.reading.report.account import RunAccount
from splitbrain.harness.reading.report.fault_spans import FaultSpan

_SENTENCES_MAX = 3


def describe_interrupted_wait(account: RunAccount) -> str:
    """Return `describe_unfinished` for a run that was ended early, or else ""."""
    run = account.run
    is_interrupted = run.results is None or any(one.kind == "interrupted" for one in run.results.problems)
    if run.history is None or not is_interrupted:
        return ""
    return describe_unfinished(run.history, account.spans)


def describe_unfinished(history: History, spans: Sequence[FaultSpan]) -> str:
    """Return what was missing after the faults, or "" if nothing was, or if a fault was still active."""
    if not len(history) or get_service_account(history).periods[-1].kind not in ("baseline", "recovery"):
        return ""
    sentences = [*_describe_service(history, spans)]
    with suppress(msgspec.ValidationError):  # a user's workload may have other operations of these names
        sentences += _describe_work(Run(history), spans) if "check" in history.fs else ()
    return " ".join(sentences[:_SENTENCES_MAX])


def _describe_service(history: History, spans: Sequence[FaultSpan]) -> Iterator[str]:
    periods = get_service_account(history).periods
    first, last = periods[0], periods[-1]
    if outage := outages.find_lasting_outage(history, last.begin_ns, last.end_ns):
        fault = outages.find_nearest_fault(spans, outage.since, outage.since)
        onset = outages.describe_onset(fault, outage.since)
        yield f"{onset}, {outage.describe()}. {outage.describe_error()}".rstrip()
        return
    requests = select_requests(history)
    healed = requests.between(last.begin_ns)
    if not len(healed) or not spans:
        return
    before = requests.measure(first.begin_ns, first.end_ns)
    since_ns = int(healed.began_ns[len(healed) * 3 // 4])
    latest = requests.measure(since_ns, last.end_ns)
    is_ongoing = requests.measure((since_ns + int(healed.began_ns[-1])) // 2, last.end_ns).errors
    if is_ongoing and outages.has_more_errors(latest, before):
        yield (
            f"After {outages.name_fault(spans[-1])}, {latest.errors:,} of the last {latest.attempts:,} "
            f"requests still failed. Before the faults, {before.errors:,} of {before.attempts:,} did."
        )


def _describe_work(run: Run, spans: Sequence[FaultSpan]) -> Iterator[str]:
    for violation in list_unfinished_work(run, run.polls, are_final=True):
        if violation.may_be_page:
            continue
        checked = violation.poll.invoke.time / 1e9
        when = f"at {checked:.1f} s"
        first = run.select(violation.poll.query).get(violation.ids[0]) if violation.ids else None
        acknowledged = first.end.time / 1e9 if first else checked
        if fault := outages.find_nearest_fault(spans, acknowledged, checked):
            when = f"{checked - fault.begin:.0f} s after {outages.name_fault(fault)}"
        state = "That work was still missing" if violation.kind == "missing" else "That was still so"
        yield f"{describe_violation(run, violation)} {state} {when}."
    for name, poll in run.polls.latest.items():
        earlier, count = run.before_last_submit.get(name), poll.result.count
        if (
            earlier is not None
            and earlier is not poll
            and count is not None
            and earlier.result.count == count
        ):
            yield f"The check “{name}” must grow, but was still at {count}."
