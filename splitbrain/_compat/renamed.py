"""Keeps the old names of methods that users implement or override, such as `System.missing`.

Rules
-----
1. A class that defines a method under one of its two names gets the same function under the other. The
   harness calls the new name and so reaches an old override, and `super()` works with either name.
2. Subclasses of the classes in `RENAMED` are completed when they are defined, together with their mixins.
   A duck-typed object is completed by `accept_old_names` where the harness receives it, and by `isinstance`.
3. A class that uses the two names for different methods is refused: the harness would call the wrong one.

This module also runs on nodes, with Python 3.10 and the standard library alone.
"""

# ruff: noqa: N805 (ruff does not recognise the metaclass)

from __future__ import annotations

from abc import ABCMeta, update_abstractmethods
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol
from weakref import WeakKeyDictionary

_SYSTEM = {
    "missing": "find_setup_problem",
    "knobs": "draw_random_settings",
    "bugs": "list_deliberate_bugs",
    "files": "get_data_file_patterns",
    "form": "join_nodes_into_cluster",
    "kv": "open_key_value_client",
    "members": "read_member_statuses",
    "settled": "has_finished_recovering",
    "forget": "remove_and_wipe_node",
    "is_whole": "are_all_servers_members",
    "hand_over": "try_leadership_transfer",
    "exchange": "record_disk_swap",
    "operate": "perform_maintenance_operation",
    "replicas": "list_replica_nodes",
    "copy": "read_local_replica",
}
_WORKLOAD = {
    "probe": "make_probe_operation",
    "waits": "get_blocking_seconds",
    "followers": "create_online_checkers",
}
_WORLD = {
    "missing": "find_setup_problem",
    "besides": "detect_extra_capabilities",
    "forbidden": "explain_missing_capabilities",
    "places": "list_configured_hosts",
    "shaped_by": "get_traffic_shaper_name",
}
_CLUSTER = {
    "rot": "inject_bit_rot",
    "misdirect": "inject_misdirected_write",
    "starve": "apply_resource_limits",
    "set_trap": "set_crash_point",
    "clear_traps": "clear_crash_points",
    "exchange": "swap_disks_of_nodes",
}
_ELLE_HISTORY = {
    "suspect": "narrow_to_cycle_candidates",
    "part": "select_transactions",
    "guide": "build_graph_for_order_guess",
    "graph": "build_dependency_graph",
    "unordered": "list_unordered_writes",
    "seen": "find_read_sources",
    "observed": "find_observed_versions",
    "explainer": "make_edge_explainer",
    "edges": "dependency_count",
}
_MODEL = {
    "holding": "make_state_from_value",
    "beginning": "with_initial_value",
}
_ONLINE_CHECKER = {
    "event": "check_event",
}
_SIM_WATCH = {
    "started": "on_process_start",
    "stopped": "on_process_exit",
    "records": "classify_records",
}
_GOSSIP_POOL = {
    "input": "deliver_input",
    "live": "list_live_agents",
    "changes": "list_member_changes",
    "seen_by_all": "is_status_seen_by_all",
    "all_agree": "do_all_agents_agree",
    "core": "get_core",
    "status": "get_member_status",
    "start_joined": "start_and_join_agents",
    "start_acquainted": "start_agents_already_joined",
    "describe": "describe_member_views",
}

RENAMED = {
    "impl.simulation.gossip.pool.Pool": _GOSSIP_POOL,
    "checkers.linearizability.models.Model": _MODEL,
    "harness.test.OnlineChecker": _ONLINE_CHECKER,
    "checkers.linearizability.online.OnlineChecker": _ONLINE_CHECKER,
    "checkers.linearizability.online.OnlineRegisterChecker": _ONLINE_CHECKER,
    "checkers.online_set.OnlineSetChecker": _ONLINE_CHECKER,
    "harness.worlds.sim.programs.Watch": _SIM_WATCH,
    "harness.systems.System": _SYSTEM,
    "harness.systems.Reconfigurable": _SYSTEM,
    "harness.systems.Maintainable": _SYSTEM,
    "harness.systems.Replicated": _SYSTEM,
    "harness.test.Workload": _WORKLOAD,
    "harness.test.HasOnlineCheckers": _WORKLOAD,
    "harness.worlds.World": _WORLD,
    "harness.worlds.ConfigurableWorld": _WORLD,
    "harness.worlds.HostDependentWorld": _WORLD,
    "harness.worlds.TrafficShapingWorld": _WORLD,
    "harness.worlds.docker.cluster.Docker": _WORLD,
    "harness.worlds.memory.Memory": _WORLD,
    "harness.worlds.netns.cluster.Netns": _WORLD,
    "harness.worlds.sim.Sim": _WORLD,
    "harness.worlds.ssh.cluster.Ssh": _WORLD,
    "harness.worlds.Cluster": _CLUSTER,
    "harness.worlds.BaseCluster": _CLUSTER,
    "harness.worlds.sim.cluster.SimCluster": _CLUSTER,
    "checkers.elle._history.HistoryWithDependencies": _ELLE_HISTORY,
    "checkers.elle.lists.ListAppendHistory": _ELLE_HISTORY,
    "checkers.elle.registers.RwRegisterHistory": _ELLE_HISTORY,
}
"""For each class below `splitbrain`, the old and new names of its methods."""

_added_aliases: WeakKeyDictionary[type, set[str]] = WeakKeyDictionary()
"""The names that this module has added to each class."""

if TYPE_CHECKING:
    _ProtocolMeta = ABCMeta
else:
    _ProtocolMeta = type(Protocol)


class KeepsOldNames(_ProtocolMeta):
    """The metaclass of the classes in `RENAMED`. It gives each renamed method both of its names."""

    _is_protocol = False  # `typing` reads this, also of classes that have no protocol among their bases

    def __init__(cls, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        _add_aliases(cls, get_renamed_methods(cls))
        update_abstractmethods(cls)  # type: ignore[arg-type]

    def __setattr__(cls, name: str, value: object) -> None:
        for one in _list_synonyms(cls, name):
            super().__setattr__(one, value)

    def __delattr__(cls, name: str) -> None:
        for one in _list_synonyms(cls, name):
            if one == name or one in vars(cls):
                super().__delattr__(one)

    def __instancecheck__(cls, instance: Any) -> bool:
        if cls._is_protocol:
            accept_old_names(instance, cls)
        return super().__instancecheck__(instance)

    def __subclasscheck__(cls, subclass: type) -> bool:
        if cls._is_protocol and isinstance(subclass, type):
            _add_aliases(subclass, get_renamed_methods(cls))
        try:
            return super().__subclasscheck__(subclass)
        except TypeError:
            # A protocol with data members allows this check only if `isinstance` is its direct caller.
            return type.__subclasscheck__(cls, subclass)


def get_renamed_methods(cls: type) -> dict[str, str]:
    """Return the new name for each old method name of the class and its bases."""
    paths = (f"{base.__module__}.{base.__name__}".removeprefix("splitbrain.") for base in cls.__mro__)
    return {old: new for path in paths for old, new in RENAMED.get(path, {}).items()}


def accept_old_names(implementation: object, protocol: type) -> None:
    """Make an object or class that implements `protocol` with the old method names answer to the new ones."""
    renamed = get_renamed_methods(protocol)
    if isinstance(implementation, type):
        _add_aliases(implementation, renamed)
        return
    _add_aliases(type(implementation), renamed)
    # A method may also be assigned to the instance, or come from its `__getattr__`.
    own = getattr(implementation, "__dict__", {})
    for old, new in renamed.items():
        is_delegated = not hasattr(implementation, new) and callable(getattr(implementation, old, None))
        if callable(own.get(old)) or is_delegated:
            own[new] = partial(_call_method, implementation, old)


def _call_method(implementation: object, name: str, /, *arguments: Any, **keywords: Any) -> Any:
    """Look the method up at each call, because a patch of it may have been undone."""
    return getattr(implementation, name)(*arguments, **keywords)


def _add_aliases(cls: type, renamed: dict[str, str]) -> None:
    for base in cls.__mro__:
        for old, new in renamed.items():
            # A mixin has no metaclass to update its alias when the method is patched.
            names = {old, new} - _added_aliases.get(base, set())
            methods = [vars(base)[name] for name in names if _is_method(vars(base).get(name))]
            if len(methods) == 2 and methods[0] is not methods[1]:
                raise TypeError(
                    f"{base.__name__} defines both `{old}` and `{new}`, which are two names of one method: "
                    "keep one, and give any helper another name"
                )
            for name in {old, new} - (names & vars(base).keys()) if methods else ():
                if vars(base).get(name) is not methods[0]:
                    with suppress(TypeError):  # a built-in base, such as dict with its `copy`, is immutable
                        type.__setattr__(base, name, methods[0])
                        _added_aliases.setdefault(base, set()).add(name)


def _is_method(member: object) -> bool:
    return callable(member) or hasattr(member, "__get__")


def _list_synonyms(cls: type, name: str) -> tuple[str, ...]:
    return next((pair for pair in get_renamed_methods(cls).items() if name in pair), (name,))
