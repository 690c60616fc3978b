"""Notes each use of a capability that a machine may lack, for tests/support/capabilities.py.

The functions through which the product uses such a capability are wrapped when their module is imported. They
append its name to the file that SPLITBRAIN_CAPABILITY_USES names, and otherwise behave as before.

Every Python that a test starts finds this file on PYTHONPATH, so it imports only what start-up needs anyway.
"""

import os
import sys
from importlib.machinery import PathFinder, SourceFileLoader

VARIABLE = "SPLITBRAIN_CAPABILITY_USES"

# The other capabilities have the names that the worlds give them.
NAMESPACES, SPEED, BROWSER = "namespaces", "speed", "browser"
CLOCKS, SYSCALLS, DISKS = "clock offset", "write trap", "power"

_WORLDS = "splitbrain.harness.worlds"
HUB = f"{_WORLDS}.netns.hub"
WATCHED = {
    f"{_WORLDS}.netns.cluster": {
        "_detect_features": NAMESPACES,
        "Netns.open": lambda world, *_, **__: [NAMESPACES, *world.needed],
    },
    f"{_WORLDS}.real.cluster": {
        "RealCluster.set_clock": lambda cluster, node, skew: [CLOCKS] if skew != type(skew)() else [],
        "RealCluster.read_clock": CLOCKS,
        "RealCluster.set_speed": SPEED,
        "RealCluster.arm_syscall_fault": SYSCALLS,
    },
    f"{_WORLDS}.linux": {"unshare": NAMESPACES},
    f"{_WORLDS}.seccomp": {"install_filter": SYSCALLS},
    f"{_WORLDS}.syscall_numbers": {"get_architecture": SYSCALLS},
    f"{_WORLDS}.clocks.vdso": {"_read_layout": CLOCKS},
    f"{_WORLDS}.clocks.ptrace": {"trace_me": CLOCKS, "seize": CLOCKS, "seize_child": CLOCKS},
    f"{_WORLDS}.clocks.faster": {"accelerate_own_process": SPEED, "explain_why_unavailable": SPEED},
    "splitbrain.harness.options.resolve": {"_find_missing_netns_dependency": NAMESPACES},
    "tests.support.screenshot": {"start_browser": BROWSER},
    "splitbrain.nemesis.composition": {
        "describe_missing_capabilities": lambda missing, forbidden: missing & forbidden.keys()
    },
}
"""For each module and function: the capability that a call uses, or a function that lists them for a call."""


def watch_product():
    for name in WATCHED.keys() & sys.modules.keys():
        _watch_module(sys.modules[name])
    sys.meta_path.insert(sys.meta_path.index(PathFinder), _Finder)  # the finder of old names delegates to it


def find_owner(module, path):
    """Return the module or class that has the function at the dotted `path`, and the function's name."""
    class_name, _, name = path.rpartition(".")
    return (getattr(module, class_name, None) if class_name else module), name


class _Finder:
    @staticmethod
    def find_spec(name, path=None, target=None):
        spec = PathFinder.find_spec(name, path) if name in WATCHED else None
        if spec is not None and isinstance(spec.loader, SourceFileLoader):
            spec.loader = _Loader(name, spec.origin)
        return spec


class _Loader(SourceFileLoader):
    def exec_module(self, module):
        super().exec_module(module)
        _watch_module(module)


def _watch_module(module):
    for path, uses in WATCHED[module.__name__].items():
        owner, name = find_owner(module, path)
        if hasattr(owner, name):  # some tests run earlier releases
            setattr(owner, name, _wrap(getattr(owner, name), uses))


def _wrap(function, uses):
    import functools
    import inspect

    def call(*arguments, **keywords):
        note(uses(*arguments, **keywords) if callable(uses) else [uses])
        return function(*arguments, **keywords)

    async def call_and_await(*arguments, **keywords):
        return await call(*arguments, **keywords)

    wrapper = functools.wraps(function)(call_and_await if inspect.iscoroutinefunction(function) else call)
    if hasattr(function, "cache_clear"):
        wrapper.cache_clear = function.cache_clear
    return wrapper


def note(names):
    try:
        file = os.open(os.environ[VARIABLE], os.O_WRONLY | os.O_APPEND)
    except (KeyError, OSError):
        return  # a node or a container does not see the file
    try:
        os.write(file, "".join(f"{name}\n" for name in names).encode())
    finally:
        os.close(file)


# The hub's probe tries every capability, which says nothing about what a test needs.
if __name__ == "sitecustomize" and {HUB, f"{HUB}_server"}.isdisjoint(getattr(sys, "orig_argv", ())):
    watch_product()
