"""`proconsul reload`: tell an agent to reload its configuration files.

Source: Consul, command/reload.
"""

from __future__ import annotations

from splitbrain.impl.commands._base import Arguments, Command, print_line
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client


def _reload_agent(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    waiting = Client(arguments).request_json("PUT", "/v1/agent/reload")["AfterRestart"]
    print_line("The configuration is reloaded")
    if waiting:
        print_line(f"Restart the agent to apply the changes to {', '.join(waiting)}")


COMMANDS = (
    Command(
        "reload",
        "Reload the agent's configuration files",
        _reload_agent,
        about="The agent rereads its configuration files, as on SIGHUP, and lists the settings that need a "
        "restart. If a file has an error, nothing changes.",
        flags=CLIENT_FLAGS,
    ),
)
