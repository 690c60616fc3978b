"""Says what a night has shown of each kept failure, and what an open one could hide."""

from __future__ import annotations

import shlex

from splitbrain.harness.reading.kept.extent import describe_extent
from splitbrain.harness.reading.kept.needs import format_needs
from splitbrain.harness.reading.kept.proof import count_required_runs
from splitbrain.harness.store.kept_tally import KeptTally
from splitbrain.harness.support.terminal import pluralize


def has_stopped_failing(tally: KeptTally) -> bool:
    """Return whether an open failure's faults have passed as often as its script would have to.

    That is only a hint, because other runs with those faults may fail much less often than the script.
    """
    required = count_required_runs(*tally.kept.repeats) if tally.kept.repeats else None
    is_quiet = tally.kept.status == "open" and not (tally.failed or tally.mismatches)
    return is_quiet and required is not None and tally.passes >= required


def describe_results(tally: KeptTally) -> str:
    """Say how the runs with the entry's faults have ended."""
    if tally.kept.stale:
        return f"It is outdated, and proves nothing: {tally.kept.stale}."
    if tally.failed:
        return f"It failed in {pluralize(len(tally.failed), 'run')}."
    if tally.mismatches:
        return f"It does not accept what {pluralize(tally.mismatches, 'run')} with its key showed."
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
    if kept.status != "open" or not kept.applies:
        return ""
    faults = f"after {format_needs(kept.needs)}" if all(kept.needs) else "with or without faults"
    if tally.unchecked:
        others = sorted({label for standing in tally.unchecked for label in standing.other_faults})
        instead = f"after {', '.join(others)}" if others else "without faults"
        faults += f" (and, in {pluralize(len(tally.unchecked), 'unchecked run')}, {instead})"
    hidden = " or ".join(key for key in kept.keys if key not in kept.consequences)
    if kept.extents and all(extent.is_bounded for extent in kept.extents):
        hidden += f" that loses {', or '.join(dict.fromkeys(map(describe_extent, kept.extents)))}"
    if kept.consequences:
        hidden += f", and {' or '.join(kept.consequences)} beside it"
    return f"It could hide, {faults}, any other {hidden}."
