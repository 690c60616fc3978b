"""The correctness suite: checks that the system keeps its promises under the selected nemesis.

    pytest harness/ --nemesis=partition

There is one test for each workload (`--workload`), or for each run of a night (`--nightly`). Without
`--workload`, proconsul also gets a test for each depth of simulated seeds (`harness.suite.main_job`).
`harness.options` defines the options.

The cluster, the faults and the checkers are all behind `run`. The first page of docs/architecture.md follows
such a run through the code.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from splitbrain.harness.suite.depth import SimulatedDepth
    from splitbrain.harness.suite.night import PlannedRun
    from splitbrain.harness.suite.run import PromiseTestRun


def test_promise(splitbrain_promise: PromiseTestRun | PlannedRun | SimulatedDepth) -> None:
    """Run the workload against the system under the nemesis, and fail unless it keeps its promise.

    An `allowed` anomaly and an open failure of `kept-failures/` are expected failures (xfail).
    """
    splitbrain_promise.run()
