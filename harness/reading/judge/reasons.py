"""The typed reasons for the outcome of a night or a hunt.

`harness.reading.index.reasons` puts them into words.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal, NamedTuple

from splitbrain.harness.reading.judge.outcomes import pick_most_severe_outcome
from splitbrain.harness.store import Outcome
from splitbrain.harness.store.night import EntryRecord

Code = Literal[
    "failed",
    "running",
    "stopped",
    "cannot-start",
    "no-world",
    "ended-wait",
    "never-passed",
    "unconfirmed-image",
    "hang",
    "empty-hunt",
    "few-verdicts",
    "untested-promise",
    "no-verdict",
    "late-test",
    "unfinished",
    "nothing-tested",
    "untested-system",
    "skipped-tests",
    "absent",
    "out-of-time",
    "excluded",
]
"""The reasons that explain most come first."""


class Reason(NamedTuple):
    """Why a night is no pass, or what a pass leaves out."""

    code: Code
    outcome: Outcome = "unknown"
    """The best outcome that the night can still have. With `valid`, the reason is only named."""
    entry: EntryRecord | None = None
    run: str | None = None
    """The directory of the run that shows it."""
    names: tuple[str, ...] = ()
    """The promises, faults or cells that it is about."""
    hunt: int = 0
    """The number of its hunt, from 1 on; 0 for the night's own runs."""


def combine_reasons(reasons: Iterable[Reason]) -> Outcome:
    return pick_most_severe_outcome(["valid", *(reason.outcome for reason in reasons)])
