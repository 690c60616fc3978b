"""Sections of a Markdown file that programs write: each replaces its own and leaves the others alone."""

from __future__ import annotations

import re
from pathlib import Path

IN_WHOLE_AGENTS = "In whole agents"
"""What `benchmarks.simulated_mutants` writes of store/mutants.md."""
ON_REAL_PROCESSES = "On real processes"
"""What `benchmarks.real_mutants` writes of it; `benchmarks.mutants` writes the rest."""


def replace_section(text: str, heading: str, body: str) -> str:
    """Return `text` with `body` under the heading `## heading`. An existing section is replaced; otherwise
    the section is appended."""
    section = f"## {heading}\n\n{body.strip()}\n"
    found = re.search(rf"^## {re.escape(heading)}\n.*?(?=^## |\Z)", text, re.MULTILINE | re.DOTALL)
    if found is None:
        return f"{text.rstrip()}\n\n{section}".lstrip()
    rest = text[found.end() :]
    return f"{text[: found.start()]}{section}{chr(10) if rest else ''}{rest}"


def find_section(text: str, heading: str) -> str | None:
    """Return the body of the section `## heading`, or None if there is no such section."""
    found = re.search(rf"^## {re.escape(heading)}\n(.*?)(?=^## |\Z)", text, re.MULTILINE | re.DOTALL)
    return None if found is None else found[1].strip()


def write_section(path: Path, heading: str, body: str) -> None:
    """Write the section `## heading` into the file at `path`, creating the file if necessary."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(replace_section(path.read_text() if path.exists() else "", heading, body))
