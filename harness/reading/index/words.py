"""Formats the sentences and labels about a night, its bugs and its runs."""

from __future__ import annotations

import shlex
import textwrap
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from splitbrain.harness.reading.index.bugs import Bug
from splitbrain.harness.reading.index.claim_results import count_unverified_claims
from splitbrain.harness.reading.index.digests import FIGURES, RunSummary
from splitbrain.harness.reading.index.figures import Key, MetricSeries
from splitbrain.harness.reading.index.grid import OutcomeCell
from splitbrain.harness.reading.index.hunt import format_failure_counts, summarize
from splitbrain.harness.reading.index.nights import UncheckedRun
from splitbrain.harness.reading.index.reasons import NOT_ENDED as NOT_ENDED
from splitbrain.harness.reading.index.reasons import format_reason_headline
from splitbrain.harness.reading.index.seed_counts import describe_seed_counts
from splitbrain.harness.reading.index.view import NightView
from splitbrain.harness.reading.judge.reasons import Reason
from splitbrain.harness.reading.report.formatting import KNOWN_FAILURE, OUTCOME_NAMES, Tone
from splitbrain.harness.reading.report.formatting import TONES as TONES
from splitbrain.harness.records.failure_kinds import NOT_SET_UP, format_title
from splitbrain.harness.records.spec import PYTEST
from splitbrain.harness.records.world_traits import get_built_in_traits
from splitbrain.harness.store import KEPT
from splitbrain.harness.store.commands import shorten_path
from splitbrain.harness.store.night import OUT_OF_TIME, NightRecord, State
from splitbrain.harness.store.signatures import choose_title
from splitbrain.harness.support.terminal import pluralize

SYMBOLS: Mapping[Tone, str] = {"good": "✓", "kept": "✓", "bad": "✗", "doubt": "?"}

CHECKLIST_INTRODUCTION = "Each test injects one kind of fault on one service, and says what the clients saw."
NOT_APPLICABLE = "does not apply"

NOTHING_TESTED = "Nothing was tested"
"""The headline of a night in which no client operation was attempted."""


def build_headline(view: NightView) -> tuple[str, Tone, str]:
    """Return the night's headline, the tone that selects its colour, and a sentence that counts the runs'
    outcomes."""
    runs, objections = view.runs, view.judgement.objections
    word = _describe_objection(view, objections[0]) if objections else _describe_gaps(view)
    if not objections and any(run.fallback for run in runs):
        is_mixed = any(get_built_in_traits(run.world).has_processes for run in runs)
        word += ", but some runs were only simulated" if is_mixed else ", but only in the simulator"
    tone = TONES[view.judgement.outcome]
    if not runs:
        return word, tone, f"No run has come to a verdict{'' if view.has_ended else ' yet'}."
    counts = format_outcome_counts(runs) if view.hunt is None else view.hunt.headline
    return word, tone, " ".join([counts, *_describe_earlier_failures(view)])


def _describe_objection(view: NightView, reason: Reason) -> str:
    statuses = ["unresolved" if failure.is_unresolved else failure.status for failure in view.failures]
    if reason.code == "failed" and {*statuses} - {"open"}:
        return format_failure_counts(statuses)
    if not (view.runs or view.has_ended):
        return "Nothing was checked"
    is_self_evident = reason.code in ("failed", "stopped", "ended-wait", "running")
    if not (is_self_evident or any(run.operations or run.is_of_pytest for run in view.runs)):
        return NOTHING_TESTED
    if reason.code == "empty-hunt" and view.hunt and view.hunt.describe_untried(with_names=False):
        return _describe_gaps(view)
    return format_reason_headline(reason, is_lone_hunt=bool(view.hunt), has_open_failures=bool(view.failures))


def _describe_gaps(view: NightView) -> str:
    """Return the headline of a night without a new failure, with the main thing that it left out."""
    nothing = "Nothing new failed" if view.failures else "Nothing failed"
    if view.hunt is not None and (untried := view.hunt.describe_untried(with_names=False)):
        return f"{nothing}, but {untried} went untried"
    if any(one.describe_untried(with_names=False) for one in view.hunts if one.outcomes):
        return f"{nothing}, but a hunt left promises or faults untried"
    if unverified := count_unverified_claims(view.claims):
        return f"{nothing}, but {pluralize(unverified, 'claim')} went untested"
    hunts = [hunt for hunt in view.hunts if hunt.conclusive_trial_count]
    if doubts := sum(hunt.outcomes.total() - hunt.conclusive_trial_count for hunt in hunts):
        return f"{nothing}, but {pluralize(doubts, 'trial')} had no verdict"
    if view.failures:
        return f"No new failure, {len(view.failures)} open"
    if view.claims:
        return "All tested claims held"
    if allowed := sum(run.outcome == "allowed" for run in view.runs):
        return f"Nothing failed, but {pluralize(allowed, 'run')} had allowed anomalies"
    return "All runs kept their promises" if view.judgement.reasons else "All promises were kept"


def describe_plan_progress(view: NightView, *, with_hunt_counts: bool = True) -> Iterator[str]:
    """Yield sentences on the progress of the night's plan and hunts, and on the runs in progress."""
    if view.planned is not None and view.hunt is not None:
        how = "is running" if view.is_running else "is over" if view.planned.finished else "was stopped"
        yield f"The hunt {how}." + f" {view.hunt.headline}" * (not view.runs)
    elif view.planned is not None and (view.planned.entries or not view.planned_hunts):
        yield from _describe_entry_states(view.planned, is_running=view.is_running)
        yield from describe_seed_counts(view.planned)
        yield from _describe_skipped_runs(view.planned)
    for record in view.planned_hunts:
        assert record.hunt is not None
        skipped = next((f" {one.reason}" for one in record.entries[:1] if one.state == "skipped"), "")
        how = "is over" if record.finished else "is not over" if view.is_running else "was stopped"
        summary = summarize(record)
        result = skipped or f" {summary.headline if with_hunt_counts else summary.headline_without_counts}"
        yield f"The hunt of {' '.join(record.hunt.redacted_options)} {how}.{result}".rstrip()
    under_way = sum(one.state == "in progress" for one in view.unjudged)
    if under_way and not view.has_ended:
        yield f"{pluralize(under_way, 'run')} {'is' if under_way == 1 else 'are'} in progress."


def _describe_entry_states(night: NightRecord, *, is_running: bool) -> Iterator[str]:
    """Yield sentences on how much of a plan is done, and how much its budget has left undone."""
    late = sum((entry.state, entry.reason_code) == ("skipped", OUT_OF_TIME) for entry in night.entries)
    cut = [
        entry
        for entry in night.entries
        if entry.state == "done" and 0 < entry.tried < entry.seeds and entry.outcome in KEPT
        if not entry.stride  # such a row always runs until the budget ends
    ]
    states = Counter(entry.state for entry in night.entries)
    states["skipped"] -= late
    parts = [f"{states[state]} {phrase}" for state, phrase in _STATES.items() if states[state]]
    if is_running:
        how = "The plan is running"
    else:
        how = (
            "The plan was not finished"
            if late or cut or states["interrupted"] or not night.finished
            else "The plan is done"
        )
    if late:
        seconds = round(night.budget_seconds)
        budget = f"{seconds:,} s" if seconds % 60 else f"{seconds // 60} min"
        parts.append(
            f"{late} of {pluralize(len(night.entries), 'run')} did not fit into the budget of {budget}"
        )
    yield f"{how}: {', '.join(parts)}."
    if cut:
        tried, seeds = sum(entry.tried for entry in cut), sum(entry.seeds for entry in cut)
        yield f"The budget ended {pluralize(len(cut), 'simulated test')} after {tried:,} of {seeds:,} seeds."


def _describe_skipped_runs(night: NightRecord) -> Iterator[str]:
    """Yield a sentence for each reason but the budget. Among many, name only those of the machine."""
    skipped = [
        entry
        for entry in night.entries
        if entry.state == "skipped" and entry.reason and entry.reason_code != OUT_OF_TIME
    ]
    are_few = len({entry.reason for entry in skipped}) <= _REASONS
    named = Counter(entry.reason for entry in skipped if are_few or entry.reason_code)
    yield from (f"{number} skipped: {reason}." for reason, number in named.most_common())
    if others := len(skipped) - named.total():
        yield f"{others} skipped for various reasons, which the page lists."


_REASONS = 3
_LABEL_LENGTH_MAX = 80
_STATES: Mapping[State, str] = {
    "done": "done",
    "running": "under way",
    "planned": "pending",
    "skipped": "skipped",
    "interrupted": "interrupted",
}


def format_outcome_counts(runs: Sequence[RunSummary]) -> str:
    """Return a sentence such as "Of 12 runs 7 passed, 4 failed and 1 had no verdict." """
    if not runs:
        return "No run has come to a verdict."
    tones = ["open" if is_excused(run) else TONES[run.counted_outcome] for run in runs]
    parts = [
        f"{number} {phrase}"
        for tone, one, many in (
            ("good", "was valid", "were valid"),
            ("kept", "had an allowed anomaly", "had allowed anomalies"),
            ("open", "had only known failures", "had only known failures"),
            ("bad", "failed", "failed"),
            ("doubt", "had no verdict", "had no verdict"),
        )
        if (number := tones.count(tone))
        for phrase in [one if number == 1 else many]
    ]
    if len(parts) == 1:
        whole = "The only run" if len(runs) == 1 else f"All {len(runs)} runs"
        if tones[0] == "bad":  # simulated seeds that passed beside them have no report
            whole += " with a report"
        return f"{whole} {parts[0].partition(' ')[2]}."
    return f"Of {len(runs)} runs {', '.join(parts[:-1])} and {parts[-1]}."


def is_excused(run: RunSummary) -> bool:
    """Return whether a run counts as a pass only because its failures are open."""
    return bool(run.standings) and run.counted_outcome == "allowed"


def format_outcome(run: RunSummary) -> str:
    return f"{run.outcome}, open" if is_excused(run) else run.counted_outcome


def describe_outcome(run: RunSummary) -> str:
    """Return a run's outcome in plain words. `format_outcome` returns its stored name."""
    return KNOWN_FAILURE if is_excused(run) else OUTCOME_NAMES[run.counted_outcome]


def describe_nemesis(nemesis: str) -> str:
    """Return a value of `--nemesis`, or its meaning if it names no fault."""
    return {"none": "no faults", "all": "all faults", "swarm": "random faults"}.get(nemesis, nemesis)


def _describe_earlier_failures(view: NightView) -> Iterator[str]:
    night = view.nights[-1].name
    if fixed := sum(bug.fixed_in == night and not bug.is_inconclusive for bug in view.absent_failures):
        yield f"{'One failure is' if fixed == 1 else f'{fixed} failures are'} fixed."
    has_passed = Counter(map(view.has_passed_since, view.recent_failures))
    if has_passed[False]:
        yield f"{count_standing_failures(has_passed[False])}: no later night has passed the same test."
    if has_passed[True]:
        yield f"{pluralize(has_passed[True], 'earlier failure')} did not show, which proves nothing."


def count_standing_failures(count: int) -> str:
    return f"{pluralize(count, 'earlier failure')} still {'stands' if count == 1 else 'stand'}"


def describe_bug_history(bug: Bug, *, with_count: bool = True) -> str:
    """Say when and how often a bug was seen, and when its test has passed."""
    sentences = [f"{'Back again' if bug.status == 'back' else 'First seen'} {_format_occasion(bug.first)}."]
    if bug.before is not None:
        sentences.append(f"Before that, its test passed {_format_occasion(bug.before)}.")
    if bug.tried > 1 and with_count:
        subject = "It is flaky, and" if bug.seen < bug.tried else "It"
        sentences.append(
            f"{subject} failed {bug.seen} of {bug.tried} runs, last {_format_occasion(bug.last)}."
        )
    if bug.silent is not None:
        passes = pluralize(bug.quiet, "run")
        sentences.append(f"Its test has passed {passes} since, first {_format_occasion(bug.silent)}.")
        if bug.status != "fixed":
            needed = f": a fix needs {bug.required:,}" if bug.required else ""
            sentences.append(f"That may be chance{needed}.")
    elif bug.status == "not looked for":
        sentences.append("No later night has passed the same test.")
    return " ".join(sentences)


def _format_occasion(run: RunSummary) -> str:
    version = f" in {format_system_version(run)}" if run.version else ""
    return f"on {format_date_and_time(run.start_timestamp)}{version}"


def format_system_version(run: RunSummary) -> str:
    """Return the system's name and version, such as "etcd 3.4.30". An unknown version is left out."""
    return f"{run.system} {run.version}".rstrip()


def format_bug_title(bug: Bug) -> str:
    """Return the title of a bug's symptom, such as "Stale reads"."""
    return format_symptom(bug.last, bug.symptom)


def list_other_symptoms(bug: Bug) -> list[str]:
    """Return a bug's other symptoms, without the reasons for a missing verdict that are masked sentences.

    The index has no text for those, and the run's report has them in full.
    """
    return [format_title(sign) for sign in bug.signs if not (bug.is_inconclusive and "…" in sign)]


def format_symptom(run: RunSummary, symptom: str) -> str:
    """Return a symptom of a run for display, unmasked if the run has its evidence."""
    if run.system == PYTEST and symptom == NOT_SET_UP:
        return "A test did not start"
    return (
        choose_title(symptom, run.get_evidence(symptom))
        if symptom in run.list_causes()
        else format_title(symptom)
    )


def format_percent(chance: float) -> str:
    return f"{100 * chance:.0f} %" if chance >= 0.01 else "below 1 %"


def format_date_and_time(stamp: str) -> str:
    """Format the name of a night's directory as "2026-03-04 22:00"."""
    return f"{stamp[:4]}-{stamp[4:6]}-{stamp[6:8]} {stamp[9:11]}:{stamp[11:13]}"


def format_day(stamp: str) -> str:
    return f"{stamp[:4]}-{stamp[4:6]}-{stamp[6:8]}"


def format_cell_note(cell: OutcomeCell) -> str:
    """Return the text under a cell's outcome in the table, such as "2 of 3 runs, failed in 4 of the last 10".

    The first part counts the night's runs that had the cell's outcome. The second counts the recent failures.
    """
    parts = []
    if len(cell.runs) > 1:
        failed = sum(format_outcome(run) == format_outcome(cell.runs[0]) for run in cell.runs)
        parts.append(f"{failed} of {len(cell.runs)} runs")
    if 0 < cell.recent_failure_count < len(cell.lately):
        parts.append(f"failed in {cell.recent_failure_count} of the last {len(cell.lately)}")
    return ", ".join(parts)


def format_series_label(key: Key) -> str:
    """Return the label of a metric's series, such as "set --reads=stale"."""
    _, _, workload, options = key
    return f"{workload} {options}".rstrip()


def format_system_and_world(system: str, world: str) -> str:
    """Return a phrase such as "etcd in Docker containers"."""
    if system == PYTEST:
        return "pytest, apart from any cluster"
    return f"{system} {get_built_in_traits(world).description or f'in the {world} world'}"


def format_tested_versions(runs: Sequence[RunSummary]) -> str:
    """Return the systems and versions that runs tested, such as "memory 1.3; etcd 3.4.30"."""
    return "; ".join(dict.fromkeys(map(format_system_version, runs)))


def format_check_command(view: NightView, one: UncheckedRun | RunSummary) -> str:
    """Return the `splitbrain check` command line for a run that has no verdict or no report."""
    return shlex.join(["splitbrain", "check", shorten_path(view.store.root / one.run)])


def format_run_label(run: RunSummary) -> str:
    """Return a label with the run's workload, nemesis and options: "set, partition, --reads=stale"."""
    return ", ".join(filter(None, (run.workload, run.nemesis, run.options)))


def name_run(run: RunSummary, others: Sequence[RunSummary] = ()) -> str:
    """Return a run's short label and its time: "set, partition (2026-03-04 22:01)".

    The seconds follow if one of `others` has the same label and began in the same minute.
    """
    label = textwrap.shorten(format_run_label(run), _LABEL_LENGTH_MAX, placeholder=" …")
    stamp = run.start_timestamp
    time = format_date_and_time(stamp)
    twins = (one for one in others if one.run != run.run and one.start_timestamp[:13] == stamp[:13])
    if any(format_run_label(one) == format_run_label(run) for one in twins):
        time += f":{stamp[13:]}"
    return f"{label} ({time})"


def format_metric(name: str, value: float | None) -> str:
    """Format a metric's value with its unit, such as "2.1 ms"."""
    return "not measured" if value is None else f"{format_number(value)} {FIGURES[name][1]}"


def format_number(value: float) -> str:
    return f"{value:,.0f}" if value >= 99.95 else f"{value:.3g}"


def describe_trend(line: MetricSeries) -> str:
    """Return a sparkline's text for screen readers: "median latency in 6 nights: 1 ms to 3 ms, ..."."""
    values = [value for value in line.values if value is not None]
    low, high, last = (format_metric(line.figure, one) for one in (min(values), max(values), line.last_value))
    return f"{FIGURES[line.figure][0]} in {pluralize(len(values), 'night')}: {low} to {high}, the last {last}"


def describe_latest_change(line: MetricSeries) -> str:
    """Describe how a metric's latest value compares with its values in earlier nights.

    In "12 ms, 2.1 ms at most in the 10 nights before", the latest value is 12 ms.
    """
    before = f"{len(line.earlier_values)} nights before"
    most = (
        max(line.earlier_values)
        if line.last_value is not None and line.last_value > max(line.earlier_values)
        else min(line.earlier_values)
    )
    bound = "at most" if most == max(line.earlier_values) else "at least"
    latest = format_metric(line.figure, line.last_value)
    return f"{latest}, {format_metric(line.figure, most)} {bound} in the {before}"
