"""Looks up worlds, systems and workloads by name: a built-in name, or a user's class as `module:Class`.

Rules
-----
1. A module is imported only when it is requested, because an unused world may need a missing library.
2. A user's module is also searched for in the current directory, and last in the directories of
   `extend_module_search_path`.
3. A class that lacks a member of its protocol, or has an attribute of another type, is rejected here, so that
   it cannot fail in the middle of a run. Other code reads the attributes without a check.
"""

from __future__ import annotations

import importlib
import importlib.util
import inspect
import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from splitbrain.harness.errors import describe_exception
from splitbrain.harness.faults.names import suggest_kind
from splitbrain.harness.records.finding_rules import get_finding_rules
from splitbrain.harness.records.known import KnownResult
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.support.attribute_types import find_type_error, read_annotations
from splitbrain.harness.systems import System
from splitbrain.harness.systems.abilities import Maintainable
from splitbrain.harness.worlds import World
from splitbrain.harness.worlds.catalogue import WORLDS as WORLDS

SYSTEMS: Mapping[str, str] = {
    "proconsul": "splitbrain.harness.systems.proconsul:Proconsul",
    "consul": "splitbrain.harness.systems.consul:Consul",
    "etcd": "splitbrain.harness.systems.etcd:Etcd",
    "redis": "splitbrain.harness.systems.redis:Redis",
    "redis-cluster": "splitbrain.harness.systems.redis_cluster:RedisCluster",
    "zookeeper": "splitbrain.harness.systems.zookeeper:ZooKeeper",
    "postgres": "splitbrain.harness.systems.postgres:Postgres",
    "patroni": "splitbrain.harness.systems.patroni:Patroni",
    "galera": "splitbrain.harness.systems.galera:Galera",
    "nats": "splitbrain.harness.systems.nats:Nats",
    "kafka": "splitbrain.harness.systems.kafka:Kafka",
    "rabbitmq": "splitbrain.harness.systems.rabbitmq:RabbitMQ",
    "serf": "splitbrain.harness.systems.serf:Serf",
    "mongodb": "splitbrain.harness.systems.mongodb:MongoDB",
    "pysyncobj": "splitbrain.harness.systems.pysyncobj:PySyncObj",
    "maelstrom": "splitbrain.harness.systems.maelstrom:Maelstrom",
    "memory": "splitbrain.harness.systems.memory:Memory",
}
_SYSTEMS_WITH_KNOWN_DEADLINES = ("proconsul", "memory", "maelstrom")
"""Their deadlines follow from their own timers, or from the user's setting `convergence`."""

_also_searched: Sequence[Path] = ()


class UnknownName(Exception):
    """An error for a name of a system, world or workload that is unknown, or whose class cannot be used.

    The message lists the valid names, or the members that the class lacks.
    """


def create_world(name: str) -> World:
    """Return a new instance of the named world. Raises UnknownName."""
    made: World = instantiate_class_by_name("world", name, WORLDS, World)
    return made


def iter_known_results(names: Sequence[str]) -> Iterator[tuple[str, KnownResult]]:
    """Yield (system name, expected test result) for each result that the named systems' adapters declare.

    With no names, cover all systems. Raises UnknownName.
    """
    for name in names or SYSTEMS:
        for one in getattr(sys.modules[type(create_system(name)).__module__], "KNOWN", ()):
            yield name, one


def create_system(name: str) -> System:
    """Return a new instance of the named system's adapter, or of a system file's. Raises UnknownName."""
    if is_system_file(name):
        from splitbrain.harness.systems.described.reading import InvalidSystemFile
        from splitbrain.harness.systems.described.system import create_system_from_file

        try:
            return create_system_from_file(name)
        except InvalidSystemFile as error:
            raise UnknownName(str(error)) from error
    if name.endswith((".yml", ".yaml")):
        raise UnknownName(f"--system={name}: this looks like a Compose file; use --compose={name}")
    if "." in name and ":" not in name:
        raise UnknownName(f"no system {name!r}; the name of a system file must end in .toml")
    made: System = instantiate_class_by_name("system", name, SYSTEMS, System)
    if isinstance(made, Maintainable) and (mistake := find_type_error(made, Maintainable)):
        raise UnknownName(f"system {name!r}: {mistake}")
    try:
        get_finding_rules(made)
    except ValueError as error:
        raise UnknownName(f"system {name!r}: {error}") from error
    return made


def get_default_nodes(name: str) -> int | None:
    """Return the named system's own default of `--nodes`, if it has one. Imports its adapter."""
    return adapter.default_nodes if (adapter := _create_adapter_if_usable(name)) else None


def get_default_workloads(name: str) -> Sequence[str]:
    """Return the named system's own default workloads, if it has any. Imports its adapter."""
    return adapter.default_workloads if (adapter := _create_adapter_if_usable(name)) else ()


def _create_adapter_if_usable(name: str) -> System | None:
    with suppress(UnknownName):  # the later call of `create_system` for the run reports it
        return None if is_system_file(name) else create_system(name)
    return None


def instantiate_class_by_name(kind: str, name: str, table: Mapping[str, str], protocol: type) -> Any:
    """Look up the class called `name`, and return a new instance of it.

    `name` is either `module:Class`, or a key of `table`, which maps built-in names to that form. `kind` is a
    word for error messages, such as "system". Raises UnknownName if there is no such class, or if it does
    not fit `protocol`.
    """
    if name not in table and ":" not in name:
        raise UnknownName(f"no {kind} {name!r}; there are {', '.join(table)}, or your own as module:Class")
    factory = import_class(kind, name, table.get(name), search_here=name not in table)
    lacking = sorted(getattr(factory, "__abstractmethods__", ()))
    if not lacking:
        try:
            made = factory()
        except UnknownName:
            raise
        except Exception as error:
            raise UnknownName(
                f"{kind} {name!r} cannot be made without arguments: {describe_exception(error)}"
            ) from error
        members = {*read_annotations(protocol), *(n for n in vars(protocol) if not n.startswith("_"))}
        lacking = sorted(member for member in members if not hasattr(made, member))
    if lacking:
        raise UnknownName(
            f"{kind} {name!r} lacks {', '.join(lacking)}: splitbrain.{protocol.__name__} documents each "
            "method, and its subclasses inherit the optional ones"
        )
    if name not in table and (mistake := find_type_error(made, protocol)):
        raise UnknownName(f"{kind} {name!r}: {mistake}")
    return made


def has_protocol_methods(named: object, protocol: type) -> bool:
    """Return whether `named` is a class that has all public methods of `protocol`.

    The class is not instantiated.
    """
    methods = [n for n, member in vars(protocol).items() if inspect.isfunction(member) and n[0] != "_"]
    return inspect.isclass(named) and all(hasattr(named, method) for method in methods)


def import_class(kind: str, name: str, target: str | None = None, *, search_here: bool) -> Callable[[], Any]:
    """Import and return the class at `target`, which has the form `module:Class`. Raises UnknownName.

    `target` defaults to `name`. Error messages refer to the class by `kind` and `name`, as in "system
    'etcd'". With `search_here`, the current directory is searched too. If the module is found there, the
    directory stays on `sys.path`.
    """
    module_name, _, class_name = (target or name).partition(":")
    here = os.getcwd()
    if search_here and module_name not in sys.modules:
        for directory in (here, *map(str, _also_searched)):
            is_new = directory not in sys.path
            if is_new:
                sys.path.append(directory)
            if _is_importable(module_name.partition(".")[0]):
                break
            if is_new:
                sys.path.remove(directory)
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        if error.name is None or not f"{module_name}.".startswith(f"{error.name}."):
            raise UnknownName(f"{kind} {name!r}: {describe_exception(error)}") from error
        raise make_missing_module_error(kind, name, error.name) from error
    except Exception as error:
        raise UnknownName(f"{kind} {name!r}: {describe_exception(error)}") from error
    made: Callable[[], Any] | None = getattr(module, class_name, None)
    if made is None:
        classes = [n for n, item in vars(module).items() if inspect.isclass(item) and not n.startswith("_")]
        own = [n for n in classes if f"{vars(module)[n].__module__}.".startswith(f"{module.__name__}.")]
        raise UnknownName(f"{_name(kind, name)}: {module_name} has no {class_name}; it has {', '.join(own)}")
    return made


def make_missing_module_error(kind: str, name: str, module: str) -> UnknownName:
    """Return the error for a `module:Class` whose module cannot be found."""
    places = f"neither here ({os.getcwd()}) nor where Python looks"
    return UnknownName(f"{_name(kind, name)}: there is no module {module}, {places}")


def _name(kind: str, name: str) -> str:
    """Name a missing class. A misspelt fault with a target, such as "kil:db", looks like one."""
    return f"{kind} {name!r}{suggest_kind(name) if kind == 'nemesis' else ''}"


@contextmanager
def extend_module_search_path(directories: Sequence[Path]) -> Iterator[None]:
    """Within a block, make `import_class` also look for modules in these directories, after all others.

    Modules imported from them are removed from `sys.modules` afterwards, because a later call may use other
    modules with the same names.
    """
    global _also_searched
    own = {Path(entry).resolve() for entry in ("", *sys.path)}
    before, _also_searched = _also_searched, [one for one in directories if one not in own]
    loaded = set(sys.modules)
    try:
        yield
    finally:
        for directory in list_used_search_directories():
            new = set(sys.modules) - loaded
            theirs = {name for name in new if "." not in name and _is_loaded_from_directory(directory, name)}
            for name in new:
                if name.partition(".")[0] in theirs:
                    del sys.modules[name]
            sys.path.remove(str(directory))
        _also_searched = before


def list_used_search_directories() -> list[Path]:
    """Return the extra search directories from which `import_class` has imported a module.

    The extra directories are those that were passed to the enclosing `extend_module_search_path` block.
    """
    return [directory for directory in _also_searched if str(directory) in sys.path]


def _is_loaded_from_directory(directory: Path, top_level_name: str) -> bool:
    members = getattr(sys.modules[top_level_name], "__dict__", {})
    places = members.get("__path__") or [members.get("__file__")]
    return any(place and Path(place).parent == directory for place in places)


def _is_importable(top_level_name: str) -> bool:
    try:
        return importlib.util.find_spec(top_level_name) is not None
    except (ImportError, ValueError):
        return False


def has_guessed_deadline(system: str) -> bool:
    """Return whether a built-in adapter has estimated the time that another project's system may take."""
    return system in SYSTEMS and system not in _SYSTEMS_WITH_KNOWN_DEADLINES
