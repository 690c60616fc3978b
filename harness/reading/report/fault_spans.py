"""Lists a run's faults and operator actions with the nodes that they touched, and a description of each."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

from splitbrain.harness.faults import timeline
from splitbrain.harness.faults.kinds import KINDS, ActionRecord, RequestRecord, TrapRecord
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.timeline import Fault
from splitbrain.harness.history import History
from splitbrain.harness.reading.report.fault_sentences import FaultNarrator, narrate_unfinished
from splitbrain.harness.reading.report.formatting import (
    describe_fault_effect,
    format_duration,
    format_seconds,
)
from splitbrain.harness.reading.report.leaders import LeaderPeriod, Leaders

_EXTENSION_SECONDS_MIN = 0.5


@dataclass(frozen=True, slots=True)
class FaultSpan:
    """The period during which a fault or an operator action, such as a compaction, was in effect.

    Its times are in seconds since the run began.
    """

    requested: float
    """When its injection began. It took effect between then and `begin`."""
    begin: float
    end: float
    """Infinite if it lasted to the end of the history."""
    nodes: frozenset[str]
    """The nodes that it touched, including both ends of each link."""
    victim: str | None
    """The single node that it hit or cut off from the others, if there is one."""
    text: str
    """A noun phrase, such as "pause of n2"."""
    is_action: bool
    leaders: tuple[LeaderPeriod, ...] = ()
    """The leader of each group that it concerns when it hit, as far as that is known."""
    mechanism: str = ""
    """A sentence that says what the fault did, if its name does not."""
    is_confirmed: bool = True
    """False if its injection never completed. `nodes` then has every node that it may have touched."""
    is_ambient: bool = False
    """Whether it is skewed clocks or slow disks, under which the nodes keep working."""
    may_lose_data: bool = False
    """Whether it can lose or damage data on disk, which may show long after its end."""
    stopped: float = 0.0
    """When the nemesis stopped it. A fault at a system call may end long before that."""
    kind: str = ""
    noun: str = ""
    """The name under which it is counted. A variant of its kind may have its own, such as "power cut"."""
    is_at_request: bool = False
    """Whether it hit one request, at whose arrow the diagram of calls marks it."""
    sentence: str = ""
    """What happened, for a reader who does not know splitbrain: a clause in the past tense, without the start
    time and the final full stop. Paths and calls are in backticks."""
    has_missed: bool = False
    """Whether it did nothing to the system, such as a fault at a call that the system never made."""
    injected: float = 0.0
    """When its injection completed. A fault at a system call begins later, when the call is made."""
    replaced: float = 0.0
    """For a partition that was not healed, when the next one took its place. That one began at `end`, but may
    have waited for a leader."""
    has_time_in_text: bool = False
    """Whether `text` says when the fault fired."""
    heal_seconds: float = 0.0
    """How long its stop took, from `stopped` on. The fault ended at an unknown time within that."""
    hits_client: bool = False
    """Whether it hit the client's links."""

    @property
    def extension(self) -> float:
        """The seconds until the next partition was in place, for which this one may have lasted, or 0."""
        seconds = self.replaced - self.end
        return seconds if seconds > _EXTENSION_SECONDS_MIN else 0.0

    @property
    def counted_part(self) -> str:
        """A phrase such as "the first 4.29 s" if the counts of requests leave out an `extension`, or ""."""
        return f"the first {format_duration(self.stopped - self.begin)}" if self.extension else ""

    @property
    def hit_nodes(self) -> frozenset[str]:
        """Its single victim, or else all the nodes that it is known to have touched. Empty if it missed."""
        if self.has_missed:
            return frozenset()
        if self.victim is not None:
            return frozenset({self.victim})
        return self.nodes if self.is_confirmed else frozenset()

    @property
    def has_hit_leader(self) -> bool:
        return any(one.node == self.victim for one in self.leaders)

    def is_active(self, at: float) -> bool:
        """Return whether the time `at` is between the start of the fault's injection and its end."""
        return self.requested <= at <= self.end

    def compute_distance_seconds(self, at: float) -> float:
        """Return how many seconds the time `at` lies before or after this span, or 0 if it is within it."""
        return max(self.requested - at, at - self.end, 0.0)


def list_fault_spans(
    history: History,
    nodes: Sequence[str],
    *,
    with_missed: bool = False,
    failed_nodes: Sequence[str] = (),
    leaders: Leaders | None = None,
) -> list[FaultSpan]:
    """Return the faults and operator actions that took effect, in the order in which they began.

    `with_missed` adds those that had no effect. The sentences tell of `failed_nodes` first. Without
    `leaders`, only those that the history has are known.
    """
    leaders = leaders or Leaders(history, {"": nodes})
    spans, narrator = [], FaultNarrator(history, nodes, failed_nodes, leaders.datacenters)
    for fault in (
        *timeline.list_injected_faults(history),
        *timeline.find_kills_that_forced_elections(history),
    ):
        kind = fault.kind_definition
        has_missed = _has_missed(fault)
        if has_missed and not with_missed:
            continue
        span = replace(_build_span(fault, nodes, narrator, leaders), has_missed=has_missed)
        restarted = (fault.stop.record.nodes or ()) if fault.stop else ()
        if kind.restarts == "while it lasts":  # it may have ended other nodes than its targets
            span = replace(span, nodes=span.nodes.union(restarted))
        if not restarted:
            span = replace(span, end=min(span.end, fault.begin_ns / 1e9 + fault.record.effect_seconds))
        spans.append(replace(span, end=math.inf) if span.end == history.ops[-1].time / 1e9 else span)
    for start in list_fault_operations(history):
        if start.is_start and not start.has_succeeded:
            at, is_action = start.begun.time / 1e9, start.kind.operator_action
            text = f"{start.fault.kind} (never completed)"
            span = FaultSpan(at, at, math.inf, frozenset(nodes), None, text, is_action, stopped=at)
            spans.append(
                replace(span, is_confirmed=False, kind=start.fault.kind, sentence=narrate_unfinished(start))
            )
    return sorted(spans, key=lambda span: span.begin)


def _has_missed(fault: Fault) -> bool:
    kind, record = fault.kind_definition, fault.record
    # An action that no node completed may have been interrupted by a fault, and a power cut ends the
    # processes even if they have written nothing.
    has_acted = record.firing_seconds or ((kind.operator_action or kind.kills) and fault.nodes)
    return not (record.has_taken_effect or has_acted)


def _build_span(fault: Fault, nodes: Sequence[str], narrator: FaultNarrator, leaders: Leaders) -> FaultSpan:
    kind, record, start, stop = fault.kind_definition, fault.record, fault.start, fault.stop
    links, hit = record.cut or record.links or (), record.hit_nodes
    ends = {node for link in links for node in link}
    begin, end_ns, delay = fault.begin_ns / 1e9, fault.end_ns, record.firing_seconds
    # An action is over when its start completes, unless it continues in the background.
    if (
        start
        and start.completed
        and kind.operator_action
        and not (isinstance(record, ActionRecord) and record.background)
    ):
        end_ns = start.completed.time
    text = kind.describe(record, describe_fault_effect(nodes, record))
    firings = record.list_firings() if isinstance(record, TrapRecord) else []
    if firings:
        after, node, _ = firings[0]
        text += f", fired at {format_seconds(begin + after)}" + f" on {node}" * (len(hit) > 1)
    requested = start.begun.time / 1e9 if start and record.waited is None else begin
    if record.killed_leader:  # it was killed at the start, long before the fault may fire
        leads = leaders.list_at_fault(requested, begin, [record.killed_leader])
    else:  # the victim of a sudden fault may have been deposed while it was looked up
        is_sudden = not (kind.is_graceful or kind.operator_action or delay)
        rounding = 0.001 if delay or not leaders.is_traced else 0.0  # of a firing's or a log line's time
        since = begin if is_sudden else requested - rounding
        leads = leaders.list_at_fault(since + delay, begin + delay, hit)
        if kind.cuts and fault.leaders and not (leads or leaders.is_traced):
            # A slow, real injection can depose the leader before it completes, while others still name it.
            named = [
                node for node in ends if node == fault.leaders[0][1] and not leaders.is_dead(node, begin)
            ]
            leads = leaders.list_at_fault(requested, begin, named)
    targets = {fault.victim} if fault.victim else {*hit, *ends}
    leads = [one for one in leads if leaders.is_concerned(one.node, targets)]
    concerned = sorted((one.node for one in leads), key=lambda node: (node != fault.victim, node not in hit))
    return FaultSpan(
        requested=requested + delay,
        begin=begin + delay,
        injected=begin,
        replaced=stop.effect_ns / 1e9 if kind.cuts and stop and stop.is_start else 0.0,
        end=end_ns / 1e9,
        heal_seconds=(stop.effect_ns - fault.end_ns) / 1e9 if stop and stop.is_stop else 0.0,
        stopped=fault.end_ns / 1e9,
        nodes=frozenset(filter(None, (*hit, *ends, record.killed_leader))),
        victim=fault.victim,
        text=text,
        has_time_in_text=bool(firings),
        sentence=narrator.narrate(fault, next(iter(concerned), None)),
        is_action=kind.operator_action,
        leaders=tuple(leads),
        mechanism=record.explain(begin),
        kind=fault.kind,
        noun=kind.noun if fault.kind in KINDS else "",
        is_at_request=isinstance(record, RequestRecord),
        is_ambient=kind.is_ambient,
        hits_client=bool(record.client_links),
        may_lose_data=fault.kind in KINDS and (kind.loses_unsynced or kind.damages_disk),
    )
