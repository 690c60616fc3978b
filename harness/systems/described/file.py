"""Reads a system file, and validates all of it, so that no mistake shows first in a run."""

from __future__ import annotations

import tomllib
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import limits
from splitbrain.harness.support.text_files import InvalidToml, UnsupportedEncoding, parse_toml, read_text
from splitbrain.harness.systems.described.administration import AdministrationKeys, read_administration
from splitbrain.harness.systems.described.deployment import (
    DeploymentKeys,
    list_deployment_options,
    read_deployment,
)
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.description import HuntTable as HuntTable
from splitbrain.harness.systems.described.guarantees import GuaranteeKeys, read_guarantees
from splitbrain.harness.systems.described.load_rate import RateKeys, list_rate_options
from splitbrain.harness.systems.described.preset import expand_presets
from splitbrain.harness.systems.described.reading import InvalidSystemFile, Reader
from splitbrain.harness.systems.described.traffic import (
    TrafficKeys,
    list_traffic_options,
    read_traffic,
)
from splitbrain.harness.systems.described.unused import warn_of_idle_keys


class _OwnKeys(msgspec.Struct):
    name: str | None = None
    hunt: dict[str, Any] = {}


_PARTS: Sequence[type[msgspec.Struct]] = (
    _OwnKeys,
    DeploymentKeys,
    TrafficKeys,
    GuaranteeKeys,
    AdministrationKeys,
    RateKeys,
)
_TOP_KEYS = [*dict.fromkeys(key for part in _PARTS for key in part.__struct_encode_fields__)]


def read_description(file: str) -> Description:
    """Read and validate a system file. Raises InvalidSystemFile."""
    try:
        text = read_text(Path(file), replace(limits.PLAN_SIZE, subject="the system file"))
        content = parse_toml(text, file, "a system file is TOML; give a Compose file as --compose")
        if "settings" in content:  # the version 3.10 is not 3.1
            as_typed = tomllib.loads(text, parse_float=lambda number: number.replace("_", ""))
            content["settings"] = as_typed["settings"]
        return replace(_read_parts(Reader(file, content, _TOP_KEYS)), text=text)
    except OSError as error:
        raise InvalidSystemFile(f"{file}: {error.strerror}; `splitbrain init` writes an example") from error
    except (InvalidToml, UnsupportedEncoding, limits.LimitExceeded, limits.InvalidSetting) as error:
        raise InvalidSystemFile(str(error)) from error


def _read_parts(reader: Reader) -> Description:
    reader.check_keys(reader.content, _TOP_KEYS, "")
    reader.content = expand_presets(reader)
    for part in _PARTS:  # the readers may rely on the types of each other's keys
        reader.read_top(part)
    top = reader.read_top(_OwnKeys)
    deployment, traffic = read_deployment(reader), read_traffic(reader)
    parts = (deployment, traffic, read_guarantees(reader, traffic), read_administration(reader, deployment))
    warn_of_idle_keys(reader, traffic)
    hunt = reader.convert(top.hunt, HuntTable, "hunt.")
    limits.NODES.check(max(hunt.nodes, default=0), f"{reader.file}: hunt.nodes")
    options = {
        **list_deployment_options(reader),
        **list_traffic_options(reader),
        **list_rate_options(reader),
        "assertions": reader.read_top(GuaranteeKeys).assertions,
    }
    return Description(
        file=reader.file,
        content=reader.content,
        name=top.name or Path(reader.file).stem,
        hunt=hunt,
        options={name: value for name, value in options.items() if value},
        credentials=reader.credentials,
        warnings=[*dict.fromkeys(reader.warnings)],
        **{name: value for part in parts for name, value in vars(part).items()},
    )
