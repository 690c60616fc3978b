"""Explains the doubts that `harness.reading.judge.hunts` has about a whole hunt, for all its outputs."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from pathlib import Path
from shlex import quote
from typing import NamedTuple

from splitbrain.harness.reading.index import terminal
from splitbrain.harness.reading.index.failures import describe_run_without_verdict
from splitbrain.harness.reading.judge.hunts import HuntJudgement, NeverPassed
from splitbrain.harness.store.night import RunRecord
from splitbrain.harness.store.run_directory import UNCONFIRMED_IMAGE
from splitbrain.harness.support.terminal import pluralize

NOT_RETURNED = "No request was served after the fault."


class HuntDoubt(NamedTuple):
    """A reason why a hunt is no pass."""

    title: str
    evidence: str
    run: str
    has_image: bool = False

    def format_note(self, root: Path) -> terminal.Note:
        if self.has_image:
            link = f"again:  splitbrain replay --trust {quote(str(root / self.run / UNCONFIRMED_IMAGE))}"
        elif (report := root / self.run / "report.html").exists():
            link = f"report: {report}"
        else:
            link = f"report: splitbrain check {quote(str(root / self.run))}"
        title = terminal.wrap(f"UNKNOWN: {self.title}", 2)
        return terminal.Caveat([*title, *terminal.wrap(self.evidence, 6, "  "), f"  {link}"])


def list_hunt_doubts(judgement: HuntJudgement, red_keys: Collection[str]) -> list[HuntDoubt]:
    """Return the doubts, without the images whose failures are among the hunt's `red_keys` anyway."""
    return [*_describe_never_passed(judgement), *_describe_images(judgement, red_keys)]


def explain_missing_verdict(run: RunRecord) -> str:
    """Return why a checked run is no evidence for a pass."""
    doubts = (standing.doubt for standing in run.standings if standing.doubt)
    return next(doubts, "") or describe_run_without_verdict(run) or NOT_RETURNED


def _describe_never_passed(judgement: HuntJudgement) -> Iterator[HuntDoubt]:
    """Yield one doubt for all subjects whose first trials lack a verdict for the same reason."""
    by_reason: dict[tuple[str, ...], list[NeverPassed]] = {}
    for found in judgement.never_passed:
        trial = found.trials[0].trial_runs[0].trial
        by_reason.setdefault(tuple(trial.causes if trial else ()), []).append(found)
    for alike in by_reason.values():
        names = ", ".join(f"{subject} ({pluralize(len(trials), 'trial')})" for subject, trials in alike)
        trials = (trial for found in alike for trial in found.trials)
        run = min(trials, key=lambda trial: trial.judged_seconds).trial_runs[0]  # it has the report
        yield HuntDoubt(f"Never passed: {names}", explain_missing_verdict(run), str(run.folder))


def _describe_images(judgement: HuntJudgement, red_keys: Collection[str]) -> Iterator[HuntDoubt]:
    for run in judgement.unconfirmed:
        images = run.trial.images if run.trial else None
        if images is None or not images.doubt:  # release 0.5.0 had only this doubt
            yield HuntDoubt(
                "A crash image failed too late to be confirmed.", "", str(run.folder), has_image=True
            )
        elif not (images.doubted and {*images.doubted}.issubset(red_keys)):
            yield HuntDoubt(
                "A failed crash image is not confirmed", images.doubt, str(run.folder), has_image=True
            )
