"""Checks the classes, commands and settings that an untrusted file names."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from splitbrain.harness import registry
from splitbrain.harness.faults.kinds import FaultKind
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_files import is_plan_file
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.records.system_files import is_system_file
from splitbrain.harness.systems import System, is_setting
from splitbrain.harness.test import Workload
from splitbrain.harness.trust import modules, search_path, settings
from splitbrain.harness.worlds import World
from splitbrain.harness.worlds.catalogue import get_world_traits

if TYPE_CHECKING:
    from splitbrain.harness.records.spec import BaseSpec

NAME_MAX = 255
"""The maximum length of a class name or bug name in an untrusted file."""

_SHOWN_MAX = 80
_PROTOCOLS: dict[str, type] = {"system": System, "workload": Workload, "world": World}


class _CustomNemesisProtocol(Protocol):
    """The interface of a custom nemesis. It copies `nemesis.custom.Nemesis`, which the harness may not
    import.
    """

    def start(self) -> object: ...

    def stop(self) -> object: ...


class TrustRequired(Exception):
    """The error for a file that names a command, a module or a setting that is allowed only with
    `--trust`."""

    def __init__(self, file: Path, field: str, value: str, reason: str) -> None:
        shown = value if len(value) <= _SHOWN_MAX else f"{value[:_SHOWN_MAX]}..."
        super().__init__(f"{file}: {field} {shown!r} {reason}; if you trust this file, add --trust")


def list_trust_flag_if_required(run_trust_checks: Callable[[], object]) -> list[str]:
    """Return the arguments to add to a command that is suggested to the user: `["--trust"]` or `[]`.

    The flag is returned if `run_trust_checks`, which checks the command's input file, raises TrustRequired or
    UnknownName. The checks ignore what this process has already imported, because the command will run in a
    new process.

    Use this only for a file that the user has just made.
    """
    try:
        with modules.assume_fresh_import_state():
            run_trust_checks()
    except (TrustRequired, registry.UnknownName):
        return ["--trust"]
    return []


def check_component_is_allowed(file: Path, kind: str, name: str) -> None:
    """Check that the untrusted `file` may use the system, workload or world called `name`.

    `kind` is "system", "workload" or "world". If `name` is an allowed `module:Class`, its module is imported.
    Raises TrustRequired or `registry.UnknownName`.
    """
    _check_class_may_load(file, kind, name, _PROTOCOLS[kind])


def check_nemeses_are_allowed(file: Path, names: str) -> None:
    """Check that the untrusted `file` may use the faults in `names`, which is a value of `--nemesis`.

    Imports the module of an allowed `module:Class`. Raises TrustRequired or `registry.UnknownName`.
    """
    if is_plan_file(names):
        raise TrustRequired(file, "nemesis", names, "is another file, which may name classes")
    try:
        # Only a text with a colon can name a class. A record may also have a label, such as "script".
        faults = parse_plan(names).faults if ":" in names else ()
    except NemesisError as error:
        raise registry.UnknownName(f"{file}: {error}") from error
    for fault in faults:
        if fault.is_custom:
            _check_class_may_load(file, "nemesis", fault.kind, _CustomNemesisProtocol)


def check_run_is_allowed(file: Path, spec: BaseSpec, workload: str, world: str | None) -> None:
    """Check that the run described in the untrusted `file` may start without `--trust`.

    `spec`, `workload` and `world` are the file's choices. Pass None as `world` if the command line chose the
    world. The nemesis is not checked here: call `check_nemeses_are_allowed` for that. Raises TrustRequired or
    `registry.UnknownName`.
    """
    if is_system_file(spec.system):  # first, because its client may show the values of variables
        check_component_is_allowed(file, "system", spec.system)
    if spec.agent:
        raise TrustRequired(file, "agent", " ".join(spec.agent), "is a command")
    if spec.client:
        raise TrustRequired(file, "client", " ".join(spec.client), "is a command")
    for target in spec.upgrade_to:
        if not is_setting(target):
            raise TrustRequired(file, "upgrade target", target, "is a command")
    if spec.bug and not re.fullmatch(rf"\w[\w.-]{{0,{NAME_MAX - 1}}}", spec.bug):
        raise TrustRequired(file, "bug", spec.bug, "is not a plain name")
    if world and get_world_traits(world).uses_other_machines:
        raise TrustRequired(file, "world", world, "runs commands on other machines")
    for kind, name in (("system", spec.system), ("workload", workload), ("world", world or "")):
        check_component_is_allowed(file, kind, name)
    system = registry.create_system(spec.system)
    for name, value in [*spec.extra.items(), *(target.split("=", 1) for target in spec.upgrade_to)]:
        if not settings.is_harmless_setting(system, name, value):
            # The value may be a secret, so it is not shown.
            raise TrustRequired(file, "setting", name, "could name a command, a file or an address")


def _check_class_may_load(file: Path, kind: str, name: str, protocol: type) -> None:
    module, colon, _ = name.partition(":")
    if len(name) > NAME_MAX:
        raise TrustRequired(file, kind, name, f"is longer than {NAME_MAX} characters")
    if kind == "system" and is_system_file(name):
        raise TrustRequired(file, kind, name, "is a file that names commands")
    if not colon:
        return
    if not all(module.split(".")):  # Python would import `a` before it rejects `a.` or `a..b`
        raise TrustRequired(file, kind, name, "is not the name of a module")
    found = modules.locate_module(module)
    if found is None:
        error = registry.make_missing_module_error(kind, name, module.partition(".")[0])
        if (directory := search_path.find_module_directory(module, file)) is None:
            raise error
        raise registry.UnknownName(f"{error}, but in {directory}; if you trust this file, add --trust")
    if (reason := modules.explain_import_refusal(found, file)) is not None:
        raise TrustRequired(file, kind, name, reason)
    named: object = registry.import_class(kind, name, search_here=found.needs_current_directory)
    is_fault_kind = protocol is _CustomNemesisProtocol and isinstance(named, FaultKind)
    if not (is_fault_kind or registry.has_protocol_methods(named, protocol)):
        raise TrustRequired(file, kind, name, f"is not a class with the methods of a {kind}")
