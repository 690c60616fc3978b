"""Compares kept failures with today's project, in which their system file, check or service may be gone.

An entry is also outdated if it misspells a key, names a forbidden log line that is gone, or has a key that
its check can no longer report, as after a change from `exactly_once` to `at_most_once`.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator
from difflib import get_close_matches
from typing import TYPE_CHECKING, NamedTuple

from splitbrain.harness.reading.kept import FILE
from splitbrain.harness.reading.kept.entries import KeptFailure, Route, is_orphan, read_workload
from splitbrain.harness.reading.kept.needs import split_label
from splitbrain.harness.records.failure_kinds import KINDS, get_kind
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.support.secrecy import HIDDEN

if TYPE_CHECKING:
    from splitbrain.harness.systems.described.description import Description
    from splitbrain.harness.systems.described.invariant import Check

_CHECK_KINDS = [kind for kind, row in KINDS.items() if row.sources.startswith("invariant:")]
_COMMON_KINDS = [kind for kind in KINDS if "-" in kind and ":" not in kind]
_TYPO_SIMILARITY = 0.88


class Staleness(NamedTuple):
    """What is wrong with an entry."""

    reason: str = ""
    """A clause with the remedy, or "" if the entry fits the project."""
    applies: bool = True
    """Whether any run can still show a part of it."""


class Project:
    """The system files of some entries. Each is read once."""

    def __init__(self) -> None:
        self._descriptions: dict[str, Description | None] = {}

    def check(self, entry: KeptFailure, route: Route | None = None) -> Staleness:
        """Check one route, or else the whole entry."""
        if is_orphan(entry):
            file = os.path.relpath(entry.system)
            remedy = f"correct `system` in {FILE} and in its scenarios, or delete the entry"
            return Staleness(f"its system file {file} does not exist; {remedy}", applies=False)
        part, description = route or entry, self._read(entry.system)
        causes = [key for key in part.keys if key not in part.consequences]
        typos = [*filter(None, map(_find_typo, part.keys))]
        if typos and ":" in read_workload(entry):  # the checker of a user's workload may have any name
            typos = []
        keys = [_explain_key(key, description) for key in causes]
        needs = [next(_explain_needs(labels, description), "") for labels in part.needs]
        for name, reasons in (("keys", [*typos, *keys]), ("needs", needs)):
            if reason := next(filter(None, reasons), ""):
                remedy = f"correct `{name}` in {FILE}, or delete the entry"
                return Staleness(f"{reason}; {remedy}", applies=not (all(keys) or all(needs)))
        return Staleness()

    def has_default_wait(self, system: str) -> bool:
        """Return whether the system has checks, and does not say how long their work may take."""
        description = self._read(system)
        return bool(description and description.invariant and not description.invariant.is_within_given)

    def _read(self, system: str) -> Description | None:
        if is_system_file(system) and system not in self._descriptions:
            from splitbrain.harness.systems.described.file import read_description
            from splitbrain.harness.systems.described.reading import InvalidSystemFile

            try:
                self._descriptions[system] = read_description(system)
            except InvalidSystemFile:  # each run reports that
                self._descriptions[system] = None
        return self._descriptions.get(system)


def _find_typo(key: str) -> str:
    kind = get_kind(key)
    near = [] if kind in KINDS else get_close_matches(kind, _COMMON_KINDS, 1, _TYPO_SIMILARITY)
    return f"no failure has the key {key} (did you mean {key.replace(kind, near[0], 1)}?)" if near else ""


def _explain_key(key: str, description: Description | None) -> str:
    """Return why no run of the system file can fail with this key, or ""."""
    if description is None:
        return ""
    (kind, _, subject), file = key.partition(":"), os.path.basename(description.file)
    if kind == "forbidden-log":
        patterns = (
            [re.compile(text).pattern.strip() for text in description.logs.fail] if description.logs else []
        )
        return (
            ""
            if subject in patterns or HIDDEN in subject
            else f"{file} does not forbid the log line “{subject}”"
        )
    if kind not in _CHECK_KINDS:
        return ""
    checks = description.invariant.checks if description.invariant else {}
    if subject not in checks:
        return f"{file} has no check “{subject}” (it has {', '.join(checks) or 'none'})"
    return (
        "" if _can_report(checks[subject], kind) else f"the check “{subject}” of {file} cannot report {kind}"
    )


def _can_report(check: Check, kind: str) -> bool:
    return {
        "missing-ids": check.expect in ("exactly once", "at least once"),
        "repeated-ids": check.expect in ("exactly once", "at most once"),
        "refused-ids": check.expect not in ("nothing", "growth"),
        "deleted-ids": bool(check.gone),
        "not-empty": check.expect == "nothing",
        "replicas-differ": check.every_replica,
    }.get(kind, True)


def _explain_needs(labels: Collection[str], description: Description | None) -> Iterator[str]:
    wanted = [service for _, _, service in map(split_label, labels) if service]
    if wanted and description is not None and (services := _list_services(description)) is not None:
        file = os.path.basename(description.file)
        for service in (service for service in wanted if service not in services):
            yield f"{file} has no service “{service}” (it has {', '.join(services) or 'none'})"


def _list_services(description: Description) -> list[str] | None:
    """Return None if only a run knows the services, as when an option names their project."""
    from splitbrain.harness.systems.described.roles import assign_roles
    from splitbrain.harness.worlds import SetupError

    compose, manifests = map(description.options.get, ("compose", "manifests"))
    if not (compose or manifests):
        has_commands = description.command or description.services
        return [service.name for service in description.start_order if service.name] if has_commands else None
    try:
        return [*assign_roles(description, (), compose, None, manifests).services]
    except SetupError:  # each run reports that
        return None
