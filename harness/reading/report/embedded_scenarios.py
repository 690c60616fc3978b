"""Prepares a run's fault script and scenarios for the archive in its report, without their secrets."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import msgspec

from splitbrain.harness.records.spec import BaseSpec
from splitbrain.harness.store import (
    StoreError,
    TestRecord,
    night_files,
    paths,
    read_results,
    redaction,
)
from splitbrain.harness.store.commands import has_run_options
from splitbrain.harness.store.public_files import PublicFiles
from splitbrain.harness.store.redaction import HIDDEN
from splitbrain.harness.support.secrecy import Secrets

SCENARIOS = (night_files.FAULT_SCRIPT, "scenario.json", night_files.SMALL)

_UNREADABLE = (OSError, StoreError, msgspec.MsgspecError, ValueError, RecursionError)
_RECORDED_DATA = ("operations", "faults", "startup", "script", "lookups")


def read_public_scenarios(public: PublicFiles) -> dict[str, bytes]:
    """Return the files by name. A damaged one is left out, because its secrets cannot be found."""
    found: dict[str, bytes] = {}
    with suppress(*_UNREADABLE):
        record = msgspec.json.decode(public.read("test.json"), type=TestRecord)
        if has_run_options(record.command) and read_results(public.directory).outcome == "valid":
            return found  # no printed command names them
        for name in SCENARIOS:
            with suppress(*_UNREADABLE):
                data = paths.require_safe_path(public.directory / name).read_bytes()
                found[name] = _hide_secrets(data, record, public.secrets)
    return found


def _hide_secrets(data: bytes, record: TestRecord, secrets: Secrets) -> bytes:
    fields = msgspec.json.decode(data, type=dict[str, Any])
    changes = _hide_in_options(msgspec.convert(fields, BaseSpec), record, secrets)
    for name in ("failure", "key"):
        changes[name] = secrets.hide_in(fields.get(name))
    if secrets.find(data):
        for name in _RECORDED_DATA:
            changes[name] = secrets.hide_in(fields.get(name), secrets.hide_distinctly)
    hidden = {name: changes.get(name, value) for name, value in fields.items()}
    return data if hidden == fields else msgspec.json.encode(hidden)


def _hide_in_options(spec: BaseSpec, record: TestRecord, secrets: Secrets) -> dict[str, Any]:
    """Hide at least what test.json does. Its writer knew secrets that a later process cannot find."""

    def choose(own: Any, recorded: Any) -> Any:
        return recorded if own and HIDDEN in str(recorded) else own

    spec = redaction.hide_in_options(spec, secrets)
    return {
        "extra": {name: choose(value, record.extra.get(name)) for name, value in spec.extra.items()},
        "upgrade_to": choose(spec.upgrade_to, record.upgrade_to),
        "agent": choose(spec.agent, record.agent),
        "client": choose(spec.client, record.client),
    }
