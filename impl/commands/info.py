"""`proconsul info`: print an agent's statistics.

Source: Consul, command/info.
"""

from __future__ import annotations

from splitbrain.impl.commands._base import Arguments, Command, print_line
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client


def _print_info(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    for group, stats in sorted(Client(arguments).request_json("GET", "/v1/agent/self")["Stats"].items()):
        print_line(f"{group}:")
        for name, value in sorted(stats.items()):
            print_line(f"\t{name} = {value}")


COMMANDS = (Command("info", "Show the agent's statistics", _print_info, flags=CLIENT_FLAGS),)
