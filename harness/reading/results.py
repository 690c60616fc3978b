"""Ends a run: stores its results, and builds its report from the store."""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness import store
from splitbrain.harness.reading.judge.judgement import amend_results
from splitbrain.harness.store import ProblemRecord, Results


def write_results_and_report(directory: Path, results: Results) -> Results:
    """Write verdicts.json and report.html, and return the results.

    An error while writing is added to their problems. A failed run keeps its outcome, and a pass
    becomes `unknown`.
    """
    try:
        store.write_results(directory, results)
        try:
            from splitbrain.harness.reading import report

            report.write(directory)
        except Exception as error:  # no error may hide the verdict
            results = _add_problem_after_checking(results, f"no report: {type(error).__name__}: {error}")
            store.write_results(directory, results)
    except store.StoreError as error:
        results = _add_problem_after_checking(results, str(error))
    return results


def _add_problem_after_checking(results: Results, message: str) -> Results:
    return amend_results(results, problems=[ProblemRecord(kind="harness", message=message)])
