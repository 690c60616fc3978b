"""Formats what a run tested, and what it did not, for a terminal."""

from __future__ import annotations

from splitbrain.harness.store.records import KEPT, Results


def list_untested(results: Results) -> list[str]:
    """Return the sentences on what the run could not show. Old results have them only in their verdicts."""
    notes = (str(one.details["untested"]) for one in results.verdicts if "untested" in one.details)
    return list(dict.fromkeys([*results.untested, *notes]))


def format_coverage_lines(results: Results) -> list[str]:
    """Return one line with the evidence for a pass, and one line for each thing that was not tested."""
    has_evidence = results.tested and results.outcome in (*KEPT, "unknown")
    tested = [f"tested: {' '.join(results.tested)}"] if has_evidence else []
    return [*tested, *(f"not tested: {sentence}" for sentence in results.untested)]
