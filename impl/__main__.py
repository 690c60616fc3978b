"""`proconsul COMMAND ...`, also `python -m splitbrain.impl COMMAND ...`. `impl.commands` has the commands."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from splitbrain.impl import commands

if TYPE_CHECKING:
    from splitbrain.impl.program import AgentFactory, AgentRunner


def main(argv: Sequence[str] | None = None, agent: AgentFactory | None = None) -> int:
    """Run the command line and return the exit code.

    `agent`, if given, is the factory that creates the agent. Tests use it to run an agent with a known bug.
    """
    arguments = list(sys.argv[1:] if argv is None else argv)
    if agent is not None and arguments[:1] == ["agent"]:
        from splitbrain.impl.commands.agent import run_agent_command

        return run_agent_command(arguments[1:], agent)
    return commands.main(arguments)


def program(arguments: Sequence[str]) -> AgentRunner:
    """Return the `AgentRunner` for the command line `arguments`. The simulator calls this instead of starting
    a process."""
    from splitbrain.impl.program import program as agent_program  # Only an agent needs it.

    return agent_program(arguments)


if __name__ == "__main__":
    sys.exit(main())
