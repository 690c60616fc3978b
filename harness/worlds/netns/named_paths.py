"""Finds the paths that each node's commands name."""

from __future__ import annotations

import os
import re

from splitbrain.harness.worlds.real.launches import LaunchLog

_PATH = re.compile(r"""(?<![\w./])/[^\s'",;:=&|<>()]+""")


def find_named_paths(log: LaunchLog) -> dict[str, list[str]]:
    """Return the absolute paths in each node's arguments and variables, without symbolic links."""
    named = {}
    for node, launches in log.by_node.items():
        words = [str(word) for launch in launches for word in (*launch.argv, *launch.env.values())]
        named[node] = sorted({os.path.realpath(path) for word in words for path in _PATH.findall(word)})
    return named
