"""The earlier name of `splitbrain.checkers.unpromised`."""

from splitbrain.checkers.unpromised import *  # noqa: F403
