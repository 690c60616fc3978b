"""The protocol of a checker, which workloads, the loop and the judge share."""

from __future__ import annotations

from typing import Protocol

from splitbrain.harness.history import History
from splitbrain.harness.verdict import Verdict


class Checker(Protocol):
    """A check of one property of a finished history.

    Any object with `name` and `check` is a checker:

        class NonNegative:
            name = "non-negative"

            def check(self, history):
                reads = [op for op in history.ops if op.type == "ok" and op.f == "read"]
                if any((op.value or 0) < 0 for op in reads):
                    return Verdict(checker=self.name, valid="invalid", summary="A read was negative.")
                return Verdict(checker=self.name, valid="valid", summary="No read was negative.")
    """

    @property
    def name(self) -> str:
        """The name that identifies the checker in verdicts and reports."""
        ...

    def check(self, history: History) -> Verdict:
        """Check the history. Return an `unknown` verdict if the checker cannot decide."""
        ...
