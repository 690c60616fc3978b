"""The command that runs an agent with a known bug, or lists the bugs if it has no arguments."""

from __future__ import annotations

import sys
from collections.abc import Sequence

from splitbrain.impl import bugs
from splitbrain.impl.__main__ import main
from splitbrain.impl.program import USAGE_ERROR, AgentRunner
from splitbrain.impl.program import program as agent_program


def program(arguments: Sequence[str]) -> AgentRunner:
    """Return an `AgentRunner` for an agent with a known bug. The simulator calls this instead of starting a
    process (`harness.worlds.sim.programs`).

    The first argument is the bug's name, and the rest is the agent's command line.
    """
    return agent_program(list(arguments[1:]), bugs.make_agent_factory(arguments[0]))


def list_bugs_or_run_agent(arguments: Sequence[str]) -> int:
    """List the bugs or run an agent with one, and return the exit code."""
    if not arguments:
        for name, part in bugs.list_bugs().items():
            sys.stdout.write(f"{name}: {bugs.describe_bug(part)}\n")
        return 0
    if arguments[0] not in bugs.list_bugs():
        sys.stderr.write(f"no bug {arguments[0]!r}: without arguments all are listed\n")
        return USAGE_ERROR
    return main(list(arguments[1:]), agent=bugs.make_agent_factory(arguments[0]))


if __name__ == "__main__":
    sys.exit(list_bugs_or_run_agent(sys.argv[1:]))
