"""Builds the table of a hunt's checklist from its record, for the terminal, the page, summary.md and JSON."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, get_args

from splitbrain.harness.faults.kinds.narration import join_words
from splitbrain.harness.reading.index.cell_words import describe_damage, describe_service, format_seconds
from splitbrain.harness.reading.index.failures import describe_run_without_verdict
from splitbrain.harness.reading.index.hunt_doubts import explain_missing_verdict
from splitbrain.harness.reading.judge.cells import CellStatus, judge_cell
from splitbrain.harness.reading.judge.doubts import SATURATION
from splitbrain.harness.reading.report.formatting import Tone
from splitbrain.harness.records.failure_kinds import NOT_RECOVERED
from splitbrain.harness.store.checklist import FAILOVER_PREFIX, Cell, PlannedCell
from splitbrain.harness.store.impact import Damage, Impact
from splitbrain.harness.store.night import EntryRecord, NightRecord, RunRecord
from splitbrain.harness.support.terminal import pluralize

Status = Literal["passed", "finding", "failed", "known", "no verdict", "not tested", "not tried"]

TITLE = "The hunt's table"

_TONES: Mapping[Status, Tone] = {
    "passed": "good",
    "finding": "doubt",
    "failed": "bad",
    "known": "kept",
    "no verdict": "doubt",
}
_MEANINGS: Mapping[Status, str] = {
    "passed": "promises held and service returned; an outage meanwhile is no failure",
    "finding": "it deserves a look, but does not fail the hunt",
    "failed": "a promise was broken, a service exited, or the system did not recover",
    "known": "you have accepted this failure, so it does not fail the hunt",
    "no verdict": "the run proves neither a pass nor a failure",
}
_UNSUPERVISED = "Compose would not restart it"
_DAMAGE_MAX = 2


@dataclass(frozen=True, slots=True)
class CellResult:
    """The result of one fault on one service."""

    row: str
    column: str
    status: Status
    text: str = ""
    """What the clients saw, or why the cell has no result."""
    run: str | None = None
    impact: Impact | None = None
    attempts: int = 0

    @property
    def tone(self) -> Tone | None:
        return _TONES.get(self.status)

    @property
    def has_verdict(self) -> bool:
        return self.status in ("passed", "finding", "failed", "known")

    @property
    def is_plain_pass(self) -> bool:
        """Whether the cell has passed, and has nothing to add to what the clients saw."""
        return self.status == "passed" and self.text == describe_service(self.impact or Impact())


@dataclass(frozen=True, slots=True)
class ChecklistTable:
    """The cells of a checklist, and the words that explain them."""

    rows: Mapping[str, Mapping[str, CellResult]]
    """The cells by service and column. A fault that does not apply to a service has none."""
    columns: Mapping[str, str]
    """What each column's fault does."""
    is_finished: bool
    needed_seconds: float = 0.0

    @property
    def cells(self) -> list[CellResult]:
        return [cell for row in self.rows.values() for cell in row.values()]

    @property
    def reasons(self) -> list[str]:
        """Why cells have no verdict. A grid has no room for these, so it refers to them by number."""
        return [*dict.fromkeys(cell.text for cell in self.cells if cell.text and not cell.has_verdict)]

    def list_untried(self) -> list[str]:
        return [f"{cell.column} on {cell.row}" for cell in self.cells if cell.status == "not tried"]

    def format_counts(self) -> str:
        """Return a phrase such as "7 passed, 1 failed, 2 still to be tried"."""
        counts = Counter(cell.status for cell in self.cells)
        phrases = {
            "finding": "with a finding",
            "no verdict": "without a verdict",
            "not tested": "that could not be tested",
            "not tried": "still to be tried",
        }
        present = [status for status in get_args(Status) if counts[status]]
        return ", ".join(f"{counts[status]} {phrases.get(status, status)}" for status in present)

    def describe_shortfall(self) -> str:
        """Return a sentence on the cells that a finished hunt has not tried, or ""."""
        if not (self.is_finished and (untried := self.list_untried())):
            return ""
        advice = "Give it a larger budget or more trials, or hunt again with the same store."
        if minutes := math.ceil(self.needed_seconds / 60):
            advice = (
                f"All tests need about {pluralize(minutes, 'minute')}, or more hunts with the same store."
            )
        return f"The hunt was too short for {len(untried)} of {pluralize(len(self.cells), 'test')}. {advice}"

    def explain_columns(self) -> Iterator[tuple[str, str]]:
        """Yield each column's meaning, with the time for which its faults have lasted."""
        for column, meaning in self.columns.items():
            impacts = (cell.impact for cell in self.cells if cell.column == column and cell.has_verdict)
            seconds = sorted(impact.fault_seconds for impact in impacts if impact and impact.fault_seconds)
            ends = dict.fromkeys(map(format_seconds, seconds[:1] + seconds[-1:]))
            yield column, f"{meaning} (lasted {' to '.join(ends)})" if ends else meaning

    def explain_terms(self, *, is_brief: bool = False) -> Iterator[tuple[str, str]]:
        """Yield the meaning of each term that the cells use. With `is_brief`, only the unusual terms."""
        statuses = {cell.status for cell in self.cells if not (is_brief and cell.status == "passed")}
        yield from ((status, meaning) for status, meaning in _MEANINGS.items() if status in statuses)
        impacts = [cell.impact for cell in self.cells if cell.impact and cell.has_verdict]
        if any(name.startswith(FAILOVER_PREFIX) for name in self.rows):
            yield FAILOVER_PREFIX.strip(), "replicas in turn, each until a takeover; the worst turn is shown"
        if any(impact.unsupervised for impact in impacts):
            yield _UNSUPERVISED, "only the test did; add `restart: unless-stopped`"
        if is_brief:
            return
        disruptions = [found for impact in impacts for found in (impact.during, impact.after) if found]
        if any(disruption.symptom == "hung" for disruption in disruptions):
            yield "hung", "failed only after a long wait, or waited until the fault ended"
        if any(disruption.symptom == "slow" for disruption in disruptions):
            yield "slow", "responded after over a second, and far later than before the fault"
        if any(impact.during and impact.during.seconds is None for impact in impacts):
            yield "back in N s", "from the end of the fault until clients were served as before"
        if any(impact.during and impact.during.seconds for impact in impacts):
            yield "for N s", "service then resumed, although the fault went on"
        if any(impact.is_via_others for impact in impacts):
            yield "requests", "if several nodes serve clients, those to nodes without the fault"


def build_checklist_table(record: NightRecord) -> ChecklistTable | None:
    """Return the table, or None if the record has no checklist."""
    checklist = record.hunt.checklist if record.hunt else None
    if checklist is None or not checklist.cells:
        return None
    attempts: defaultdict[Cell | None, list[EntryRecord]] = defaultdict(list)
    for entry in record.entries:
        attempts[entry.cell].append(entry)
    cells = {plan.cell: _build_cell(plan, attempts[plan.cell]) for plan in checklist.cells}
    used = {cell.column for cell in cells}
    columns = {column: meaning for column, meaning in checklist.columns.items() if column in used}
    rows = {
        row: {column: cells[Cell(row, column)] for column in columns if Cell(row, column) in cells}
        for row in checklist.rows
    }
    return ChecklistTable(rows, columns, record.finished is not None, checklist.needed_seconds)


def _build_cell(plan: PlannedCell, entries: Sequence[EntryRecord]) -> CellResult:
    # A cell that Ctrl-C has stopped is tried again, but an outage that it had seen must not vanish.
    attempts = [
        entry
        for entry in entries
        if judge_cell(entry) != "not tried" or any(run.missing for run in entry.runs)
    ]
    if not attempts:
        return CellResult(plan.row, plan.column, "not tested" if plan.reason else "not tried", plan.reason)
    entry = min(reversed(attempts), key=_rank_attempt)
    if not entry.trial_runs:
        last = entry.runs[-1] if entry.runs else RunRecord()
        reason = last.missing or entry.reason
        return CellResult(plan.row, plan.column, "no verdict", reason, last.folder, attempts=len(attempts))
    run = entry.trial_runs[0]
    assert run.trial is not None
    status, text = _describe_run(run, judge_cell(entry))
    return CellResult(plan.row, plan.column, status, text, run.folder, run.trial.impact, len(attempts))


def _rank_attempt(entry: EntryRecord) -> tuple[int, bool, bool]:
    """Prefer the strongest evidence, then a run with a finding, and then one that reached its end."""
    trial = entry.trial_runs[0].trial if entry.trial_runs else None
    return get_args(CellStatus).index(judge_cell(entry)), not (trial and trial.findings), trial is None


def _describe_run(run: RunRecord, judged: CellStatus) -> tuple[Status, str]:
    trial = run.trial
    assert trial is not None
    impact = trial.impact or Impact()
    if judged == "missed":
        return "not tested", impact.miss or describe_run_without_verdict(run) or "the fault hit nothing"
    if judged == "passed" and impact.has_kept_disks:
        return "not tested", "the world had no faulty disks"
    if judged == "no verdict" and not impact.has_returned and SATURATION.code in trial.problems:
        return judged, f"{describe_service(impact)}, but the processors were saturated; run it again alone"
    if judged == "no verdict":
        return judged, explain_missing_verdict(run)
    status: Status = judged
    if run.is_red or run.is_open:
        sizes = {damage.key: damage for damage in impact.damage}
        keys = [key for key in trial.symptoms if run.is_open or key not in run.open_keys]
        parts = [describe_damage(sizes.get(key, Damage(key=key))) for key in keys[:_DAMAGE_MAX]]
        parts += [f"kept as {standing.name}" for standing in run.standings if run.is_open]
    else:
        status = "finding" if trial.findings else status
        damage = [describe_damage(found) for found in impact.damage if found.key != NOT_RECOVERED]
        if not trial.findings:
            damage = [f"{text}, which the promise allows" for text in damage]
        parts = [*trial.findings, describe_service(impact), *damage[:_DAMAGE_MAX]]
        if trial.takeover_wait_seconds:
            parts.append(f"no other node took over in {format_seconds(trial.takeover_wait_seconds)}")
        if impact.restarted:
            parts.append(f"{join_words(impact.restarted)} exited and restarted")
        parts += [f"the work for “{check}” was late" for check in trial.late_checks]
    if impact.unsupervised:
        parts.append(_UNSUPERVISED)
    return status, "; ".join(dict.fromkeys(parts))
