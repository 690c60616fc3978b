"""Gives a pytest session its kept failures, and describes what they say about a run."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import pytest

from splitbrain.harness.records.failure_kinds import format_title
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.store import StoreError
from splitbrain.harness.support.terminal import make_printable

if TYPE_CHECKING:
    from splitbrain.harness.campaigns.night.gate import Gate

_GATES: pytest.StashKey[dict[str, Gate]] = pytest.StashKey()


def read_gate(config: pytest.Config, system: str) -> Gate:
    """Return a system's kept failures, which a session reads once. Raises UsageError if one is damaged."""
    from splitbrain.harness.campaigns.night.gate import Gate, read_kept_records

    gates = config.stash.setdefault(_GATES, {})
    if system not in gates:
        try:
            gates[system] = Gate(read_kept_records([system]))
        except StoreError as error:
            raise pytest.UsageError(make_printable(str(error))) from error
    return gates[system]


def read_gate_or_exit(config: pytest.Config, system: str) -> Gate:
    """Like `read_gate`, within a test. A damaged entry ends the session, so that it is reported once."""
    try:
        return read_gate(config, system)
    except pytest.UsageError as error:
        pytest.exit(str(error), returncode=pytest.ExitCode.USAGE_ERROR)


def list_stale_warnings(config: pytest.Config) -> list[str]:
    """Return a line for each stale entry that the session has read."""
    entries = (kept for gate in config.stash.get(_GATES, {}).values() for kept in gate.kept if kept.stale)
    lines = (f"splitbrain: warning: kept-failures/{kept.name} is outdated: {kept.stale}" for kept in entries)
    return [*map(make_printable, dict.fromkeys(lines))]


def describe_standings(standings: Sequence[Standing]) -> list[str]:
    """Return a line for each key, and the distinct results of the cross-checks."""
    lines = []
    for standing in standings:
        entry = f" (kept-failures/{standing.name}: {standing.reason})" if standing.name else ""
        lines.append(f"{standing.status}: {format_title(standing.key)}{entry}")
    for standing in standings:
        lines += [standing.mismatch, standing.describe_cross_check()]
        if standing.doubt:
            lines.append(f"Apart from its open failure, the run has no verdict: {standing.doubt}")
    return [make_printable(line) for line in dict.fromkeys(lines) if line]
