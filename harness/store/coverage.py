"""Formats what a run tested, and what it did not, and the errors in its logs, for a terminal."""

from __future__ import annotations

from splitbrain.harness.store.records import KEPT, Results


def list_untested(results: Results) -> list[str]:
    """Return the sentences on what the run could not show. Old results have them only in their verdicts."""
    notes = (verdict.details.get("untested") for verdict in results.verdicts)
    return results.untested or [note for note in notes if isinstance(note, str)]


def format_coverage_lines(results: Results, *, follows_summary: bool = True) -> list[str]:
    """Return one line with the evidence for a pass, and one line for each thing that was not tested.

    With `follows_summary`, leave out what the summary says already.
    """
    has_evidence = results.tested and results.outcome in (*KEPT, "unknown")
    tested = [f"tested: {' '.join(results.tested)}"] if has_evidence else []
    untested = [one for one in list_untested(results) if not (follows_summary and one in results.summary)]
    return [*tested, *(f"not tested: {sentence}" for sentence in untested)]


def format_log_findings(results: Results) -> list[str]:
    """Return one line for each error that a node logged and survived."""
    return [f"error in a log: {one.title}; {one.occurrences}" for one in results.log_findings]
