"""The run loop: phases, interpreter, recorder and checking."""

from typing import TYPE_CHECKING

from splitbrain._compat.finder import forward_names

if not TYPE_CHECKING:
    __getattr__ = forward_names(__name__)
