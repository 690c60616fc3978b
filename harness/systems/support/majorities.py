"""The built-in adapters' promise to serve without a minority."""

from __future__ import annotations

import math
from collections.abc import Sequence

from splitbrain.harness.records.availability import (
    MINORITY,
    AvailabilityPromise,
)
from splitbrain.harness.records.options import Options

SELF_CONTAINED_WORKLOADS = frozenset(
    {"register", "set", "session", "counter", "ids", "append", "wr", "bank", "long-fork", "cross-dc"}
)
"""The workloads whose operations wait for no lock, lease or watch that a lost node may still hold."""


def has_known_timing(system: object, adapter: type, options: Options, workload: str) -> bool:
    """Return whether a built-in `adapter` knows all that decides how soon a failover ends.

    A subclass or an adopted cluster may have other timeouts, and so may a user's client. In faster time,
    restarts and TCP's retransmissions do not shrink with the bound.
    """
    is_own = type(system) is adapter and not options.adopted and not options.client
    return is_own and options.speed == 1 and workload in SELF_CONTAINED_WORKLOADS


def promise_majority(
    voters: Sequence[str], seconds: float, source: str, rejoin_seconds: float = 0.0
) -> AvailabilityPromise:
    """Return a built-in adapter's promise to serve without a minority of its voters."""
    return AvailabilityPromise(
        (MINORITY,), math.ceil(seconds), source, voters, rejoin_seconds, adds_faults=False
    )
