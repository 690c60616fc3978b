"""`proconsul leave`: tell an agent to leave its cluster and exit.

Source: Consul, command/leave.
"""

from __future__ import annotations

from splitbrain.impl.commands._base import Command, Given, say
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client


def _leave(given: Given) -> None:
    given.only(0)
    Client(given).ask("PUT", "/v1/agent/leave")
    say("Graceful leave complete")


COMMANDS = (Command("leave", "Tell the agent to leave the cluster and exit", _leave, flags=CLIENT_FLAGS),)
