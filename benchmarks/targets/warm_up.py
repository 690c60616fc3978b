"""Compiles the sources and the kernels of a source tree, which a machine does only once."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from benchmarks.targets.comparison import run_python

_PACKAGES = ("harness", "checkers", "impl", "nemesis", "workloads")
_COMPILE_KERNELS = """
import subprocess, sys, tempfile, time
try:
    from splitbrain.harness.execution.warmup import CheckerWarmUpProcess
except ImportError:
    for workload in sys.argv[1:]:
        with tempfile.TemporaryDirectory() as store:
            subprocess.run([
                sys.executable, "-m", "splitbrain.harness.cli", "test", "--system=memory", "--nemesis=none",
                "--setting=fault=lose-writes", "--time-limit=0.5", "--rate=200", "--seed=1",
                f"--workload={workload}", f"--store={store}",
            ])
else:
    process = CheckerWarmUpProcess(sys.argv[1:])
    while process.is_running():
        time.sleep(0.1)
"""
"""Checks a short run of each workload. It loses writes, so the code that explains an anomaly is compiled too.

Releases up to 0.8.0 have a process for this, which their hunts would otherwise start during the measurement.
"""


def warm_up(tree: Path, workloads: Iterable[str]) -> None:
    """Compile the tree's bytecode, and the kernels that check the workloads. Raises MeasurementFailed."""
    run_python(tree, "-m", "compileall", "-q", *(f"splitbrain/{name}" for name in _PACKAGES))
    without_interpreter = {"SPLITBRAIN_INTERPRETER_SECONDS": "-inf"}
    run_python(tree, "-c", _COMPILE_KERNELS, *workloads, environment=without_interpreter)
