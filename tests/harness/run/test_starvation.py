"""Saturated processors put only those outages in doubt that the nodes' waits can explain."""

import os
from types import SimpleNamespace

import pytest

from splitbrain.checkers.evidence.checker import EvidenceForPass
from splitbrain.checkers.evidence.operations import OperationsRecover
from splitbrain.checkers.promised_service import PromisedService
from splitbrain.checkers.service import ServiceOverTime
from splitbrain.harness.reading.judge.doubts import CROWDED, OVERLOADED
from splitbrain.harness.records.availability import AvailabilityPromise
from splitbrain.harness.run.checking import check_history_on_shared_machine
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.run.starvation import Starvation
from splitbrain.harness.store import samples
from splitbrain.harness.store.samples import Sample
from splitbrain.harness.systems import Options
from splitbrain.harness.verdict import Evidence, Verdict
from splitbrain.harness.worlds.node import usage
from tests.support.absences import NODES, build_history, down, lose

DEADLINE = 4


def build_outage(kind, end):
    """Return a checker, and a history with an outage from 5 s to `end`."""
    if kind == "no failover":
        promise = AvailabilityPromise(without=("one",), within_seconds=DEADLINE)
        history = build_history(lose("kill", "n1", 5, end), down(5, end))
        return PromisedService(promise, Options(NODES, NODES), DEADLINE), history
    steps = lose("kill", "n1", 4, 5)
    if kind == "mid-run":
        steps += lose("kill", "n1", end, end + 1)
        return ServiceOverTime(DEADLINE), build_history(steps, down(4, end))
    history = build_history([*steps, (end - 3, "stop-kill", {"nodes": []})], down(4, 99), code="timeout")
    return EvidenceForPass([OperationsRecover()], DEADLINE), history


@pytest.mark.parametrize("kind", ["no failover", "mid-run", "lasting"])
@pytest.mark.parametrize(
    ("waiting_before", "waiting", "end", "outcome"),
    [
        (0.05, 0.05, 12, "no liveness"),
        (0.9, 0.9, 19, "no liveness"),
        (0.9, 0.9, 12, "unknown"),
        (0.05, 0.7, 45, "unknown"),
        (0.9, 1.7, 45, "unknown"),
        (0.05, None, 45, "unknown"),
    ],
)
def test_a_doubt_covers_only_what_the_waits_explain(monkeypatch, kind, waiting_before, waiting, end, outcome):
    monkeypatch.setattr(CpuLoadMonitor, "was_saturated", lambda _: True)
    checker, history = build_outage(kind, end)
    waits = [waiting_before] * 5 + ([waiting] * end if waiting else [])
    monitor = CpuLoadMonitor()
    monitor.samples = {"n2": [Sample(at, at + 1, 0, 0.1, wait, 4, 9, 0.001) for at, wait in enumerate(waits)]}
    assert check_history_on_shared_machine(history, [checker], [], False, None).outcome == "no liveness"
    results = check_history_on_shared_machine(history, [checker], [], False, monitor)
    rechecked = check_history_on_shared_machine(history, [checker], results.problems, False, None)
    assert results.outcome == rechecked.outcome == outcome


def test_a_proven_outage_leaves_the_doubt_on_work_that_the_load_may_have_delayed(monkeypatch):
    monkeypatch.setattr(CpuLoadMonitor, "was_saturated", lambda _: True)
    outage_checker, history = build_outage("mid-run", 12)
    evidence = [Evidence(summary="", kind="not-empty")]
    unfinished = Verdict(checker="invariant", valid="invalid", summary="", evidence=evidence)
    checkers = [outage_checker, SimpleNamespace(name="invariant", check=lambda _: unfinished)]
    monitor = CpuLoadMonitor()
    monitor.samples = {"n2": [Sample(at, at + 1, 0, 0.1, 0.05, 4, 9, 0.001) for at in range(17)]}
    overload = Problem("crowded", CROWDED, code="saturated", status=OVERLOADED)
    results = check_history_on_shared_machine(history, checkers, [overload], False, monitor)
    assert [one.valid for one in results.verdicts if one.checker == "invariant"] == ["unknown"]


@pytest.mark.parametrize(("waiting", "is_explained"), [(None, True), (0.0, False)])
def test_a_wait_that_was_not_measured_proves_no_outage(tmp_path, waiting, is_explained):
    taken = [Sample(at, at + 1, 0, 0.1, waiting, 4, 9, 0.001) for at in range(30)]
    samples.write(tmp_path, samples.SampleRecord(nodes={"n1": taken}))
    history = build_outage("mid-run", 30)[1]
    assert Starvation(history, samples.read(tmp_path).nodes).can_explain(5, 30, DEADLINE) == is_explained


@pytest.mark.parametrize("lack", ["", "too many threads", "no schedstat"])
def test_the_meter_gives_none_for_what_it_cannot_measure(monkeypatch, lack):
    monkeypatch.setattr(usage, "list_processes", lambda: [os.getpid()])
    monkeypatch.setattr(usage, "_read_waiting_ns", lambda pid: [] if lack == "no schedstat" else [(pid, 0)])
    monkeypatch.setattr(usage, "_THREADS_READ_MAX", 0 if lack == "too many threads" else 10_000)
    assert usage.UsageMeter().measure(())["waiting"] == (None if lack else 0)


@pytest.mark.parametrize(("waiting", "is_explained"), [(0.9, True), (0.3, False)])
def test_a_restarted_node_that_never_idles_may_still_be_starting(waiting, is_explained):
    samples = [Sample(at, at + 1, int(at > 4), 0.1, waiting, 4, 9, 0.001) for at in range(30) if at != 4]
    history = build_outage("mid-run", 30)[1]
    assert Starvation(history, {"n1": samples}).can_explain(5, 30, DEADLINE) == is_explained


@pytest.mark.parametrize(("waiting", "is_explained"), [(0.9, True), (0.6, False)])
def test_without_samples_of_the_baseline_a_node_is_busy_if_it_never_idles(waiting, is_explained):
    samples = [Sample(at, at + 1, 0, 0.1, waiting, 4, 9, 0.001) for at in range(4, 30)]
    history = build_outage("no failover", 30)[1]
    assert Starvation(history, {"n2": samples}).can_explain(5, 30, DEADLINE) == is_explained
