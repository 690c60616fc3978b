"""Writes the table of docs/proconsul/claims.md from `harness.reading.index.claims`."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

from splitbrain.harness.reading.index.claims import CLAIMS, SCALE_CLAIM, SCALE_COMMAND, Claim

PAGE = Path(__file__).parents[2] / "docs" / "proconsul" / "claims.md"


def build_command(claim: Claim) -> list[str]:
    return ["splitbrain", "test", *claim.test.arguments, "--world=sim", "--seed=1"]


def render() -> str:
    rows = [["claim", "command", "fails with", "failure key"], ["---"] * 4]
    for claim in CLAIMS:
        cells = shlex.join(build_command(claim)), f"--bug={claim.bug}", claim.failure_key
        rows.append([claim.sentence, *(f"`{cell}`" for cell in cells)])
    rows.append([SCALE_CLAIM, f"`{SCALE_COMMAND}`", "none: it is a measurement", ""])
    table = "".join(f"| {' | '.join(row)} |\n" for row in rows)
    page, count = re.subn(r"^\| claim \|.*\n(\|.*\n)*", table, PAGE.read_text(), flags=re.MULTILINE)
    assert count == 1
    return page


if __name__ == "__main__":
    PAGE.write_text(render())
