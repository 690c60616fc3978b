"""Takes options from stored files, under the rules of `harness.trust`: for `--again` and `--resume`."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import assembly, portable, registry, store, trust
from splitbrain.harness.faults.operations import SCRIPT
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_files import is_plan_file
from splitbrain.harness.options import (
    TABLE,
    RunOptions,
    WrongOption,
    build_parser,
    parse_run_options,
    read_options,
    rerun,
    resolve,
)
from splitbrain.harness.portable import read_runnable_record
from splitbrain.harness.records.spec import BaseSpec
from splitbrain.harness.store import paths
from splitbrain.harness.store.commands import has_run_options
from splitbrain.harness.store.redaction import HIDDEN, redact_assignment


def find_run(name: str, root: str) -> Path:
    """Return the directory of the run that `--again` names. Raises WrongOption.

    A run that has moved, as from a Dask worker, is looked for in the store `root`.
    """
    path = Path(os.path.expanduser(name))
    for directory in (path.parent if os.path.isfile(path) else path, Path(root, *path.parts[-2:])):
        if os.path.lexists(directory / "test.json"):
            return directory.resolve()
    raise WrongOption(
        f"--again={name}: it has no test.json; name the directory of one run, such as {root}/latest"
    )


def add_options_of_run(options: RunOptions, directory: Path) -> RunOptions:
    """Return the options of the run in `directory`, overridden by the given `options`. Raises WrongOption."""
    try:
        with paths.allow_external_symlinks(options.trust):
            stored = _read_options(directory, is_trusted=options.trust)
    except (store.StoreError, trust.TrustRequired) as error:
        raise WrongOption(f"--again: {error}") from error
    except (WrongOption, registry.UnknownName, NemesisError, OSError) as error:
        raise WrongOption(f"--again={options.again}: {error}") from error
    # A printed command has a setting as the record shows it.
    given = [one for one in options.setting if one not in map(redact_assignment, stored.setting)]
    settings = {setting.partition("=")[0]: setting for setting in (*stored.setting, *given)}
    merged = replace(options, **{name: getattr(stored, name) for name in stored.given - options.given})
    merged = replace(merged, setting=tuple(settings.values()))
    if "world" not in options.given:
        merged = replace(merged, fallback=stored.fallback)
    if "nemesis" not in options.given:
        merged = replace(merged, plan_file=stored.plan_file)
    for flag, values in (("--setting", merged.setting), ("--upgrade-to", merged.upgrade_to)):
        for name in (value.partition("=")[0] for value in values if HIDDEN in value):
            raise WrongOption(f"--again: the run does not store its secrets; add {flag}={name}=VALUE")
    for flag, command in (("--agent", merged.agent), ("--client", merged.client)):
        if HIDDEN in (command or ""):
            raise WrongOption(f"--again: the run does not store its secrets; add {flag}=COMMAND")
    return merged


def _read_options(directory: Path, *, is_trusted: bool) -> RunOptions:
    record = read_runnable_record(directory)
    if record.nemesis == SCRIPT or not has_run_options(record.command):
        raise WrongOption("a script or a scenario made this run; use the command in its report")
    if not 0 < record.datacenters <= len(record.nodes):
        raise WrongOption(f"{len(record.nodes)} nodes cannot be in {record.datacenters} datacenters")
    if not is_trusted:
        # Hidden values never reach the system: the user has to replace them.
        known = {name: value for name, value in record.extra.items() if HIDDEN not in value}
        _check_fields(
            directory / "test.json", msgspec.structs.asdict(record) | {"extra": known, "origin": None}
        )
    # Only the name is kept, because the file may have changed or be gone.
    plan_file = assembly.get_plan_name(record.plan_file) if record.plan_file else None
    options = parse_run_options(rerun.spec_to_arguments(record))
    # The system file supplies these again, also if the user names another one.
    given = options.given.difference(portable.list_implied_fields(record))
    return replace(options, given=given, plan_file=plan_file, fallback=record.fallback)


def check_options_are_allowed(file: Path, options: RunOptions) -> None:
    """Check that the untrusted `file` may have `options`. Raises TrustRequired, WrongOption, UnknownName."""
    for setting in options.setting:
        if "=" not in setting:
            raise WrongOption(f"{file}: --setting={setting}: must be NAME=VALUE")
    _check_fields(file, resolve.convert_to_fields(options))


def _check_fields(file: Path, fields: Mapping[str, Any]) -> None:
    for option in TABLE:
        if option.world and (value := fields.get(option.attribute)) is not None:
            raise trust.TrustRequired(file, f"--{option.name}", value, "chooses machines or their software")
    if is_plan_file(fields["nemesis"]):
        raise trust.TrustRequired(file, "nemesis", fields["nemesis"], "is a file that may name code")
    trust.check_run_is_allowed(
        file, msgspec.convert(fields, BaseSpec), fields.get("workload", ""), fields["world"]
    )
    trust.check_nemeses_are_allowed(file, fields["nemesis"])


def suggest_trust_flag(directory: Path, arguments: Sequence[str]) -> list[str]:
    """Return `["--trust"]` if `--again` needs it for a run in `directory` with these options, and else `[]`.

    `arguments` must be the user's own. Words that are not options of a run are ignored.
    """
    options = read_options(build_parser().parse_known_args(arguments)[0])
    return trust.list_trust_flag_if_required(
        lambda: check_options_are_allowed(directory / "test.json", options)
    )
