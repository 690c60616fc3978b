"""Labels of faults, in which a kept failure says what it needs.

A label is `EFFECT[:OPERATION][@SERVICE]`, such as "partition", "maintenance:compaction" or "kill@db".

Rules
-----
1. A label names what a fault did, and not how it was aimed. A kill at a system call, at a request or in a
   crash image is "kill". A fault that also discards unsynced writes is "power", and is no "kill". Nor is one
   that changes addresses, or that closes no connections.
2. An operator's action has its name.
3. If the nodes are unlike services, a fault that ends or pauses processes has a label for each service.
4. A need without an operation or a service matches a label with any.
5. A fault of another kind that only kills its nodes also has an *implied* label, such as "kill:readdress@db"
   for "readdress@db". Only an open loss is matched with that, and no entry stores it.
6. A fault on the client's links alone has an effect of its own, such as "client-partition".
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable, Iterator
from typing import Any

from splitbrain.harness.faults.kinds import KINDS, FaultKind, FaultRecord, decode_record, get_fault_kind
from splitbrain.harness.faults.kinds.links import PartitionRecord
from splitbrain.harness.faults.kinds.operators import ActionRecord
from splitbrain.harness.faults.kinds.processes import KILL, POWER, SILENT_KILL
from splitbrain.harness.faults.kinds.traps import RequestRecord
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.plan import PlannedFault
from splitbrain.harness.faults.requests import ALL_ACTIONS, CLIENT, RequestPlace
from splitbrain.harness.faults.timeline import Fault, find_kills_that_forced_elections, list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.records.options import Roles
from splitbrain.harness.store import Results
from splitbrain.harness.store.failures import list_all_failures

_LABEL = re.compile(r"([^:@]*)(?::([^@]*))?(?:@(.*))?", re.DOTALL)
_TRAP_ACTIONS = ("hold", "kill", "hold-kill", *ALL_ACTIONS)


def split_label(label: str) -> tuple[str, str, str]:
    """Return the effect, the operation and the service. A part that the label lacks is empty."""
    found = _LABEL.fullmatch(label)
    assert found is not None
    return found[1], found[2] or "", found[3] or ""


def is_match(need: str, label: str) -> bool:
    """Return whether a fault with this label meets the need."""
    parts = zip(split_label(need), split_label(label), strict=True)
    return all(wanted in ("", actual) for wanted, actual in parts)


def may_match(need: str, label: str) -> bool:
    """Like `is_match`, for a planned fault, whose operation may be drawn later."""
    parts = zip(split_label(need), split_label(label), strict=True)
    return all(wanted in ("", actual) or not actual for wanted, actual in parts)


def are_needs_met(needs: Iterable[str], labels: Collection[str]) -> bool:
    return all(any(is_match(need, label) for label in labels) for need in needs)


def _is_fewer(labels: Collection[str], other: Collection[str]) -> bool:
    return are_needs_met(labels, other) and not are_needs_met(other, labels)


def drop_wider_needs(alternatives: Iterable[tuple[str, ...]]) -> tuple[tuple[str, ...], ...]:
    """Return the alternatives without those that contain another, whose further faults explain nothing."""
    distinct = dict.fromkeys(alternatives)
    return tuple(needs for needs in distinct if not any(_is_fewer(other, needs) for other in distinct))


def format_needs(alternatives: Iterable[Iterable[str]]) -> str:
    """Return a phrase such as "kill and pause, or partition"."""
    return ", or ".join(" and ".join(needs) or "no fault" for needs in alternatives)


def list_fault_labels(history: History, results: Results, key: str, roles: Roles) -> frozenset[str]:
    """Return the labels of the faults that took effect before a run first showed the failure `key`."""
    return list_labels_before(history, roles, find_failure_seconds(history, results, key))


def find_failure_seconds(history: History, results: Results, key: str) -> float:
    """Return when a run first showed the failure `key`, or infinity if that is unknown."""
    failures = [found for found in list_all_failures(results, history) if found.key == key]
    counted = [found for found in failures if found.excuse is None] or failures
    return min((found.interval[1] for found in counted if found.interval), default=math.inf)


def list_labels_before(history: History, roles: Roles, seconds: float = math.inf) -> frozenset[str]:
    """Return the labels of the faults that took effect up to a time of the run."""
    labels: set[str] = set()
    for fault, own in list_labelled_faults(history, roles):
        if get_earliest_effect_seconds(fault) <= seconds:
            labels |= own
    # An operator's action that crashes a node may never complete.
    for operation in list_fault_operations(history):
        is_cut_short = operation.is_start and operation.kind.operator_action and not operation.has_succeeded
        if is_cut_short and operation.begun.time / 1e9 <= seconds:
            labels |= label_step(operation.fault.kind, operation.begun.value, roles)
    return frozenset(labels)


def list_labelled_faults(history: History, roles: Roles) -> list[tuple[Fault, frozenset[str]]]:
    """Return each fault that took effect, with its labels."""
    return [
        (fault, frozenset(_label_record(fault.kind_definition, fault.record, roles)))
        for fault in (*list_injected_faults(history), *find_kills_that_forced_elections(history))
        if _has_acted(fault.record)
    ]


def map_implied_labels(history: History, roles: Roles) -> dict[str, str]:
    """Return the implied label for each label whose faults have all only killed their nodes."""
    faults = list_labelled_faults(history, roles)
    harsher = (labels for fault, labels in faults if not fault.kind_definition.only_kills(fault.record))
    labels = {label for _, own in faults for label in own}.difference(*harsher)
    return {label: imply_kill(label) for label in labels if not is_match(KILL.name, label)}


def imply_kill(label: str) -> str:
    """Return the implied label that a fault with this label has if it only kills."""
    return f"{KILL.name}:{label}"


def label_step(kind: str, value: Any, roles: Roles) -> frozenset[str]:
    """Return the labels of a start in a script, as in `label_step("kill", step.value, roles)`."""
    return frozenset(_label_record(get_fault_kind(kind, value), decode_record(kind, value), roles))


def label_planned_fault(fault: PlannedFault, roles: Roles) -> frozenset[str]:
    """Return all labels that a plan's fault may get, whatever it draws. Compare them by `may_match`."""
    kind = get_fault_kind(fault.kind)
    if kind.operator_action:
        return frozenset([f"{kind.name}:{variant}" for variant in fault.variants] or [kind.name])
    variants = [kind]
    if fault.names_client and kind.aim_at_links:  # it may name nodes too
        return frozenset([kind.name, _name_effect_on_client(kind)])
    fields = kind.record_type.__struct_fields__
    if "action" in fields:
        actions = [word for word in fault.words if word in _TRAP_ACTIONS] or _TRAP_ACTIONS
        variants = [get_fault_kind(fault.kind, {"action": action}) for action in actions]
    elif "lost" in fields:
        variants.append(get_fault_kind(fault.kind, {"lost": "all"}))
    return frozenset(label for variant in variants for label in _label_nodes(variant, fault.words, roles))


def name_effect(kind: FaultKind) -> str:
    """Return the first part of the labels of a kind of fault, or of one of its variants."""
    if kind.damages_disk:  # a history calls a broken disk "disk", like a slow one
        return next((name for name, known in KINDS.items() if known == kind), kind.name)
    if not _ends_processes(kind) or kind.is_graceful or kind.changes_addresses:
        return kind.name
    if kind.loses_unsynced:
        return POWER.name
    return SILENT_KILL.name if kind.is_silent else KILL.name


def _name_effect_on_client(kind: FaultKind) -> str:
    return f"{CLIENT}-{kind.name}"


def _ends_processes(kind: FaultKind) -> bool:
    is_plain = kind.name in KINDS and not (kind.operator_action or kind.safety_only)
    return is_plain and (kind.kills or kind.restarts != "never")


def _has_acted(record: FaultRecord) -> bool:
    if isinstance(record, PartitionRecord) and record.dropped == 0:
        return False
    is_cut_short = isinstance(record, ActionRecord) and bool(record.failed)
    return record.has_acted or is_cut_short


def get_earliest_effect_seconds(fault: Fault) -> float:
    """Count from the invocation, because a node can fail before the fault's operation has completed."""
    invoked_ns = fault.begin_ns if fault.start is None else fault.start.begun.time
    return invoked_ns / 1e9 + (fault.record.waited or 0.0) + fault.record.firing_seconds


def _label_record(kind: FaultKind, record: FaultRecord, roles: Roles) -> Iterator[str]:
    if kind.operator_action and isinstance(record, ActionRecord) and record.action:
        yield f"{kind.name}:{record.action}"
        return
    if record.hits_only_client:
        yield _name_effect_on_client(kind)
        return
    if record.killed_leader:
        yield from _label_nodes(KILL, [record.killed_leader], roles)
        if getattr(record, "fell", None) == ():
            return
    nodes: Collection[str] = record.hit_nodes
    if isinstance(record, RequestRecord):
        callers = [firing.caller for _, _, firing in record.list_firings() if firing.caller]
        nodes = callers or [RequestPlace.parse(record.place or "").caller]
    yield from _label_nodes(kind, nodes, roles)


def _label_nodes(kind: FaultKind, victims: Collection[str], roles: Roles) -> list[str]:
    """Label a fault on nodes or services. If `victims` names none, it may hit any service."""
    effect = name_effect(kind)
    are_alike = len(roles.services) < 2 or (roles.has_majority and roles.has_replicas)
    if are_alike or not (kind.pauses or _ends_processes(kind)):
        return [effect]
    hit = [name for name, replicas in roles.services.items() if not {name, *replicas}.isdisjoint(victims)]
    return [f"{effect}@{service}" for service in hit or roles.services]
