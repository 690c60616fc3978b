"""Keeps the old names of methods that users implement or override, such as `System.missing`.

Rules
-----
1. A class that defines a method under one of its two names gets the same function under the other. The
   harness calls the new name and so reaches an old override, and `super()` works with either name.
2. Subclasses of the classes in `RENAMED` are completed when they are defined, together with their mixins.
   A duck-typed object is completed by `accept_old_names` where the harness receives it, and by `isinstance`.
   A system's client is completed by `accept_old_client_names`.
3. A class that uses the two names for different methods is refused: the harness would call the wrong one.
4. The old names in a class's `_unrelated_names` get no alias. The class predates those methods, so it can
   only have helpers of such names.
5. Rules 1 and 3 also hold for subclasses of the classes in `moved.ALIASED`. Those need no metaclass: the
   import hook passes them to `link_aliases_in_subclasses`.

This module also runs on nodes, with Python 3.10 and the standard library alone.
"""

# ruff: noqa: N805 (ruff does not recognise the metaclass)

from __future__ import annotations

from abc import ABCMeta, update_abstractmethods
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from inspect import iscoroutinefunction, ismemberdescriptor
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
    "rename": "assign_generated_name",
    "exchange": "record_disk_swap",
    "operate": "perform_maintenance_operation",
    "replicas": "list_replica_nodes",
    "copy": "read_local_replica",
    "leader": "fetch_leader_node",
    "version": "fetch_running_version",
    "fault_seconds": "get_fault_duration_seconds",
    "recovery_bound": "get_max_recovery_seconds",
}
_WORKLOAD = {
    "probe": "make_probe_operation",
    "waits": "get_blocking_seconds",
    "followers": "create_online_checkers",
    "recovery_seconds": "get_seconds_to_run_after_heal",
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
    "running": "is_process_running",
    "home": "get_home_directory",
    "python": "get_python_command",
    "log": "get_log_path",
    "client": "create_client_in_network",
    "reset": "reset_tcp_connections",
    "set_disk": "set_disk_condition",
    "has_written": "has_written_to_disk",
    "enter": "build_shell_command",
}
_ELLE_HISTORY = {
    "suspect": "narrow_to_cycle_candidates",
    "part": "select_transactions",
    "guide": "build_graph_for_guessing_serial_order",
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
    "put": "compute_state_after_insertion",
    "next": "peek_next_element",
    "rest": "compute_state_after_removal",
    "keys": "list_keys_in_history",
}
_ONLINE_CHECKER = {
    "event": "check_event",
}
_SIM_WATCH = {
    "started": "on_process_start",
    "stopped": "on_process_exit",
    "records": "classify_records",
    "observe": "check_invariants_after_step",
}
_GOSSIP_POOL = {
    "input": "deliver_input",
    "live": "list_live_agents",
    "changes": "list_member_changes",
    "seen_by_all": "is_status_seen_by_all",
    "all_agree": "is_membership_converged",
    "core": "get_core",
    "status": "get_member_status",
    "start_joined": "start_and_join_agents",
    "start_acquainted": "start_agents_already_joined",
    "describe": "describe_member_views",
}
_EDGE_EXPLAINER = {
    "reason": "explain_dependency",
}
CLIENT_METHODS = {
    "use": "write_under_lock",
    "nearest": "find_nearest_instances",
    "distances": "estimate_round_trip_seconds",
    "fire": "fire_event",
    "events": "list_received_events",
    "lead": "claim_leadership",
    "leader": "read_leader_term",
    "enter": "acquire_semaphore_slot",
    "leave": "release_semaphore_slot",
    "perform": "execute_one_shot_transaction",
    "apply": "apply_to_collection",
    "count": "read_counter_value",
    "generate": "generate_unique_id",
    "committed_offset": "fetch_committed_offset",
}

RENAMED = {
    "impl.simulation.gossip.pool.Pool": _GOSSIP_POOL,
    "checkers.linearizability.models.Model": _MODEL,
    "harness.test.OnlineChecker": _ONLINE_CHECKER,
    "checkers.linearizability.online.OnlineChecker": _ONLINE_CHECKER,
    "checkers.linearizability.online.OnlineRegisterChecker": _ONLINE_CHECKER,
    "checkers.online_set.OnlineSetChecker": _ONLINE_CHECKER,
    "harness.worlds.sim.programs.InvariantChecker": _SIM_WATCH,
    "impl.simulation.watch.ClusterInvariantChecker": _SIM_WATCH,
    "harness.run.loop.Observer": {"phase": "on_phase", "event": "on_event"},
    "harness.store.protocol_trace.ProtocolTraceSource": {"steps": "list_protocol_events"},
    "harness.systems.system.System": _SYSTEM,
    "harness.systems.abilities.Reconfigurable": _SYSTEM,
    "harness.systems.abilities.Maintainable": _SYSTEM,
    "harness.systems.abilities.Replicated": _SYSTEM,
    "harness.test.Workload": _WORKLOAD,
    "harness.test.HasOnlineCheckers": _WORKLOAD,
    "harness.worlds.world.World": _WORLD,
    "harness.worlds.world.ConfigurableWorld": _WORLD,
    "harness.worlds.world.WorldWithHostSpecificCapabilities": _WORLD,
    "harness.worlds.world.TrafficShapingWorld": _WORLD,
    "harness.worlds.docker.cluster.Docker": _WORLD,
    "harness.worlds.memory.Memory": _WORLD,
    "harness.worlds.netns.cluster.Netns": _WORLD,
    "harness.worlds.sim.Sim": _WORLD,
    "harness.worlds.ssh.cluster.Ssh": _WORLD,
    "harness.worlds.cluster.Cluster": _CLUSTER,
    "harness.worlds.base_cluster.BaseCluster": _CLUSTER,
    "harness.worlds.sim.cluster.SimCluster": _CLUSTER,
    "checkers.elle._history.HistoryWithDependencies": _ELLE_HISTORY,
    "checkers.elle.lists.ListAppendHistory": _ELLE_HISTORY,
    "checkers.elle.registers.RwRegisterHistory": _ELLE_HISTORY,
    "harness.worlds.cluster.ClusterWithShell": _CLUSTER,
    "checkers.elle.cases.EdgeExplainer": _EDGE_EXPLAINER,
    "checkers.elle.lists.ListAppendExplainer": _EDGE_EXPLAINER,
    "checkers.elle.registers.RwRegisterExplainer": _EDGE_EXPLAINER,
    "harness.systems.clients.OneShotTransactions": CLIENT_METHODS,
    "harness.systems.clients.Streaming": CLIENT_METHODS,
    "harness.systems.clients.Collections": CLIENT_METHODS,
    "harness.systems.clients.Counting": CLIENT_METHODS,
    "harness.systems.clients.UniqueIds": CLIENT_METHODS,
    "harness.systems.clients.Locking": CLIENT_METHODS,
    "harness.systems.clients.Electing": CLIENT_METHODS,
    "harness.systems.clients.Semaphores": CLIENT_METHODS,
    "harness.systems.clients.Events": CLIENT_METHODS,
    "harness.systems.clients.DatacenterFailover": CLIENT_METHODS,
    "harness.systems.clients.LatencyEstimates": CLIENT_METHODS,
    "harness.systems.consul_api.client.ConsulKV": CLIENT_METHODS,
    "harness.systems.etcd.client.EtcdKV": CLIENT_METHODS,
    "harness.systems.maelstrom.client.MaelstromClient": CLIENT_METHODS,
    "harness.systems.memory.adapter.MemoryKV": CLIENT_METHODS,
    "harness.systems.mongodb.client.MongoKV": CLIENT_METHODS,
    "harness.systems.postgres.clients.PostgresClient": CLIENT_METHODS,
    "harness.systems.pysyncobj.adapter.PySyncObjClient": CLIENT_METHODS,
    "harness.systems.redis.client.RedisKV": CLIENT_METHODS,
    "harness.systems.zookeeper.client.ZooKeeperKV": CLIENT_METHODS,
}
"""For each class below `splitbrain`, the old and new names of its methods."""

LATER_SYSTEM_ATTRIBUTES = frozenset(
    (
        "accepts_other_settings",
        "choices",
        "default_nodes",
        "default_workloads",
        "failing_findings",
        "ignored_findings",
        "leadership",
        "log_patterns",
        "packages",
        "ports",
        "search_space",
        "shrinking_operations",
        "topologies",
        "works_without_messages",
    )
)
"""The attributes that `System` lacked in an earlier release. `harness.systems.declared` reads them."""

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
        _prefer_attributes_of_mixins(cls)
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
            renamed = get_renamed_methods(cls)
            _accept_names(instance, {old: new for old, new in renamed.items() if hasattr(cls, new)})
        return super().__instancecheck__(instance)

    def __subclasscheck__(cls, subclass: type) -> bool:
        if cls._is_protocol and isinstance(subclass, type):
            _add_aliases(subclass, get_renamed_methods(cls))
        try:
            return super().__subclasscheck__(subclass)
        except TypeError:
            # A protocol with data members allows this check only if `isinstance` is its direct caller.
            return type.__subclasscheck__(cls, subclass)


def _prefer_attributes_of_mixins(cls: type) -> None:
    """Keep a later default of `System` or `Workload` from hiding the attribute of a base that follows it."""
    for base in cls.__mro__:
        path = f"{base.__module__}.{base.__name__}"
        if path == "splitbrain.harness.systems.system.System":
            later: Collection[str] = LATER_SYSTEM_ATTRIBUTES
        else:
            later = base.__annotations__ if path == "splitbrain.harness.test.WorkloadTraits" else ()
        for name in later:
            owners = [one for one in cls.__mro__ if name in vars(one)]
            if len(owners) > 1 and owners[0] is base:
                type.__setattr__(cls, name, vars(owners[1])[name])


def get_renamed_methods(cls: type) -> dict[str, str]:
    """Return the new name for each old method name of the class and its bases."""
    paths = (f"{base.__module__}.{base.__name__}".removeprefix("splitbrain.") for base in cls.__mro__)
    return {old: new for path in paths for old, new in RENAMED.get(path, {}).items()}


def link_aliases_in_subclasses(base: Any) -> None:
    """Make an override of either name replace both, for each `old = new` in the body of the class `base`."""
    first_names: dict[int, str] = {}
    renamed = {
        name: first
        for name, member in vars(base).items()
        if _is_method(member) and (first := first_names.setdefault(id(member), name)) != name
    }

    def is_same_kind(cls: type, name: str) -> bool:
        """A subclass's field or property may have the old name of a method, and does not override it."""
        member = getattr(cls, name)
        return callable(member) == callable(getattr(base, name)) and not ismemberdescriptor(member)

    def init_subclass(cls: Any, /, **keywords: Any) -> None:
        super(base, cls).__init_subclass__(**keywords)
        _add_aliases(cls, {old: new for old, new in renamed.items() if is_same_kind(cls, old)})

    base.__init_subclass__ = classmethod(init_subclass)


def accept_old_names(implementation: object, protocol: type) -> None:
    """Make an object or class that implements `protocol` with the old method names answer to the new ones."""
    _accept_names(implementation, get_renamed_methods(protocol))


def _accept_names(implementation: object, renamed: dict[str, str]) -> None:
    if isinstance(implementation, type):
        _add_aliases(implementation, renamed)
        return
    _add_aliases(type(implementation), renamed)
    # A method may also be assigned to the instance, or come from its `__getattr__`.
    own = getattr(implementation, "__dict__", {})
    for old, new in _omit_unrelated_names(type(implementation), renamed).items():
        has_new = hasattr(type(implementation), new) or hasattr(implementation, new)  # evaluates no property
        is_delegated = not has_new and callable(getattr(implementation, old, None))
        if callable(own.get(old)) or is_delegated:
            own[new] = _forward_to_method(implementation, old)


def accept_old_client_names(client: object, needed: Collection[str] = CLIENT_METHODS.values()) -> None:
    """Make a system's client answer to both names of each method in `CLIENT_METHODS`.

    A client inherits from no protocol, and may use an old name for a property. Its `__getattr__` may accept
    every name, as that of an RPC stub does. It is then called by the old one. It is asked only for the
    methods whose new names are in `needed`, because it may delegate to a property that sends a request.
    """
    cls, own = type(client), getattr(client, "__dict__", {})
    renamed = {
        old: new
        for old, new in CLIENT_METHODS.items()
        if not hasattr(cls, old) or callable(getattr(cls, old))
    }
    _add_aliases(cls, renamed)
    for old, new in renamed.items():
        is_defined = new in own or hasattr(cls, new)
        is_delegated = not is_defined and new in needed and callable(getattr(client, old, None))
        if callable(own.get(old)) or is_delegated:
            own[new] = _forward_to_method(client, old)


def _forward_to_method(implementation: object, name: str) -> partial[Any]:
    is_async = iscoroutinefunction(getattr(implementation, name))
    return partial(_await_method if is_async else _call_method, implementation, name)


async def _await_method(implementation: object, name: str, /, *arguments: Any, **keywords: Any) -> Any:
    return await _call_method(implementation, name, *arguments, **keywords)


def _call_method(implementation: object, name: str, /, *arguments: Any, **keywords: Any) -> Any:
    """Look the method up at each call, because a patch of it may have been undone."""
    return getattr(implementation, name)(*arguments, **keywords)


def _omit_unrelated_names(cls: type, renamed: dict[str, str]) -> dict[str, str]:
    unrelated = getattr(cls, "_unrelated_names", ())
    return {old: new for old, new in renamed.items() if old not in unrelated}


def _add_aliases(cls: type, renamed: dict[str, str]) -> None:
    renamed = _omit_unrelated_names(cls, renamed)
    for base in cls.__mro__:
        members = vars(base)
        for old, new in renamed.items():
            if old not in members and new not in members:
                continue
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
