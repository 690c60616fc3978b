"""The ground truth for `discovery` and `failover`: where and when each service instance ran.

A `register` operation has the service as its key, and the instance's unique name as its value. The instance
runs on the operation's node until a `deregister`.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from typing import Any

from splitbrain.checkers.membership._membership import MembershipHistory
from splitbrain.harness.history import History, Op


@dataclass(slots=True)
class ServiceInstance:
    """One instance of a service, and the times at which it was registered and deregistered."""

    name: Any
    service: int | str | None
    node: str
    begun: Op
    """The invocation of the instance's `register`."""
    runs_ns: float = inf
    """The time from which the instance is certainly registered."""
    leaves_ns: float = inf
    """The time from which the instance may be deregistered."""
    left_ns: float = inf
    """The time from which the instance is certainly deregistered."""

    def is_on_possibly_replaced_node(self, membership: MembershipHistory, end_ns: int) -> bool:
        """Return whether a fault may have replaced the node on which this service instance is registered.

        The result is True if a fault with unknown effects was active while the instance was registered, and
        began no later than `end_ns`.
        """
        return any(
            condition.vague
            and condition.end_ns >= self.begun.time
            and condition.begin_ns <= min(end_ns, self.left_ns)
            for condition in membership.injected
        )


def find_registered_instances(history: History) -> dict[Any, ServiceInstance]:
    """Return the instances that the history registers, by name."""
    found: dict[Any, ServiceInstance] = {}
    for invoke, completion in history.pairs():
        outcome = None if completion is None else completion.type
        if invoke.f not in ("register", "deregister") or outcome == "fail":
            continue
        if invoke.f == "register":
            one = found[invoke.value] = ServiceInstance(
                invoke.value, invoke.key, get_target_node(invoke), invoke
            )
            if completion is not None and outcome == "ok":
                one.runs_ns = completion.time
        elif invoke.value in found:
            one = found[invoke.value]
            one.leaves_ns = min(one.leaves_ns, invoke.time)
            if completion is not None and outcome == "ok":
                one.left_ns = min(one.left_ns, completion.time)
    return found


def get_target_node(invoke: Op) -> str:
    """Return the node to which the operation was sent. Raises ValueError if it has none."""
    if invoke.node is None:
        raise ValueError(f"event {invoke.index}: {invoke.f} needs the node to which it was sent")
    return invoke.node
