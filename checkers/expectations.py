"""Checks operations that change one node and observe the effect themselves.

Such an operation returns `{"expected": {...}, "observed": {...}}`, with the same names in both.

Verifies
    that each observation is as expected. The verdict is unknown if a required function never succeeded.

Does not verify
    anything between operations. A client must report `info` if a fault may have changed its observation.

Algorithm and source
    Comparison, as in a unit test.

Complexity
    O(operations).
"""

from __future__ import annotations

from dataclasses import dataclass

from splitbrain.checkers._common.findings import RuleResults
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Verdict


@dataclass(frozen=True, slots=True)
class Expectations:
    """Checks that operations observed what they expected, and that each function in `required` did."""

    required: tuple[str, ...]

    @property
    def name(self) -> str:
        return "expectations"

    def check(self, history: History) -> Verdict:
        findings = RuleResults()
        for begun, ended in history.pairs():
            if ended is not None and ended.type == "ok" and isinstance(ended.value, dict):
                for name, expected in ended.value.get("expected", {}).items():
                    observed = ended.value["observed"].get(name)
                    text = f"showed {name} {observed!r} after {begun.f} {begun.value}, and not {expected!r}"
                    findings.require(observed == expected, begun.f, text, begun, ended)
        return findings.build_verdict(self.name, self.required)
