"""The processor time of `splitbrain replay` for twenty fixed scenarios, beside that of version 0.6.0.

That release records the scenarios, so both sides can replay them: seed N of the Nth workload that proconsul
promises, with a sweep's draws. Eight of them have TLS. The figure is that of the whole command, including its
imports and its report.
"""

from __future__ import annotations

import resource
import sys
from collections.abc import Iterator
from pathlib import Path

from benchmarks.targets.comparison import CHECKOUT, Comparison, Setup, export_commit, run_python

_RELEASE = "cd88f789"
_SCENARIOS = 20
_RECORD = """
import pathlib, sys
from splitbrain.harness import registry
from splitbrain.harness.scenarios.scenario import encode
from splitbrain.harness.simulation.seeds import SweepPlan
from splitbrain.harness.records.options import Options

directory, count = pathlib.Path(sys.argv[1]), int(sys.argv[2])
promised = registry.create_system("proconsul").promises(Options(("n1", "n2", "n3", "n4", "n5"), 5))
for seed, workload in enumerate(sorted(promised)[:count]):
    played = SweepPlan(workloads=(workload,)).simulate(workload, seed)
    (directory / f"{workload}.json").write_bytes(encode(played.scenario))
"""
_COMMAND = "from splitbrain.harness.cli import main; raise SystemExit(main())"


def compare_replays(setup: Setup) -> Iterator[Comparison]:
    release, directory = export_commit(_RELEASE, setup.scratch), setup.scratch / "scenarios"
    directory.mkdir()
    run_python(release, "-c", _RECORD, str(directory), str(_SCENARIOS))
    scenarios = sorted(directory.iterdir())
    stores = {CHECKOUT: setup.scratch / "our-store", release: setup.scratch / "their-store"}
    for tree, store in stores.items():
        _time_replay(tree, scenarios[0], store)  # compiles the bytecode
    seconds = dict.fromkeys(stores, 0.0)
    for scenario in scenarios:
        print(f"replaying {scenario.stem} ...", file=sys.stderr)
        for tree, store in stores.items():
            seconds[tree] += _time_replay(tree, scenario, store)
    work = f"{len(scenarios)} replays, processor time"
    yield Comparison(work, "s", seconds[CHECKOUT], seconds[release], _RELEASE, 3 / 2)


def _time_replay(tree: Path, scenario: Path, store: Path) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    run_python(tree, "-c", _COMMAND, "replay", str(scenario), "--trust", f"--store={store}")
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
