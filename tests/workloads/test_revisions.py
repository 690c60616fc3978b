"""The workload `revisions`, on the memory system and on a real etcd."""

from __future__ import annotations

import asyncio
import shutil
from collections import Counter
from unittest.mock import AsyncMock, Mock

import pytest

from splitbrain import Operation, Refused, SetupError
from splitbrain.harness.cli import main
from splitbrain.harness.generator import Context
from splitbrain.harness.history import History, Op
from splitbrain.harness.store import read_results
from splitbrain.harness.systems.memory.adapter import MemoryKV, _SharedStoreState
from splitbrain.harness.worlds import ClusterOfExistingNodes
from splitbrain.workloads.revisions import (
    RevisionGenerator,
    Revisions,
    RevisionsChecker,
    RevisionsClient,
    WatcherState,
    WriteBurstState,
)

WATCH = Operation("watch", {"prefix": True, "start": None}, "k")
POLL = Operation("poll", {"pause": 0.0, "progress": False}, "k")


def drive(monkeypatch, fault=None, burst=None):
    """Return the history of 3,000 operations on the memory system, one at a time and without waiting."""
    monkeypatch.setattr("splitbrain.workloads.revisions.PAUSE_SECONDS_MAX", 0.0)
    monkeypatch.setattr("splitbrain.workloads.revisions.WAIT_SECONDS", 0.0)
    cluster, options = Mock(state={"table": _SharedStoreState()}), Mock(extra={"fault": fault})
    clients = [RevisionsClient(MemoryKV(cluster, "n1", options)) for _ in range(4)]
    ops = []

    async def run():
        context, generator = Context.initial(4, 1), RevisionGenerator((WatcherState(),) * 4, burst=burst)
        context = context.restrict_to_threads(context.client_mask)
        for _ in range(3000):
            op, generator = generator.op(context.with_time(len(ops) * 10**6))
            ops.append(Op(len(ops), len(ops), "invoke", op.process, op.f, op.key, op.value))
            try:
                kind, value, error = "ok", await clients[op.process].invoke(op), None
            except Refused as refusal:
                kind, value, error = "fail", op.value, str(refusal)
            ops.append(Op(len(ops), len(ops), kind, op.process, op.f, op.key, value, error))
            generator = generator.update(context, ops[-1])

    asyncio.run(run())
    return History(ops)


def test_a_correct_store_passes_and_every_feature_is_used(monkeypatch):
    history = drive(monkeypatch)
    verdict = RevisionsChecker().check(history)
    assert verdict.valid == "valid", verdict.summary
    assert all(verdict.details.values()), verdict.details
    watches = [(begun.value["start"], ended.value) for begun, ended in history.pairs() if begun.f == "watch"]
    starts = Counter("present" if start is None else start > revision + 1 for start, revision in watches)
    assert len(starts) == 3 and min(starts.values()) >= 3, starts


def test_a_burst_may_end_with_a_compaction_at_a_delete_and_a_pause(monkeypatch):
    history = drive(monkeypatch, burst=WriteBurstState(1))
    assert RevisionsChecker(dense=True).check(history).valid == "valid"
    done = [pair for pair in history.pairs() if pair[0].f in ("write", "compact") and pair[1].type == "ok"]
    assert any(
        set(write.value.values()) == {None}
        and (compact.f, compact.value) == ("compact", written.value["revision"])
        and following.index - compact.index > 100
        for (write, written), (compact, _), (following, _) in zip(done, done[1:], done[2:], strict=False)
        if write.f == "write"
    )


def test_a_store_that_loses_writes_fails(monkeypatch):
    verdict = RevisionsChecker().check(drive(monkeypatch, "lose-writes"))
    assert {"missed-event", "early-progress", "wrong-state"} <= {one.kind for one in verdict.evidence}


@pytest.mark.parametrize(("first", "polls"), [([], 2), (Refused("broken"), 1), ([{"oldest": 7}], 1)])
def test_a_watch_is_not_polled_after_an_error_or_its_end(first, polls):
    store = AsyncMock()
    store.receive_notifications.side_effect = [first, []]
    client = RevisionsClient(store)

    async def run():
        for operation in (WATCH, POLL, POLL):
            await asyncio.gather(client.invoke(operation), return_exceptions=True)

    asyncio.run(run())
    assert store.receive_notifications.await_count == polls


def test_an_adopted_store_is_not_compacted():
    with pytest.raises(SetupError, match="compacts the whole store"):
        asyncio.run(Revisions().open(Mock(), Mock(spec=ClusterOfExistingNodes), "n1"))


@pytest.mark.nightly
@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
def test_a_run_on_etcd_under_faults_uses_every_feature(tmp_path):
    """The verdict depends on the installed version. Kinds that no release shows point to the adapter."""
    options = "--system=etcd --workload=revisions --nemesis=kill,partition --nodes=3 --time-limit=20"
    main(["test", *options.split(), f"--store={tmp_path}", "-p", "no:cacheprovider"])
    results = read_results((tmp_path / "latest").resolve())
    (verdict,) = (one for one in results.verdicts if one.checker == "revisions")
    assert verdict.valid != "unknown" and all(verdict.details.values()), verdict
    assert not {"unexpected-change", "duplicate-event", "reordered-event"} & verdict.details.keys(), verdict
