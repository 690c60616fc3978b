"""Helpers for adapters that validate settings and derive promises from them, before and after an upgrade."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import TypeVar

from splitbrain.harness.systems import Options, Promise

_Found = TypeVar("_Found")

CONVERGENCE_SECONDS = 5.0
"""How long a replica may lag once the system has settled and writes have stopped. This is the harness's
allowance for systems that document eventual consistency without a bound."""


def is_lone_server(options: Options) -> bool:
    """Return whether the system has one server. An adopted node may have peers that the run does not know."""
    return options.servers == options.datacenters == 1 and not options.adopted


def require_fresh_reads_of_lone_server(
    promises: Mapping[str, Promise], options: Options
) -> dict[str, Promise]:
    """Return the promises without their allowance for stale reads, if there is no replica that could lag.

    This suits a server that applies a write before it acknowledges it, and its log before it serves.
    """
    fresh = {
        name: replace(
            one,
            sentence=f"{one.sentence.removesuffix('.')}. One server has no stale replica",
            # A counter's default bounds are already fresh, and need no search.
            model=None if name == "counter" else "linearizable",
            staleness=None,
        )
        for name, one in promises.items()
        if is_lone_server(options) and one.model == "consistent-prefix"
    }
    return {**promises, **fresh}


def list_options_before_and_after_upgrade(options: Options) -> Sequence[Options]:
    """Return the run's options and, if the run has an upgrade, also the options after the upgrade.

    An adapter may promise a guarantee only if the system gives it with each of the returned options.
    """
    return (options, options.apply_upgrade()) if options.upgrade_to else (options,)


def find_in_any_version(options: Options, find: Callable[[Options], _Found]) -> _Found | None:
    """Return the first true result of `find` for the options before and after an upgrade, or None."""
    return next(filter(None, map(find, list_options_before_and_after_upgrade(options))), None)


@cache
def read_program_version(*command: str, prefix: str = "") -> tuple[int, ...]:
    """Return the major and minor version that the command prints after `prefix`, or () if it prints none."""
    try:
        output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    except OSError:
        return ()
    found = re.search(rf"{prefix}(\d+)\.(\d+)", output)
    return tuple(map(int, found.groups())) if found else ()


def collect_setting_values(options: Options, name: str, default: str) -> set[str]:
    """Return the values, in lower case, that a setting has before and after an upgrade."""
    return {
        (one.extra or {}).get(name, default).lower() for one in list_options_before_and_after_upgrade(options)
    }


def find_setting_value_error(options: Options, allowed: Mapping[str, Sequence[str]]) -> str | None:
    """Return an error message if a setting has a value that `allowed` does not list. Letter case is
    ignored."""
    for flag, one in zip(
        ("--setting", "--upgrade-to"), list_options_before_and_after_upgrade(options), strict=False
    ):
        for name, value in (one.extra or {}).items():
            if name in allowed and value.lower() not in map(str.lower, allowed[name]):
                return f"{flag}={name}={value}: there are {', '.join(allowed[name])}"
    return None


def find_forbidden_upgrade_change(options: Options, names: Iterable[str]) -> str | None:
    """Return an error message if `--upgrade-to` changes one of the settings in `names`.

    The caller lists the settings that a restart cannot change.
    """
    before, after = options.extra or {}, options.apply_upgrade().extra or {}
    for name in names:
        if before.get(name) != after.get(name):
            return f"--upgrade-to={name}={after[name]}: a restart does not change {name}; use --setting"
    return None
