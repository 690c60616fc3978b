"""Each workload goes on after a crash of the in-memory system, in virtual time."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest

from splitbrain import Operation, Refused
from splitbrain.harness import assembly
from splitbrain.harness import generator as gen
from splitbrain.harness.crash_images import thorough
from splitbrain.harness.crash_images.draws import DrawLog, restore_generator
from splitbrain.harness.crash_images.history import checks_timeouts, cut_history, explain_unjudged_reads
from splitbrain.harness.crash_images.image import Header
from splitbrain.harness.crash_images.life import choose_life
from splitbrain.harness.history.op import encode
from splitbrain.harness.records.spec import Spec
from splitbrain.harness.run import continuation
from splitbrain.harness.runner import Run, run_and_check
from splitbrain.workloads.set import Set
from tests.workloads.controls.rows import ROWS
from tests.workloads.controls.store import Store
from tests.workloads.controls.system import Broken, VirtualTime

DAILY = ("register", "mutex", "invariant", "lifecycle")
CASES = [
    pytest.param(row, id=row.name, marks=() if row.name in DAILY else pytest.mark.nightly)
    for row in ROWS
    if not row.needs_proconsul and "via" not in row.settings
    if row.workload not in ("append", "wr") or row.model in ("", "read-committed")
]


def abort_open_transactions(value):
    if type(value) is tuple:
        return tuple(map(abort_open_transactions, value))
    return SimpleNamespace(state="aborted") if value == SimpleNamespace(state="open") else value


class Snapshot:
    """An observer that copies the system's table at one instant."""

    def __init__(self, system, seconds):
        self.system, self.seconds, self.log = system, seconds, DrawLog()
        self.follow_workload = self.log.follow

    def on_phase(self, phase, cluster, now):
        def take():
            self.time_ns, self.table = (
                now(),
                {key: abort_open_transactions(value) for key, value in self.system.store._shared.items()},
            )
            self.clock = asyncio.get_running_loop().time()

        if phase == "main":
            asyncio.get_running_loop().call_later(self.seconds, take)

    async def begin(self, cluster):
        pass

    finish = begin


def crash(row, seconds):
    fields = {"nodes": ["n1", "n2", "n3"], "servers": 3, "concurrency": 6, "rate": 30.0, **row.spec}
    fields |= {"workload": row.workload, "nemesis": "none", "time_limit": 4.0, "seed": 1}
    extra = {"column": "correct", "model": row.model, **row.settings}
    spec = Spec(system=f"{Broken.__module__}:Broken", world="netns", extra=extra, **fields)
    test = assembly.build_test(record := assembly.new_test_record(spec))
    snapshot = Snapshot(test.system, seconds)
    history = run_and_check(
        Run(record, replace(test, cluster_observer=snapshot), VirtualTime()), None
    ).history
    life = choose_life(test, history, snapshot.log, snapshot.time_ns, is_control=True)
    header = Header(
        record=record, life=life, unjudged=explain_unjudged_reads(test, history, snapshot.time_ns)
    )
    return SimpleNamespace(
        test=test,
        snapshot=snapshot,
        events=cut_history(history, snapshot.time_ns, {"nodes": [*test.nodes]}),
        header=msgspec.json.decode(msgspec.json.encode(header), type=Header),
    )


@pytest.fixture
def recover(tmp_path, monkeypatch):
    def run_image(image, column="correct"):
        class Resumed(VirtualTime):
            async def open(self, nodes, directory, seed):
                await asyncio.sleep(image.snapshot.clock)
                cluster = await super().open(nodes, directory, seed)
                await run.test.system.join_nodes_into_cluster(cluster, run.test.options)
                run.test.system.store._shared.update(image.snapshot.table)
                run.test.system.store.column = column
                return cluster

        monkeypatch.setattr(Broken, "invariant", image.test.system.invariant, raising=False)
        monkeypatch.setattr(thorough._Restart, "_await_nodes", lambda *_: asyncio.sleep(0.1))
        (tmp_path / "history.jsonl").write_bytes(b"".join(map(encode, image.events)))
        run = thorough.build_run(tmp_path, image.header, lambda _, nodes: nodes.mkdir())
        return run_and_check(replace(run, world=Resumed()), None)

    return run_image


@pytest.mark.parametrize("row", CASES)
def test_a_correct_system_passes(recover, row):
    image = crash(row, 2.7)
    checked = recover(image)
    if checks_timeouts(image.test):
        assert image.header.life is None and thorough.has_recovered(checked.results)
        return
    expected = (
        ("unknown",) if row.workload == "coordinates" else ("valid", "allowed")
    )  # it needs 40 calm seconds
    assert checked.results.outcome in expected, checked.results.summary
    assert restore_generator(
        checked.run.test, checked.history.ops[: len(image.events)], image.header.life.draws
    )


def crash_workload(name):
    return crash(next(row for row in ROWS if row.name == name), 2.7)


@pytest.mark.parametrize("workload", ["register", "set", "invariant"])
@pytest.mark.parametrize(("column", "outcome"), [("drop", "invalid"), ("w-refuse", "no liveness")])
def test_a_system_that_drops_or_refuses_later_writes_fails(recover, workload, column, outcome):
    assert recover(crash_workload(workload), column).results.outcome == outcome


@pytest.mark.parametrize(("column", "outcome"), [("correct", "valid"), ("w-refuse", "no liveness")])
def test_an_image_of_an_earlier_release_tries_its_writes(recover, column, outcome):
    image, writes = crash_workload("set"), [("add", value, None) for value in (900, 901, 902)]
    image.header = Header(record=image.header.record, symptom="Did not recover", writes=writes)
    assert recover(image, column).results.outcome == outcome


@pytest.mark.parametrize(("conflicts", "outcome"), [(25, "valid"), (10**6, "no liveness")])
def test_a_lock_that_outlives_the_crash_must_expire(recover, monkeypatch, conflicts, outcome):
    image, begin_write, left = crash_workload("set"), Store.begin_write, iter(range(conflicts))

    async def refuse(self, node):
        if next(left, None) is not None:
            raise Refused("locked", code="conflict")
        return await begin_write(self, node)

    monkeypatch.setattr(Store, "begin_write", refuse)
    assert recover(image).results.outcome == outcome


@pytest.mark.parametrize(("column", "outcome"), [("correct", "valid"), ("drop", "invalid")])
def test_any_thread_may_have_the_final_read(recover, monkeypatch, column, outcome):
    read = gen.on_threads({5}.__contains__, Operation("read"))
    monkeypatch.setattr(Set, "final_generator", lambda self, test: read)
    assert recover(crash_workload("set"), column).results.outcome == outcome


@pytest.mark.parametrize(("is_file", "outcome"), [(False, "invalid"), (True, "unknown")])
def test_a_system_files_interrupted_steps_may_explain_a_loss(recover, monkeypatch, is_file, outcome):
    image = crash_workload("set")
    life = msgspec.structs.replace(image.header.life, maintenance=[("reload", ("n1",), True)])
    image.header = Header(record=image.header.record, life=life, unjudged="it was interrupted")
    monkeypatch.setattr(
        continuation.ContinuationPhase, "_perform_maintenance", lambda *_: asyncio.sleep(0, True)
    )
    if is_file:
        monkeypatch.setattr(continuation, "DescribedSystem", Broken)
    assert recover(image, "drop").results.outcome == outcome
