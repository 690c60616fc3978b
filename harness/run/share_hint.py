"""Suggests `--share` or `--egress` for a failed run whose system may need something outside its nodes.

Each node of the `netns` world has its own /tmp. Replicas that share a SQLite file there, or a client that
uses a node's Unix socket, fail for that reason alone.

Rules
-----
1. The hint never changes the outcome, because a broken system can leave the same files.
2. A failure that began after the first fault gets no `--share`: a need for a path shows from the start.
3. The hint names a whole directory, because a program may create, replace or rename its entries.
4. It never names the project or the home directory, which would give up the protection of the copy.
"""

from __future__ import annotations

import errno
import os
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from functools import partial
from pathlib import Path

from splitbrain.harness.faults.operations import SCRIPT, find_first_start
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.timed_checks import CHECK_TIMEOUT, run_checker_with_timeout
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.run.rename_hint import explain_refused_rename
from splitbrain.harness.store import KEPT, Results, TestRecord
from splitbrain.harness.store.checkouts import find_root
from splitbrain.harness.test import Checker
from splitbrain.harness.worlds import World
from splitbrain.harness.worlds.world import (
    AMONG_NODES,
    WITHIN_RUN,
    PrivateEntry,
    WorldWithClosedNetwork,
    WorldWithPrivateDirectories,
)

_UNREACHABLE = frozenset({"setup", "no-success", "harness", "client"})
"""The kinds of problem that a client or a node has if it cannot find a socket or a file."""


def find_share_hint(
    record: TestRecord,
    world: World,
    history: History,
    results: Results,
    build_checkers: Callable[[], Sequence[Checker]],
) -> str:
    """Return the hint for a run that has just ended in `world`, or ""."""
    is_cut_short = any(one.kind in ("interrupted", "store") for one in results.problems)
    if results.outcome in KEPT or is_cut_short or not isinstance(world, WorldWithPrivateDirectories):
        return ""
    errors = [one.error.message for one in results.problems if one.error]
    text = "\n".join([results.summary, *(one.message for one in results.problems), *errors])
    refused = _find_refused_path(text, world.read_only_paths)
    if refused and (option := _advise_sharing(record, refused)):
        return f"the nodes have no writable copy of {refused}. To let them change it, use {option}"
    survived = [one.message for one in results.log_findings]
    if hint := explain_refused_rename("\n".join([text, *survived]), partial(_advise_sharing, record)):
        return hint
    if not (entries := _get_entries(record, world)):
        return ""
    return explain_failures(record, entries, _list_early_failures(history, results, build_checkers))


def find_egress_hint(world: World, directory: Path, history: History, results: Results) -> str:
    """Return the hint for a run whose nodes have their files in `directory`, or ""."""
    is_cut_short = any(one.kind in ("interrupted", "store") for one in results.problems)
    if results.outcome in KEPT or is_cut_short or not isinstance(world, WorldWithClosedNetwork):
        return ""
    is_early = bool(_list_early_failures(history, results, tuple))
    attempt = world.find_blocked_connection(directory, has_failed_early=is_early)
    return attempt and f"{attempt}. If it needs a host outside the run, use --egress=allow"


def explain_missing_path(record: TestRecord, world: World, path: str) -> str:
    """Return the hint for a scripted test that has not found `path`, or "" if no node had it."""
    entries = _get_entries(record, world)
    return _format_hint(record, entries, [one for one in entries if Path(one.path).is_relative_to(path)])


def explain_failures(record: TestRecord, entries: Sequence[PrivateEntry], failures: Collection[str]) -> str:
    """Return the hint if a private path explains these kinds of problem and checkers' failures, or "".

    Any failure is explained by a path that several nodes have created and one has read, by a path that
    another node's command names, or by different sockets on different nodes. If something could not be
    reached, a socket or an unread file on a single node is evidence too. If a scripted test has failed, so is
    a path that one of its commands names.
    """
    if not failures:
        return ""
    by_path = defaultdict[str, list[PrivateEntry]](list)
    for entry in entries:
        by_path[entry.path].append(entry)
    alone = [held[0] for held in by_path.values() if len(held) == 1]
    channels = [one for one in alone if one.kind == "channel"]
    outside = []
    if not _UNREACHABLE.isdisjoint(failures):
        outside += channels + [one for one in alone if one.kind == "file" and not one.was_read]
    if SCRIPT in failures:
        outside += [one for one in alone if one.is_named_by_command]
    inside = [one for held in by_path.values() if len(held) > 1 for one in held if one.was_read]
    inside += [one for one in alone if one.is_named_by_other_node]
    inside += channels if len({one.node for one in channels}) > 1 else []
    return _format_hint(record, entries, outside, inside)


def _find_refused_path(text: str, read_only_paths: Sequence[str]) -> str | None:
    """Return the path at which the copy of the machine's files has caused an error that `text` quotes."""
    for line in text.splitlines():
        named = re.findall(r"""(?<![\w.])/[^\s'"`:,]+""", line)
        if os.strerror(errno.EOVERFLOW).lower() in line.lower() and named:  # its owner is another user
            return str(next(filter(os.path.exists, [named[-1], *Path(named[-1]).parents])))
        if re.search(r"(?i)read-?only", line):
            found = [path for path in read_only_paths if any(Path(one).is_relative_to(path) for one in named)]
            # SQLite's error names no file.
            found += [path for path in read_only_paths if Path(path).is_relative_to(Path.cwd())]
            if found:
                return found[0]
    return None


def _advise_sharing(record: TestRecord, path: str) -> str:
    """Return the option that adds `path` to the run's shared paths, or "" if rule 4 forbids that."""
    if not _is_safe_to_share(path, record):
        return ""
    return "--share=" + ",".join(filter(None, [record.share, path]))


def _is_safe_to_share(path: str, record: TestRecord) -> bool:
    """Apply rule 4."""
    protected = [Path.cwd(), Path(os.path.expanduser("~"))]
    if is_system_file(record.system):
        protected.append(Path(record.system).parent)
    protected += [find_root(one.resolve()) for one in protected]
    return not any(one.resolve().is_relative_to(Path(path).resolve()) for one in protected)


def _get_entries(record: TestRecord, world: World) -> Sequence[PrivateEntry]:
    """Return the nodes' private entries, if the run has a program of the user. No built-in one needs them."""
    has_own_class = ":" in record.system + record.workload or record.nemesis == SCRIPT
    is_own = has_own_class or is_system_file(record.system) or record.agent or record.client
    return world.private_entries if is_own and isinstance(world, WorldWithPrivateDirectories) else ()


def _list_early_failures(
    history: History, results: Results, build_checkers: Callable[[], Sequence[Checker]]
) -> set[str]:
    """Return the kinds of problem and the checkers whose failures began before the first fault."""
    fault = find_first_start(history, lambda kind: True)
    problems = [one for one in results.problems if one.kind in (*_UNREACHABLE, "crash", "violation")]
    if fault is None:
        problems += [one for one in results.problems if one.kind == "recovery"]
        failed = {one.checker for one in results.verdicts if one.valid in ("invalid", results.outcome)}
        return failed | {one.kind for one in problems}
    failures = {one.kind for one in problems if one.at is not None and one.at * 1e9 < fault.time}
    failures |= {one.kind for one in problems} & {"setup", "no-success"}  # these have no time, but are early
    if failed := {one.checker for one in results.verdicts if one.valid == "invalid"}:
        start = History(history.ops[: fault.index])  # a verdict's evidence may omit the first anomaly
        verdicts = (run_checker_with_timeout(one, start, CHECK_TIMEOUT) for one in build_checkers())
        failures |= failed & {one.checker for one in verdicts if one.valid == "invalid"}
    return failures


def _format_hint(
    record: TestRecord,
    entries: Sequence[PrivateEntry],
    outside: Sequence[PrivateEntry],
    inside: Sequence[PrivateEntry] = (),
) -> str:
    """Describe the entries that a client or a test may lack (`outside`), or that other nodes may."""
    if not (needed := [*inside, *outside]):
        return ""
    # A system file's clients that can use a path are programs, which run inside the world.
    is_harness_involved = record.nemesis == SCRIPT or not is_system_file(record.system)
    scopes = dict.fromkeys((one.directory for one in needed), AMONG_NODES)
    scopes |= {one.directory: WITHIN_RUN for one in outside if is_harness_involved}
    more = [f"{scope}{directory}" for directory, scope in sorted(scopes.items())]
    share = ",".join(filter(None, [record.share, *more]))
    path = needed[0].path
    *others, last = [one.node for one in entries if one.path == path]
    holders = f"{', '.join(others)} and {last} each had their own" if others else f"only {last} had"
    return f"{holders} {path}. If that path must be shared, use --share={share}"
