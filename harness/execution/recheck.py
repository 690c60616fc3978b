"""Rebuilds the test of a stored run, so that today's checkers can judge it again.

The run is checked with what `test.json` recorded, and not with today's adapter and nemesis: they may have
changed, be absent, or depend on a setting that the record hides as a secret.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.harness import assembly, registry, run_metadata, store, trust
from splitbrain.harness.execution import stored_test
from splitbrain.harness.run.checking import decide_outcome
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.test import Test


def load_stored_test(directory: Path, *, untrusted: bool = False, own_code_only: bool = False) -> Test:
    """Rebuild the `Test` of the stored run in `directory`, in order to check its history again.

    The returned test cannot be run. The run's test.json may name Python modules. With `untrusted`, no such
    module is imported. With `own_code_only`, a module is imported only if `harness.trust` considers it the
    user's own code.

    Raises StoreError, `trust.TrustRequired`, `registry.UnknownName` or `nemesis.NemesisError`.
    """
    record = store.read_test_record(directory)
    if own_code_only and not untrusted:
        untrusted = not _should_import_user_code(directory / "test.json", record)
    if record.judging is None:
        try:
            results = store.read_results(directory)
        except FileNotFoundError:
            results = None
        record = _upgrade_legacy_test_record(record, results, untrusted)
    return stored_test.build_test_for_recheck(record, untrusted=untrusted)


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
    is_self_contained = record.said is not None and ":" not in record.workload
    if is_self_contained and record.judging is not None:
        return False
    try:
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
    except (trust.TrustRequired, registry.UnknownName):
        if is_self_contained:
            return False
        raise
    return True


def _upgrade_legacy_test_record(record: TestRecord, results: Results | None, untrusted: bool) -> TestRecord:
    """Return a copy of a format 1 test.json record, with the fields that later formats added.

    Those are the adapter's properties (`said`) and the verdict settings (`judging`). The values come from
    rebuilding the test, and are corrected to agree with the stored `results`, if there are any.
    """
    try:
        test = assembly.build_test(record, from_record=untrusted)
    except registry.UnknownName:
        if record.said is None:
            raise
        test = assembly.build_test(record, from_record=True)
    said = record.said or run_metadata.collect_adapter_and_world_properties(
        test, registry.create_world(record.world)
    )
    judging = run_metadata.collect_verdict_settings(test)
    judging.collects_evidence = judging.judges_convergence = judging.judges_mismatches = False
    if results is not None:
        verdicts = {verdict.checker: verdict.valid for verdict in results.verdicts}
        if said.replicated and "replicas" not in verdicts:
            # Either a replay without final operations, or a release that did not compare replicas.
            judging.final = record.said is None
            said = msgspec.structs.replace(said, replicated=False)
        if verdicts.get("faults", "valid") == "valid":
            judging.asked = []  # no requested fault was missing
        # A scenario sets `safety_only` itself. The stored outcome shows whether it mattered.
        agreement = {}
        for safety_only in (judging.safety_only, not judging.safety_only):
            outcome, summary = decide_outcome(results.verdicts, results.problems, safety_only)
            agreement[safety_only] = outcome == results.outcome, summary == results.summary
        judging.safety_only = max(agreement, key=agreement.__getitem__)
    return msgspec.structs.replace(record, said=said, judging=judging)
