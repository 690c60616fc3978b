"""`proconsul exec`: Consul's remote execution, which is always disabled here."""

from __future__ import annotations

from splitbrain.impl.commands._base import Arguments, Command, CommandFailed


def _refuse_exec(arguments: Arguments) -> None:
    raise CommandFailed(
        "Remote execution is always disabled (disable_remote_exec): access to one agent would give control "
        "of all machines."
    )


COMMANDS = (Command("exec", "Run a command on all nodes (always disabled)", _refuse_exec, "COMMAND"),)
