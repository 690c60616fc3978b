"""One simulated depth of the main job as a pytest test."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from splitbrain.harness import store
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.options import read_options
from splitbrain.harness.options.fault_plans import format_plan_id
from splitbrain.harness.reading import index
from splitbrain.harness.suite import BRIEF, repeats
from splitbrain.harness.suite.capture import show_output
from splitbrain.harness.suite.main_job import AGENTS
from splitbrain.harness.suite.run import OUTCOME, explain_failure, record_outcome
from splitbrain.harness.suite.seeds import SeedJob, TurnResult, build_plan
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.workers.interrupts import stop_on_sigterm

if TYPE_CHECKING:
    from splitbrain.harness.suite.overlap import OverlappingRuns


def explain_missing_seeds(config: pytest.Config, depth: str) -> str | None:
    """Return why the simulator cannot run this depth under the session's faults, if it cannot."""
    if depth != AGENTS:
        return None
    try:
        build_plan(read_options(config.option))
    except NemesisError as error:
        return f"not in the simulator: {error}"
    return None


class SimulatedDepth:
    """The value of the `splitbrain_promise` fixture for a depth of seeds."""

    def __init__(self, item: pytest.Item, depth: str, overlap: OverlappingRuns | None) -> None:
        self._item = item
        self._depth = depth
        self._overlap = overlap
        self._options = read_options(item.config.option)
        self._name = f"{depth}-{format_plan_id(self._options.nemesis)}"

    def run(self) -> None:
        """Simulate the seeds, and fail the test at the first one that fails."""
        try:
            with stop_on_sigterm(), show_output(self._item.config):
                results = [one for one in self._take_turns() if one.turn.depth == self._depth]
        except store.StoreError as error:
            pytest.exit(str(error), returncode=store.EXIT_CODES["setup failed"])
        for result in results:
            if result.failed_run is not None:
                repeats.note_failed_turn(self._item, result.turn.number)
                self._fail(result.failed_run)
        if self._overlap is not None and (reason := self._overlap.explain_missing_turns(self._depth)):
            if self._overlap.is_interrupted and not self._overlap.has_runs():
                self._item.session.shouldstop = "interrupted"
            pytest.skip(reason)
        self._report(results)

    def _take_turns(self) -> Sequence[TurnResult]:
        if self._overlap is not None:
            return self._overlap.follow_seeds(sys.stdout)
        config, results = self._item.config, list[TurnResult]()
        first = repeats.get_failed_turns(config)
        SeedJob(self._options, [self._depth], first, debugs_failure=config.option.usepdb).run(results.append)
        return results

    def _fail(self, directory: Path) -> None:
        record, results = store.read_test_record(directory), store.read_results(directory)
        index.update_or_print_error(directory.parents[1], sys.stdout)
        record_outcome(self._item.user_properties, self._name, directory, results)
        repeats.skip_pytests_debugger(self._item, record, results)
        pytest.fail(explain_failure(record, directory, results), pytrace=False)

    def _report(self, results: Sequence[TurnResult]) -> None:
        text = pluralize(sum(one.seeds for one in results), "seed")
        if self._depth == AGENTS:
            passed = [one for one in results if one.seeds]
            workloads = pluralize(len({one.workload for one in passed}), "workload")
            faults = pluralize(sum(one.faults for one in passed), "fault")
            operations = pluralize(sum(one.operations for one in passed), "operation")
            text += f" of {workloads}: {faults}, {operations}"
        # A system that hardly ever serves gives no seed its evidence.
        has_evidence = 2 * sum(one.seeds > 0 for one in results) >= len(results)
        reason = "Most seeds had too little evidence for a verdict."
        brief = {"details": [], "faults": "", "reason": reason, "report": text, "store": ""}
        outcome = "valid" if has_evidence else "unknown"
        self._item.user_properties += [(BRIEF, brief), (OUTCOME, [self._name, outcome, [text]])]
        if not has_evidence:
            pytest.fail(f"{self._name}: unknown: {reason} Passed: {text}.", pytrace=False)
