"""Imports moved modules by their old paths, with a DeprecationWarning that names the new one."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable, Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType

from splitbrain._compat.moved import MOVED

_PREFIX = "splitbrain."


class _MovedModules:
    """A finder and loader that makes an old path an alias of the new module, so each is loaded once."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name.startswith(_PREFIX) and name.removeprefix(_PREFIX) in MOVED:
            return ModuleSpec(name, self)  # type: ignore[arg-type]  # importlib.abc is slow to import
        return None

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        old = module.__name__
        new = _new_path(old)
        warnings.warn(f"{old} has moved to {new}", DeprecationWarning, stacklevel=2)
        sys.modules[old] = import_module(new)


def install() -> None:
    """Serve the old paths, after every other finder."""
    sys.meta_path.append(_MovedModules())


def forward_names(package: str) -> Callable[[str], object]:
    """Return the `__getattr__` of a package that took the path of a module, which finds that module's
    names."""

    def find(name: str) -> object:
        # `from package import submodule` asks for the attribute before it imports the submodule.
        if not name.startswith("__") and not PathFinder.find_spec(name, sys.modules[package].__path__):
            new = _new_path(package)
            if hasattr(module := import_module(new), name):
                warnings.warn(f"{package}.{name} has moved to {new}", DeprecationWarning, stacklevel=2)
                return getattr(module, name)
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    return find


def _new_path(old: str) -> str:
    return _PREFIX + MOVED[old.removeprefix(_PREFIX)]
