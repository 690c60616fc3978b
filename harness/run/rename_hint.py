"""Explains a rename that has failed with EXDEV in the `netns` world, although it may work outside a run."""

from __future__ import annotations

import os
import re
from collections.abc import Callable

_CROSS_DEVICE = re.compile(r"cross-device link|\bEXDEV\b", re.IGNORECASE)
_PATH = re.compile(r"""(?<![\w.])/[^\s'"`:,]+""")


def explain_refused_rename(text: str, advise_sharing: Callable[[str], str]) -> str:
    """Return the hint for an error that `text` quotes, or "".

    `advise_sharing` returns the option that shares a directory, or "" if that would be unsafe.
    """
    line = next(filter(_CROSS_DEVICE.search, text.splitlines()), None)
    if line is None:
        return ""
    paths = _PATH.findall(line)[-2:]
    if len(paths) == 2 and os.path.isdir(paths[0]) and _is_within_one_directory(*paths):
        hint = (
            f"the nodes' copy of your files cannot rename the existing directory {paths[0]}. "
            "Let `prepare` copy it to {data}, and use it there"
        )
        # A shared directory is a mount point, which cannot be renamed either.
        option = advise_sharing(os.path.dirname(paths[0]))
        return f"{hint}. To let them rename your own, use {option}" if option else hint
    return (
        "a node cannot rename between /tmp, {data} and your files, which are different file systems. Create "
        "the file beside its target, or set TMPDIR to {data}. To rename a large directory of yours, let "
        "`prepare` copy it to {data}"
    )


def _is_within_one_directory(source: str, target: str) -> bool:
    return os.path.dirname(source) == os.path.dirname(target)
