"""Logs the phases of splitbrain's runs. Python imports this file at its start, if it is on PYTHONPATH.

Each line of the file SPLITBRAIN_PHASE_LOG is a JSON list: the monotonic time, the process ID, the phase, and
the run's directory or "". The file may import nothing of splitbrain, because it serves other checkouts too.
"""

import functools
import os
import sys
import time
from importlib.machinery import PathFinder

_PHASES = {
    "setup": "start",
    "main": "load",
    "faults": "faults",
    "overtime": "faults",
    "heal": "recovery",
    "core": "recovery",
    "recovery": "recovery",
    "final": "final reads",
    "close": "stop",
}
_latest_phase = None


def _log(phase, directory=""):
    import json

    global _latest_phase
    _latest_phase = phase
    with open(os.environ["SPLITBRAIN_PHASE_LOG"], "a") as file:
        file.write(json.dumps([time.monotonic(), os.getpid(), phase, directory]) + "\n")


def _log_run_phase(runner, phase):
    if phase in _PHASES:
        _log(_PHASES[phase], os.path.realpath(runner.directory))


def _log_fault(*_):
    if _latest_phase == "load":
        _log("faults")


def _call_before(owner, name, log):
    original = getattr(owner, name)

    @functools.wraps(original)
    def logged(*arguments, **keywords):
        log(*arguments)
        return original(*arguments, **keywords)

    setattr(owner, name, logged)


def _patch_loop(module):
    _call_before(module._TestRunner, "_begin_phase", _log_run_phase)


def _patch_injection(module):
    _call_before(module.FaultInjector, "inject", _log_fault)


def _patch_checking(module):
    _call_before(module, "check_history_on_shared_machine", lambda *_: _log("check"))


def _patch_results(module):
    _call_before(module, "write_results_and_report", lambda *_: _log("report"))


_PATCHES = {
    "splitbrain.harness.run.loop": _patch_loop,
    "splitbrain.harness.run.injection": _patch_injection,
    "splitbrain.harness.run.checking": _patch_checking,
    "splitbrain.harness.reading.results": _patch_results,
    "splitbrain.harness.results": _patch_results,  # its name in 0.8.0
}


class _PatchingFinder:
    """A finder that patches a module when it is loaded, so that the measurement adds no import."""

    @staticmethod
    def find_spec(name, path=None, target=None):
        if name not in _PATCHES or (spec := PathFinder.find_spec(name, path)) is None:
            return None
        execute = spec.loader.exec_module

        def execute_and_patch(module):
            execute(module)
            _PATCHES[name](module)

        spec.loader.exec_module = execute_and_patch
        return spec


if "SPLITBRAIN_PHASE_LOG" in os.environ:
    sys.meta_path.insert(0, _PatchingFinder)
