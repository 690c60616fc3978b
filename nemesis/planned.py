"""Checks a plan's faults against a run, and computes the times that the plan gives them."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from msgspec import structs

from splitbrain.harness import limits
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.plan import (
    RELATIVE_ROLES,
    ROLES,
    SUCCESSOR,
    FaultOption,
    FaultPlan,
    InvalidFault,
    Links,
    PlannedFault,
    is_role_or_position,
)
from splitbrain.harness.faults.requests import CLIENT
from splitbrain.harness.faults.shape import CLIENT_END
from splitbrain.nemesis.offers import CONSTANT, SEVERAL_DATACENTERS, NemesisOptions
from splitbrain.nemesis.schedule import LEAD_IN, FaultTiming
from splitbrain.nemesis.sequences import SEQUENCES, STRAGGLER

USUAL_SECONDS = 5.0
"""The default length of a planned fault and of the quiet after it, unless a failover takes longer."""
_ROLES_AMONG_EQUALS = ("leader", "next-leader", "follower", SUCCESSOR, "minority", "majority")


def compute_min_plan_seconds(plan: FaultPlan, fault_seconds: float = 0.0) -> float:
    """Return the shortest main phase that has room for each fault of the plan, if none has to wait."""
    ends = zip(plan.faults, _iter_end_times(plan, fault_seconds), strict=True)
    # An irregular schedule has at least two turns.
    return max((end + 2 * (fault.every or 0) * fault.is_irregular for fault, end in ends), default=0.0)


def fit_plan_to_run(plan: FaultPlan, timing: FaultTiming, capabilities: frozenset[str]) -> FaultPlan:
    """Return the plan with the run's nodes among its victims. Raises InvalidFault if it does not fit."""
    faults, ends = [*plan.faults], [*_iter_end_times(plan, timing.fault_seconds)]
    steps = 0.0
    for position, end in enumerate(ends):
        fault = _replace_services_with_nodes(_resolve_client(faults[position], timing), timing)
        if isinstance(fault, FaultOption):
            continue
        named = _list_named_victims(fault, timing)
        victims = tuple(word for word in fault.words if word in named or is_role_or_position(word))
        variants = tuple(word for word in fault.words if word not in victims)
        faults[position] = fault = structs.replace(fault, victims=victims, variants=variants)
        for key, why in _iter_mistakes(fault, timing, capabilities):
            raise InvalidFault(position, key, why)
        steps += timing.time_limit / (fault.every or plan.interval or math.inf)
        if steps > limits.SCHEDULE.value:
            place = "every" if fault.every else "--interval"
            raise InvalidFault(position, "every", str(limits.LimitExceeded(place, limits.SCHEDULE)))
        if end > timing.time_limit + 1e-9:
            why = f"the plan needs a run of {max(ends):g} s, not {timing.time_limit:g} s; raise --time-limit"
            raise InvalidFault(position, "start" if fault.trigger.start else "duration", why)
    return structs.replace(plan, faults=tuple(faults))


def list_suggested_targets(roles: Sequence[str], run: FaultTiming | NemesisOptions) -> list[str]:
    """Return the roles that fit the system, and the nodes that `describe_services` does not name."""
    services = _map_services_to_nodes(run)
    return [
        *(role for role in roles if run.roles.has_majority or role not in _ROLES_AMONG_EQUALS),
        *(node for node in run.nodes if node not in services),
    ]


def describe_services(timing: FaultTiming) -> str:
    """Return the end of a list of targets: the services that are targets, and those that are not."""
    named = [*_map_services_to_nodes(timing)]
    spared = [name for name, hosts in timing.roles.services.items() if {*hosts}.difference(timing.nodes)]
    return f", and the services {', '.join(named)}" * bool(named) + (
        f"; for faults on {' or '.join(spared)}, add it to `services`" * bool(spared)
    )


def _map_services_to_nodes(run: FaultTiming | NemesisOptions) -> dict[str, tuple[str, ...]]:
    """Return the services that get faults. One of several equal nodes is no more than a node."""
    return {
        name: hosts
        for name, hosts in run.roles.services.items()
        if hosts and hosts[0] in run.nodes and (hosts[1:] or not run.roles.has_majority)
    }


def is_client_own_name(run: FaultTiming | NemesisOptions) -> bool:
    """Return whether the word `client` means the test's clients, because no node or service has that name."""
    return CLIENT not in (*run.nodes, *run.roles.services)


def _list_named_victims(fault: PlannedFault, timing: FaultTiming) -> tuple[str, ...]:
    """Return the names that the fault can hit: the nodes, and for a fault on links the clients' end."""
    return (*timing.nodes, CLIENT_END) if get_fault_kind(fault.kind).aim_at_links else (*timing.nodes,)


def _resolve_client(fault: PlannedFault, timing: FaultTiming) -> PlannedFault:
    """Replace the word `client` in a fault on links with `CLIENT_END`."""
    if not (fault.names_client and is_client_own_name(timing) and get_fault_kind(fault.kind).aim_at_links):
        return fault

    def resolve(words: Sequence[str]) -> tuple[str, ...]:
        parts = (word.split("+") for word in words)
        return tuple("+".join(CLIENT_END if one == CLIENT else one for one in part) for part in parts)

    links = fault.links
    return structs.replace(
        fault.to_planned_fault() if isinstance(fault, FaultOption) else fault,
        victims=resolve(fault.victims),
        variants=resolve(fault.variants),
        links=links and Links(resolve(links.senders), resolve(links.receivers), links.is_one_way),
    )


def _replace_services_with_nodes(fault: PlannedFault, timing: FaultTiming) -> PlannedFault:
    """Make a fault that names a service, or a list such as `n1+n2`, hit all those nodes together."""
    services = _map_services_to_nodes(timing)

    def is_victim(word: str) -> bool:
        return word in (*services, *_list_named_victims(fault, timing)) or is_role_or_position(word)

    lists = {word: word.split("+") for word in fault.words if "+" in word}
    lists = {word: members for word, members in lists.items() if any(map(is_victim, members))}

    def expand(words: Sequence[str]) -> tuple[str, ...]:
        members = (member for word in words for member in lists.get(word, (word,)))
        return tuple(node for member in members for node in services.get(member, (member,)))

    names, kind = {*services, *expand([*services]), *lists}, get_fault_kind(fault.kind)
    if isinstance(fault, FaultOption) and (names.isdisjoint(fault.words) or kind.has_adapter_variants):
        return fault
    links = fault.links
    return structs.replace(
        fault.to_planned_fault() if isinstance(fault, FaultOption) else fault,
        victims=expand(fault.victims),
        variants=expand(fault.variants),
        links=links and Links(expand(links.senders), expand(links.receivers), links.is_one_way),
        trigger=structs.replace(fault.trigger, seen_on=expand(fault.trigger.seen_on)),
    )


def compute_own_options(fault: PlannedFault, options: NemesisOptions) -> NemesisOptions:
    """Return the options for a fault's factory. Only an option's words name victims; a plan's come later."""
    if isinstance(fault, FaultOption):
        return options.with_words(*fault.variants)
    kind = get_fault_kind(fault.kind)
    variants = tuple(dict(kind.variant_aliases).get(word, word) for word in fault.variants)
    if fault.all_victims and kind.aimed_variant:
        variants += (kind.aimed_variant,)
    if fault.trigger.at and fault.trigger.at.is_armed:
        options = replace(options, place=fault.trigger.at.text)
    return replace(options, words=variants, narrows=True, amount=fault.by)


def compute_own_timing(plan: FaultPlan, fault: PlannedFault, timing: FaultTiming) -> FaultTiming:
    """Return the timing of a fault. An option has the run's."""
    if isinstance(fault, FaultOption):
        return timing
    if not is_exact(fault):
        duration = fault.duration or timing.duration
        return replace(timing, interval=fault.every or timing.interval, duration=duration)
    start, duration, every = _compute_exact_times(plan, fault, timing.fault_seconds)
    is_single = not fault.every and (fault.trigger.anchor or (has_start(fault) and not fault.times))
    count = 1 if is_single else max(0, int((timing.time_limit - start - duration + 1e-9) / every)) + 1
    length = timing.time_limit if ends_with_anchor(fault) else duration
    periods = tuple((turn * every, turn * every + length) for turn in range(count))
    return replace(timing, interval=every, duration=duration, periods=periods)


def has_start(fault: PlannedFault) -> bool:
    return fault.trigger.start is not None


def is_exact(fault: PlannedFault) -> bool:
    is_timed = fault.every or fault.duration or fault.times or fault.trigger.anchor or has_start(fault)
    return bool(is_timed) and not (fault.is_irregular or is_sequence(fault))


def is_sequence(fault: PlannedFault) -> bool:
    return not {*SEQUENCES, STRAGGLER}.isdisjoint(fault.variants)


def ends_with_anchor(fault: PlannedFault) -> bool:
    return bool(fault.trigger.during) and not (fault.duration or fault.every)


def get_start_seconds(fault: PlannedFault) -> float:
    has_lead_in = is_exact(fault) and not (fault.trigger.anchor or has_start(fault))
    return LEAD_IN if has_lead_in else fault.trigger.start or 0.0


def _compute_exact_times(plan: FaultPlan, fault: PlannedFault, fault_seconds: float) -> tuple[float, ...]:
    """Return the first start, the duration and the time between starts, with defaults filled in."""
    usual, every = max(USUAL_SECONDS, fault_seconds), fault.every or plan.interval
    duration = fault.duration or plan.duration or (every / 2 if every else usual)
    return get_start_seconds(fault), duration, max(duration, every or duration + max(duration, usual))


def _iter_end_times(plan: FaultPlan, fault_seconds: float) -> Iterator[float]:
    """Yield for each fault the earliest end of its first occurrence, or of all if it has `times`."""
    starts, ends = {"": 0.0}, {"": 0.0}
    taken: dict[str, list[tuple[float, float]]] = {}
    turns_end = 0.0
    for fault in plan.faults:
        start, duration, every = _compute_exact_times(plan, fault, fault_seconds)
        if fault.until:
            start = turns_end + (fault.trigger.start or 0) if turns_end else start
            turns_end = start + duration
        start += starts[fault.trigger.during] + ends[fault.trigger.after]
        is_sized = is_exact(fault) and not ends_with_anchor(fault)
        if is_sized and get_fault_kind(fault.kind).is_exclusive:  # such faults take turns
            for begin, end in sorted(taken.setdefault(fault.kind, [])):
                if begin < start + duration and start < end:
                    start = min(start, begin) + end - begin
            taken[fault.kind].append((start, start + duration))
        if fault.name:
            starts[fault.name], ends[fault.name] = start, start + duration * is_sized
        repeats = 0 if fault.trigger.anchor else (fault.times or 1) - 1
        yield start + (duration + repeats * every) * is_sized


def _iter_mistakes(
    fault: PlannedFault, timing: FaultTiming, capabilities: frozenset[str]
) -> Iterator[tuple[str, str]]:
    count, key, kind = len(timing.nodes), fault.victim_key, get_fault_kind(fault.kind)
    separates_target = kind.cuts and kind.aim_at_links is not None
    lacks = {
        "follower": count < 2,
        "minority": count < 3,
        "datacenter": SEVERAL_DATACENTERS not in capabilities,
    }
    roles = [role for role in (*ROLES, *RELATIVE_ROLES) if not lacks.get(role)]
    known = [*roles, *timing.nodes]
    positions = {f"node-{mark}{number + 1}" for mark in ("", "#") for number in range(count)}
    for word in (*fault.all_victims, *fault.trigger.seen_on) if timing.nodes else ():
        is_client = word == CLIENT_END and word not in fault.trigger.seen_on
        if word not in known and word not in positions and not is_client:
            where = key if word in fault.all_victims else "seen_on"
            choices = ", ".join(list_suggested_targets(roles, timing)) + describe_services(timing)
            yield where, f"this cluster has no {word!r}; there are {choices}"
    for word in fault.variants if fault.all_victims else ():
        if word in (*SEQUENCES, STRAGGLER, CONSTANT) or separates_target:
            yield key, f"{word!r} cannot be combined with targets; there are {', '.join(known)}"
    if separates_target and ("all" in fault.victims or {*fault.victims} >= {*(timing.nodes or [""])}):
        yield key, "a partition separates its target from the other nodes; leave some out"
    if fault.links and (
        both := {*fault.links.senders} & {*fault.links.receivers} & {*timing.nodes, "leader", CLIENT_END}
    ):
        yield (
            key,
            f"{min(both)} is at both ends of the link; remove it from one, or from both to spare it",
        )
    if CONSTANT in fault.variants and (fault.duration or fault.every or fault.times or fault.trigger.during):
        yield "variant", f"{CONSTANT} lasts until the time limit; remove the fault's timing, or this variant"
    if fault.trigger.after and is_sequence(fault):
        yield "after", "a sequence does not end by itself; use `during` or `start`"
    if fault.until and (is_sequence(fault) or CONSTANT in fault.variants):
        yield "until", "this variant has its own timing; remove it, and list each target as a fault"
