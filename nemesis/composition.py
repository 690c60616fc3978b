"""Combines the nemeses of several kinds of fault into one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import structs

from splitbrain.harness import generator as gen
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.generator import Operation
from splitbrain.harness.generator.core import get_own_key
from splitbrain.harness.systems import ABILITIES
from splitbrain.harness.test import Environment, Nemesis, Package
from splitbrain.harness.worlds import CAPABILITIES, InjectionError
from splitbrain.nemesis import values
from splitbrain.nemesis.moments import repeat_at_moment

RUN_CAPABILITIES = {
    "upgrade": "upgrade anything: say to what, --upgrade-to=PROGRAM or --upgrade-to=NAME=VALUE"
}
"""The capabilities that come from a run's options, each with the advice for a run that lacks it.
`--nemesis=all` silently leaves their faults out."""


def describe_missing_capabilities(missing: frozenset[str], forbidden: Mapping[str, str]) -> str:
    """Return an error message that describes the `missing` capabilities.

    The message says for each capability whether the world, the adapter or the run lacks it. `forbidden` maps
    disabled capabilities to advice on how to enable them. The advice for those in `missing` is appended.
    """
    both = (("the world", CAPABILITIES), ("the system's adapter", ABILITIES), ("this run", RUN_CAPABILITIES))
    parts = [
        f"{who} cannot {' or '.join(can[name] for name in sorted(missing & can.keys()))}"
        for who, can in both
        if missing & can.keys()
    ]
    if missing and not parts and missing.isdisjoint(forbidden):
        return f"no capability {min(missing)!r}; `needs` takes {', '.join(CAPABILITIES)}"
    return "; ".join([*parts, *sorted({why for name, why in forbidden.items() if name in missing})])


def compose(packages: Sequence[Package], *, name: str, skipped: Mapping[str, str]) -> Package:
    """Combine the nemeses of several packages into one package, which has no schedule yet.

    At the end of the run, the faults are healed in the order of `packages`. `skipped` has the reason for each
    nemesis that was left out.
    """
    cores = [package.core for package in packages if package.core is not None]
    return Package(
        name=name,
        capabilities=frozenset[str]().union(*(package.capabilities for package in packages)),
        nemesis=ComposedNemesis([package.nemesis for package in packages]),
        generator=gen.EXHAUSTED,
        final_generator=gen.concat(*(package.final_generator for package in packages)),
        marks=tuple(mark for package in packages for mark in package.marks),
        core=gen.concat(*cores) if cores else None,
        safety_only=any(
            package.safety_only or get_fault_kind(package.name).safety_only for package in packages
        ),
        skipped=skipped,
    )


class ComposedNemesis:
    """A nemesis that combines several others. It dispatches each operation to the one that handles the
    operation's `f`."""

    def __init__(self, nemeses: Sequence[Nemesis]) -> None:
        self._by_f = {f: nemesis for nemesis in nemeses for f in nemesis.fs}
        if len(self._by_f) != sum(len(nemesis.fs) for nemesis in nemeses):
            raise ValueError("two nemeses handle the same function; rename the functions of one")
        self.fs = frozenset(self._by_f)

    async def invoke(self, environment: Environment, operation: Operation) -> Any:
        if wrong := values.validate_fault_value(operation.f, operation.value, environment.cluster.nodes):
            raise InjectionError(wrong)
        is_built_in = type(self._by_f[operation.f]).__module__.startswith("splitbrain.")
        if not is_built_in and (own_key := get_own_key(operation)) is not None:
            operation = structs.replace(operation, key=own_key)  # only the built-in ones need the identity
        if isinstance(operation.value, Mapping) and "moment" in operation.value:
            return await repeat_at_moment(self._by_f[operation.f], environment, operation)
        return await self._by_f[operation.f].invoke(environment, operation)


NONE = compose([], name="none", skipped={})
"""The package without any fault."""
