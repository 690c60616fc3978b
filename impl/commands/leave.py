"""`proconsul leave`: tell an agent to leave its cluster and exit.

Source: Consul, command/leave.
"""

from __future__ import annotations

from splitbrain.impl.commands._base import Arguments, Command, print_line
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client


def _leave_cluster(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    Client(arguments).request_json("PUT", "/v1/agent/leave")
    print_line("The agent has left")


COMMANDS = (
    Command("leave", "Tell the agent to leave the cluster and exit", _leave_cluster, flags=CLIENT_FLAGS),
)
