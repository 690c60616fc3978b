"""Checkers take a history and return a verdict. They do not depend on the code that runs tests.

A checker must not modify the history. It may run for a long time: the caller enforces the time limit.
"""

from splitbrain.harness.records.checker import Checker as Checker
