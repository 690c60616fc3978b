"""Parses JSON and HCL configuration files into settings: flat dicts with the keys of `impl.settings.keys`.

    {"ports": {"http": 8501}}     ->    {"ports.http": 8501}

Each file is validated separately, so that an error can name it. Keys are case-insensitive. Deprecated keys
are translated to their replacements.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.impl.config import BrokenConfig
from splitbrain.impl.formats import hcl
from splitbrain.impl.formats.durations import parse_duration
from splitbrain.impl.settings.keys import KEYS, SECTIONS, KeyDefinition, ValueType, describe_unknown_key

Settings = dict[str, Any]

FORMATS = ("json", "hcl")
FILE_BYTES_MAX = 16 << 20
_PROBLEMS_MAX = 20


def read_settings_files(path: Path, file_format: str, warnings: list[str]) -> Iterator[Settings]:
    """Yield the settings of a file, or of each file directly in a directory, sorted by name.

    `file_format` is "json" or "hcl". If it is empty, each file's extension decides. Warnings are
    appended to `warnings`. Raises BrokenConfig.
    """
    try:
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except IsADirectoryError:
        for one in sorted(path.iterdir()):
            if one.is_dir():
                continue
            if file_format or one.suffix[1:] in FORMATS:
                yield from read_settings_files(one, file_format, warnings)
            else:
                warnings.append(f"{one} is skipped: a configuration file must end in .json or .hcl")
        return
    except OSError as error:
        raise BrokenConfig(f"{path}: {error.strerror}") from error
    file_format = file_format or path.suffix[1:]
    if file_format not in FORMATS:
        raise BrokenConfig(f"{path}: a configuration ends in .json or .hcl, or has a -config-format")
    if len(data) > FILE_BYTES_MAX:
        raise BrokenConfig(f"{path}: it is larger than the limit of {FILE_BYTES_MAX >> 20} MiB: split it")
    yield parse_settings(data, str(path), file_format, warnings)


def parse_settings(data: bytes, source: str, file_format: str, warnings: list[str]) -> Settings:
    """Parse configuration text in `file_format`. Raises BrokenConfig, which names `source`."""
    text = _decode_text(data, source)
    if not text.strip():
        return {}
    objects = _parse_hcl_or_json(text, source, file_format)
    _check_number_ranges(objects, source)
    return flatten_and_validate_settings(objects, source, warnings)


def _decode_text(data: bytes, source: str) -> str:
    """Decode UTF-8, UTF-16 or UTF-32, with or without a byte-order mark."""
    try:
        return data.decode(json.detect_encoding(data)).replace("\r\n", "\n").replace("\r", "\n")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise BrokenConfig(f"{source}, line {line}: the text is not UTF-8: save it as UTF-8") from error


def _parse_hcl_or_json(text: str, source: str, file_format: str) -> dict[str, Any]:
    if file_format == "hcl":
        try:
            return hcl.parse(text)
        except hcl.HclError as error:
            raise BrokenConfig(f"{source}, line {error.line}: {error.why}") from error
    data = text.encode()
    try:
        value = msgspec.json.decode(data)
    except RecursionError:
        raise BrokenConfig(f"{source}: {hcl.TOO_DEEP}") from None
    except msgspec.DecodeError as error:
        found = re.search(r"byte (\d+)", str(error))
        offset = int(found.group(1)) if found else len(data)
        line = data.count(b"\n", 0, offset) + 1
        raise BrokenConfig(f"{source}, line {line}: {error}") from error
    if not isinstance(value, dict):
        raise BrokenConfig(f"{source}: a configuration is a JSON object")
    if hcl.exceeds_max_nesting(value):
        raise BrokenConfig(f"{source}: {hcl.TOO_DEEP}")
    return value


def _check_number_ranges(objects: dict[str, Any], source: str) -> None:
    """Raise BrokenConfig if a number does not fit into 64 bits, which is Consul's limit."""
    left: list[tuple[str, Any]] = list(objects.items())
    while left:
        name, value = left.pop()
        if isinstance(value, dict):
            left += value.items()
        elif isinstance(value, list):
            left += [(name, one) for one in value]
        elif (isinstance(value, int) and not -(2**63) <= value < 2**63) or value in (math.inf, -math.inf):
            raise BrokenConfig(f"{source}: {name}: the number does not fit into 64 bits")


def flatten_and_validate_settings(parsed: dict[str, Any], source: str, warnings: list[str]) -> Settings:
    """Validate and flatten a parsed file into settings. Raises BrokenConfig, which lists the problems."""
    settings: Settings = {}
    old: Settings = {}
    """The values of deprecated keys, under their new names. A new key that is given overrides them."""
    wrong: list[str] = []
    for name, value in _flatten_keys(parsed, "", wrong):
        key = KEYS[name]
        problem = _describe_type_mismatch(key.kind, value)
        if problem and (key.secret or "provider=" in str(value)):  # cloud auto-join has credentials
            problem = f"it is {key.kind.value}"
        if problem:
            wrong.append(f"{name}: {problem}")
            continue
        if key.now and key.kind is not ValueType.OBJECTS:
            warnings.append(f"{source}: {name} is now called {key.now}")
            old[key.now] = value
            if name == "acl_datacenter":  # this key once enabled ACLs
                old["acl.enabled"] = True
        else:
            settings = merge_settings(settings, {key.now or name: value})
    if wrong:
        raise BrokenConfig(f"{source}: {'; '.join(wrong)}")
    return {**old, **settings}


def _flatten_keys(given: dict[str, Any], prefix: str, errors: list[str]) -> Iterator[tuple[str, Any]]:
    """Yield (dotted key, value) for each known configuration key in the nested object `given`.

    `prefix` is the dotted path of `given` itself. An error message for each unknown key or malformed section
    is appended to `errors`.
    """
    for name, value in given.items():
        path = prefix + name
        if path not in KEYS and path not in SECTIONS:
            path = path.lower()
        key = KEYS.get(path)
        if value is None or len(errors) >= _PROBLEMS_MAX:
            continue
        if key is None and path not in SECTIONS:
            errors.append(describe_unknown_key((prefix + name)[:100]))
        elif key is None:
            inner = _unwrap_single_element(value)
            if isinstance(inner, dict):
                yield from _flatten_keys(inner, f"{path}.", errors)
            else:
                shown = "it" if path.startswith("acl") else _format_short_repr(value)  # it may be a token
                errors.append(f"{path}: {shown} is not one object")
        else:
            yield path, _coerce_value(key, value)


def _unwrap_single_element(value: Any) -> Any:
    """Unwrap a list of one element. HCL wraps every block in a list, and JSON may do the same."""
    return value[0] if isinstance(value, list) and len(value) == 1 else value


def _coerce_value(key: KeyDefinition, value: Any) -> Any:
    """Convert a parsed `value` to the type of the configuration key `key`, for example 3.0 to 3, or one block
    to a list of blocks. A value that needs or allows no conversion is returned unchanged."""
    if key.kind is ValueType.OBJECTS:
        return hcl.unwrap_blocks(list(value) if isinstance(value, list) else [value])
    if key.kind in (ValueType.OBJECT, ValueType.NAMED):
        return hcl.unwrap_blocks(_unwrap_single_element(value))
    if (
        key.kind is ValueType.NUMBER
        and isinstance(value, float)
        and value.is_integer()
        and abs(value) < 2**63
    ):
        return int(value)  # Go accepts this too
    return value


def _describe_type_mismatch(kind: ValueType, value: Any) -> str:
    """Return why a value does not have the type `kind`, or "" if it does."""
    match kind:
        case ValueType.SWITCH:
            right = isinstance(value, bool)
        case ValueType.NUMBER:
            right = isinstance(value, int) and not isinstance(value, bool)
        case ValueType.FRACTION:
            right = isinstance(value, int | float) and not isinstance(value, bool)
        case ValueType.TEXT:
            right = isinstance(value, str)
        case ValueType.DURATION:
            try:
                right = isinstance(value, str) and parse_duration(value) is not None
            except ValueError as error:
                return str(error)
        case ValueType.TEXTS:
            right = isinstance(value, list) and all(isinstance(one, str) for one in value)
        case ValueType.NAMED:
            right = isinstance(value, dict) and all(isinstance(one, str) for one in value.values())
        case ValueType.OBJECT:
            right = isinstance(value, dict)
        case ValueType.OBJECTS:
            right = all(isinstance(one, dict) for one in value)
    return "" if right else f"{_format_short_repr(value)} is {kind.value}"


def _format_short_repr(value: Any) -> str:
    text = repr(value)
    return text if len(text) <= 60 else f"{text[:57]}..."


def merge_settings(settings: Settings, other: Settings) -> Settings:
    """Return `settings` overlaid with `other`: lists are concatenated, dicts merged, and the rest
    replaced."""
    merged = dict(settings)
    for key, value in other.items():
        before = merged.get(key)
        if isinstance(value, dict) and isinstance(before, dict):
            merged[key] = {**before, **value}
        elif isinstance(value, list) and isinstance(before, list):
            merged[key] = [*before, *value]
        else:
            merged[key] = value
    return merged
