"""Gathers from a history what a fault's sentence needs: the awaited event, and the end."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property

from splitbrain.harness.faults.kinds import FaultRecord
from splitbrain.harness.faults.kinds.narration import Narration, quote
from splitbrain.harness.faults.operations import AWAIT_MOMENT, FaultOperation, is_fault_start
from splitbrain.harness.faults.timeline import Fault, list_injected_faults
from splitbrain.harness.faults.wording import format_duration
from splitbrain.harness.history import History, Op

_LOG = "log:"
_EVENTS = {
    "election": "a new leader was elected",
    "successor": "a new leader was elected",
    "action": "an administrative operation began",
}


class FaultNarrator:
    """The source of the sentences for the faults of one history."""

    def __init__(
        self,
        history: History,
        nodes: Sequence[str],
        failed_nodes: Sequence[str] = (),
        datacenters: Mapping[str, Sequence[str]] | None = None,
    ) -> None:
        self._datacenters = datacenters if datacenters and len(datacenters) > 1 else {}
        self._nodes, self._failed_nodes = nodes, failed_nodes
        self._history = history
        self._waits: dict[int, Op] = {}
        """The completion of the wait before each start, by the index of the start's invocation."""
        latest: dict[object, Op] = {}
        for begun, completed in history.nemesis:
            if begun.f == AWAIT_MOMENT and completed and isinstance(completed.value, dict):
                latest[begun.fault_id] = completed
            elif is_fault_start(begun.f) and begun.fault_id in latest:
                self._waits[begun.index] = latest.pop(begun.fault_id)

    def narrate(self, fault: Fault, leader: str | None) -> str:
        """Return the sentence of a fault, given the leader when it hit."""
        if fault.start is None:
            subject = Narration(leader=leader).name_subject([*fault.nodes])
            return f"{subject} was killed (SIGKILL) and restarted at once, to cause an election"
        seconds = max(0, fault.end_ns - fault.begin_ns) / 1e9 if fault.stop else None
        leader = None if len(self._nodes) == 1 else leader
        killed = self._find_kills_during(fault) if fault.kind_definition.pauses else {}
        narration = Narration(
            self._nodes, leader, seconds, _list_revived(fault), self._failed_nodes, self._datacenters, killed
        )
        trigger = self._describe_trigger(fault.record, fault.start)
        return trigger + fault.kind_definition.narrate(fault.record, narration)

    @cached_property
    def _kills(self) -> list[Fault]:
        return [fault for fault in list_injected_faults(self._history) if fault.kind_definition.kills]

    def _find_kills_during(self, fault: Fault) -> dict[str, float]:
        """Map each node that was killed while `fault` lasted to the seconds until its first kill."""
        return {
            node: (kill.begin_ns - fault.begin_ns) / 1e9
            for kill in reversed(self._kills)
            if fault.begin_ns <= kill.begin_ns <= fault.end_ns
            for node in kill.nodes
        }

    def _describe_trigger(self, record: FaultRecord, start: FaultOperation) -> str:
        """Return the words that open the sentence of a fault which waited for an event, or ""."""
        moment, wait = record.met_moment or "", self._waits.get(start.begun.index)
        node = wait and wait.value.get("node")
        if moment.startswith(_LOG):
            event = f"{node or 'a node'} logged {quote(moment.removeprefix(_LOG))}"
        elif record.deposed and moment and record.deposed.leader not in record.restarted:
            event = f"{record.deposed.leader} was asked to step down and {_EVENTS['election']}"
        elif moment in _EVENTS:
            event = _EVENTS[moment]
        else:
            return ""
        if not (wait and node):
            return f"after {event}, "
        delay = (start.effect_ns - wait.time) / 1e9 + record.firing_seconds
        return f"{format_duration(delay) if delay >= 0.001 else 'right'} after {event}, "


def narrate_unfinished(start: FaultOperation) -> str:
    """Return the sentence of a start that failed, or that the end of the run interrupted."""
    name = f"a {start.kind.noun}" if start.kind.noun else f"the fault {quote(start.fault.kind)}"
    return f"{name} was begun but never completed, so its effect is unknown"


def _list_revived(fault: Fault) -> Sequence[str]:
    """Return the nodes that the operation which ended a fault has restarted or resumed."""
    stop, kills = fault.stop, fault.kind_definition.kills
    if stop is None:
        return ()
    is_fitting = stop.fault.kind == fault.kind or (kills and stop.kind.stop_starts != "none")
    named = (stop.record.nodes or ()) if stop.is_stop and is_fitting else ()
    return (*named, *stop.record.restarted) if kills else named
