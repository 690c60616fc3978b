"""Formats what a run tested, and what it did not, and the errors in its logs, for a terminal."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from splitbrain.harness.records.failure_kinds import LOST_WRITE
from splitbrain.harness.records.run import KEPT, Results
from splitbrain.harness.store.signatures import list_red_failures
from splitbrain.harness.verdict import FINDINGS, Verdict


def list_untested(results: Results) -> list[str]:
    """Return the sentences on what the run could not show. Old results have them only in their verdicts."""
    notes = (verdict.details.get("untested") for verdict in results.verdicts)
    sentences = results.untested or [note for note in notes if isinstance(note, str)]
    explained = _find_doubts_explained_by_loss(results)
    return [sentence for sentence in sentences if sentence not in explained]


def _find_doubts_explained_by_loss(results: Results) -> set[str]:
    """Return the sentences on incomplete final reads, if those reads lack writes that were proven lost."""
    if not any(failure.kind == LOST_WRITE for failure in list_red_failures(results)):
        return set()
    doubts = (one for verdict in results.verdicts if verdict.valid == "unknown" for one in verdict.evidence)
    return {one.summary for one in doubts if one.kind == "node-behind"}


def collect_findings(verdicts: Iterable[Verdict]) -> dict[str, str]:
    """Return the sentence of each finding, by its title. A user's checker may have other data there."""
    tables = (verdict.details.get(FINDINGS) for verdict in verdicts)
    return {title: str(text) for table in tables if isinstance(table, dict) for title, text in table.items()}


def collect_passing_findings(verdicts: Sequence[Verdict]) -> dict[str, str]:
    """Return the findings, except those that the system has turned into failures."""
    failures = {one.summary for verdict in verdicts if verdict.valid == "invalid" for one in verdict.evidence}
    return {title: text for title, text in collect_findings(verdicts).items() if text not in failures}


def format_coverage_lines(results: Results, *, follows_summary: bool = True) -> list[str]:
    """Return one line with the evidence for a pass, and one line for each thing that was not tested.

    With `follows_summary`, leave out what the summary says already.
    """
    has_evidence = results.tested and results.outcome in (*KEPT, "unknown")
    tested = [f"tested: {' '.join(results.tested)}"] if has_evidence else []
    untested = [one for one in list_untested(results) if not (follows_summary and one in results.summary)]
    return [*tested, *(f"not tested: {sentence}" for sentence in untested)]


def format_hint(results: Results) -> list[str]:
    return [f"hint: {results.hint}"] if results.hint else []


def format_log_findings(results: Results) -> list[str]:
    """Return one line for each finding, and for each error that a node logged and survived."""
    findings = [f"finding: {sentence}" for sentence in collect_passing_findings(results.verdicts).values()]
    return findings + [f"error in a log: {one.title}; {one.occurrences}" for one in results.log_findings]
