"""Monitors: near-linear linearizability algorithms for specific data types.

Rules
-----
1. A monitor checks one object's history. It returns a violation, or None if the history is linearizable. If
   it cannot decide, it raises MonitorCannotDecide with the parts that are left to the general search.
2. A monitor agrees with its model in `models`. Tests compare the two on small histories of every kind.
3. Monitors handle crashed operations exactly. Each module's docstring explains how.
4. The operations of a violation are sufficient: on their own, with those that were open at the end left open,
   they are not linearizable either.

Sources: Z. H. Lee, U. Mathur, "Efficient Decrease-and-Conquer Linearizability Monitoring", OOPSLA 2025; P.
Abdulla et al., "Efficient Linearizability Monitoring", PLDI 2025. Both assume complete histories. Each module
justifies its treatment of crashed operations and its other additions.
"""

from __future__ import annotations

from splitbrain.checkers.linearizability.models import (
    Counter,
    Lock,
    Log,
    Model,
    Mutex,
    PriorityQueue,
    Queue,
    Semaphore,
    Set,
    Stack,
    UnorderedQueue,
)
from splitbrain.checkers.linearizability.monitors._calls import (
    CallColumns,
    Monitor,
    MonitorCannotDecide,
    Rows,
    Violation,
)

__all__ = [
    "CallColumns",
    "Monitor",
    "MonitorCannotDecide",
    "Rows",
    "Violation",
    "find_monitor_for_model",
]


def find_monitor_for_model(model: Model) -> Monitor | None:
    """Return the fast checking function for the model's data type, or None if it needs the general search."""
    # Imported here because these modules import Numba, which is slow.
    from splitbrain.checkers.linearizability.monitors import (
        counter,
        lock,
        log,
        priority_queue,
        queue,
        semaphore,
        sets,
        stack,
    )

    monitors: dict[type[Model], Monitor] = {
        Queue: queue.check_queue,
        UnorderedQueue: queue.check_queue,
        Stack: stack.check_stack,
        Mutex: semaphore.check_semaphore,
        Semaphore: semaphore.check_semaphore,
        Lock: lock.check_lock,
        Counter: counter.check_counter,
        Set: sets.check_set,
        Log: log.check_log,
        PriorityQueue: priority_queue.check_priority_queue,
    }
    # A subclass may behave differently, so it has no monitor. A custom initial state is also left to the
    # search.
    return monitors.get(type(model)) if model.initial == type(model).initial else None
