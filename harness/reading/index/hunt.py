"""Summarizes a hunt from its record, for the terminal, the HTML page and the Markdown summary.

The summary has four kinds of gap. "Drawn, but never took effect" is a fault that hit nothing, or a trigger
that never came. "Never happened" is an event of the search space that no node logged. "Never drawn" is a
choice for which the budget was too short. "Left out" is a fault or setting that is unavailable here, is
excluded by `survives`, has had no effect, or must be named in `--nemesis`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from pathlib import Path

from splitbrain.harness.faults.kinds import KINDS, get_fault_kind
from splitbrain.harness.faults.kinds.images import CRASH_IMAGES
from splitbrain.harness.reading.index import terminal
from splitbrain.harness.reading.index.checklist import TITLE, ChecklistTable, build_checklist_table
from splitbrain.harness.reading.index.checklist_text import format_checklist
from splitbrain.harness.reading.index.ended_waits import EndedWait, format_ended_waits, list_ended_waits
from splitbrain.harness.reading.index.failures import (
    FailedStarts,
    FailureGroup,
    LogFindingGroup,
    build_failure_groups,
    describe_run_without_verdict,
    format_duration,
    group_log_findings,
)
from splitbrain.harness.reading.index.hunt_doubts import HuntDoubt, list_hunt_doubts
from splitbrain.harness.reading.index.listing import build_hunt_failure, list_portability_findings
from splitbrain.harness.reading.index.problems import list_problems
from splitbrain.harness.reading.index.reasons import AVAILABILITY_ADVICE
from splitbrain.harness.reading.index.remarks import list_findings
from splitbrain.harness.reading.judge.hunts import (
    HuntJudgement,
    find_trial_outcome,
    judge_hunt,
    list_counted_trials,
    map_promises,
)
from splitbrain.harness.reading.report.formatting import OUTCOME_NAMES
from splitbrain.harness.reading.report.image_coverage import describe_image_coverage
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.store import FAILED, KEPT, Outcome
from splitbrain.harness.store.kept_tally import KeptTally, tally_kept_failures
from splitbrain.harness.store.night import EntryRecord, NightRecord, PlaceCoverage, RunRecord, read_plan
from splitbrain.harness.store.signatures import choose_title
from splitbrain.harness.store.trial_records import AVAILABLE, ImageStatistics, TrialRecord
from splitbrain.harness.support.terminal import pluralize

_LATE_CHECKS = "Checks whose work was late, not lost (set `within`)"
_MISSED = "Drawn, but never took effect"
_UNJUDGED = "Only in trials without a verdict"
_REPLACED_BY_CHECKLIST = ("fault", "target", _UNJUDGED)
"""The tallies that only `--json` has, if the hunt has a checklist."""
_NAMES_SHOWN = 4
"""How many untried promises, and how many untried faults, a headline names."""


@dataclass(frozen=True, slots=True)
class HuntSummary:
    """The results of a hunt: its failures, and what it did and did not test.

    Reruns of failed trials add to the fault counts, but not to the trial counts.
    """

    seconds: float
    outcomes: Counter[Outcome]
    failures: Sequence[FailureGroup]
    """A group for each problem, including the open ones."""
    doubts: Sequence[FailureGroup]
    """Why trials came to no verdict."""
    tried: Mapping[str, Counter[str]]
    """How many trials had each choice, by group."""
    faults: Counter[str]
    """How many faults of each kind took effect."""
    gaps: Mapping[str, Sequence[str]]
    """What the hunt did not test, under a heading each."""
    promises: Mapping[str, bool] = field(default_factory=dict)
    """For each workload that could be drawn and each entry of `[available]`, whether a trial tested it."""
    fault_kinds: Mapping[str, bool] = field(default_factory=dict)
    """For each fault that could be drawn, whether it took effect in a trial that passed or failed."""
    left_out: Mapping[str, str] = field(default_factory=dict)
    """The faults and settings that no trial could have, each with the reason."""
    log_findings: Sequence[LogFindingGroup] = ()
    places: PlaceCoverage | None = None
    failed_starts: FailedStarts | None = None
    images: Sequence[ImageStatistics] = ()
    kept: Sequence[KeptTally] = ()
    run_directories: Sequence[str] = ()
    unconfirmed: Sequence[str] = ()
    """The runs with a crash image that failed too late to be confirmed."""
    hang_seconds: float = 0.0
    """The longest wait for the system that the cut-off has ended, if it is too long for a pass."""
    is_finished: bool = False
    ended_waits: Sequence[EndedWait] = ()
    finding_count: int = 0
    judgement: HuntJudgement = field(default_factory=HuntJudgement)
    checklist: ChecklistTable | None = None
    untried_pairs: Sequence[str] = ()
    """The checklist's untried cells, or else the kills and pauses that never hit a service alone."""

    @property
    def undecided(self) -> list[HuntDoubt]:
        """The reasons, other than single trials, why the hunt is no pass."""
        return list_hunt_doubts(self.judgement, {key for group in self.red_failures for key in group.keys})

    @property
    def red_failures(self) -> list[FailureGroup]:
        return [group for group in self.failures if group.standing.status != "open"]

    @property
    def untried_promises(self) -> list[str]:
        return [name for name, is_tried in self.promises.items() if not is_tried]

    @property
    def untried_faults(self) -> list[str]:
        return [name for name, is_tried in self.fault_kinds.items() if not is_tried]

    def describe_untried(self, *, with_names: bool) -> str:
        """Return a phrase such as "1 of 2 promises and 3 of 4 faults", or "" if all were tried."""
        exercised = {subject.name for subject, _ in self.judgement.never_passed}
        parts = []
        for untried, total in (
            (self.untried_promises, pluralize(len(self.promises), "promise")),
            (self.untried_faults, pluralize(len(self.fault_kinds), "fault")),
        ):
            if names := [name for name in untried if name not in exercised]:
                count = f"{len(names)} of {total}"
                parts.append(f"{count} ({_join_first(names)})" if with_names else count)
        if self.checklist and self.untried_pairs:
            parts.append(f"{len(self.untried_pairs)} of {len(self.checklist.cells)} tests of the table")
        return " and ".join(parts)

    @property
    def left_out_rows(self) -> list[tuple[str, str]]:
        """The (names, reason) pairs of `left_out`, one for each reason."""
        return _group_names_by_reason(self.left_out) if self.outcomes else []

    @property
    def conclusive_trial_count(self) -> int:
        """How many trials passed or failed."""
        return sum(number for outcome, number in self.outcomes.items() if outcome in KEPT | FAILED)

    @property
    def has_estimate(self) -> bool:
        """Whether the table names the budget that is needed, which replaces vaguer advice."""
        return bool(self.checklist and self.checklist.needed_seconds and self.checklist.describe_shortfall())

    @property
    def outcome(self) -> Outcome:
        return self.judgement.outcome

    @property
    def headline(self) -> str:
        return " ".join(self.list_headline_sentences())

    def list_headline_sentences(self, passed: str = OUTCOME_NAMES["valid"]) -> list[str]:
        total = self.outcomes.total()
        if not total and self.is_finished:
            return [
                "No trial fitted into the budget, so nothing was tested.",
                "Raise the budget to a few minutes, or shorten the trials with --time-limit.",
            ][: 1 if self.has_estimate else None]
        if not total:
            return ["No trial has ended, so nothing was tested."]
        failed = sum(self.outcomes[outcome] for outcome in FAILED)
        causes = format_failure_counts(group.standing.status for group in self.failures)
        parts = [
            f"{failed} failed ({causes})" if causes else f"{failed} failed",
            f"{self.outcomes['valid']} {passed}",
            *([f"{self.outcomes['allowed']} allowed"] if self.outcomes["allowed"] else []),
            f"{total - self.conclusive_trial_count} without a verdict",
        ]
        counts = f"{pluralize(total, 'trial')} in {format_duration(self.seconds)}: {', '.join(parts)}."
        untried = self.describe_untried(with_names=True)
        return [
            " ".join([counts, *self._iter_warnings()]),
            *[f"Not tried: {untried}."] * bool(untried),
            *self._iter_further_gaps(),
        ]

    @property
    def headline_without_counts(self) -> str:
        """The rest of the headline, for a summary that has already counted the runs and the untried."""
        if not self.outcomes.total():
            return self.headline
        return " ".join([*self._iter_warnings(), *self._iter_further_gaps()])

    def _iter_warnings(self) -> Iterator[str]:
        if any(cause.fails_without_faults for cause in self.red_failures):
            yield "A run without faults failed too."
        if self.ended_waits:
            yield f"{pluralize(len(self.ended_waits), 'trial')} ended with work or a service still missing."
        elif self.hang_seconds and not self.red_failures:
            waited = format_duration(self.hang_seconds)
            yield f"The budget ended a wait of {waited} for the system, which may hang: raise the budget."
        if self.log_findings:
            yield f"{pluralize(len(self.log_findings), 'error')} in the logs."
        if self.finding_count:
            yield f"{pluralize(self.finding_count, 'finding')}."
        if self.unconfirmed and not self.red_failures:
            yield f"{pluralize(len(self.unconfirmed), 'trial')} had an unconfirmed image failure."
        if never_passed := [str(subject) for subject, _ in self.judgement.never_passed]:
            yield f"Never passed: {_join_first(never_passed)}."

    def _iter_further_gaps(self) -> Iterator[str]:
        if any(name.startswith(AVAILABLE) for name in self.untried_promises):
            yield AVAILABILITY_ADVICE
        if self.untried_pairs and not self.checklist:
            yield f"Not tried on one service alone: {_join_first(self.untried_pairs)}."
        if not self.red_failures and (coverage := describe_image_coverage(self.images, self.seconds)):
            yield coverage

    def format_head(self) -> terminal.Note:
        """Return the headline for a terminal, with what was not tried on a line of its own."""
        return [line for text in self.list_headline_sentences() for line in terminal.wrap(text, 2)]

    @property
    def coverage_sections(self) -> Iterator[tuple[str, str]]:
        """Yield (heading, text) pairs that list what the hunt tested and what it did not."""
        if self.outcomes:
            rate = 60 * self.faults.total() / max(self.seconds, 1.0)
            kinds = f": {_format_counts(self.faults)}" if self.faults else ""
            yield "Faults that took effect", f"{self.faults.total():,}, or {rate:.0f} a minute{kinds}"
        if self.images:
            quick, thorough = sum(one.quick for one in self.images), sum(one.thorough for one in self.images)
            trials = pluralize(len(self.images), "trial")
            text = f"{quick:,} starts of one node and {thorough:,} full runs in {trials}"
            for obstacle, count in _count_obstacles(self.images).items():
                text += f"; in {count} of them, no image had a verdict: {obstacle}"
            yield "Crash images", text
        elif self.tried.get("plan", Counter())[CRASH_IMAGES.name]:
            yield "Crash images", "none, because no recorded run passed"
        hidden = _REPLACED_BY_CHECKLIST if self.checklist else ()
        for group, counts in self.tried.items():
            if counts and group not in hidden:
                yield f"Trials by {'trigger' if group == 'moment' else group}", _format_counts(counts)
        for heading, names in self.gaps.items():
            if names and self.outcomes and heading not in hidden:
                yield heading, "; ".join(names)
        yield from self.places.describe() if self.places else ()


def _group_names_by_reason(reasons: Mapping[str, str]) -> list[tuple[str, str]]:
    return [
        (", ".join(name for name in reasons if reasons[name] == why), why)
        for why in dict.fromkeys(reasons.values())
    ]


def summarize(record: NightRecord) -> HuntSummary:
    """Summarize the record of a hunt."""
    hunt = record.hunt
    assert hunt is not None
    outcomes: Counter[Outcome] = Counter()
    doubts: defaultdict[str, list[EntryRecord]] = defaultdict(list)
    tried: dict[str, Counter[str]] = {group: Counter() for group in _GROUPS}
    faults: Counter[str] = Counter()
    happened: set[str] = set()
    judged_workloads: set[str] = set()
    judged_faults: set[str] = set()
    for entry in list_counted_trials(record):
        if (outcome := find_trial_outcome(entry)) is None:
            continue
        outcomes[outcome] += 1
        if not entry.trial_runs:
            if not any(run.missing for run in entry.runs):  # otherwise it is an `EndedWait`
                doubts[entry.reason].append(entry)
            continue
        first, trial = entry.trial_runs[0], _get_first_run_statistics(entry)
        if outcome not in KEPT | FAILED:
            reasons = [standing.doubt for standing in first.standings if standing.doubt]
            for cause in reasons[:1] or trial.causes:
                doubts[cause].append(entry)
        if outcome != "setup failed":
            for group, name in dict.fromkeys(_list_drawn_parameters(entry)):
                tried[group][name] += 1
        for run in entry.trial_runs:
            faults.update(run.trial.faults if run.trial is not None else {})
        effective = {*trial.faults, *(name.partition(":")[0] for name in trial.faults)}
        happened.update(trial.events, effective)
        if outcome in KEPT | FAILED:
            judged_workloads.add(entry.workload)
            judged_faults |= effective
        happened.update(place.label for place in read_plan(entry).places if trial.aimed)
    drawn = {name for counts in tried.values() for name in counts}
    # A kind that histories record under another name is never seen to have happened.
    recorded = {name for name, kind in KINDS.items() if kind.name == name}
    expected = [name for name in tried["fault"] if name.partition(":")[0] in recorded]
    workloads = dict.fromkeys([*hunt.features.get("workloads", ()), *tried["workload"]])
    kinds = sorted({*hunt.features.get("faults", ()), *expected})
    gaps = {
        _UNJUDGED: [
            *sorted(tried["workload"].keys() - judged_workloads),
            *sorted(happened.intersection(kinds) - judged_faults),
        ],
        _MISSED: sorted({*expected, *tried["moment"]} - happened),
        _LATE_CHECKS: sorted(
            {name for run in record.list_first_runs(None) if run.trial for name in run.trial.late_checks}
        ),
        "Never happened": [event for event in hunt.events if event not in happened],
        "Never drawn": [name for names in hunt.features.values() for name in names if name not in drawn],
    }
    starts = [run for entry in record.entries for run in entry.list_checked_runs("failed start")]
    judgement, checklist = judge_hunt(record), build_checklist_table(record)
    return HuntSummary(
        record.spent_seconds,
        outcomes,
        list_problems(record),
        build_failure_groups(doubts),
        tried,
        faults,
        gaps,
        {name: name in judged_workloads for name in workloads} | map_promises(record),
        {name: name in judged_faults for name in kinds},
        hunt.left_out,
        group_log_findings([part for entry in record.entries for part in entry.split_by_image()]),
        hunt.places,
        FailedStarts(starts) if starts else None,
        [
            run.trial.images
            for entry in record.entries
            for run in entry.trial_runs
            if run.trial and run.trial.images
        ],
        kept=tally_kept_failures([record]),
        run_directories=sorted(record.list_runs()),
        hang_seconds=judgement.hang_seconds,
        finding_count=len(
            {title for run in record.list_first_runs() if run.trial for title in run.trial.findings}
        ),
        ended_waits=list_ended_waits(record),
        is_finished=record.finished is not None,
        unconfirmed=[str(run.folder) for run in judgement.unconfirmed],
        judgement=judgement,
        checklist=checklist,
        untried_pairs=checklist.list_untried() if checklist else _list_untried_pairs(record),
    )


def _list_untried_pairs(record: NightRecord) -> list[str]:
    """Leave out faults on several services at once, because a caller's restart can hide its bug."""
    exercises = [run.trial.exercise for run in record.list_first_runs() if run.trial and run.trial.exercise]
    hits = {hit for exercise in exercises for hit in exercise.faults}
    services = {service for exercise in exercises for service in exercise.services}
    kinds = {kind for kind, _ in hits if kind in KINDS and (KINDS[kind].kills or KINDS[kind].pauses)}
    pairs = product(sorted(kinds), sorted(services))
    return [f"{kind} on {service}" for kind, service in pairs if (kind, (service,)) not in hits]


def _count_obstacles(images: Sequence[ImageStatistics]) -> Counter[str]:
    return Counter(statistics.obstacle for statistics in images if statistics.obstacle)


def _join_first(names: Sequence[str]) -> str:
    return ", ".join([*names[:_NAMES_SHOWN], "…"] if names[_NAMES_SHOWN:] else names)


def format_summary(
    summary: HuntSummary, root: Path, flags: Sequence[str] = (), *, is_verbose: bool = False
) -> Iterator[str]:
    """Yield the lines of a hunt's summary for a terminal. `flags` go into the commands that repeat it."""
    blocks = [
        terminal.format_failure(
            build_hunt_failure(group, root),
            root,
            group.format_best_command(root, flags),
            ["--trust"] if group.example.failed_image else flags,
            summary.kept,
        )
        for group in summary.red_failures
    ]
    blocks += format_ended_waits(summary.ended_waits, root)
    tables = [partial(format_checklist, summary.checklist, root, TITLE)] if summary.checklist else []
    topics = [terminal.list_kept_notes(summary.kept), *list_terminal_topics(summary, root)]
    remarks = list_findings(root, summary.run_directories)
    topics.insert(1, [remark.format_note(root) for remark in remarks])
    topics.insert(0, [doubt.format_note(root) for doubt in summary.undecided])
    findings = list_portability_findings(root, summary.run_directories)
    topics.append(terminal.list_portability_notes(root, findings))
    return terminal.format_screen(summary.format_head(), blocks, topics, tables, is_verbose=is_verbose)


def list_terminal_topics(summary: HuntSummary, root: Path) -> list[list[terminal.Note]]:
    """Return the notes that call for action: on missing verdicts, logged errors and the set-up."""
    wrap = terminal.wrap
    doubts = [
        [
            *wrap(f"No verdict in {pluralize(len(cause.trials), 'trial')}: {cause.title}", 2),
            *wrap(cause.evidence if cause.evidence != cause.title else "", 2, "  "),
            f"  report: {root / cause.example_run_directory / 'report.html'}"
            if cause.example_run_directory
            else f"  again:  {cause.command}",
        ]
        for cause in summary.doubts
    ]
    logged = [
        [
            *wrap(f"LOGGED: {finding.error.title}"),
            f"  In {pluralize(finding.trial_count, 'trial')}. See {root / finding.log}:{finding.error.line}",
        ]
        for finding in summary.log_findings
    ]
    advice = [
        (terminal.Caveat if heading == _MISSED else terminal.Note)(wrap(f"{heading}: {text}", 3))
        for heading, text in summary.coverage_sections
        if heading in ("Shared", _MISSED, _LATE_CHECKS)
    ]
    for obstacle, count in _count_obstacles(summary.images).items():
        text = f"The crash images of {pluralize(count, 'trial')} have no verdict: {obstacle}"
        advice.append(terminal.Caveat(wrap(text, 3)))
    if starts := summary.failed_starts:
        title = f"{starts.title}. Nodes that start together may race."
        logs = f"  logs:   {root / str(starts.runs[0].folder) / 'nodes'}"
        advice.append([title, *wrap(starts.evidence, 2, "  "), logs])
    return [doubts, logged, advice]


def format_failure_counts(statuses: Iterable[str]) -> str:
    """Return a phrase such as "2 new failures, 1 back again, 3 open", or "" if there is no failure."""
    counts, parts = Counter(statuses), list[str]()
    for status in filter(counts.get, ("new", "unresolved", "back again", "open")):
        if parts:
            parts.append(f"{counts[status]} {status}")
        elif status == "back again":
            parts.append(f"{pluralize(counts[status], 'failure')} {status}")
        else:
            parts.append(pluralize(counts[status], f"{status} failure"))
    return ", ".join(parts)


def format_run_line(record: NightRecord, trial_index: int, run: RunRecord) -> str:
    """Return the progress line for any checked run of a trial, also a control or a failed set-up."""
    entry = record.entries[trial_index]
    assert run.trial is not None
    clock = f"{format_duration(record.spent_seconds)}/{format_duration(record.budget_seconds)}"
    name = f"[{clock}] trial {trial_index + 1}"
    if run.role == "failed start":
        return f"{name}: the set-up failed, and is tried again: {describe_run_without_verdict(run)}"
    titles = [choose_title(one.symptom, one.evidence) for one in run.trial.failures if not one.follows]
    if run.outcome == "setup failed":
        titles = [describe_run_without_verdict(run)]
    cause = f": {'; '.join(titles or map(format_title, run.trial.symptoms))}" * (run.outcome not in KEPT)
    if later := sum(bool(one.follows) for one in run.trial.failures):
        cause += f" (and {pluralize(later, 'other symptom')})"
    outcome = OUTCOME_NAMES[run.outcome or "unknown"]
    cause += format_standings(run.standings)
    if run.role == "image":
        return f"{name}, another crash image: {entry.workload}: {outcome}{cause}"
    if run.role == "control":
        return f"{name}, without faults: {entry.workload}: {outcome}{cause}"
    if run.role == "cross-check":
        return f"{name}, without the known faults: {entry.workload}: {outcome}{cause}"
    rerun = 0 if run.role == "superseded" else [one is run for one in entry.trial_runs].index(True)
    name += f", rerun {rerun}" * bool(rerun)
    if run.script and run.faults is not None and entry.fault_count:
        kinds = f" ({', '.join(run.faults.kinds)})" * bool(run.faults.kinds)
        faults = f"{run.faults.size} of {pluralize(entry.fault_count, 'fault')}{kinds}"
        return f"{name}: {entry.workload}, {faults}: {outcome}{cause}"
    faults = pluralize(sum(run.trial.faults.values()), "fault")
    return f"{name}: {entry.workload}, {_describe_faults(entry)}, {faults}: {outcome}{cause}"


def format_standings(standings: Sequence[Standing]) -> str:
    """Return the end of a run's progress line, such as " (open: lost-after-failover)", or ""."""
    if not any(standing.name for standing in standings):
        return ""
    labels = (f"{standing.status}: {standing.name or standing.key}" for standing in standings)
    return f" ({'; '.join(dict.fromkeys(labels))})"


_GROUPS = ("workload", "node count", "read mode", "plan", "fault", "target", "moment", "setting")


def _list_drawn_parameters(entry: EntryRecord) -> Iterator[tuple[str, str]]:
    yield "workload", entry.workload
    yield from (("node count", count) for count in _list_option_values(entry, "nodes"))
    yield "read mode", "reads=" + next(iter(_list_option_values(entry, "reads")), "consistent")
    yield from (("plan", name) for name in entry.plan_names)
    plan = read_plan(entry)
    if not plan.faults:
        yield "fault", (plan.mixture or "none") if plan.images else entry.nemesis
    for fault in plan.faults:
        works = fault.variants if get_fault_kind(fault.kind).has_adapter_variants else ()
        if not works:
            yield "fault", fault.kind
        yield from (("fault" if word in works else "target", f"{fault.kind}:{word}") for word in fault.words)
    yield from (("moment", place.label) for place in plan.places)
    yield from (("setting", text) for text in _list_option_values(entry, "setting"))


def _describe_faults(entry: EntryRecord) -> str:
    if entry.cell is not None:
        return f"{entry.cell.column} on {entry.cell.row}"
    kinds = ", ".join(read_plan(entry).kinds)
    return f"{' + '.join(entry.plan_names)} ({kinds})" if entry.plan_names and kinds else entry.nemesis


def _list_option_values(entry: EntryRecord, option: str) -> list[str]:
    return [word.partition("=")[2] for word in entry.redacted_options if word.startswith(f"--{option}=")]


def _get_first_run_statistics(entry: EntryRecord) -> TrialRecord:
    trial = entry.trial_runs[0].trial
    assert trial is not None
    return trial


def _format_counts(counts: Counter[str]) -> str:
    return ", ".join(f"{name} ({number:,})" for name, number in sorted(counts.items()))
