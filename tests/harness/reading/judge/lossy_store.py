"""Seeded histories of a store that loses writes in faults, and that can be given a bug.

The store is a log of changes on each node. It shares no code with the judge.
"""

import random
from dataclasses import dataclass

from splitbrain import History, Op

SECONDS, RATE = 30, 12
FAULTS = (8, 18)
FAULT_SECONDS = 2
LATENCY = 0.1


@dataclass(frozen=True)
class Store:
    workload: str
    fault: str = "kill"
    """"kill" restarts the only node. "partition" cuts the primary off, and the other node takes over."""
    loses: float = 1.0
    bug: str = ""
    during: tuple[float, float] = (0, 0)
    forwards: bool = False
    """Whether the replica passes requests on to the primary. Otherwise it refuses them."""
    seed: int = 0
    timeouts: float = 0.0
    """The share of the writes that take effect, but whose response is lost."""

    @property
    def nodes(self):
        return ("n1",) if self.fault == "kill" else ("n1", "n2")


def record(store):
    run = _Run(store)
    for number in range(SECONDS * RATE):
        run.perform(number, 0.2 + number / RATE, run.rng.choice(store.nodes), run.rng.random() < 0.6)
    final = 2 * SECONDS * RATE if store.workload == "queue" else 4
    for number in range(final):
        run.perform(10_000 + number, SECONDS + 1 + number, run.primary, is_write=False)
    events = sorted(run.events, key=lambda event: event[0])
    return History(
        Op(index, round(at * 1e9), *rest, node=node) for index, (at, node, *rest) in enumerate(events)
    )


class _Run:
    def __init__(self, store):
        self.store, self.rng, self.events = store, random.Random(store.seed), []
        self.primary, self.logs = "n1", {"n1": []}
        self.steps = [(at + later, step) for at in FAULTS for later, step in self.list_steps()]

    def list_steps(self):
        if self.store.fault == "kill":
            return (0, self.kill), (FAULT_SECONDS, self.restart)
        return (
            (0, self.cut),
            (1, self.promote),
            (FAULT_SECONDS, self.heal),
            (FAULT_SECONDS + 0.5, self.demote),
        )

    def note_fault(self, at, f, value):
        self.events += [
            (at - 0.01, None, "info", "nemesis", f),
            (at, None, "info", "nemesis", f, None, value),
        ]

    def save(self, at):
        self.saved = [one for one in self.logs[self.primary] if one[0] < at - self.store.loses]

    def kill(self, at):
        self.save(at)
        self.logs = {}
        self.note_fault(at, "start-kill", {"nodes": ["n1"]})

    def restart(self, at):
        self.logs = {"n1": self.saved}
        self.note_fault(at, "stop-kill", {"nodes": ["n1"]})

    def cut(self, at):
        self.save(at)
        self.note_fault(at, "start-partition", {"cut": [["n1", "n2"], ["n2", "n1"]]})

    def promote(self, at):
        self.primary = "n2" if self.primary == "n1" else "n1"
        self.logs[self.primary] = self.saved

    def heal(self, at):
        self.note_fault(at, "stop-partition", {"cut": []})

    def demote(self, at):
        self.logs = {self.primary: self.logs[self.primary]}

    def perform(self, number, at, node, is_write):
        while self.steps and self.steps[0][0] <= at:
            when, step = self.steps.pop(0)
            step(when)
        log = self.logs.get(node, self.logs.get(self.primary) if self.store.forwards else None)
        bug = self.store.bug if self.store.during[0] <= at < self.store.during[1] else ""
        is_stale = bug == "stale" and not is_write
        state = [value for when, value in log or () if not is_stale or when < at - 1.5]
        f, argument, result, change = self.apply(number, state, is_write)
        if log is not None and change is not None and bug != "drops":
            log += [(at, change)] * (2 if bug == "repeats" else 1)
        outcome = ("fail", argument) if log is None else ("ok", result)
        if is_write and log is not None and self.store.timeouts and self.rng.random() < self.store.timeouts:
            outcome = ("info", argument)
        self.events += [
            (at - self.rng.uniform(0, LATENCY), node, "invoke", number, f, None, argument),
            (at + self.rng.uniform(0, LATENCY), node, outcome[0], number, f, None, outcome[1]),
        ]

    def apply(self, number, state, is_write):
        """Return an operation's function, its argument, its result, and its entry in the log."""
        last = state[-1] if state else None
        match self.store.workload, is_write:
            case "register", True:
                f, value = ("cas", [last, number]) if number % 3 == 0 else ("write", number)
                return f, value, value, number
            case "register", False:
                return "read", None, last, None
            case "set", True:
                return "add", number, number, number
            case "set", False:
                return "read", None, state, None
            case "counter", True:
                return "add", 1, 1, 1
            case "counter", False:
                return "read", None, len(state), None
            case "ids", _:
                return "generate", None, len(state), 1
            case "append", True:
                return "txn", [["append", 0, number]], [["append", 0, number]], number
            case "append", False:
                return "txn", [["r", 0, None]], [["r", 0, state]], None
            case "queue", True:
                return "enqueue", number, number, number
        waiting = [one for one in state if one != "taken"][state.count("taken") :]
        return ("dequeue", None, waiting[0], "taken") if waiting else ("dequeue", None, None, None)
