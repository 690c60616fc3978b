"""Collects the limits of a system's promise, in the form in which the judge reads them."""

from __future__ import annotations

from splitbrain.harness.reading.judge.windows import Terms, get_required_reads
from splitbrain.harness.records.promises import Promise
from splitbrain.harness.run_view import RunView


def build_terms(promise: Promise | None, run: RunView) -> Terms:
    """Return all that the system has declared about the limits of its promise."""
    options = run.options
    if promise is None:
        return Terms(options.nodes, options.roles)
    return Terms(
        options.nodes,
        options.roles,
        given=promise.given,
        unless=promise.unless,
        durable_reads=promise.durable_reads,
        reads=get_required_reads(promise),
        failover_seconds=run.declared.fault_seconds,
        recovery_seconds=run.declared.recovery_seconds,
    )
