"""Runs adapters written for ba1630d, which define `System.promise` and call `Cluster.directory`.

The classes get these members only in a program that imports `harness` without the prefix.
"""

from __future__ import annotations

import warnings
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any

from splitbrain import workloads
from splitbrain._compat.renamed import get_renamed_methods
from splitbrain.harness.systems import Options, Promise, System
from splitbrain.harness.test import Workload
from splitbrain.harness.worlds import BaseCluster, Cluster
from splitbrain.harness.worlds.sim.cluster import SimCluster

_OLD_WORKLOADS = ("register", "set", "session", "watch", "append", "wr", "gossip")

_OLD_METHODS = {"missing", "knobs", "kv", "members", "leader", "fault_seconds", "recovery_bound"}
"""The renamed methods that `System` had in ba1630d."""

_WEAKER_MODELS = {
    **{(name, "stale"): "consistent-prefix" for name in ("register", "set", "session", "watch")},
    **{(name, "default"): "consistent-prefix" for name in ("set", "session")},
    **{(name, reads): "serializable" for name in ("append", "wr") for reads in ("default", "stale")},
}
"""By workload and `--reads`. In ba1630d the workload chose the model, and an adapter gave only a sentence."""


@cache
def restore_members() -> None:
    """Add back two deprecated methods, `System.promise` and `Cluster.directory`, for adapters of earlier
    releases.
    """

    def init_subclass(cls: Any, /, **arguments: Any) -> None:
        super(System, cls).__init_subclass__(**arguments)
        _add_missing_promise_method(cls)

    System.__init_subclass__ = classmethod(init_subclass)  # type: ignore[assignment,method-assign]
    for system in _walk_subclasses(System):
        _add_missing_promise_method(system)
    for cluster in (BaseCluster, SimCluster):  # the bases of all built-in clusters
        cluster.directory = _get_node_directory


def _walk_subclasses(base: Any) -> Iterator[Any]:
    for child in base.__subclasses__():
        yield child
        yield from _walk_subclasses(child)


def _add_missing_promise_method(cls: Any) -> None:
    """Give an adapter class both the deprecated `promise` method and the current `promises` method.

    If the class defines only one of them, the other is added as a wrapper around it.
    """

    def promise(self: System, workload: str, options: Options) -> str | None:
        warnings.warn(
            "System.promise is deprecated: use splitbrain.System.promises", DeprecationWarning, stacklevel=2
        )
        found = cls.promises(self, options).get(workload)
        return None if found is None else _PromiseText(found)

    def promises(self: System, options: Options) -> Mapping[str, Promise]:
        return _LegacyPromises(cls, self, options)

    defined = {"promise", "promises"} & vars(cls).keys()
    if defined == {"promises"}:
        cls.promise = promise
    elif defined == {"promise"}:
        warnings.warn(
            f"{cls.__name__}.promise is deprecated: define splitbrain.System.promises",
            DeprecationWarning,
            stacklevel=5,
        )
        cls.promises = promises
        cls._unrelated_names = get_renamed_methods(System).keys() - _OLD_METHODS
        if cls.settings == ():
            cls.settings = None  # ba1630d passed every --setting to the adapter


class _PromiseText(str):
    """The string that the deprecated `System.promise` returns. It also carries the original `Promise` object.

    No field is then lost if a subclass's `promise` returns `super().promise(...)`.
    """

    promise: Promise

    def __new__(cls, promise: Promise) -> _PromiseText:
        sentence = super().__new__(cls, promise)
        sentence.promise = promise
        return sentence


class _LegacyPromises(Mapping[str, Promise]):
    """A mapping from workload names to promises, backed by an adapter's deprecated `promise` method.

    The method is called on each lookup, because a user's workload can have any name.
    """

    def __init__(self, owner: Any, system: System, options: Options) -> None:
        self._owner = owner
        self._system = system
        self._options = options

    def __getitem__(self, workload: str) -> Promise:
        # An adapter that answers for "every workload but gossip" does not mean those that were added later.
        is_newer = workload in workloads.get_workload_class_paths() and workload not in _OLD_WORKLOADS
        if is_newer and workload not in _list_custom_workload_names():
            raise KeyError(workload)
        sentence = self._owner.promise(self._system, workload, self._options)
        if sentence is None:
            raise KeyError(workload)
        if isinstance(sentence, _PromiseText):
            return sentence.promise
        return Promise(sentence, model=_WEAKER_MODELS.get((workload, self._options.reads)))

    def __iter__(self) -> Iterator[str]:
        return (
            name for name in dict.fromkeys([*_OLD_WORKLOADS, *_list_custom_workload_names()]) if name in self
        )

    def __len__(self) -> int:
        return sum(1 for _ in self)


def _list_custom_workload_names() -> list[str]:
    own = (one for one in _walk_subclasses(Workload) if not one.__module__.startswith("splitbrain."))
    return [one.name for one in own if isinstance(getattr(one, "name", None), str)]


def _get_node_directory(self: Cluster, node: str) -> Path:
    warnings.warn(
        "Cluster.directory is deprecated: use splitbrain.Cluster.get_home_directory",
        DeprecationWarning,
        stacklevel=2,
    )
    return Path(self.get_home_directory(node))
