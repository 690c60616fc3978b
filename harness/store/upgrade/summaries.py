"""Gives the crashes in old lines of runs.jsonl the names that later lines have recorded for them.

Releases 0.3.0 and 0.4.0 each changed how a crash is named. Up to 0.7.0, a line lists its `former_names`.
"""

from __future__ import annotations

from contextlib import suppress

import msgspec

from splitbrain.harness.store.upgrade.failure_names import translate_name


class _Crashes(msgspec.Struct):
    system: str
    format: int | None = None
    symptoms: list[str] = []
    causes: dict[str, str] = {}
    former_names: dict[str, str] = {}
    has_old_crash_names: bool = False


def follow_crashes(lines: list[bytes]) -> list[bytes]:
    """Return the lines with their crashes renamed, so that the index does not report one bug as two."""
    runs = {}
    for number, line in enumerate(lines):
        with suppress(msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            if b"crash" in line:
                runs[number] = msgspec.json.decode(line, type=_Crashes)
    keys = {
        (run.system, translate_name(old)): translate_name(new)
        for run in reversed(runs.values())
        for old, new in run.former_names.items()
    }
    for number, run in runs.items():
        if keys and (run.has_old_crash_names or (run.format or 1) < 3):
            for _ in range(1 if run.former_names or run.causes else 2):  # once for each change of the names
                names = {old: keys.get((run.system, translate_name(old)), old) for old in run.symptoms}
                run.symptoms = [*names.values()]
                run.causes = {names.get(old, old): text for old, text in run.causes.items()}
            renamed = {"symptoms": run.symptoms, "causes": run.causes}
            lines[number] = msgspec.json.encode(msgspec.json.decode(lines[number]) | renamed)
    return lines
