"""What an adapter declares about its system for one run, as plain data."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from splitbrain.harness.records.promises import MembershipBounds


@dataclass(frozen=True, slots=True, kw_only=True)
class Declarations:
    """The time bounds and the traits of a system that its checkers need, besides its promise."""

    system_name: str
    recovery_seconds: float
    """The result of `System.get_max_recovery_seconds`."""
    fault_seconds: float
    """The result of `System.get_fault_duration_seconds`."""
    membership: MembershipBounds | None = None
    origins: Mapping[str, str] = field(default_factory=dict)
    """Where the bounds "recovery" and "failover" come from, unless an adapter has set them."""
    recovery_limit_seconds: float | None = None
    """How long the system may take in all, if `recovery_seconds` is only a default."""
    is_replicated: bool = False
    """Whether the adapter can read each node's own replica."""
    works_without_messages: bool = False
    third_party_nodes: Sequence[str] = ()
    """The hosts that run another project's program. A stored run has them in setup.json instead."""

    def find_longest_recovery(self) -> tuple[float, str]:
        """Return the seconds after which a system that has not recovered is blamed, and their origin."""
        limit = self.recovery_limit_seconds
        if limit is not None and limit > self.recovery_seconds:
            return limit, "the longest wait without `recovery`"
        return self.recovery_seconds, self.origins.get("recovery", "")
