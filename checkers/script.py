"""Reports whether the assertions of a scripted test held, so that its report has the test's outcome.

Verifies
    that the test's function returned without an exception.
Does not verify
    anything about the system that the test itself does not assert.
Algorithm and source
    The `cluster` fixture records the outcome as the completion of `script-end`: `{"failure": text or null}`.
    It also has "timeout" if the test waited in vain, or is `{"unfinished": why}`. Complexity O(operations).
"""

from __future__ import annotations

from dataclasses import dataclass

from splitbrain.harness.faults.timeline import SCRIPT, SCRIPT_CALL, SCRIPT_END
from splitbrain.harness.history import History
from splitbrain.harness.verdict import EXCUSED_BY, Evidence, Verdict


@dataclass(frozen=True, slots=True)
class ScriptOutcome:
    """Checks that a scripted test ran to its end."""

    @property
    def name(self) -> str:
        return SCRIPT

    def check(self, history: History) -> Verdict:
        done = [
            completed for _, completed in history.nemesis if completed is not None and completed.error is None
        ]
        end = next((one.value for one in done if one.f == SCRIPT_END), None)
        if end is None or "unfinished" in end:
            why = end["unfinished"] if end else "the run ended first"
            return Verdict(
                checker=self.name, valid="unknown", outcome="test", summary=f"The test did not finish: {why}."
            )
        if end["failure"] is None:
            calls = sum(one.f == SCRIPT_CALL for one in done)
            summary = f"The test's assertions held, after {calls} request{'s' * (calls != 1)} of its own."
            return Verdict(checker=self.name, valid="valid", summary=summary)
        evidence = Evidence(
            kind="failed-assertion", summary=end["failure"], details={"kind": end.get("test", "a test")}
        )
        return Verdict(
            checker=self.name,
            valid="invalid",
            outcome="liveness" if end.get("timeout") else "safety",
            details={EXCUSED_BY: ["client"]},
            summary=end["failure"].partition("\n")[0],
            evidence=[evidence],
        )
