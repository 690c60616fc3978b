"""Lists a run's faults and operator actions with the nodes that they touched, and describes them in words."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from splitbrain.harness.faults import timeline
from splitbrain.harness.faults.timeline import Fault
from splitbrain.harness.history import History
from splitbrain.harness.report.formatting import describe_fault_effect, format_nodes

_VARIANTS = ("condition", "change", "record", "step")
"""The fields of a fault's value that say which variant it was."""


@dataclass(frozen=True, slots=True)
class FaultSpan:
    """A fault or an operator's action. Its times are in seconds since the run began."""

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
    was_aimed_at_leader: bool
    """Whether the victim was chosen because the system named it as its leader."""
    leaders: tuple[tuple[float, str | None], ...]
    """The leaders that the system named meanwhile, with their times."""

    def is_active(self, at: float) -> bool:
        """Return whether it may have been in effect at the time `at`."""
        return self.requested <= at <= self.end


def list_fault_spans(history: History, nodes: Sequence[str]) -> list[FaultSpan]:
    """Return the faults and operator actions that took effect, in the order in which they began."""
    starts = {
        timeline.get_effect_time_ns(begun, completed): (begun.time, completed.time)
        for begun, completed in history.nemesis
        if completed is not None and timeline.is_fault_start(begun.f)
    }
    faults = [*timeline.list_injected_faults(history), *timeline.find_kills_that_forced_elections(history)]
    spans = [
        _build_span(fault, *starts.get(fault.begin_ns, (fault.begin_ns, fault.end_ns)), nodes)
        for fault in faults
        # An action that no node completed may have been interrupted by a fault.
        if timeline.has_fault_taken_effect(fault.value) or (fault.effects.operator_action and fault.nodes)
    ]
    last = history.ops[-1].time / 1e9 if spans else 0.0
    spans = [replace(span, end=math.inf) if span.end == last else span for span in spans]
    return sorted(spans, key=lambda span: span.begin)


def _build_span(fault: Fault, invoked_ns: int, completed_ns: int, nodes: Sequence[str]) -> FaultSpan:
    value: Mapping[str, Any] = fault.value if isinstance(fault.value, Mapping) else {}
    links = (timeline.parse_links(value, "cut") or timeline.parse_links(value, "links")) or frozenset()
    named = [value.get(field) for field in ("fell", "lacked", "nodes", "clocks")]
    hit = sorted(map(str, next((one for one in named if one and isinstance(one, list | dict)), ())))
    ends = {node for link in links for node in link}
    isolated = [node for node in ends if all(node in link for link in links)]
    victims = hit or isolated
    is_action = fault.effects.operator_action
    # An action is over when its start completes, unless it continues in the background.
    end_ns = completed_ns if is_action and not value.get("background") else fault.end_ns
    variant = ", ".join(str(value[field]) for field in _VARIANTS if field in value)
    name = f"{fault.kind} ({variant})" if variant else fault.kind
    effect = describe_fault_effect(nodes, fault.value)
    if fault.effects.cuts and effect.count(" | ") == 1:
        text = f"{name} of {' from '.join(sorted(effect.split(' | '), key=len))}"
    elif hit and not links and "clocks" not in value:
        text = f"{name} {'on' if variant or is_action else 'of'} {format_nodes(hit)}"
    else:
        text = f"{fault.kind} fault ({effect})" if effect else f"{fault.kind} fault"
    return FaultSpan(
        requested=(fault.begin_ns if "waited" in value else invoked_ns) / 1e9,
        begin=fault.begin_ns / 1e9,
        end=end_ns / 1e9,
        nodes=frozenset({*hit, *ends}),
        victim=victims[0] if len(victims) == 1 else None,
        text=text,
        is_action=is_action,
        was_aimed_at_leader=value.get("target") == "leader" and "note" not in value,
        leaders=tuple((at / 1e9, node) for at, node in fault.leaders),
    )
