"""Loads a stored run, so that today's checkers can judge it again.

The run is checked with what `test.json` recorded, and not with today's adapter and nemesis: they may have
changed, be absent, or depend on a setting that the record hides as a secret. Only a user's workload gets a
whole `Test`. What that needs is slow to import, and is imported late.
"""

from __future__ import annotations

from pathlib import Path

from splitbrain import workloads
from splitbrain.harness import registry, store, trust
from splitbrain.harness.assembly import find_workload
from splitbrain.harness.records.spec import IDLE
from splitbrain.harness.run_view import RunView, build_stored_run
from splitbrain.harness.store import TestRecord


def load_stored_run(directory: Path, *, untrusted: bool = False, own_code_only: bool = False) -> RunView:
    """Return the view of the stored run in `directory`, from which its checkers are built.

    The run's test.json may name Python modules. With `untrusted`, no such module is imported. With
    `own_code_only`, a module is imported only if `harness.trust` considers it the user's own code.

    Raises StoreError, `trust.TrustRequired`, `registry.UnknownName` or `nemesis.NemesisError`.
    """
    record = store.read_test_record(directory)
    if own_code_only and not untrusted:
        untrusted = not _should_import_user_code(directory / "test.json", record)
    is_incomplete = record.said is None and record.judging is not None  # no release wrote such a record
    if untrusted or is_incomplete:
        _require_no_user_code(record)
    if record.judging is None:
        from splitbrain.harness.first_format import complete_record

        record = complete_record(record, directory)
    workload = find_workload(record.workload)
    if untrusted or record.workload in workloads.get_workload_class_paths():
        return build_stored_run(record, workload)
    from splitbrain.harness.stored_test import build_stored_test

    return build_stored_test(record, workload)


def _require_no_user_code(record: TestRecord) -> None:
    """Raise `registry.UnknownName` if the run cannot be judged without importing users' code."""
    if record.said is None:
        raise registry.UnknownName(
            f"this run's record is too old to list the promises of {record.system}: judging it needs the "
            "adapter"
        )
    if record.workload not in (*workloads.get_workload_class_paths(), IDLE):
        raise registry.UnknownName(
            f"the workload {record.workload} is not built in, and a report's code is not imported: judge the "
            "history with --model, or if you trust this file, add --trust"
        )


def suggest_trust_flag(directory: Path, record: TestRecord) -> list[str]:
    """Return `["--trust"]` if `splitbrain check` would refuse this run without that flag, and otherwise `[]`.

    The result is meant for a command that is suggested to the user. Call this only for a run that the user
    has just made, because other runs may not deserve trust.
    """
    return trust.list_trust_flag_if_required(
        lambda: _should_import_user_code(directory / "test.json", record)
    )


def _should_import_user_code(file: Path, record: TestRecord) -> bool:
    """Return whether the adapter and workload modules that a stored run names should be imported to check it
    again.

    The result is True if the check needs the modules and they are the user's own code. It is False if the run
    can be checked without them. Otherwise `trust.TrustRequired` or `registry.UnknownName` is raised.
    """
    if record.said is not None and ":" not in record.workload:
        return False
    trust.check_component_is_allowed(file, "workload", record.workload)
    try:
        trust.check_component_is_allowed(file, "system", record.system)
    except registry.UnknownName:
        # The record can stand in for an adapter that is absent.
        if record.said is None or record.judging is None:
            raise
    if record.judging is None:
        trust.check_component_is_allowed(file, "world", record.world)
        trust.check_nemeses_are_allowed(file, record.nemesis)
    return True
