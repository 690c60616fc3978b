"""What can be wrong with what is given to the state machine. None of these leaves it changed."""

from __future__ import annotations

from splitbrain.impl.formats.versions import USE_NEWER


class StateError(Exception):
    """The state machine cannot do what it was told."""


class GarbledCommand(StateError):
    """A committed command cannot be understood: every replica must stop before it, or they part ways.

    Checksums protect the log, so the likely cause is a command of a newer release.
    """

    def __init__(self, index: int, why: str) -> None:
        super().__init__(
            f"the command at index {index} is malformed: {why}. If a newer version wrote it, {USE_NEWER}"
        )
        self.index = index


class GarbledSnapshot(StateError):
    """A snapshot cannot be understood; the state is what it was before."""


class IndexOutOfOrder(StateError):
    """An index was applied twice or late: the caller lost track of what it has applied."""

    def __init__(self, index: int, last_applied: int) -> None:
        super().__init__(f"index {index} comes after {last_applied}")
        self.index = index
        self.last_applied = last_applied
