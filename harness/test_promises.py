"""The correctness suite: what the system promises, it keeps, under the nemesis of the command line.

    pytest harness/ --nemesis=partition

One test for each workload (`--workload`) and nemesis (`--nemesis`), or for each run of a night (`--nightly`);
the options are in `harness.options`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from splitbrain.harness.suite.night import Planned
    from splitbrain.harness.suite.run import Promise


def test_promise(splitbrain_promise: Promise | Planned) -> None:
    """Run the workload against the system under the nemesis; every checker must say `valid`."""
    splitbrain_promise.keep()
