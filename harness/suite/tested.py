"""Says in one line what a passing run of the main job has tested."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

from splitbrain.harness.store import Results
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.systems.proconsul.search import INSTALLED_SNAPSHOT


def describe_what_was_tested(directory: Path, results: Results) -> str:
    details = {verdict.checker: verdict.details for verdict in results.verdicts}
    faults = details.get("faults", {}).get("faults", [])
    parts = [pluralize(len(faults), "fault")]
    if (seconds := details.get("gossip", {}).get("slowest convergence seconds")) is not None:
        parts.append(f"gossip converged within {seconds:.1f} s")
    else:
        leaders = [node for fault in faults for _, node in fault.get("leaders", ()) if node]
        replaced = sum(earlier != later for earlier, later in pairwise(leaders))
        logs = (path.read_bytes() for path in directory.glob("nodes/*/log"))
        installed = sum(log.count(INSTALLED_SNAPSHOT.encode()) for log in logs)
        parts += [
            f"{pluralize(replaced, 'leader')} replaced",
            f"{pluralize(installed, 'snapshot')} installed",
        ]
    return f"{', '.join(parts)}; {pluralize(results.operations, 'operation')} in {results.seconds:.0f} s."
