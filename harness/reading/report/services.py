"""Names the service of an application in which a failure occurred, and the program that it runs."""

from __future__ import annotations

import re
import shlex
from typing import NamedTuple

from splitbrain.harness.reading.report.run_files import StoredRun
from splitbrain.harness.reading.report.story import Story


class FailedService(NamedTuple):
    """A service that exited, or logged the error that failed the run."""

    name: str
    program: str
    """Its image or executable, or "" if that is unknown."""

    def __str__(self) -> str:
        return f"{self.name} (`{self.program}`)" if self.program else self.name


def find_failed_service(run: StoredRun, story: Story) -> FailedService | None:
    """Return None if all nodes are alike, or if the failure is not one node's own."""
    if run.test is None or len(run.test.roles.services) < 2 or not story.errors:
        return None
    node = story.errors[0].node
    name = next((name for name, hosts in run.test.roles.services.items() if node in hosts), node)
    if run.setup is None or (setup := run.setup.nodes.get(node)) is None:
        return FailedService(name, "")
    return FailedService(name, setup.image or name_program(next(iter(setup.starts), "")))


def name_program(command: str) -> str:
    """Return the executable that a shell's command starts, or "" if that is not obvious."""
    try:
        words = shlex.split(re.sub(r"\$\([^()]*\)", "$", command))
    except ValueError:
        return ""
    while words and re.match(r"\w+=|(?:env|exec)$", words[0]):
        del words[0]
    name = words[0].rpartition("/")[2] if words else ""
    if name in ("sh", "bash") and len(words) > 2 and re.fullmatch(r"-\w*c", words[1]):
        script = re.split(r"[;&\n]\s*exec ", words[2])[-1].strip()
        return "" if re.search(r"[;&|\n]", script) else name_program(script)
    return name if re.fullmatch(r"\w[\w.+-]*", name) else ""
