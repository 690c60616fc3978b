"""Says where an exemption has covered more than its author may expect. No remark changes an outcome."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from splitbrain.harness.faults.timeline import Fault, list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.history.standard_functions import is_write
from splitbrain.harness.reading.judge.judgement import collect_sentences
from splitbrain.harness.reading.judge.losses import find_lost_writes, is_acknowledged
from splitbrain.harness.reading.judge.weakening import Loss
from splitbrain.harness.reading.judge.windows import (
    Terms,
    find_cleanly_stopped_nodes,
    find_failing_statuses,
    list_windows,
)
from splitbrain.harness.verdict import FINDINGS, UNTESTED, Verdict

_LOSS_IN_STOP = "A graceful stop lost acknowledged writes"


def note_untested_durability(history: History, terms: Terms, verdict: Verdict) -> Verdict:
    """Return the verdict, with a note if it passes although `loses` required no write to survive a fault."""
    bounded = [one for one in terms.unless if one.only_loses_writes and one.window_seconds is not None]
    if not bounded or verdict.valid not in ("valid", "allowed"):
        return verdict
    windows = list_windows(history, terms)
    losses = [window.loss for window in windows if window.loss]
    for exemption in bounded:
        times = [window.begin_ns for window in windows if window.loss and window.exemption == exemption]
        if times and not _has_binding_write(history, losses, max(times)):
            seconds = f"{exemption.window_seconds:g} s"
            note = (
                f"The run did not test durability: no write was older than `loses` ({seconds}) at the next "
                f"{exemption.after}. Without your times for it, that fault would wait for such a write."
            )
            untested = [*collect_sentences([verdict], UNTESTED), note]
            verdict = replace(verdict, details={**verdict.details, UNTESTED: untested})
    return verdict


def describe_clean_stops(history: History, terms: Terms) -> str | None:
    """Return a sentence on the nodes whose clean stop a user might mistake for an exempt crash, or None."""
    exemptions = [one for one in terms.unless if one.after == "crash" and not one.covers_clean_stops]
    if not exemptions:
        return None
    covered = {node for exemption in exemptions for node in exemption.nodes or terms.nodes}
    stopped = {node for fault in list_injected_faults(history) for node in find_cleanly_stopped_nodes(fault)}
    nodes = ", ".join(sorted(covered & stopped))
    return f"{nodes} handled the stop signal and exited with status 0, which is no crash." if nodes else None


def note_loss_in_clean_stop(verdict: Verdict, stops: str) -> Verdict:
    """Return the verdict with its finding. `stops` comes from `describe_clean_stops`."""
    sentence = (
        f"{_LOSS_IN_STOP}: {stops} That is expected of data in memory. If the program should save its data "
        "when it stops, add `loses` beside `unless` to make this a failure."
    )
    return replace(verdict, details={**verdict.details, FINDINGS: {_LOSS_IN_STOP: sentence}})


def list_failing_stops(history: History) -> list[Fault]:
    """Return the graceful stops that count as crashes only because of an exit status."""
    return [fault for fault in list_injected_faults(history) if find_failing_statuses(fault)]


def note_loss_in_failing_stop(history: History, verdict: Verdict, stops: Sequence[Fault]) -> Verdict:
    """Return the verdict with its finding. `stops` comes from `list_failing_stops`."""
    exits = {
        f"{node} ended with {status}" for one in stops for node, status in find_failing_statuses(one).items()
    }
    sentence = f"{_LOSS_IN_STOP}: {' and '.join(sorted(exits))}, which counts as a crash."
    if writes := find_lost_writes(history, verdict.evidence):
        spans = [(one.start.begun.time, one.end_ns) for one in stops if one.start]
        if late := sum(any(begin < at < end for begin, end in spans) for at in writes.lost_ns):
            sentence += f" The system acknowledged {late:,} of the lost writes after the stop signal."
    sentence += " With status 0, and `loses` beside `unless`, this would be a failure."
    return replace(verdict, details={**verdict.details, FINDINGS: {_LOSS_IN_STOP: sentence}})


def _has_binding_write(history: History, losses: Sequence[Loss], before_ns: int) -> bool:
    """Return whether a write that none of the losses covers was acknowledged before that time."""
    return any(
        not any(loss.covers(invoke, done) for loss in losses)
        for invoke, done in history.pairs()
        if done and done.time < before_ns and is_acknowledged(invoke, done)
        if is_write(invoke) and invoke.f != "check"
    )
