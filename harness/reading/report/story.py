"""Tells the story of a failed run: the broken promise, the faults in order, and the proof.

The report's first screen, the terminal and issue.md all show this one `Story`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.kinds.narration import join_words, quote
from splitbrain.harness.faults.requests import is_transaction_end
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.reading.report import call_diagram, divergence, explanation, run_files, run_logs
from splitbrain.harness.reading.report.account import RunAccount, build_account
from splitbrain.harness.reading.report.after_crash import explain_doubts_by_crashes
from splitbrain.harness.reading.report.expectations import describe_expectation
from splitbrain.harness.reading.report.explanation import Explanation
from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.findings import Finding
from splitbrain.harness.reading.report.formatting import build_headline, format_seconds
from splitbrain.harness.reading.report.key_faults import choose_key_faults, get_fault_time, has_refused
from splitbrain.harness.reading.report.leader_sentences import describe_overlaps, describe_succession
from splitbrain.harness.reading.report.leaders import LEADER, Leaders
from splitbrain.harness.reading.report.log_events import map_ids_to_nodes
from splitbrain.harness.reading.report.logs import Log
from splitbrain.harness.reading.report.outage_story import tell_outage
from splitbrain.harness.reading.report.place import format_place
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.reading.report.script_steps import list_script_steps
from splitbrain.harness.store import FAILED, ProblemRecord, Results
from splitbrain.harness.store.anomalies import list_deciding_problems, rank_anomalies
from splitbrain.harness.store.calls import Call
from splitbrain.harness.store.signatures import choose_title, find_own_title, list_keys
from splitbrain.harness.store.violation import ViolationPlace
from splitbrain.harness.support.terminal import make_printable, pluralize
from splitbrain.harness.verdict import ADVICE

_THIRD_PARTY_REMEDY = re.compile(r"If \S+ is another project's program, .*")
"""The end of a problem's message, from `harness.run.dependencies`."""
TERMINAL_LINES_MAX = 10
_LINE_LENGTH_MAX = 400
_REPORT_SECONDS_MAX = 2.0
_EARLIER_CALLS_MAX = 3
_OTHER_ERRORS_MAX = 2
_ID_LENGTH_MIN = 12
"""A shorter ID of a node may occur in a message by chance."""


class Step(NamedTuple):
    """A fault, in words that a stranger knows. Paths and calls are in backticks."""

    at: float
    text: str
    rank: int = 0
    """0 for the most relevant."""
    span: FaultSpan | None = None

    def __str__(self) -> str:
        return f"At {format_seconds(self.at)}, {self.text}"


@dataclass(frozen=True, slots=True)
class Story:
    """The account of one failure."""

    headline: str
    expected: str
    steps: Sequence[Step]
    """The faults that matter most, in the order of time."""
    basis: str
    """How they were chosen."""
    other_steps: Sequence[Step]
    proof: Sequence[str]
    """What was seen, with the most telling sentence first."""
    explanation: Explanation | None
    """None if the failure has no time, as when the system did not recover."""
    errors: Sequence[LoggedError]
    """The logged errors that failed the run."""
    repeats: Sequence[str]
    other_symptoms: Sequence[str]
    settings: str
    """Those that the user gave or a hunt drew. One of them may be the whole cause."""
    kinds: Sequence[str] = ()
    """The kinds of the faults in `steps` and `other_steps`."""
    outage: Sequence[str] = ()
    """If the service or the work stopped: after which fault, what ended that, and what the nodes did."""
    witnesses: Collection[str] = ()
    """The nodes in the proof, and their leader. For a scripted test's assertion, those that it called."""
    two_leaders: str = ""
    """When two nodes led at once, if they did."""
    place: ViolationPlace | None = None
    """Where a simulated node has broken an invariant."""
    other_errors: Sequence[LoggedError] = ()
    """The logged errors that did not decide the outcome. One of them may still be the cause."""

    @property
    def logged_error_lines(self) -> list[str]:
        return [f"Logged: {one.name}, {one.occurrences}." for one in self.other_errors]

    @property
    def place_lines(self) -> list[str]:
        return format_place(self.place)

    def format_lines(self, lines_max: int = TERMINAL_LINES_MAX) -> list[str]:
        """Return the promise, the faults and the proof for a terminal. Faults make room for the proof."""
        first, proof = [f"Expected: {self.expected}"] * bool(self.expected), [f"Seen: {self.proof[0]}"]
        first = [f"{line} Settings: {self.settings}." if self.settings else line for line in first]
        if self.outage:
            proof.insert(0, f"Outage: {_join_fitting(self.outage)}")
            if lines_max <= len(first) + len(proof):  # the outage names its fault
                return [make_printable(_shorten(line)) for line in (*first, *proof)][-lines_max:]
        if self.two_leaders and lines_max > len(first) + len(proof) + 1:  # a fault needs a line too
            proof.insert(0, f"Two leaders: {self.two_leaders}")
        room = max(lines_max - len(first) - len(proof), 1)
        shown = [one for one in self.steps if one.rank < room]
        faults = [f"Fault: {one}" for one in shown] or [self.basis]
        if shown and (rest := len(self.steps) + len(self.other_steps) - len(shown)):
            others = pluralize(rest, "other fault")
            if kinds := sorted({*self.kinds} - {step.span.kind for step in shown if step.span}):
                others += f", including {join_words(kinds)}"
            faults[-1] = f"{_shorten(faults[-1])} (The report has {others}.)"
        rows = self.explanation.operations if self.explanation else ()
        operations = [
            f"  {format_seconds(row.sent)}  {row.text} via {row.node}"
            + (f", status and response: {row.response}" if row.response else f": {row.outcome}")
            for row in rows
        ]
        spare = room - len(faults)
        proof += operations if 1 < len(operations) <= spare or any(one.response for one in rows) else []
        proof += [f"  {one}" for one in self.proof[1:3] if one not in _shorten(f"Seen: {self.proof[0]}")]
        lines = [*map(_shorten, first), *faults, *map(_shorten, proof)]
        return [*map(make_printable, lines[:lines_max])]

    def format_lines_and_remedies(self, lines_max: int) -> list[str]:
        """Return `format_lines`, and any advice on another project's program that they lack."""
        lines = self.format_lines(lines_max)
        remedies = filter(_THIRD_PARTY_REMEDY.fullmatch, self.proof)
        return [*lines, *(make_printable(one) for one in remedies if one not in "".join(lines))]


class Analysis(NamedTuple):
    """What the report, the terminal and issue.md need to know about a run."""

    run: StoredRun
    logs: Sequence[Log]
    account: RunAccount
    explanations: Sequence[Explanation]
    story: Story | None
    """None unless the run has failed, or has shown an allowed anomaly."""


def analyze(run: StoredRun) -> Analysis:
    """Read the run's logs, and explain its failure."""
    if run.history is not None and run.results is not None:
        run = replace(run, results=divergence.relabel_reads_of_diverged_replicas(run.history, run.results))
    if run.results is not None:
        run = replace(run, results=explain_doubts_by_crashes(run.results))
    findings = explanation.list_findings(run)
    logs = run_logs.read_logs(run, findings[-1].at if findings else None)
    account = build_account(run, logs, (findings[-1].missing_on or findings[-1].nodes) if findings else ())
    explanations = explanation.build_explanations(account, findings)
    has_failed = run.results is not None and run.results.outcome in FAILED
    story = (
        _build_story(account, logs, next(iter(explanations), None)) if has_failed or explanations else None
    )
    return Analysis(run, logs, account, explanations, story)


def read_terminal_lines(directory: Path, lines_max: int = TERMINAL_LINES_MAX, symptom: str = "") -> list[str]:
    """Return the story of the run in `directory` without its headline, or [] if it has none."""
    story = read_story(directory, symptom)
    if story is None:
        return []
    place = format_place(story.place, is_brief=True)
    return [*story.format_lines_and_remedies(lines_max), *map(make_printable, place)]


def read_story(directory: Path, key: str = "") -> Story | None:
    """Return the story of the run's failure `key`, by default of its main one, or None if it has none."""
    with suppress(Exception):  # no error may hide the verdict, and writing the report has recorded it
        return analyze(run_files.load(directory).select_failure(key)).story
    return None


def _build_story(account: RunAccount, logs: Sequence[Log], main: Explanation | None) -> Story:
    run, results = account.run, account.run.subject
    assert results is not None and run.results is not None
    finding = main.finding if main else _locate_forbidden_line(results, logs)
    spans = [_place_at_call(one, run.calls) for one in account.spans]
    rows = [row for row in account.faults if row.span and not row.has_missed]
    returns = {
        span: "".join(f" {one}." for one in row.returns if get_fault_kind(span.kind).kills)
        for span, row in zip(spans, rows, strict=True)
    }
    carrying = call_diagram.list_carrying_calls(run.calls, main.operations) if main else []
    outage = tell_outage(run, finding, spans, logs)
    focus = outage.to_finding() if outage else _add_dependencies(run, finding)
    chosen = choose_key_faults(spans, focus, carrying, run.repeats)
    until = finding.detected_at if finding else results.seconds
    headline, _, why = build_headline(results)
    errors = [
        one.error
        for one in sorted(list_deciding_problems(results), key=lambda problem: problem.at != until)
        if one.error and one.kind in ("crash", "violation")
    ]
    if results.outcome == "crashed" and errors:
        headline += f": {errors[0].readable_name}"
    if finding is None:
        proof = [why, *(one.evidence.summary for one in rank_anomalies(results)[:3] if one.evidence)]
    elif crashes := [
        one for one in list_deciding_problems(results) if one.error and one.at == finding.at and one.status
    ]:
        proof = [
            f"{finding.text[:-1]} ({one.status}): {_remove_state_dump(one.error.title)}"
            for one in crashes
            if one.error
        ]
        for node_id, node in map_ids_to_nodes(logs, run.leadership.list_log_patterns()).items():
            if len(node_id) >= _ID_LENGTH_MIN:
                proof = [sentence.replace(node_id, node) for sentence in proof]
        proof.append(describe_restart(crashes[0]))
    elif finding.evidence is None:
        proof = [why, finding.text]
    else:
        # An operation alone, such as a read, does not say what is wrong with it.
        fits_line = 0 < len(finding.reason) <= _LINE_LENGTH_MAX - len("Seen: ")
        is_reason_first = fits_line or results.outcome == "no liveness"
        proof = [finding.reason, finding.text] if is_reason_first else [finding.text, finding.reason]
        if (advice := str(finding.evidence.details.get(ADVICE, ""))) in proof[0]:
            proof[1] = proof[1].replace(advice, "").strip()
        proof += [
            main.summary if main else "",
            "" if finding.reason else finding.evidence.summary,
            why,
        ]
    proof[1:1] = _THIRD_PARTY_REMEDY.findall(
        "\n".join(one.message for one in list_deciding_problems(results))
    )[:1]
    own = list_keys(results)
    return Story(
        headline,
        describe_expectation(run.test, results, run.place.rule if run.place else ""),
        _list_steps(chosen.spans, account.leaders, until, run.calls, carrying, returns),
        run.explain_unknown_faults() if run.history is None else chosen.basis,
        [Step(one.begin, f"{one.sentence}.{returns[one]}") for one in spans if one not in chosen.spans],
        [*dict.fromkeys(filter(None, proof))] or [results.summary],
        main,
        errors,
        run.repeats.describe() if run.repeats else (),
        [
            find_own_title(run.results, one) or choose_title(one, "")
            for one in list_keys(run.results)
            if one not in own
        ],
        ", ".join(f"{name}={value}" for name, value in run.test.extra.items()) if run.test else "",
        sorted({span.kind for span in spans if span.kind}),
        outage.sentences if outage else (),
        {*main.finding.nodes, *(row.node for row in main.operations), *(one.name for one in main.involved)}
        if main
        else {step.node for step in list_script_steps(run)},
        describe_overlaps(account.leaders),
        run.place,
        run.results.log_findings[:_OTHER_ERRORS_MAX],
    )


def _remove_state_dump(title: str) -> str:
    """Remove a bracket that the limit on a message's length has cut off. The log's excerpt has it."""
    return re.sub(r" \[[^\[\]]* \[cut\]", " […]", title)


def describe_restart(crash: ProblemRecord) -> str:
    """Say why a node that can have a restart policy stayed down, or return ""."""
    if not crash.exits:
        return ""
    if not crash.exits[-1].is_covered:
        return f"No restart policy of {crash.node} covers this exit."
    return (
        ""
        if crash.exits[-1].has_come_back
        else f"{crash.node} did not come back, despite its restart policy."
    )


def _add_dependencies(run: StoredRun, finding: Finding | None) -> Finding | None:
    """Add the other services to the nodes of an exit that followed a fault of something that it uses."""
    if finding is None or run.test is None or run.results is None:
        return finding
    if not any(
        crash.at == finding.at and crash.exits and crash.exits[0].disturbance
        for crash in run.results.problems
    ):
        return finding
    others = (hosts for hosts in run.test.roles.services.values() if {*hosts}.isdisjoint(finding.nodes))
    return replace(finding, nodes=(*finding.nodes, *(host for hosts in others for host in hosts)))


def _locate_forbidden_line(results: Results, logs: Sequence[Log]) -> Finding | None:
    """Date a line that fails the run by its timestamp. The history does not have it."""
    for error in (
        one.error for one in list_deciding_problems(results) if one.kind == "violation" and one.error
    ):
        for log in (one for one in logs if one.node == error.node):
            if 0 < error.line <= log.head and (at := log.times[error.line - 1]) is not None:
                return Finding(error.name, at, (log.node,), f"{log.node} logged it at {format_seconds(at)}.")
    return None


def _place_at_call(span: FaultSpan, calls: Sequence[Call]) -> FaultSpan:
    """Give a fault on a request the time of its arrow in the diagram. The history learns of it later."""
    if not span.is_at_request or not (times := [get_fault_time(one) for one in calls if one.fault]):
        return span
    at = min(times, key=lambda one: abs(one - span.begin))
    return replace(span, requested=at, begin=at) if abs(at - span.begin) < _REPORT_SECONDS_MAX else span


def _describe_transaction(span: FaultSpan, calls: Sequence[Call]) -> str:
    """Say what preceded the end of a transaction that a fault hit. The record has no connections."""
    hit = next((call for call in calls if call.fault and get_fault_time(call) == span.begin), None)
    if hit is None or hit.error or not is_transaction_end(hit.request):
        return ""
    earlier = [
        call.request
        for call in calls
        if (call.caller, call.callee) == (hit.caller, hit.callee)
        and call.sent < hit.sent
        and call.outcome != "pushed"
    ]
    names = join_words([*map(quote, earlier[-_EARLIER_CALLS_MAX:])])
    return (
        f"It followed {names} between the same hosts, though perhaps on another connection." if names else ""
    )


def _list_steps(
    spans: Sequence[FaultSpan],
    leaders: Leaders,
    until: float,
    calls: Sequence[Call],
    carrying: Sequence[Call],
    returns: Mapping[FaultSpan, str],
) -> list[Step]:
    """Put ranked faults in order, with what the logs add about the leader up to the time `until`."""
    steps, told = [], list[str]()
    for rank, span in sorted(enumerate(spans), key=lambda pair: pair[1].begin):
        names = [one.node for one in span.leaders]
        note = describe_succession(leaders, span, until)
        if any(has_refused(span, one) for one in carrying):
            note = "A refused call carried the failed request's ID."
        elif span.is_at_request and any(one.fault and get_fault_time(one) == span.begin for one in carrying):
            note = "That call carried the failed request's ID."
        elif span.is_at_request:
            note = _describe_transaction(span, calls) or note
        if not (span.is_ambient or span.is_at_request):
            if not note and names != told and len(names) == 1 < len(leaders.homes):
                note = "" if LEADER in span.sentence else f"The leader before it was {names[0]}."
            told = names
        text = f"{span.sentence}. {note}".rstrip() + returns[span]
        steps.append(Step(span.begin, text, rank, span))
    return steps


def _join_fitting(sentences: Sequence[str]) -> str:
    """Join the first sentence and those of the others that fit into its line."""
    line = sentences[0]
    for sentence in sentences[1:]:
        if len(f"Outage: {line} {sentence}") <= _LINE_LENGTH_MAX:
            line += f" {sentence}"
    return line


def _shorten(line: str) -> str:
    line = line.partition("\n")[0]
    return line if len(line) <= _LINE_LENGTH_MAX else f"{line[: _LINE_LENGTH_MAX - 1]}…"
