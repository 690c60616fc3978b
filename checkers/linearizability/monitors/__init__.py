"""Near-linear linearizability of data types: one monitor each, for the histories that it can decide.

Rules
-----
1. A monitor decides one object's history: it finds a violation, or None if there is an order. It never
   guesses: what it cannot decide raises Ambiguous, with the parts that are left to the general search.
2. What a monitor decides is what the model in `models` says: tests compare the two on small
   histories of every kind.
3. Crashed operations are decided too, not assumed away; each monitor's docstring says how.
4. A violation shows operations that suffice: alone, with whatever was open at its end still open, they are
   not linearizable either.

Sources: Z. H. Lee, U. Mathur, "Efficient Decrease-and-Conquer Linearizability Monitoring", OOPSLA 2025; P.
Abdulla et al., "Efficient Linearizability Monitoring", PLDI 2025. Both take complete histories; the treatment
of crashed operations, and the rest that is not theirs, is argued in each module.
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
from splitbrain.checkers.linearizability.monitors._calls import Ambiguous, Calls, Monitor, Rows, Violation

__all__ = ["Ambiguous", "Calls", "Monitor", "Rows", "Violation", "monitor_of"]


def monitor_of(model: Model) -> Monitor | None:
    """What decides histories of that model, if anything but the search does."""
    # The kernels' modules are imported when they are wanted: numba takes long to import.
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
        Queue: queue.monitor,
        UnorderedQueue: queue.monitor,
        Stack: stack.monitor,
        Mutex: semaphore.monitor,
        Semaphore: semaphore.monitor,
        Lock: lock.monitor,
        Counter: counter.monitor,
        Set: sets.monitor,
        Log: log.monitor,
        PriorityQueue: priority_queue.monitor,
    }
    # A subclass of one's own may have rules of its own. What an object held at first is left to the search.
    return monitors.get(type(model)) if model.initial == type(model).initial else None
