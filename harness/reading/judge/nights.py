"""Decides the outcome of a night from its records. A lone hunt is a night with one hunt.

The exit code, the headline, summary.md, JUnit, `--json` and pytest only print the result of `judge_night`.

Rules
-----
1. Every planned entry and every hunt gives a verdict or a `Reason`. The most severe reason decides.
2. A night that is running or was stopped is no pass, and neither is one without any verdict.
3. A run that the budget, the options or the absence of a built-in system leaves out is only named. But each
   system of a night file needs a run, the user's own must start, and simulated runs do not stand in for all
   the real ones.
4. Each hunt needs verdicts of its own (`harness.reading.judge.hunts`), unless it is left out as in rule 3.
5. A hunt that had to give up counts as a failed set-up, unless it has found a failure.
6. A pytest test that the budget leaves out is no pass. One that skips itself is only named, but each
   [[tests]] table needs a test that has run.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import get_args

from splitbrain.harness.reading.judge.hunts import judge_hunt, list_counted_trials
from splitbrain.harness.reading.judge.outcomes import WEIGHT
from splitbrain.harness.reading.judge.reasons import Code, Reason, combine_reasons
from splitbrain.harness.records.failure_kinds import LACKS_EVIDENCE
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.store import FAILED, KEPT, Outcome
from splitbrain.harness.store.night import (
    CANNOT_START,
    NO_WORLD,
    NOT_INSTALLED,
    OUT_OF_TIME,
    STOPPED,
    EntryRecord,
    NightRecord,
    RunRecord,
    find_missing_world,
)

_SKIPS: Mapping[str, Reason] = {
    CANNOT_START: Reason("cannot-start"),
    NOT_INSTALLED: Reason("absent", "valid"),
    NO_WORLD: Reason("absent", "valid"),
    OUT_OF_TIME: Reason("out-of-time", "valid"),
}
"""The reason for each `EntryRecord.reason_code` of a skipped entry."""


@dataclass(frozen=True, slots=True)
class NightJudgement:
    """The outcome of a night, and its reasons. The first one decides."""

    outcome: Outcome
    reasons: Sequence[Reason]

    @property
    def objections(self) -> list[Reason]:
        """The reasons that rule out a pass."""
        return [reason for reason in self.reasons if reason.outcome not in KEPT]


def judge_night(
    records: Sequence[NightRecord],
    other_runs: Sequence[RunRecord] = (),
    *,
    is_running: bool = False,
    has_error: bool = False,
) -> NightJudgement:
    """Judge a night's record, followed by those of its hunts, or the record of a lone hunt.

    `other_runs` are runs of the night whose outcome no record has. `has_error` says that an error has ended
    the command, which a record on a full disk cannot say.
    """
    entries = [entry for record in records for entry in record.entries]
    reasons = [reason for run in other_runs for reason in _judge_run(run)]
    is_lone_hunt = any(record.hunt for record in records[:1])
    for number, record in enumerate(records, int(is_lone_hunt)):
        found = _judge_hunt(record) if record.hunt else [*chain(*map(_judge_entry, record.entries))]
        if not (record.finished or is_running) or (has_error and record is records[0]):
            found.append(_judge_stop(record, found, has_given_up=has_error or bool(records[0].finished)))
        reasons += (reason._replace(hunt=number) for reason in found)
    if is_running:
        reasons.append(Reason("running"))
    if missing := find_missing_world(records):
        reasons.append(Reason("no-world", entry=missing))
    if not (any(entry.outcomes for entry in entries) or any(run.outcome for run in other_runs)):
        reasons.append(Reason("nothing-tested", entry=next(iter(entries), None)))
    elif any(record.plan.path for record in records):
        reasons += (Reason("untested-system", entry=entry) for entry in _list_untested_systems(entries))
        reasons += (Reason("skipped-tests", entry=entry) for entry in _list_skipped_tables(entries))
    codes = get_args(Code)
    reasons.sort(key=lambda reason: (WEIGHT.index(reason.outcome), codes.index(reason.code)))
    return NightJudgement(combine_reasons(reasons), reasons)


def _list_untested_systems(entries: Sequence[EntryRecord]) -> list[EntryRecord]:
    """Return a skipped entry for each system without any run. The survey covers only what is installed."""
    tested = {entry.system for entry in entries if entry.outcomes}
    first_skips: dict[str, EntryRecord] = {}
    for entry in entries:
        if entry.state == "skipped" and not (entry.known or entry.test) and entry.system not in tested:
            first_skips.setdefault(entry.system, entry)
    return [*first_skips.values()]


def _list_skipped_tables(entries: Sequence[EntryRecord]) -> list[EntryRecord]:
    """Return the first test of each [[tests]] table whose tests have all skipped themselves."""
    tables: dict[int, list[EntryRecord]] = {}
    for entry in entries:
        if entry.test is not None:
            tables.setdefault(entry.test.table, []).append(entry)
    return [
        tests[0]
        for tests in tables.values()
        if all(test.state == "skipped" and test.reason_code != OUT_OF_TIME for test in tests)
    ]


def _judge_entry(entry: EntryRecord) -> Iterator[Reason]:
    for run in entry.list_runs_without_pass():
        yield from (reason._replace(entry=entry) for reason in _judge_run(run))
    if entry.test is not None and entry.reason_code == OUT_OF_TIME:
        yield Reason("late-test", entry=entry)
    elif entry.state == "skipped":
        yield _judge_skip(entry)
    elif entry.state != "done" or not entry.outcomes:
        yield Reason("unfinished", entry=entry)


def _judge_skip(entry: EntryRecord) -> Reason:
    return _SKIPS.get(entry.reason_code, Reason("excluded", "valid"))._replace(entry=entry)


def _judge_run(run: RunRecord) -> Iterator[Reason]:
    if (outcome := run.counted_outcome or "unknown") not in KEPT:
        yield Reason("failed" if outcome in FAILED else "no-verdict", outcome, run=run.folder)


def _judge_hunt(record: NightRecord) -> list[Reason]:
    entries = record.entries
    if {entry.state for entry in entries} != {"skipped"} or entries[0].reason_code == OUT_OF_TIME:
        return judge_hunt(record).reasons
    is_own = is_system_file(entries[0].system)  # release 0.6.0 recorded no code
    return [Reason("cannot-start", entry=entries[0]) if is_own else _judge_skip(entries[0])]


def _judge_stop(record: NightRecord, reasons: Sequence[Reason], *, has_given_up: bool) -> Reason:
    trials = record.entries if record.hunt else []
    unstarted = next((entry for entry in trials if entry.outcome == "setup failed"), None)
    has_found_failure = record.hunt and combine_reasons(reasons) in FAILED
    is_setup = (has_given_up or unstarted) and not has_found_failure
    return Reason("stopped", "setup failed" if is_setup else "unknown", unstarted)


def list_uncounted_runs(records: Sequence[NightRecord]) -> frozenset[str]:
    """Return the runs whose missing verdict says nothing about the system.

    These are the runs that were stopped or tried again, cross-checks, and trials that only lack evidence.
    """
    uncounted = set()
    for record in records:
        counted = {*map(id, list_counted_trials(record))}
        for entry in record.entries:
            for run in entry.runs:
                has_verdict = run.counted_outcome in KEPT | FAILED
                is_stopped = run.outcome is None and (entry.reason_code == STOPPED or entry.test is not None)
                is_repeated = run.role in ("failed start", "cross-check") or id(entry) not in counted
                lacks_evidence = run.trial and run.trial.symptoms[:1] == [LACKS_EVIDENCE]
                if not has_verdict and (is_stopped or is_repeated or lacks_evidence):
                    uncounted.add(str(run.folder))
    return frozenset(uncounted)
