"""`proconsul info`: print an agent's statistics.

Source: Consul, command/info.
"""

from __future__ import annotations

from splitbrain.impl.commands._base import Command, Given, say
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client


def _info(given: Given) -> None:
    given.only(0)
    for group, figures in sorted(Client(given).ask("GET", "/v1/agent/self")["Stats"].items()):
        say(f"{group}:")
        for name, value in sorted(figures.items()):
            say(f"\t{name} = {value}")


COMMANDS = (Command("info", "Show the agent's figures", _info, flags=CLIENT_FLAGS),)
