"""Completes a test.json of format 1, which lacks `judging`, and in the earliest releases also `said`."""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.harness import assembly, registry, run_metadata, store
from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.operations import parse_fault_name
from splitbrain.harness.run.checking import decide_outcome
from splitbrain.harness.store import Results, TestRecord, VerdictSettingsRecord


def complete_record(record: TestRecord, directory: Path) -> TestRecord:
    """Return the record of the run in `directory` with `said` and `judging`, which fit its stored results.

    A record without `said` needs its adapter, world and nemeses, so this imports them.
    """
    said = record.said
    if said is None:
        test = assembly.build_test(record)
        said = run_metadata.collect_adapter_and_world_properties(test, registry.create_world(record.world))
        judging = test.judging
    else:
        judging = _infer_verdict_settings(record)
    judging.collects_evidence = judging.judges_convergence = judging.judges_mismatches = False
    try:
        results = store.read_results(directory)
    except FileNotFoundError:
        return msgspec.structs.replace(record, said=said, judging=judging)
    verdicts = {verdict.checker: verdict.valid for verdict in results.verdicts}
    if said.replicated and "replicas" not in verdicts:
        # Either a replay without final operations, or a release that did not compare replicas.
        judging.final = record.said is None
        said = msgspec.structs.replace(said, replicated=False)
    if verdicts.get("faults", "valid") == "valid":
        judging.asked = []  # no requested fault was missing
    judging.safety_only = _was_safety_only(results, judging.safety_only)
    return msgspec.structs.replace(record, said=said, judging=judging)


def _infer_verdict_settings(record: TestRecord) -> VerdictSettingsRecord:
    """Return the settings that follow from the record's chart marks: each requested fault has one."""
    asked = [sorted({parse_fault_name(f) for f in mark.start}) for mark in record.marks]
    plan = record.plan
    if plan.mixture == "swarm":  # any of its kinds is enough
        asked = [sorted({kind for kinds in asked for kind in kinds})]
    # The marks do not show whether a swarm has broken a disk. Only the stored outcome does.
    safety_only = any(get_fault_kind(kind).safety_only for kind in plan.kinds)
    return VerdictSettingsRecord(final=True, safety_only=safety_only, asked=asked)


def _was_safety_only(results: Results, presumed: bool) -> bool:
    """Return the value of `safety_only` that explains the stored outcome best. A scenario may have set it."""
    agreement = {}
    for safety_only in (presumed, not presumed):
        outcome, summary = decide_outcome(results.verdicts, results.problems, safety_only)
        agreement[safety_only] = outcome == results.outcome, summary == results.summary
    return max(agreement, key=agreement.__getitem__)
