"""Tells apart the nodes around a failed operation: the client's node, the leader, and the fault's victim.

The history records only the node that a client talked to. That node may have forwarded the request, so none
of the three is presented as the faulty one.
"""

from __future__ import annotations

from typing import NamedTuple

from splitbrain.harness.faults.wording import format_nodes
from splitbrain.harness.reading.report.fault_spans import FaultSpan
from splitbrain.harness.reading.report.findings import Finding
from splitbrain.harness.reading.report.formatting import format_duration, format_seconds
from splitbrain.harness.reading.report.leaders import DEPOSED, LEADER, RIVAL, Leaders
from splitbrain.harness.records.leadership import LeadershipRecord

_UNKNOWN = "not known"


class InvolvedNode(NamedTuple):
    """A part that a node played in a failure, such as "Leader at 4.000 s", and the node that played it."""

    label: str
    name: str
    note: str = ""
    is_victim: bool = False

    def __str__(self) -> str:
        return f"{self.label}: {self.name}{f' ({self.note})' if self.note else ''}."


def describe_contacted_node(finding: Finding, roles: Leaders, leadership: LeadershipRecord) -> InvolvedNode:
    label = "The client talked to"
    if leadership.has_routing_clients:
        note = "it chooses the node for each write and consistent read itself"
        return InvolvedNode(label, _UNKNOWN, note)
    role = roles.find_role(finding.client_node, finding.at)
    earlier = "" if finding.began is None else roles.find_role(finding.client_node, finding.began)
    notes = [role] if role else []
    if earlier not in ("", role):
        notes.append(f"{earlier} when the operation began")
    if {role, earlier}.isdisjoint((LEADER, DEPOSED, RIVAL)):
        notes.append("it may only have forwarded the request")
    return InvolvedNode(label, finding.client_node, "; ".join(notes))


def describe_leader(
    finding: Finding, roles: Leaders, leadership: LeadershipRecord, announced: str
) -> InvolvedNode:
    """Name the leader at the finding's time. `announced` is from `format_announced_leaders`."""
    label = f"{leadership.title.capitalize()} at {format_seconds(finding.at)}"
    last, age = roles.find_last_sighting(finding.client_node, finding.at), ""
    if last:
        age = f"the system had named {last.node} {format_duration(finding.at - last.at)} earlier"
    if leader := roles.find_leader(finding.client_node, finding.at):
        return InvolvedNode(label, leader, age)
    if announced:  # a node logs its takeover, but not the loss of its leadership
        return InvolvedNode(f"The last node to become the {leadership.title}", announced)
    return InvolvedNode(label, _UNKNOWN, age)


def describe_victims(fault: FaultSpan) -> InvolvedNode:
    """Name the nodes that a fault hit. One that cuts off one node counts for that node alone."""
    names = format_nodes(sorted(fault.hit_nodes))
    return InvolvedNode("Hit by the nearest fault", names or _UNKNOWN, is_victim=True)
