"""Reads a fault plan from a TOML file, and finds the lines of its mistakes."""

from __future__ import annotations

import re
from pathlib import Path

from splitbrain.harness import limits
from splitbrain.harness.faults.plan import FaultOption, FaultPlan, InvalidFault, NemesisError
from splitbrain.harness.faults.plan_text import parse_plan, read_faults
from splitbrain.harness.support.text_files import InvalidToml, UnsupportedEncoding, parse_toml, read_text

_TOKEN = re.compile(
    r"""(?P<header>^[ \t]*+\[\[.*?\]\])|(?P<quote>["']?)(?P<key>[\w-]++)(?P=quote)(?=[ \t]*+[=.])|[\w-]++|"""
    r'''[{}]|#.*|"""(?:[^\\]|\\[\s\S])*?"""|"(?:[^"\\]|\\.)*+"|'{3}[\s\S]*?'{3}|'.*?\'''',
    re.MULTILINE,
)
"""Matches the headers, keys and braces of valid TOML, and skips its strings and comments."""


def is_plan_file(nemesis: str) -> bool:
    return nemesis.lower().endswith(".toml")


def load_plan(nemesis: str) -> FaultPlan:
    """Return the plan for a user's value of `--nemesis`, which may name a file. Raises NemesisError.

    Unlike `parse_plan`, which reads stored runs, this limits the number of faults.
    """
    if not is_plan_file(nemesis):
        plan = parse_plan(nemesis)
        _check_fault_count(sum(not isinstance(fault, FaultOption) for fault in plan.faults), "--nemesis")
        return plan
    text = _read(nemesis)
    try:
        content = parse_toml(text, nemesis, "a plan is TOML, with a [[faults]] table for each fault")
    except (InvalidToml, limits.LimitExceeded) as error:
        raise NemesisError(str(error)) from error
    tables = content.pop("faults", None)
    if content or not (tables and isinstance(tables, list) and all(isinstance(one, dict) for one in tables)):
        key = next(iter(content), "faults")
        found = re.search(rf"""^[ \t\["']*+{re.escape(key)}\b""", text, re.MULTILINE)
        line = text.count("\n", 0, found.start() if found else 0) + 1
        unknown = f"a plan has no {key[:80]!r}; " if content else ""
        raise NemesisError(f"{nemesis}:{line}: {unknown}begin each fault with the line [[faults]]")
    _check_fault_count(len(tables), nemesis)
    try:
        return read_faults(tables)
    except InvalidFault as error:
        raise locate_mistake(nemesis, error) from None


def locate_mistake(file: str, mistake: InvalidFault) -> NemesisError:
    """Return an error that names the line of the mistaken key, or else that of its fault."""
    text = _read(file)
    tokens = [*_TOKEN.finditer(text)]
    fault_depth = 0 if any(token["header"] for token in tokens) else 1  # `faults = [{...}, {...}]`
    position, depth, offset = -1, 0, 0
    for token in tokens:
        depth += (token[0] == "{") - (token[0] == "}")
        begins_fault = bool(token["header"]) or (token[0] == "{" and depth == fault_depth)
        position += begins_fault
        is_key = token["key"] == mistake.key and depth == fault_depth
        if position == mistake.position and (begins_fault or is_key):
            offset = token.start()
    line = text.count("\n", 0, offset) + 1
    return NemesisError(f"{file}:{line}: {mistake.why}")


def _check_fault_count(count: int, place: str) -> None:
    """Each fault has a track, and every operation of a run costs a step of each track."""
    try:
        limits.PLAN_FAULTS.check(count, place)
    except limits.LimitExceeded as error:
        raise NemesisError(f"{error}, or repeat a fault with `every`") from error
    except limits.InvalidSetting as error:
        raise NemesisError(str(error)) from error


def _read(file: str) -> str:
    try:
        return read_text(Path(file).expanduser(), limits.PLAN_SIZE)
    except OSError as error:
        raise NemesisError(
            f"{file}: {error.strerror}; --nemesis takes one plan, or names of faults"
        ) from error
    except (UnsupportedEncoding, limits.LimitExceeded, limits.InvalidSetting) as error:
        raise NemesisError(str(error)) from error
