"""Renames the power cuts of 0.7.0 and earlier that had no faulty disks. Today they are silent kills.

Such a cut has `kept_disks`, or ran on Compose. A version would not do, because a generated test builds its
scenario in Python.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness.faults.kinds.processes import POWER, SILENT_KILL, PowerRecord
from splitbrain.harness.records.standings import Needs

_NEW_NAMES = {
    POWER.name: SILENT_KILL.name,
    POWER.start_operation_name: SILENT_KILL.start_operation_name,
    POWER.stop_operation_name: SILENT_KILL.stop_operation_name,
}


class _Step(msgspec.Struct):
    f: str
    value: Any = None


class _Script(msgspec.Struct):
    steps: list[_Step] = []
    background: list[_Step] = []


class _Scenario(msgspec.Struct):
    placement: dict[str, str] = {}
    faults: list[list[Any]] = []
    script: _Script | None = None


def are_silent_kills(steps: Iterable[tuple[str, Any]], placement: Mapping[str, str]) -> bool:
    """Return whether a scenario has power cuts, and only silent kills among them. A step is (f, value)."""
    cuts = [PowerRecord.decode(value) for f, value in steps if f == POWER.start_operation_name]
    return bool(cuts) and ("compose" in placement or all(cut.kept_disks for cut in cuts))


def rename_needs(needs: Needs, script: Path) -> Needs:
    """Return a kept failure's needs with the labels that the faults of its script have today."""
    renamed = tuple(tuple(map(_rename_label, labels)) for labels in needs)
    return renamed if renamed != needs and _has_silent_kills(script) else needs


def _rename_label(label: str) -> str:
    effect, separator, service = label.partition("@")
    return rename(effect) + separator + service


def _has_silent_kills(file: Path) -> bool:
    """Return `are_silent_kills` for a scenario's file. Its own test reports a file that cannot be read."""
    try:
        stored = msgspec.json.decode(file.read_bytes(), type=_Scenario)
        steps = [(f, next(iter(rest), None)) for _, f, *rest in stored.faults]
    except (OSError, ValueError, msgspec.MsgspecError, RecursionError):
        return False
    if stored.script is not None:
        steps += [(step.f, step.value) for step in (*stored.script.background, *stored.script.steps)]
    return are_silent_kills(steps, stored.placement)


def rename(name: str) -> str:
    """Return today's name of a kind or an operation, in a scenario for which `are_silent_kills` holds."""
    return _NEW_NAMES.get(name, name)
