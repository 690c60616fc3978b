"""A scripted test begins at the history's time zero."""

import asyncio

from splitbrain import start_cluster
from splitbrain.harness.faults.operations import SCRIPT_END
from splitbrain.harness.history import History
from splitbrain.harness.run.injection import FaultInjector


def test_the_first_call_waits_for_the_last_step_of_the_setup(monkeypatch, tmp_path):
    monkeypatch.setattr(FaultInjector, "prepare_link_verification", lambda self: asyncio.sleep(5))
    with start_cluster(world="sim", nodes=3, seed=1, store=tmp_path) as cluster:
        cluster.leader()
    end = [op for op in History.read(tmp_path / "latest/history.jsonl").ops if op.f == SCRIPT_END][-1]
    [(seconds, _)] = end.value["leaders"]
    assert seconds <= end.time / 1e9
