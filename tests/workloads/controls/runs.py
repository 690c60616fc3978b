"""Performs one cell of the matrix: a whole run with faults, recovery and all checkers, in virtual time."""

import pytest
from msgspec.structs import replace

from splitbrain.harness.assembly import build_test, find_workload, new_test_record
from splitbrain.harness.records.options import Roles
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.runner import Run, run_and_check
from splitbrain.harness.scenarios.running import record_scenario, simulate_seed
from splitbrain.harness.worlds.sim.loop import disable_automatic_gc
from tests.workloads.controls import proconsul
from tests.workloads.controls.defects import AWKWARD
from tests.workloads.controls.system import Broken, VirtualTime

_SMALL_RUN = {
    "nemesis": "partition",
    "nodes": ["n1", "n2", "n3"],
    "servers": 3,
    "concurrency": 6,
    "rate": 15.0,
    "time_limit": 8.0,
}
_BY_COLUMN = {
    "one-client": {"concurrency": 1},
    "one-node": {"nodes": ["n1"], "servers": 1, "nemesis": "kill"},
    "low-rate": {"rate": 3.0},
    "kills": {"nemesis": "kill"},
}
_EACH_DATACENTER = ",".join(
    f"partition[target=n{one}1 start={13 * one - 11} duration=11]" for one in (1, 2, 3)
)
_BY_CELL = {
    # The defect shows only while the datacenter that takes the others' queries is cut off.
    ("failover", "all-alive"): {"nemesis": _EACH_DATACENTER, "time_limit": 40.0},
}


def run_cell(row, column, seed=1):
    """Return the run's results and history."""
    fields = _SMALL_RUN | row.spec | _BY_COLUMN.get(column, {}) | {"workload": row.workload, "seed": seed}
    fields |= _BY_CELL.get((row.name, column), {})
    if column in AWKWARD:  # one difficulty at a time
        fields["time_limit"] = find_workload(row.workload).time_limit
    elif column == "lag":  # at the default rate, a workload may leave a key before the replicas show it
        fields |= {"rate": find_workload(row.workload).rate, "time_limit": 4.0}
    if row.needs_proconsul:
        with pytest.MonkeyPatch.context() as monkeypatch:
            proconsul.install_defect(monkeypatch, column)
            return simulate_seed(new_test_record(Spec(system="proconsul", world="sim", **fields)))
    extra = {"column": column, "model": row.model, **row.settings}
    record = new_test_record(
        Spec(system=f"{Broken.__module__}:Broken", world="memory", extra=extra, **fields)
    )
    if "via" in extra:
        record = replace(record, roles=Roles(requests_to=(extra["via"],)))
    with disable_automatic_gc():
        return record_scenario(run_and_check(Run(record, build_test(record), VirtualTime()), None))
