"""Visits every text in a run's description that can be a path."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal, TypeVar

import msgspec

from splitbrain.harness.records.options import is_setting
from splitbrain.harness.records.spec import PLACEMENT_FIELDS, PROJECT_FIELDS, BaseSpec
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.worlds.catalogue import get_world_traits

AnySpec = TypeVar("AnySpec", bound=BaseSpec)

Role = Literal["path", "name", "program", "argument", "text"]
"""When a relative text means a file of the working directory.

A "path" always does, a "name" if the file exists, and a "program" if it has a slash too. Nodes run in their
own directories, so their "argument" does only if it is a script, and any other "text" never does.
"""
Converter = Callable[[str, Role], str]


def get_fields(spec: BaseSpec) -> dict[str, Any]:
    """Return the fields of a record or a scenario, including those in a scenario's `placement`."""
    return {**msgspec.structs.asdict(spec), **getattr(spec, "placement", {})}


def replace_fields(spec: AnySpec, changes: Mapping[str, Any]) -> AnySpec:
    """Return a copy with other values for some of `get_fields`."""
    own = {name: value for name, value in changes.items() if hasattr(spec, name)}
    if hasattr(spec, "placement"):
        placement = spec.placement | {name: changes[name] for name in PLACEMENT_FIELDS if name in changes}
        own["placement"] = {name: value for name, value in placement.items() if value is not None}
    if hasattr(spec, "versions") and "system" in changes:
        names = {spec.system: changes["system"]}
        own["versions"] = {names.get(name, name): version for name, version in spec.versions.items()}
    return msgspec.structs.replace(spec, **own)


def convert_paths(spec: AnySpec, convert: Converter) -> AnySpec:
    """Return a copy in which `convert` has replaced each text that can be a path of this machine."""
    fields = get_fields(spec)
    changes: dict[str, Any] = {}
    if is_system_file(spec.system):
        changes["system"] = convert(spec.system, "path")
    if spec.client:
        changes["client"] = _convert_command(spec.client, convert, "name")
    lists: dict[str, Role] = dict.fromkeys(("image", "tls", "hosts"), "name")
    lists.update(dict.fromkeys(PROJECT_FIELDS, "path"))
    # A Compose project resolves its own shares, which may be volumes.
    lists["share"] = "text" if fields.get("compose") or fields.get("manifests") else "name"
    for name, role in lists.items():
        if text := fields.get(name):
            changes[name] = ",".join(item and convert(item.strip(), role) for item in text.split(","))
    traits = get_world_traits(fields["world"])
    if traits.is_local or traits.is_simulated:  # elsewhere, these are paths of an image or a host
        changes["agent"] = spec.agent and _convert_command(spec.agent, convert, "argument")
        changes["extra"] = {name: convert(str(value), "text") for name, value in spec.extra.items()}
        changes["upgrade_to"] = [_convert_upgrade(target, convert) for target in spec.upgrade_to]
    return replace_fields(spec, changes)


def list_texts(spec: BaseSpec) -> list[tuple[str, Role]]:
    """Return what `convert_paths` visits."""
    texts = []

    def note(text: str, role: Role) -> str:
        texts.append((text, role))
        return text

    convert_paths(spec, note)
    return texts


def list_module_names(spec: BaseSpec) -> list[str]:
    """Return the modules of the classes that the description names as `module:Class`."""
    texts = [getattr(spec, field, "") for field in ("system", "workload", "world", "nemesis")]
    names = " ".join([*texts, *getattr(spec, "own_kinds", ())])
    return [
        name for name in re.findall(r"(?<![\w.])(\w[\w.]*+):\w", names) if not name.startswith("splitbrain.")
    ]


def _convert_command(words: Sequence[str], convert: Converter, role: Role) -> list[str]:
    return [convert(str(word), role if position else "program") for position, word in enumerate(words)]


def _convert_upgrade(target: str, convert: Converter) -> str:
    if is_setting(target):
        return convert(target, "text")
    try:
        words = shlex.split(target)
    except ValueError:  # the check of the options reports it
        return target
    converted = _convert_command(words, convert, "argument")
    return target if converted == words else shlex.join(converted)
