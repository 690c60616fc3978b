"""Tells a Python program's own frames from those of its libraries.

Rules
-----
1. If the stack has a function that is not installed as a package, all installed packages are libraries.
2. Otherwise the program is installed too, and the stack does not show which package it is. The top level of a
   script does not count for rule 1, because an installed program is started by such a script.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from splitbrain.harness.log_errors.formats import PYTHON, search

_LIBRARY = r'/(?:site|dist)-packages/|File "(?:<string>|[^"]*\.p(?:yx|xi|xd))"'
"""An installed package, generated code, or a compiled extension."""


def drop_library_frames(frames: Sequence[re.Match[str]]) -> Sequence[re.Match[str]]:
    """Return the program's own frames, or all frames if the stack does not show which those are."""
    own = [frame for frame in frames if not (search(_LIBRARY, frame[0]) or search(PYTHON.foreign, frame[0]))]
    has_own_function = any("<module>" not in frame[0] for frame in own)
    return own if has_own_function else frames
