"""Reads and writes the JSON file of a scenario."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import msgspec

from splitbrain.harness import limits, portable, trust
from splitbrain.harness.history import json_text
from splitbrain.harness.scenarios.fault_script import (
    FaultScript,
)
from splitbrain.harness.scenarios.model import (
    BrokenScenario,
    Scenario,
)
from splitbrain.harness.scenarios.validation import check_trust, validate
from splitbrain.harness.store import NewerFormat, paths
from splitbrain.harness.store.upgrade import upgrade
from splitbrain.harness.support.text_files import UnsupportedEncoding, read_text


def read(path: Path) -> Scenario:
    """Read and validate a scenario file. Raises BrokenScenario, or OSError if the file cannot be read."""
    try:
        data = read_text(path, limits.SCENARIO_SIZE).encode()
        json_text.check_json_limits(path, data)
        scenario = msgspec.json.decode(upgrade("scenario.json", data, path), type=Scenario)
    except (NewerFormat, UnsupportedEncoding, limits.LimitExceeded, limits.InvalidSetting) as error:
        raise BrokenScenario(str(error)) from error
    except msgspec.MsgspecError as error:
        offset = re.search(r" \(byte (\d+)\)$", str(error))
        if offset is None:
            raise BrokenScenario(f"{path}: {error}") from error
        line = data.count(b"\n", 0, int(offset[1])) + 1
        raise BrokenScenario(f"{path}:{line}: {str(error).removesuffix(offset[0])}") from error
    validate(scenario, path)
    resolved = portable.resolve(scenario, path.resolve().parent)
    if scenario.script is None:  # only a script can start a project's containers
        resolved = msgspec.structs.replace(
            scenario.with_share(resolved.placement.get("share")), **resolved.get_base_fields()
        )
    return resolved


def locate(scenario: Scenario, file: str | Path) -> Scenario:
    """Fit the scenario of the generated test `file` to its checkout, and make its modules importable."""
    resolved = portable.resolve(scenario, Path(file).resolve().parent)
    sys.path += [
        path for path in map(str, portable.list_module_directories(resolved)) if path not in sys.path
    ]
    return resolved


def encode(scenario: Scenario) -> bytes:
    """Encode the scenario as JSON. Each operation and fault gets its own line, to keep diffs small."""
    fields = scenario.to_builtins()
    if scenario.origin is None or scenario.origin.is_resolved:
        del fields["origin"]
    if not scenario.own_kinds:
        del fields["own_kinds"]
    lines = []
    for name, value in fields.items():
        if name in ("startup", "operations", "faults", "departures", "lookups") and value:
            items = ",\n    ".join(msgspec.json.encode(item).decode() for item in value)
            lines.append(f'  "{name}": [\n    {items}\n  ]')
        elif name != "script":
            lines.append(f'  "{name}": {msgspec.json.encode(value).decode()}')
        elif scenario.script is not None:
            lines.append(f'  "{name}": {_encode_script(scenario.script)}')
    return ("{\n" + ",\n".join(lines) + "\n}\n").encode()


def _encode_script(script: FaultScript) -> str:
    head = msgspec.structs.asdict(script)
    lists = ""
    for name in ("background", "steps"):
        lines = [
            f"\n    {msgspec.json.encode(step.get_non_default_fields()).decode()}" for step in head.pop(name)
        ]
        if lines or name == "steps":
            lists += f',"{name}":[{",".join(lines)}\n  ]'
    return f"{msgspec.json.encode(head).decode()[:-1]}{lists}}}"


def write(scenario: Scenario, path: Path) -> None:
    """Write the scenario to a file atomically, with paths that hold in any checkout. Raises OSError."""
    paths.write_atomically(path, encode(portable.make_portable(scenario, path.parent)))


def write_without_replacing(scenario: Scenario, path: Path) -> Path:
    """Write the scenario to `path`, or to NAME-2.json and so on if that is another file. Raises OSError."""
    data = encode(portable.make_portable(scenario, path.parent))
    candidate, number = path, 1
    while True:
        try:
            candidate.touch(exist_ok=False)  # claims the name, which a concurrent sweep may want too
            break
        except FileExistsError:
            if candidate.is_file() and candidate.read_bytes() == data:
                return candidate
        number += 1
        candidate = path.with_stem(f"{path.stem}-{number}")
    try:
        paths.write_atomically(candidate, data)
        candidate.chmod(0o600)  # it has the options as they were given
    except BaseException:
        candidate.unlink()
        raise
    return candidate


def suggest_trust_flag(path: Path, scenario: Scenario | None = None) -> list[str]:
    """Return the arguments to add to a suggested `replay` or `shrink` command: `["--trust"]` or `[]`.

    The flag is returned if those commands would refuse the scenario without it. Never call this for a
    scenario from elsewhere, only for one that the user's own run has just produced. If `scenario` is None, it
    is read from `path`.
    """
    try:
        return trust.list_trust_flag_if_required(lambda: check_trust(scenario or read(path), path))
    except (BrokenScenario, OSError):
        return []
