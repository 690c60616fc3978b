"""A trial on a saturated machine is not blamed for being late, only for not recovering on idle cores."""

import sys
from types import ModuleType, SimpleNamespace

import pytest
from msgspec.structs import replace

from splitbrain.checkers.streams import PublisherRecoveryChecker
from splitbrain.harness.assembly import build_test
from splitbrain.harness.campaigns.night import plan
from splitbrain.harness.campaigns.night.context import TrialContext
from splitbrain.harness.campaigns.night.work import EntryJob, EntryRunner
from splitbrain.harness.checker_assembly import build_in_process_checkers
from splitbrain.harness.history import History, Op
from splitbrain.harness.options import parse_options
from splitbrain.harness.options.resolve import build_test_record
from splitbrain.harness.reading.judge.doubts import CROWDED, OVERLOADED, downgrade_unreliable_verdict
from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.run.checking import check_history_on_shared_machine
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.problems import Problem
from splitbrain.harness.systems.memory.adapter import Memory
from splitbrain.harness.verdict import Evidence, Verdict
from splitbrain.harness.workers.load import CpuSample

LATE = "Did not recover"


@pytest.mark.parametrize(
    ("saturated_samples", "settles_late", "outcome", "symptom"),
    [
        (100, True, "unknown", CROWDED),
        (100, False, "unknown", CROWDED),
        (3, False, "no liveness", LATE),
        (0, False, "no liveness", LATE),
    ],
)
def test_a_missed_recovery_bound(tmp_path, monkeypatch, saturated_samples, settles_late, outcome, symptom):
    samples = []

    def sample_cpu_counters():
        busy = sum(100 if number < saturated_samples - 1 else 50 for number in range(len(samples)))
        samples.append(CpuSample(len(samples), busy, 100 * len(samples)))
        return samples[-1]

    class Store(Memory):
        def get_max_recovery_seconds(self, options):
            return 0.1

        async def has_finished_recovering(self, cluster, options):
            return settles_late and len(samples) > 2  # the third sample ends the first wait

    module = ModuleType("late_store")
    module.Store = Store
    monkeypatch.setitem(sys.modules, "late_store", module)
    monkeypatch.setattr("splitbrain.harness.workers.load.sample_cpu_counters", sample_cpu_counters)
    words = ["--world=memory", "--system=late_store:Store", "--time-limit=0.2", "--nodes=1"]
    entry = plan.build_entry(
        parse_options([*words, f"--op-timeout={1.5 if settles_late else 0.1}"]), "set", 1
    )
    trial = TrialContext(known_causes=["not-recovered"], events={})
    EntryRunner(EntryJob(entry=entry, store=str(tmp_path), seconds=60, trial=trial), lambda entry: None).run()
    [run] = entry.runs
    assert run.outcome == outcome
    assert symptom in map(format_title, run.trial.symptoms)
    assert ("not-recovered" in run.trial.symptoms) == (symptom == LATE)


def test_a_late_recovery_does_not_excuse_a_later_failure_to_recover():
    test = build_test(build_test_record(parse_options(["--world=memory", "--system=memory"]), "set", "none"))
    problems = [Problem("crowded", CROWDED), Problem("recovery", "no operation succeeded on n1")]
    checkers = build_in_process_checkers(test)
    results = check_history_on_shared_machine(History([]), checkers, problems, False, CpuLoadMonitor())
    assert results.outcome == "no liveness"


@pytest.mark.parametrize(("has_control", "outcome"), [(True, "no liveness"), (False, "unknown")])
def test_only_a_stall_with_a_control_counts_on_a_saturated_machine(monkeypatch, has_control, outcome):
    flush = {"process": 0, "f": "flush", "node": "n1"}
    stall = {"acknowledged": [[1, "b"]], "stalled": 12.0}
    history = History(
        [Op(index=0, time=0, type="invoke", **flush), Op(index=1, time=1, type="ok", value=stall, **flush)]
    )
    verdict = PublisherRecoveryChecker().check(history)
    verdict = verdict if has_control else replace(verdict, details={})
    checker = SimpleNamespace(name=verdict.checker, check=lambda _: verdict)
    monkeypatch.setattr(CpuLoadMonitor, "was_saturated", lambda _: True)
    assert check_history_on_shared_machine(history, [checker], [], False, CpuLoadMonitor()).outcome == outcome


@pytest.mark.parametrize(
    ("kind", "problem", "valid"),
    [
        ("not-empty", Problem("crowded", CROWDED, code="saturated", status=OVERLOADED), "unknown"),
        ("not-empty", Problem("recovery", "silent", code="not-serving", status=OVERLOADED), "unknown"),
        ("not-empty", Problem("crowded", CROWDED, code="saturated"), "invalid"),
        ("not-empty", Problem("recovery", "silent", code="not-serving"), "invalid"),
        ("repeated", Problem("crowded", CROWDED, code="saturated", status=OVERLOADED), "invalid"),
    ],
)
def test_unfinished_work_proves_nothing_while_an_application_is_overloaded(kind, problem, valid):
    verdict = Verdict(
        checker="invariant", valid="invalid", summary="", evidence=[Evidence(summary="", kind=kind)]
    )
    assert downgrade_unreliable_verdict(verdict, [problem]).valid == valid
