"""The commands that docs/tutorials/raft.md shows."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
COMMANDS = re.findall(
    r"^splitbrain ((?:test|replay) .+)$", (ROOT / "docs/tutorials/raft.md").read_text(), re.MULTILINE
)
