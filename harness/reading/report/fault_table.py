"""Builds the table of a run's faults: what each one did, which node led, and which clients were served."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from splitbrain.checkers.service_account import Service
from splitbrain.checkers.service_record import PeriodRecord, read_periods
from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.faults.kinds.narration import join_words, quote
from splitbrain.harness.faults.operations import OBSERVATIONS, is_fault_start, list_nemesis_operations
from splitbrain.harness.history import History
from splitbrain.harness.reading.report import series
from splitbrain.harness.reading.report.fault_service import FaultService, Side
from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.formatting import (
    describe_fault_effect,
    describe_side,
    format_duration,
    format_fault_name,
    format_leaders,
    get_fault_statistics,
)
from splitbrain.harness.reading.report.leader_sentences import describe_leaders_during
from splitbrain.harness.reading.report.leaders import Leaders
from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.store import FaultChartStyleRecord
from splitbrain.harness.support.terminal import pluralize

_DEFAULT_COLOUR = "#8a8a8a"
_LATE_SECONDS_MIN = 1.0


@dataclass(frozen=True, slots=True)
class FaultRow:
    """One fault, for the table, the chart and the terminal. Times are in seconds since the run began."""

    start: float
    end: float
    kind: str
    sentence: str
    """What was done, as a clause in the past tense. Paths and calls are in backticks."""
    label: str
    """A few words for the chart."""
    colour: str = _DEFAULT_COLOUR
    leaders: Sequence[str] = ()
    """A clause for each datacenter."""
    sides: Sequence[Side] = ()
    number: int = 0
    span: FaultSpan | None = None
    returns: Sequence[str] = ()
    """Clauses on when the nodes that had stopped serving served again."""
    recovery: str = ""
    """Those clauses, and what the judge found after the fault."""

    @property
    def has_missed(self) -> bool:
        return self.span is not None and self.span.has_missed

    @property
    def counted_until(self) -> float:
        """The end of the period that `sides` count, which a click shows. An instant gets a second."""
        end = self.end if self.span is None else self.span.stopped
        return end if end > self.start else self.start + 1

    def describe_effects(self) -> str:
        """Say which operations succeeded during the fault and which nodes led, or return ""."""
        counts = [
            f"{side.service.successes:,} of {side.service.attempts:,} via {side.name}"
            if side.service.attempts
            else f"none sent via {side.name}"
            for side in self.sides
        ]
        when = f"in {self.span.counted_part}" if self.span and self.span.counted_part else "meanwhile"
        service = [f"operations that succeeded {when}: {', '.join(counts)}"] if counts else []
        notes = filter(None, [*(side.note for side in self.sides), self.recovery])
        return "; ".join([*self.leaders, *service, *notes])


def list_fault_rows(run: StoredRun, spans: Sequence[FaultSpan], leaders: Leaders) -> list[FaultRow]:
    """Return a numbered row for each of the run's faults, in the order of time."""
    statistics: defaultdict[tuple[str, float], list[dict[str, Any]]] = defaultdict(list)
    for stored in get_fault_statistics(run.results):
        statistics[stored["fault"], stored["at"]].append(stored)
    marks = run.test.marks if run.test else []
    colours = {f.removeprefix("start-"): mark.colour for mark in marks for f in mark.start}
    periods = read_periods(run.results.verdicts if run.results else ())
    # The checker does not judge the probes with which the run waited in vain.
    if periods and periods[-1].recovery == "not seen" and _has_failed_last_recovery(run):
        periods[-1].recovery = "failed"
    recoveries = {(kind, at): one for one in periods if one.recovery for kind, at, _ in one.faults}
    rows, service = [], FaultService(run, spans)
    for span in spans:
        sentence = span.sentence
        if span.extension:
            sentence += f", and for up to {format_duration(span.extension)} more until the next partition"
        end, colour = max(span.end, span.replaced), colours.get(span.kind, _DEFAULT_COLOUR)
        changes = describe_leaders_during(leaders, span)
        row = FaultRow(span.begin, end, span.kind, sentence, span.text, colour, changes, span=span)
        if not span.has_missed:
            key = span.kind, round(span.injected, 3)
            sides = service.list_sides(span, statistics[key].pop(0)["sides"] if statistics[key] else ())
            returns = service.describe_returns(span)
            recovery = "; ".join(filter(None, [*returns, _describe_recovery(recoveries.get(key))]))
            row = replace(row, sides=sides, returns=returns, recovery=recovery)
        rows.append(row)
    rows += [_build_row_without_history(stored) for rest in statistics.values() for stored in rest]
    rows += _list_unrecognized_faults(run)
    rows.sort(key=lambda row: row.start)
    return [replace(row, number=number) for number, row in enumerate(rows, 1)]


def _get_noun(row: FaultRow) -> str:
    if row.span is not None and row.span.noun:
        return row.span.noun
    return (KINDS[row.kind].noun if row.kind in KINDS else "") or row.kind


def count_faults(rows: Sequence[FaultRow]) -> str:
    """Return a sentence that counts the faults by kind."""
    if not rows:
        return "No fault was injected."
    nouns = Counter(map(_get_noun, rows))
    counts = join_words([f"{noun} ({count:,})" for noun, count in nouns.items()])
    text = f"{pluralize(len(rows), 'fault')} in all: {counts}."
    missed = sum(row.has_missed for row in rows)
    return f"{text} {missed:,} of them had no effect." if missed else text


def _has_failed_last_recovery(run: StoredRun) -> bool:
    if run.results is None or run.results.outcome != "no liveness":
        return False
    return any(problem.kind == "recovery" for problem in run.results.problems)


def _describe_recovery(period: PeriodRecord | None) -> str:
    """Return what the judge found wanting in the next period without faults, or ""."""
    if period is None:
        return ""
    if period.recovery == "not seen":
        return f"recovery not seen in the {format_duration(period.seconds)} without faults"
    if period.recovery == "failed":
        answers, errors = period.service.answers, period.service.errors
        counts = f": {answers:,} of {answers + errors:,} served after the heal"
        return f"did not recover{counts * bool(errors)}"
    if period.service.errors and (period.recovered or 0.0) >= _LATE_SECONDS_MIN:
        return f"requests were served as before from {period.at + (period.recovered or 0.0):.1f} s on"
    return ""


def _build_row_without_history(stored: Mapping[str, Any]) -> FaultRow:
    name, start, seconds = format_fault_name(stored), stored["at"], stored["seconds"]
    sentence = f"{name} lasted {format_duration(seconds)}"
    leaders = [format_leaders(stored["leaders"])] if stored["leaders"] else []
    sides = [
        Side(
            describe_side(one),
            one["nodes"],
            Service(one["begun"], one["ok"], first_success=one.get("first ok")),
        )
        for one in stored["sides"]
    ]
    return FaultRow(start, start + seconds, stored["fault"], sentence, name, leaders=leaders, sides=sides)


def _list_unrecognized_faults(run: StoredRun) -> list[FaultRow]:
    """Return the faults of a user's nemesis whose operations are not named "start-..." and "stop-..."."""
    if run.test is None or run.history is None:
        return []
    marks = [mark for mark in run.test.marks if not any(map(is_fault_start, mark.start))]
    rows = [row for mark in marks for row in _iter_marked_faults(run.history, mark, run.nodes)]
    known = OBSERVATIONS.union(*([*mark.start, *mark.stop] for mark in run.test.marks))
    for operation in list_nemesis_operations(run.history):
        begun, ended = operation.begun, operation.completed or operation.begun
        if not (operation.is_start or operation.is_stop or begun.f in known):
            sentence = f"the operation {quote(begun.f)} was performed"
            rows.append(FaultRow(begun.time / 1e9, ended.time / 1e9, begun.f, sentence, begun.f))
    return rows


def _iter_marked_faults(
    history: History, mark: FaultChartStyleRecord, nodes: Sequence[str]
) -> Iterator[FaultRow]:
    """Yield a row for each start of `mark`. It lasts to a stop, the next start with its key, or the end."""
    active: dict[int | str | None, tuple[float, str]] = {}

    def build_row(start: float, effect: str, end: float) -> FaultRow:
        label = f"{mark.name} ({effect})" if effect else mark.name
        sentence = f"{label} lasted {format_duration(end - start)}"
        return FaultRow(start, end, mark.name, sentence, label, mark.colour)

    for operation in list_nemesis_operations(history):
        is_start, key = operation.begun.f in mark.start, operation.fault.key
        if is_start or operation.begun.f in mark.stop:
            for ended in [*active] if key is None and not is_start else active.keys() & {key}:
                yield build_row(*active.pop(ended), (operation.completed or operation.begun).time / 1e9)
        if is_start:
            value = operation.record if operation.completed else operation.begun.value
            active[key] = operation.effect_ns / 1e9, describe_fault_effect(nodes, value)
    yield from (build_row(*begun, series.get_duration_seconds(history)) for begun in active.values())
