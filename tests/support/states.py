"""State machines of all features, for tests."""

from __future__ import annotations

from splitbrain.impl.features import COMMANDS, TABLES
from splitbrain.impl.state import StateMachine


def empty() -> StateMachine:
    """As a server has it that starts for the first time."""
    return StateMachine(TABLES, COMMANDS)
