"""What is known of a system: a weakness that runs should show, or a promise that they should see kept.

Each adapter lists its own, as `KNOWN`, and `splitbrain survey` tries them all.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from importlib.util import find_spec
from typing import TYPE_CHECKING, Literal, Protocol

if TYPE_CHECKING:  # clients import adapters on hosts that have only the standard library
    from splitbrain.harness.verdict import Verdict


class _Results(Protocol):
    """The fields of `harness.store.Results` that are compared with a known result."""

    @property
    def outcome(self) -> str: ...
    @property
    def summary(self) -> str: ...
    @property
    def verdicts(self) -> Sequence[Verdict]: ...


@dataclass(frozen=True, slots=True)
class Known:
    """A published or documented result, and the run that reproduces it."""

    sentence: str
    run: str
    """Command line options, without `--system`."""
    expected: Literal["valid", "allowed", "invalid"]
    """The outcome: `valid` of every run, the others of at least one."""
    source: str
    """A URL, or the title of a page in the system's documentation."""
    shown: str = ""
    """Text in the evidence that tells this weakness from others."""
    short: bool = False
    """Whether it is quick and reliable enough to run on every change."""

    def matches(self, results: _Results) -> bool:
        """Whether a run shows this result."""
        said = [results.summary, *(one.summary for verdict in results.verdicts for one in verdict.evidence)]
        return results.outcome == self.expected and any(self.shown.lower() in one.lower() for one in said)


def lacking(programs: Mapping[str, str], packages: Mapping[str, str]) -> str | None:
    """What of this is not here, and how to get it; None if all is.

    `programs`: each with its Debian package. `packages`: modules of Python's, each with its name on PyPI.
    """
    for program, package in programs.items():
        if shutil.which(program) is None:
            return f"{program} is not installed: apt-get install {package}"
    for module, package in packages.items():
        if find_spec(module) is None:
            return f"the library {package} is not installed: pip install '{package}'"
    return None
