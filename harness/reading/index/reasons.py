"""Puts the reasons of `harness.reading.judge.nights` into words, for all outputs of a night or a hunt."""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.harness.reading.judge.nights import NightJudgement
from splitbrain.harness.reading.judge.reasons import Code, Reason
from splitbrain.harness.reading.report.formatting import OUTCOME_NAMES
from splitbrain.harness.store.night import OUT_OF_TIME
from splitbrain.harness.store.trial_records import AVAILABLE

NOT_ENDED = "It had not ended when this was written. If it no longer runs, it was killed."
AVAILABILITY_ADVICE = "`splitbrain test --nemesis=kill,pause` tests [available], or says why it cannot."

_WORDS: Mapping[Code, tuple[str, str]] = {
    "failed": ("A run failed", "{subject} has a failure that is not accepted as open."),
    "running": ("{failure} so far", NOT_ENDED),
    "stopped": ("{subject} was stopped", "{subject} was stopped before its end."),
    "cannot-start": ("{nothing}, but {system} cannot start", "{system} cannot start."),
    "no-world": ("{nothing}, but no real process was tested", "No real process was tested."),
    "ended-wait": (
        "Unknown: work or a service was still missing",
        "A trial ended while work or a service was still missing.",
    ),
    "never-passed": ("Unknown: {first} never passed", "Never passed: {names}."),
    "unconfirmed-image": (
        "Unknown: a failed crash image is not confirmed",
        "A failed crash image is not confirmed.",
    ),
    "hang": (
        "Unknown: the system may hang",
        "The budget ended a long wait for the system, which may hang: raise the budget.",
    ),
    "empty-hunt": (
        "{nothing}, but a hunt tested nothing",
        "{subject} has no trial with a verdict. Its budget may be too short.",
    ),
    "few-verdicts": (
        "{nothing}, but some runs had no verdict",
        "{subject} has a verdict in no more than half of its trials.",
    ),
    "untested-promise": ("Unknown: the promise {first} was never tested", "Never tested: {names}."),
    "no-verdict": ("{nothing}, but some runs had no verdict", "A run has no verdict."),
    "late-test": (
        "{nothing}, but the budget ended before the tests",
        "The budget ended before the tests did.",
    ),
    "unfinished": ("{nothing}, but some runs did not finish", "A run did not finish."),
    "nothing-tested": ("Nothing was tested", "No run has come to a verdict."),
    "untested-system": ("{nothing}, but {system} was not tested", "{system} got no run."),
    "skipped-tests": (
        "{nothing}, but a table's tests were all skipped",
        "All tests of [[tests]] number {table} were skipped.",
    ),
    "absent": ("", "{system} is not available on this machine."),
    "out-of-time": ("", "A run did not fit into the budget."),
    "excluded": ("", "A run was left out."),
}
"""The headline and the sentence for each reason. A reason that is only named makes no headline."""


def format_reason_headline(reason: Reason, *, is_lone_hunt: bool, has_open_failures: bool) -> str:
    return _WORDS[reason.code][0].format(
        **_list_fields(reason, is_lone_hunt=is_lone_hunt),
        nothing="Nothing new failed" if has_open_failures else "Nothing failed",
        failure="No new failure" if has_open_failures else "No failure",
    )


def describe_reason(reason: Reason, *, is_lone_hunt: bool) -> str:
    """Return a line on the reason, with what its entry says about it."""
    sentence = _WORDS[reason.code][1].format(**_list_fields(reason, is_lone_hunt=is_lone_hunt))
    detail = (reason.entry.reason or reason.entry.summary).strip().partition("\n")[0] if reason.entry else ""
    is_out_of_time = reason.entry is not None and reason.entry.reason_code == OUT_OF_TIME
    if reason.code in ("nothing-tested", "untested-system", "late-test") and is_out_of_time:
        return f"{sentence} Raise the budget."
    if any(name.startswith(AVAILABLE) for name in reason.names):
        return f"{sentence} {AVAILABILITY_ADVICE}"
    return f"{sentence.removesuffix('.')}: {detail.removesuffix('.')}." if detail else sentence


def format_outcome_line(judgement: NightJudgement, exit_code: int, *, is_lone_hunt: bool) -> str:
    """Return the last line of a night or a hunt in a terminal."""
    reasons = (describe_reason(reason, is_lone_hunt=is_lone_hunt) for reason in judgement.objections)
    why = next(reasons, "What was tested showed no new failure.")
    return f"Outcome: {OUTCOME_NAMES[judgement.outcome]} (exit code {exit_code}). {why}"


def _list_fields(reason: Reason, *, is_lone_hunt: bool) -> dict[str, str]:
    names = reason.names
    return {
        "subject": "The hunt" if is_lone_hunt else f"Hunt {reason.hunt}" if reason.hunt else "The night",
        "system": reason.entry.system.rpartition("/")[2] if reason.entry else "",
        "table": str(reason.entry.test.table) if reason.entry and reason.entry.test else "",
        "names": ", ".join(names),
        "first": "".join(names[:1]) + f" and {len(names) - 1} more" * bool(names[1:]),
    }
