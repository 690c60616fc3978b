"""The guarantees and time bounds that an adapter declares."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:  # clients import this module on hosts that have only the standard library
    pass


@dataclass(frozen=True, slots=True)
class MembershipBounds:
    """The time bounds of a gossip membership protocol, in seconds, derived from its parameters."""

    detect: float
    """The longest time from a node's death until every live node that could reach it sees it as failed."""
    converge: float
    """The longest time from the last heal until every live node sees every live node as alive."""
    formula: str
    """The derivation of the bounds, as text, for the report."""
    spread: float = 0.0
    """The longest time that an event needs to reach every node while there is no fault."""
    discover: float = 0.0
    """The longest time from the last change until clients discover exactly the running service instances."""
    wan: MembershipBounds | None = field(default=None, kw_only=True)
    """The bounds of the WAN pool, if the servers of several datacenters form one. The other bounds are then
    those of each datacenter's LAN pool, and the adapter needs `read_wan_member_statuses`."""


def describe_membership_promise(bounds: MembershipBounds) -> str:
    """Return the promise of the `gossip` workload in plain words."""
    detect, converge = (f"{round(seconds, 1):g} s" for seconds in (bounds.detect, bounds.converge))
    if bounds.wan is None:
        return (
            f"An agent that dies or is cut off is marked failed within {detect}. Within {converge} after a "
            "heal, all agents see each other alive again."
        )
    return (
        f"In each datacenter's LAN pool, an agent that dies or is cut off is marked failed within {detect}, "
        f"and all see each other alive within {converge} after a heal. The WAN pool has only the servers, "
        f"and does the same within {round(bounds.wan.detect, 1):g} s and {round(bounds.wan.converge, 1):g} s."
    )


@dataclass(frozen=True, slots=True)
class Exemption:
    """An exception to a `Promise`: a fault after which the system's documentation permits the loss of
    acknowledged writes.

    Pass it to the `Promise` as `unless`:

        Promise("Writes are durable", unless=(Exemption("power cut", "Manual: fsync=off"),))
    """

    after: Literal["crash", "power cut", "failover"]
    """A crash ends a node's processes. A power cut is a crash that also discards unsynced writes. A failover
    is any fault that may have replaced the primary."""
    source: str = ""
    """The documentation that permits the loss."""
    count: int = 1
    """How many nodes must be down at the same time."""
    nodes: tuple[str, ...] = ()
    """The nodes whose failure counts; empty for all nodes."""
    recovers: bool = True
    """Whether the system still promises to recover. If not, a crash or an outage does not fail the run."""
    window_seconds: float | None = None
    """How long a write may stay unsynced, as a system file's `loses` says; None for no limit."""
    only_loses_writes: bool = True
    """Whether the promise goes on after the fault, which may only take the writes before it. False permits
    any anomaly, as corrupt files do. `window_seconds` then holds only in `set`, `stream` and `lifecycle`."""
    covers_clean_stops: bool = False
    """Whether a graceful stop that ends with status 0 counts as a crash. If not, a loss in such a stop breaks
    the promise if `window_seconds` is set, and is otherwise a finding."""
    permits_loss: bool = True
    """False if the fault only ends the duty to recover, with `recovers=False`. All data must then last."""

    def __post_init__(self) -> None:
        if self.after not in ("crash", "power cut", "failover"):
            raise ValueError(
                f'an Exemption is after a "crash", a "power cut" or a "failover", not {self.after!r}'
            )
        if self.recovers and not self.permits_loss:
            raise ValueError("an Exemption with permits_loss=False permits nothing; add recovers=False")

    def __str__(self) -> str:
        victims = " or ".join(self.nodes) or "a node"
        if self.count > 1:
            victims = f"{self.count} {'of ' + ', '.join(self.nodes) if self.nodes else 'nodes'} at once"
        if self.window_seconds is not None:
            victims += f", for the writes of the last {self.window_seconds:g} s"
        return f"a {self.after} of {victims}" + (f" ({self.source})" if self.source else "")


@dataclass(frozen=True, slots=True)
class Promise:
    """The guarantee that a system gives for one workload. It selects the checks, and the report quotes it.

    For example:

        Promise("Single keys are linearizable", source="Manual: Consistency", model="linearizable")
    """

    sentence: str
    """The guarantee in one sentence, for the report."""
    source: str = ""
    """The document that gives the guarantee, such as a page of the system's manual."""
    model: str | None = None
    """The consistency model to check; None for the workload's default. Registers and sets accept
    "linearizable" and "consistent-prefix" (reads may be stale). They and counters accept "eventual" (the
    nodes agree within the time to recover). Transactions accept the models of
    docs/reference/transactions.md, such as "snapshot-isolation"."""
    staleness: float | None = None
    """The greatest age of a stale read, in seconds; None for no limit. Sets and counters apply the limit only
    after the last write."""
    given: bool = True
    """Whether the system really gives this guarantee. False marks one that users only assume: it is still
    checked, but a violation is `allowed`, not `invalid`."""
    totally_available: bool = False
    """Whether every node must keep serving while it is cut off from the others."""
    unless: tuple[Exemption, ...] = ()
    """Faults in which the system may lose acknowledged writes. Such a loss is `allowed`."""
    durable_reads: bool = True
    """Whether a write is durable once a read has shown it. If not, a set or register may lose a write that
    was read but never acknowledged."""
    cutoff_seconds: float | None = None
    """How long a node that is cut off from all others may keep serving. It holds even without `given`."""
    lease: float | Literal["none"] | None = None
    """For `lock` and `mutex`, the seconds for which a silent client keeps a lock, or "none" if it may keep it
    for ever. By default, a lock must be free by the deadline of the recovery."""

    def __post_init__(self) -> None:
        lease = self.lease
        if not (lease in (None, "none") or (isinstance(lease, int | float) and 0 <= lease < math.inf)):
            raise ValueError(f'the `lease` of a Promise is a number of seconds or "none", not {lease!r}')

    @property
    def is_unconditional(self) -> bool:
        """Whether the system guarantees this promise in all cases.

        A violation of such a promise never gets the lenient verdict `allowed`.
        """
        return self.given and self.durable_reads and not any(one.permits_loss for one in self.unless)

    @property
    def forbids_stale_reads(self) -> bool:
        """Whether the promised consistency model forbids stale reads of registers and sets."""
        return self.model is None or self.model.partition(",")[0] == "linearizable"

    @property
    def is_eventual(self) -> bool:
        """Whether the system promises only that its replicas converge."""
        return self.model == "eventual"

    def __str__(self) -> str:
        text = f"{self.sentence.removesuffix('.')} ({self.source})." if self.source else self.sentence
        if losses := [one for one in self.unless if one.permits_loss]:
            is_narrow = all(one.only_loses_writes for one in losses)
            limit = "Earlier writes may be lost in" if is_narrow else "Not promised after"
            text = f"{text.removesuffix('.')}. {limit} {' or '.join(map(str, losses))}."
            text += " The system must still recover." * all(one.recovers for one in self.unless)
        if outages := [str(one) for one in self.unless if not one.permits_loss]:
            text = f"{text.removesuffix('.')}. It need not recover from {' or '.join(outages)}."
        return text if self.given else f"Not promised, though many rely on it: {text}"


ASYNCHRONOUS_REPLICATION = (
    Exemption("failover", only_loses_writes=False),
    Exemption("crash", only_loses_writes=False),
)
"""The exceptions of a system that acknowledges a write before its replicas have it. A crash counts, because a
primary that restarts before it is replaced also takes its unsynced writes from the replicas."""


def add_scheduling_margin(seconds: float, speed: float) -> float:
    """Return a documented time bound plus one real second, for late timers and slow syncs."""
    return seconds + speed
