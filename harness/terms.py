"""Asks an adapter for the limits of its promise, in the form in which the judge reads them."""

from __future__ import annotations

from splitbrain.harness.reading.judge.windows import Terms, get_required_reads
from splitbrain.harness.systems import Options, Promise, System


def build_terms(promise: Promise | None, system: System, options: Options) -> Terms:
    """Return all that the system has declared about the limits of its promise."""
    if promise is None:
        return Terms(options.nodes, options.roles)
    return Terms(
        options.nodes,
        options.roles,
        given=promise.given,
        unless=promise.unless,
        durable_reads=promise.durable_reads,
        reads=get_required_reads(promise),
        failover_seconds=system.get_fault_duration_seconds(options),
        recovery_seconds=system.get_max_recovery_seconds(options),
    )
