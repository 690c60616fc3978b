"""A node that answers the readiness probe with an error still gets its run."""

from __future__ import annotations

import pytest

from splitbrain.harness.scenarios.scenario import run_scenario
from splitbrain.harness.scenarios.script import Invocation
from splitbrain.harness.systems.maelstrom import Maelstrom
from tests.support.maelstrom import STRICT, real, scenario


@real
def test_a_definite_error_for_the_probe_does_not_stop_the_run() -> None:
    operations = [Invocation(0.0, thread, "echo", None, "text") for thread in range(3)]
    results = run_scenario(scenario("echo", STRICT, "probe", operations=operations)).results
    assert results.counts["echo"]["ok"] == 3 and not results.problems, results


@pytest.mark.parametrize(
    ("error", "starting_for", "is_serving"),
    [("error 11: no leader", 0, False), ("error 11: no leader", 6, True), ("n1 does not run", 6, False)],
)
def test_a_temporary_error_delays_the_start_but_shows_no_recovery(error, starting_for, is_serving) -> None:
    assert Maelstrom().is_serving_despite(error, starting_for=starting_for) == is_serving
