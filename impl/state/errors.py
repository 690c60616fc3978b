"""The exceptions for invalid input to the state machine. The state is unchanged after each of them."""

from __future__ import annotations

from splitbrain.impl.formats.versions import USE_NEWER


class StateError(Exception):
    """Base of all errors of the state machine."""


class GarbledCommand(StateError):
    """A committed command cannot be decoded. The server must stop without applying it, because skipping it
    would make the replicas diverge.

    Checksums protect the log, so the likely cause is a command of a newer release.
    """

    def __init__(self, index: int, why: str) -> None:
        super().__init__(
            f"the command at index {index} is malformed: {why}. If a newer version wrote it, {USE_NEWER}"
        )
        self.index = index


class GarbledSnapshot(StateError):
    """A snapshot cannot be decoded. The state is unchanged."""


class IndexOutOfOrder(StateError):
    """A log index was applied twice or after a later one, which is a bug in the caller."""

    def __init__(self, index: int, last_applied: int) -> None:
        super().__init__(f"index {index} comes after {last_applied}")
        self.index = index
        self.last_applied = last_applied
