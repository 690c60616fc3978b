"""Shrinking on a machine that is too busy to start clusters."""

import os
from contextlib import suppress
from multiprocessing.connection import Connection
from threading import Thread
from types import SimpleNamespace

import pytest

from splitbrain.harness.campaigns.shrinking import script_runs
from splitbrain.harness.cli import main
from splitbrain.harness.execution.pool import Observation
from splitbrain.harness.scenarios.fault_script import FaultScript, ScriptStep
from splitbrain.harness.scenarios.scenario import Scenario, write
from splitbrain.harness.workers import child, load

STEPS = [ScriptStep(0.3, "start-pause", {"nodes": ["n1"]}), ScriptStep(0.05, "stop-pause")]
SCRIPT = Scenario(
    system="memory", world="memory", workload="set", time_limit=1.0, script=FaultScript("Lost", STEPS)
)


@pytest.fixture
def machine(monkeypatch, tmp_path):
    """Two cores, whose trials end with the outcome `result`, or never."""
    state = SimpleNamespace(is_idle=False, result=None)

    def serve(channel):
        with channel, suppress(EOFError, OSError):
            os.read(channel.fileno(), 1)  # it carries the file of the worker's expectation
            while (message := channel.recv()) != child.INTERRUPT:
                if message == child.CONFIRM:
                    channel.send(None)
                elif state.result is not None:
                    channel.send(Observation(state.result, "a timeout", directory=tmp_path / "run"))

    def start_thread(module, channel, output):
        Thread(target=serve, args=(Connection(os.dup(channel.fileno())),)).start()
        return SimpleNamespace(pid=0, send_signal=lambda number: None, wait=lambda timeout: 0)

    monkeypatch.setattr(child, "start_interpreter", start_thread)
    monkeypatch.setattr(script_runs.capacity, "count_usable_cores", lambda: 2)
    monkeypatch.setattr(load.LoadGate, "has_spare_capacity", lambda _: state.is_idle)
    return state


def test_trials_are_admitted_as_the_load_allows(machine, tmp_path):
    with script_runs.open_scratch_pool(4, tmp_path, follows_load=True) as pool:
        pool.start(script_runs.ScriptExperiment(SCRIPT))
        pool.start(script_runs.ScriptExperiment(SCRIPT))
        for machine.is_idle in (False, True):
            pool.wait(0)
            assert pool.has_room == machine.is_idle


def test_a_failed_start_on_a_busy_machine_leaves_one_trial_at_a_time(machine, tmp_path):
    machine.result = "setup failed"
    with script_runs.open_scratch_pool(4, tmp_path, follows_load=True) as pool:
        pool.start(script_runs.ScriptExperiment(SCRIPT))
        while not pool.wait(1):
            pass
        machine.result = None
        pool.start(script_runs.ScriptExperiment(SCRIPT))
        assert not pool.has_room


@pytest.mark.parametrize(
    ("outcome", "code", "why"), [("setup failed", 5, "no rerun could start"), ("unknown", 2, "no trial ran")]
)
def test_a_failure_is_not_called_fixed_without_a_verdict(outcome, code, why, machine, tmp_path, capsys):
    machine.result = outcome
    write(SCRIPT, tmp_path / "script.json")
    assert main(["shrink", "--jobs=2", "--runs=1", str(tmp_path / "script.json")]) == code
    last = capsys.readouterr().err.rpartition("splitbrain shrink:")[2]
    assert why in last and "--jobs=1" in last and "fixed" not in last
