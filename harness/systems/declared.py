"""Answers questions about an adapter that need more than one of its attributes or abilities."""

from __future__ import annotations

from collections.abc import Mapping
from difflib import get_close_matches

from splitbrain.harness.records.declarations import Declarations
from splitbrain.harness.records.options import Options
from splitbrain.harness.records.promises import Promise
from splitbrain.harness.systems.abilities import (
    HasThirdPartyNodes,
    Maintainable,
    Replicated,
    RestrictsMaintenance,
)
from splitbrain.harness.systems.system import System


def list_maintenance_operations(system: object, options: Options) -> list[str]:
    """Return the maintenance operations that the system can perform with these options."""
    operations = system.operations if isinstance(system, Maintainable) else ()
    if isinstance(system, RestrictsMaintenance):
        return [one for one in operations if system.is_operation_available(options, one)]
    return list(operations)


def list_third_party_nodes(system: object, options: Options) -> tuple[str, ...]:
    """Return the hosts that run another project's program, even those that get no faults."""
    return tuple(system.list_third_party_nodes(options)) if isinstance(system, HasThirdPartyNodes) else ()


def names_leader(system: object) -> bool:
    """Return whether the system can be asked for its leader."""
    return getattr(type(system), "fetch_leader_node", None) is not System.fetch_leader_node


def list_replicated_nodes(options: Options) -> list[str]:
    """Return the nodes that may lead: the servers, or the replicas of an application's larger services."""
    if options.roles.has_majority:
        return [node for one in options.split_by_datacenter() for node in one.nodes[: one.servers]]
    groups = (hosts for hosts in options.roles.services.values() if len(hosts) > 1)
    return [node for hosts in groups for node in hosts if node in options.nodes]


def get_bound_origins(system: object) -> Mapping[str, str]:
    """Return where the time bounds "recovery" and "failover" come from, unless an adapter has set them."""
    origins: Mapping[str, str] | None = getattr(system, "bound_origins", None)
    if origins is not None:
        return origins
    method = System.get_fault_duration_seconds
    is_default = getattr(getattr(system, method.__name__, None), "__func__", None) is method
    return {"failover": describe_origin(method.__name__, is_given=False)} if is_default else {}


def get_recovery_limit_seconds(system: object) -> float | None:
    """Return how long a system may take in all if its time to recover is only a default, or else None."""
    return getattr(system, "recovery_limit_seconds", None)


def read_declarations(system: System, options: Options) -> Declarations:
    """Ask the adapter for all that its checkers need, besides its promise."""
    return Declarations(
        system_name=system.name,
        recovery_seconds=system.get_max_recovery_seconds(options),
        fault_seconds=system.get_fault_duration_seconds(options),
        membership=system.membership_bounds(options),
        origins=get_bound_origins(system),
        recovery_limit_seconds=get_recovery_limit_seconds(system),
        is_replicated=isinstance(system, Replicated),
        works_without_messages=system.works_without_messages,
        third_party_nodes=list_third_party_nodes(system, options),
    )


def find_longest_recovery(system: System, options: Options) -> tuple[float, str]:
    """Return the seconds after which a system that has not recovered is blamed, and where they come from."""
    return read_declarations(system, options).find_longest_recovery()


def describe_origin(key: str, *, is_given: bool) -> str:
    """Return the words that follow a number in a message, and name the key that would change it."""
    return f"the {'value' if is_given else 'default'} of `{key}`"


def describe_bound(system: object, key: str, seconds: float) -> str:
    """Return a phrase such as "20 s, the default of `recovery`"."""
    return ", ".join(filter(None, (f"{seconds:g} s", get_bound_origins(system).get(key))))


def describe_recovery_duty(
    system: System, options: Options, promise: Promise | None, given_seconds: float = 0.0
) -> str:
    """Return the clause that tells how soon the system had to recover, and how to change that."""
    bound = describe_bound(system, "recovery", system.get_max_recovery_seconds(options))
    if "recovery" not in get_bound_origins(system):
        return f"{system.name} promises {bound}"
    longest, origin = find_longest_recovery(system, options)
    duty = f"{system.name} must recover within {max(longest, given_seconds):g} s, {origin}"
    if promise is not None and promise.unless:
        duty += "; `unless` permits only lost data, and `survives` lists the faults to recover from"
    return duty


def get_unknown_setting_error(system: System, setting: str) -> str | None:
    """Return an error message if the system does not accept the name in "name=value", and otherwise None."""
    name = setting.partition("=")[0]
    if system.settings is None or name in system.settings or system.accepts_other_settings:
        return None
    known = (
        f"there are {', '.join(system.settings)}" if system.settings else "its adapter lists no `settings`"
    )
    return f"{system.name} has no setting {name!r}; {known}"


def get_unknown_bug_error(system: System, bug: str) -> str | None:
    """Return an error message if `bug` is not one of the deliberate bugs in `system.list_deliberate_bugs()`,
    and otherwise None."""
    known = system.list_deliberate_bugs()
    if bug in known:
        return None
    if not known:
        return f"there are none to be put into {system.name}"
    near = get_close_matches(bug, known, 1, 0.5)
    return f"no such bug{f'; is it {near[0]}?' if near else ''} `splitbrain bugs` lists them"
