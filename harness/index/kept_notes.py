"""Says what a night has shown of each kept failure, and what an open one could hide."""

from __future__ import annotations

import shlex

from splitbrain.harness.kept.needs import format_needs
from splitbrain.harness.kept.proof import count_required_runs
from splitbrain.harness.report.formatting import pluralize
from splitbrain.harness.store.kept_tally import KeptTally


def has_stopped_failing(tally: KeptTally) -> bool:
    """Return whether an open failure's faults have passed as often as its script would have to.

    That is only a hint, because other runs with those faults may fail much less often than the script.
    """
    required = count_required_runs(*tally.kept.repeats) if tally.kept.repeats else None
    is_quiet = tally.kept.status == "open" and not tally.failed
    return is_quiet and required is not None and tally.passes >= required


def describe_results(tally: KeptTally) -> str:
    """Say how the runs with the entry's faults have ended."""
    if tally.failed:
        return f"It failed in {pluralize(len(tally.failed), 'run')}."
    if not tally.passes:
        return "It was not looked for: no passing run had its workload and faults."
    passed = f"{pluralize(tally.passes, 'run')} with its faults passed"
    if tally.kept.status == "fixed":
        return f"It is marked as fixed, and {passed}."
    if has_stopped_failing(tally):
        directory = shlex.quote(f"kept-failures/{tally.kept.name}")
        return f"It may have stopped failing: {passed}. Check it with `pytest {directory}`."
    return f"It did not fail: {passed}, too few to call it fixed."


def describe_blind_spot(tally: KeptTally) -> str:
    """Say which new failures would be taken for an open one. Return "" for a fixed entry."""
    kept = tally.kept
    if kept.status != "open":
        return ""
    faults = f"after {format_needs(kept.needs)}" if all(kept.needs) else "with or without faults"
    if others := sorted({label for standing in tally.unchecked for label in standing.other_faults}):
        faults += f" (and, in {pluralize(len(tally.unchecked), 'unchecked run')}, after {', '.join(others)})"
    return f"It could hide, {faults}, any other {' or '.join(kept.keys)}."
