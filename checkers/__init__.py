"""Checkers take a history and return a verdict. They do not depend on the code that runs tests."""

from __future__ import annotations

from typing import Protocol

from splitbrain.harness.history import History
from splitbrain.harness.verdict import Verdict


class Checker(Protocol):
    """The protocol of a checker: an object that tests a history for one property.

    Any object with a `name` and a `check` method is a checker:

        class NoFailures:
            name = "no-failures"

            def check(self, history):
                failed = sum(op.type == "fail" for op in history.ops)
                valid = "invalid" if failed else "valid"
                return Verdict(checker=self.name, valid=valid, summary=f"{failed} operations failed.")

    `check` must not modify the history, and returns `unknown` if it cannot decide. It may run for a long
    time: the caller enforces the time limit.
    """

    @property
    def name(self) -> str: ...

    def check(self, history: History) -> Verdict: ...
