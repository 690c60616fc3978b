"""Checks the assertions that the nodes have made inside their own code, with an Antithesis SDK.

Verifies
    that no `Always` or `AlwaysOrUnreachable` was false, and that no `Unreachable` was reached, on any node.
    A `Sometimes`, `Reachable` or `Always` that never held is listed as not tested.
Does not verify
    assertions that the SDK has not written. Without Antithesis's instrumentation, most SDKs write nothing
    about an assertion that was never reached.
Algorithm and source
    The run reads the SDKs' output (`harness/run/assertions.py`), and this checker reads its summary. The
    meanings are those of https://antithesis.com/docs/using_antithesis/properties/.
Complexity
    O(operations + assertions).

The summary is the completion of `collect-assertions`: `{"unreadable": 0, "assertions": [{"message": ...,
"type": "Always", "place": "raft.go:12", "required": true, "held": [node], "failed": [node], "details":
...}], "incomplete": [node]}`. `incomplete` names the sources that may have lost lines; old runs lack it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from splitbrain.harness.faults.operations import COLLECT_ASSERTIONS
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Evidence, Validity, Verdict

_LISTED_MAX = 10


@dataclass(frozen=True, slots=True)
class Assertions:
    """Checks that none of the nodes' own assertions has failed."""

    @property
    def name(self) -> str:
        return "assertions"

    def check(self, history: History) -> Verdict:
        found = [completed for begun, completed in history.nemesis if begun.f == COLLECT_ASSERTIONS]
        if not found or found[-1] is None or found[-1].error is not None:
            return self._give_up("The run ended before the nodes' assertions were read.")
        assertions, unreadable = found[-1].value["assertions"], found[-1].value["unreadable"]
        failed = [one for one in assertions if one["failed"]]
        if not failed and (incomplete := found[-1].value.get("incomplete")):
            return self._give_up(
                f"Assertions of {', '.join(incomplete)} may be lost: processes truncated the SDK's file at "
                "the same moment, or it was replaced or could not be read. Do not remove that file, and "
                "use an SDK that appends, such as Go's 0.8 or Python's 0.4."
            )
        if not failed and unreadable:
            return self._give_up(f"{unreadable} lines of the nodes' assertions are not in the SDK's format.")
        if not assertions:
            return self._give_up(
                "No node wrote an assertion: check that the program was built with an Antithesis SDK."
            )
        untested = [
            one["message"] for one in assertions if one["required"] and not (one["held"] or one["failed"])
        ]
        details: dict[str, Any] = {"assertions": len(assertions), "never held": untested}
        if untested:
            more = f"; and {len(untested) - _LISTED_MAX} more" * (len(untested) > _LISTED_MAX)
            details["untested"] = (
                f"Not tested, because these assertions never held: {'; '.join(untested[:_LISTED_MAX])}{more}."
            )
        evidence = [_describe_failure(one) for one in failed[:_LISTED_MAX]]
        valid: Validity = "invalid" if failed else "valid"
        summary = f"None of the nodes' {len(assertions)} assertions failed."
        if failed:
            named = [f"“{one['message']}” on {', '.join(one['failed'])}" for one in failed[:_LISTED_MAX]]
            summary = f"Failed: {'; '.join(named)}."
        return Verdict(checker=self.name, valid=valid, summary=summary, evidence=evidence, details=details)

    def _give_up(self, why: str) -> Verdict:
        return Verdict(checker=self.name, valid="unknown", outcome="test", summary=why)


def _describe_failure(assertion: Mapping[str, Any]) -> Evidence:
    place = f" ({assertion['place']})" if assertion["place"] else ""
    details = f", with {assertion['details']}" if "details" in assertion else ""
    return Evidence(
        kind="failed-assertion",
        summary=f"{assertion['type']} “{assertion['message']}”{place} failed on "
        f"{', '.join(assertion['failed'])}{details}.",
        details={"kind": assertion["message"], "nodes": assertion["failed"]},
    )
