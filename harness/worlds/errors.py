"""The errors that worlds and clusters raise."""

from __future__ import annotations


class SetupError(Exception):
    """An error that prevents a run from starting, such as a missing program or a system that did not come up.

    The message includes the remedy.
    """


class InjectionError(Exception):
    """An error raised when a fault could not be injected or healed.

    It means that the run did not test what it was meant to test.
    """


class WorldError(BaseException):
    """An error raised when the program under test cannot run in this world, or loops forever.

    The message gives the location. The class derives from BaseException so that the program's own
    `except Exception` cannot swallow it.
    """
