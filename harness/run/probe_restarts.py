"""Judges the restarts of nodes whose health probes failed, as the kubelet performs them.

Such a restart can hide a node that would never have served again.

Rules
-----
1. Probes that failed only during faults say nothing against the system. The restart is listed as not tested.
2. A probe that failed before any fault, or after the promised time for recovery, shows a lack of liveness.
3. Otherwise the node still had time to recover when it was restarted, so the run has no verdict.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.operations import is_fault_operation, is_fault_start, parse_fault_name
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.systems.declared import describe_bound
from splitbrain.harness.worlds import Exit

_LAG_SECONDS = 1.0
"""The margin at both ends of a fault. The kubelet reports whole seconds, and may act late."""


def report_probe_restarts(
    exits: Sequence[Exit],
    faults: History,
    began: float,
    bound_seconds: float,
    problems: Problems,
    *,
    was_saturated: bool = False,
    system: object = None,
) -> None:
    """Apply the rules. `faults` has the nemesis's events, and `began` is the loop's time at its zero."""
    restarts = [one for one in exits if one.was_unhealthy]
    if not restarts:
        return
    counts = Counter(one.node for one in restarts)
    listed = ", ".join(f"{node} ({count})" for node, count in sorted(counts.items()))
    message = f"Failed probes restarted {listed}, so recovery without a restart was not tested."
    problems.add("untested", message, code="restarted")
    calm = _list_fault_free_spans(faults)
    failures = [
        (at - since, node, at)
        for node, times in ((one.node, one.unhealthy_between) for one in restarts)
        if times is not None
        for since, until in calm
        if (at := min(times[1] - began, until - _LAG_SECONDS)) >= max(times[0] - began, since + _LAG_SECONDS)
    ]
    if not failures:
        return
    waited, node, at = max(failures)
    bound = describe_bound(system, "recovery", bound_seconds)
    when = "before any fault" if math.isinf(waited) else f"{waited:.0f} s after a heal"
    what = f"{node} failed its probe at {at:.0f} s, {when}, and was restarted for it"
    if waited > bound_seconds and not was_saturated:
        promise = "" if math.isinf(waited) else f"; the system promises to recover within {bound}"
        problems.add("recovery", what + promise, code="restarted-by-probe", node=node)
    else:
        why = "the processors were saturated" if waited > bound_seconds else "it still had time to recover"
        message = (
            f"{what}, although {why}. The restart may hide a node that never recovers: let the probe fail "
            f"before a restart for over {bound}; or run without it"
        )
        problems.add("probe", message, code="restarted-early", node=node)


def _list_fault_free_spans(faults: History) -> list[tuple[float, float]]:
    """Return the beginning and the end of each time without a fault, in seconds."""
    spans = [(one.begin_ns, one.end_ns) for one in list_injected_faults(faults)]
    for begun, completed in faults.nemesis:
        # Links heal at once, but a node is down until the operation that starts it has completed.
        if is_fault_start(begun.f) or (
            is_fault_operation(begun.f) and not get_fault_kind(parse_fault_name(begun.f)).affects_only_links
        ):
            spans.append((begun.time, (completed or begun).time))
    calm, since = [], -math.inf
    for begin_ns, end_ns in sorted(spans):
        if begin_ns / 1e9 > since:
            calm.append((since, begin_ns / 1e9))
        since = max(since, end_ns / 1e9)
    return [*calm, (since, math.inf)]
