"""The rules that a plan must follow in any cluster. `nemesis.planned` checks it against a particular run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from splitbrain.harness.faults.kinds import KILL, POWER, get_fault_kind
from splitbrain.harness.faults.kinds.images import POSIX
from splitbrain.harness.faults.plan import (
    ARMING_KINDS,
    RELATIVE_ROLES,
    FaultOption,
    InvalidFault,
    PlannedFault,
    Trigger,
    is_role_or_position,
)

IMAGE_VARIANTS = KILL.name, POWER.name, POSIX
"""Any other word of a request for crash images names a third-party service that they are to crash too."""


def check_faults(faults: Sequence[PlannedFault]) -> None:
    """Raise InvalidFault for the first fault that breaks a rule."""
    earlier: dict[str, PlannedFault] = {}
    actions = sum(get_fault_kind(fault.kind).operator_action for fault in faults)
    untils = [fault.until for fault in faults if not get_fault_kind(fault.kind).follows_run]
    for position, fault in enumerate(faults):
        for key, why in () if isinstance(fault, FaultOption) else _iter_mistakes(fault, earlier, actions):
            raise InvalidFault(position, key, why)
        if not get_fault_kind(fault.kind).follows_run and fault.until != untils[0]:
            raise InvalidFault(position, "until", "faults with `until` take turns; give it to all or to none")
        if fault.name:
            earlier[fault.name] = fault


def check_images(position: int, fault: PlannedFault) -> PlannedFault:
    """Return a request for crash images. Raises InvalidFault if it has what only a live fault can have."""
    if unknown := sorted(filter(is_role_or_position, fault.words)):
        why = f"{fault.kind} has no {unknown[0]!r}; it hits all nodes; its variants are kill, power and posix"
        raise InvalidFault(position, "target" if fault.victims else "variant", why)
    if {*fault.words} & {*IMAGE_VARIANTS} == {KILL.name, POSIX}:
        raise InvalidFault(position, "variant", f"{POSIX} applies to power cuts; remove {KILL.name}")
    has_timing = fault.trigger != Trigger() or fault.every or fault.times or fault.until or fault.min_duration
    if has_timing or fault.links or fault.name or fault.by:
        raise InvalidFault(position, "kind", f"{fault.kind} takes only `variant`, `duration` and `optional`")
    return fault


def _iter_mistakes(
    fault: PlannedFault, earlier: dict[str, PlannedFault], actions: int
) -> Iterator[tuple[str, str]]:
    kind, trigger = get_fault_kind(fault.kind), fault.trigger
    relation, anchor = "during" if trigger.during else "after", earlier.get(trigger.anchor)
    if fault.name in earlier:
        yield "name", f"two faults are called {fault.name}; rename one"
    if trigger.during and trigger.after:
        yield "after", "a fault follows one other fault; remove `during` or `after`"
    if trigger.anchor and anchor is None:
        yield relation, f'no earlier fault has name = "{trigger.anchor}"; the names are {[*earlier]}'
    if anchor is None and (roles := sorted({*RELATIVE_ROLES} & {*fault.all_victims, *trigger.seen_on})):
        yield fault.victim_key, f"{roles[0]} refers to another fault; name that one with `during` or `after`"
    if fault.links and not kind.aim_at_links:
        yield fault.victim_key, f"{fault.kind} hits nodes, not links; use `target`"
    if fault.links and fault.victims:
        yield "target", "a fault has either a target or links; remove one"
    for key, value in (("timeout", trigger.timeout), ("seen_on", trigger.seen_on)):
        if value and (trigger.at is None or trigger.at.event == "election" or trigger.at.is_armed):
            yield key, f"`{key}` applies to a line in a log or to an action; remove it, or set `at`"
    if trigger.at and trigger.at.is_armed and fault.kind not in (able := ARMING_KINDS[trigger.at.event]):
        yield "at", f"{fault.kind} cannot hit a {trigger.at.event}; use the kind {' or '.join(able)}"
    if trigger.at and trigger.at.event == "action" and actions <= kind.operator_action:
        yield "at", "the plan has no operator's action; add a fault of the kind maintenance or membership"
    if fault.every and fault.duration and fault.duration >= fault.every:
        yield "duration", "`every` is the time from one start to the next; make it longer than `duration`"
    if fault.every and trigger.after:
        yield "every", f"this fault follows each end of {trigger.after}; move `every` there"
    if fault.by and not (kind.skews_clocks and {*fault.variants}.isdisjoint(("drift", "strobe", "constant"))):
        yield "by", "`by` is the size of a clock's jump; remove it, or use clock:jump"
    if fault.min_duration and not fault.until:
        yield "min_duration", "`min_duration` applies to a fault with `until`; use `duration`"
    if fault.until and not kind.isolates_nodes:
        yield (
            "until",
            f"{fault.kind} stops or cuts off no node; remove `until`, or use partition, kill or pause",
        )
    if fault.until and (trigger.anchor or fault.every or fault.times):
        yield "until", "such faults start once, in their order; remove `during`, `after`, `every` and `times`"
    if fault.until and (not fault.duration or fault.duration < (fault.min_duration or 0)):
        yield "duration", "`until` needs a `duration` as its bound, of at least `min_duration`"
    if anchor is None or not trigger.during:
        return
    if anchor.duration and not anchor.is_irregular and (trigger.start or 0) >= anchor.duration:
        yield "start", f"{anchor.name} has ended by then; lower `start`, or use `after`"
    if not kind.is_exclusive:
        return
    if anchor.kind == fault.kind:
        yield "during", f"two {fault.kind} faults cannot overlap; use `after`"
    outer = anchor
    while anchor.kind != fault.kind and outer.trigger.during and not outer.duration:
        if (outer := earlier[outer.trigger.during]).kind == fault.kind:
            yield "during", f"this fault would wait for the end of {outer.name}; make it follow that one"
