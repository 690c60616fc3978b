"""`proconsul reload`: tell an agent to reload its configuration files.

Source: Consul, command/reload.
"""

from __future__ import annotations

from splitbrain.impl.commands._base import Command, Given, say
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client


def _reload(given: Given) -> None:
    given.only(0)
    waiting = Client(given).ask("PUT", "/v1/agent/reload")["AfterRestart"]
    say("Configuration reload triggered")
    if waiting:
        say(f"Only a restart changes {', '.join(waiting)}")


COMMANDS = (
    Command(
        "reload",
        "Reload the agent's configuration files",
        _reload,
        about="The agent rereads its configuration files, as on SIGHUP, and lists the settings that need a "
        "restart. If a file has an error, nothing changes.",
        flags=CLIENT_FLAGS,
    ),
)
