"""The cases in which a user writes a scripted test without any assertion: a write, a fault, and some calls.

They differ in how the test reaches the server, what it names its calls, and what else it does. They run on
real processes, because a test's commands need them.

Rules
-----
1. No broken system may pass. It may be `unknown`.
2. A twin must pass.

To add a bug, add it to `DIMENSIONS`, and its behaviour to planted/planted_shelf.py.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass, replace
from random import Random

from benchmarks.judgement.cases import Expectation

DIMENSIONS = {
    "bug": ("wipes", "empties", "read-only", "unreadable"),
    "calls": ("client", "library", "request", "command"),
    "names": ("write-read", "set-get", "put-get"),
    "seeding": ("test", "fixture"),
    "between": ("nothing", "ls", "ping"),
    "checker": ("none", "own"),
    "fault": ("kill", "terminate"),
}


@dataclass(frozen=True, slots=True)
class ScriptedCase:
    """A broken server, or its twin, with the test in planted/planted_script.py that it gets."""

    bug: str
    calls: str
    names: str
    seeding: str
    between: str
    checker: str
    fault: str
    is_twin: bool = False

    @property
    def labels(self) -> dict[str, str]:
        return {dimension: getattr(self, dimension) for dimension in DIMENSIONS}

    @property
    def name(self) -> str:
        return ".".join(["script", *self.labels.values(), *(["twin"] if self.is_twin else [])])

    @property
    def twin(self) -> ScriptedCase:
        return replace(self, is_twin=True)

    @property
    def expectation(self) -> Expectation:
        return "pass" if self.is_twin else "no pass"

    def format_system_file(self) -> str:
        bug = "none" if self.is_twin else self.bug
        return "\n".join(
            [
                f'command = "python3 planted_shelf.py {bug}"',
                "nodes = 1",
                "port = 8080",
                'recovery = "5s"',  # a broken server takes all of this time, which is real
                'promises = ["register"]',
                "[http]",
                'read = { request = "GET /{key}", missing = 404 }',
                'write = { request = "PUT /{key}", body = "{value}" }',
            ]
        )

    def format_test_file(self) -> str:
        return "\n".join(
            [
                "import pytest",
                "from planted_script import calls, test_a_write_survives",
                f"pytestmark = pytest.mark.splitbrain(system='{self.name}.toml')",
                "@pytest.fixture",
                "def style():",
                f"    return {self.labels!r}",
            ]
        )


def _list_cases() -> list[ScriptedCase]:
    cases = itertools.starmap(ScriptedCase, itertools.product(*DIMENSIONS.values()))
    return [case for case in cases if case.calls != "client" or case.names == "write-read"]


def draw_scripted_cases(seed: int) -> list[ScriptedCase]:
    cases = _list_cases()
    return Random(seed).sample(cases, len(cases))


def find_scripted_case(name: str) -> ScriptedCase | None:
    """Return the case or twin of this name."""
    return next((one for case in _list_cases() for one in (case, case.twin) if one.name == name), None)
