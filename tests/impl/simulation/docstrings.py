"""Reads the rules and invariants that modules state in their docstrings."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).parents[3]


def read_docstrings(directory):
    return {
        path.stem: ast.get_docstring(ast.parse(path.read_text())) for path in (ROOT / directory).glob("*.py")
    }


def list_invariants():
    return set(
        re.findall(r"^- ([\w ]+):", "\n".join(read_docstrings("impl/simulation/shell").values()), re.M)
    )
