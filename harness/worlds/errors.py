"""The errors that worlds and clusters raise."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

SLOW_START = "slow-start"
"""The code of a `SetupError` for a node that runs, but did not become ready in time."""

BEFORE_WORKLOAD = "before-workload"
"""The status of a set-up's problem that arose before the workload or a fault had any part in the run."""


class SetupError(Exception):
    """An error that prevents a run from starting, such as a missing program or a system that did not come up.

    The message includes the remedy. `code` becomes the code of the run's problem.
    """

    code: str | None = None

    def __init__(self, *args: object, code: str | None = None) -> None:
        super().__init__(*args)
        if code is not None:
            self.code = code


class InvariantReport(str):
    """The description of a broken invariant, with the invariant's name and the node that it is about.

    It is a string because the callbacks of `Cluster.on_violation` take one.
    """

    invariant: str
    node: str | None
    place: Mapping[str, Any] | None = None
    """The fields of a `harness.store.violation.ViolationPlace`, if the program's checker knows them."""

    def __new__(cls, text: str, invariant: str = "", node: str | None = None) -> InvariantReport:
        report = super().__new__(cls, text)
        report.invariant, report.node = invariant, node
        return report


class InjectionError(Exception):
    """An error raised when a fault could not be injected or healed.

    It means that the run did not test what it was meant to test.
    """


class WorldError(BaseException):
    """An error raised when the program under test cannot run in this world, or loops forever.

    The message gives the location. The class derives from BaseException so that the program's own
    `except Exception` cannot swallow it.
    """
