"""`proconsul force-leave`: mark a failed member as left.

Source: Consul, command/forceleave.
"""

from __future__ import annotations

from splitbrain.impl.commands._base import Arguments, Command, Flag, InvalidUsage
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client


def _force_leave(arguments: Arguments) -> None:
    if len(arguments.words) != 1:
        raise InvalidUsage("give the name of exactly one node")
    query = {name: "1" for name in ("prune", "wan") if arguments[name]}
    Client(arguments).request_json("PUT", f"/v1/agent/force-leave/{arguments.words[0]}", **query)


COMMANDS = (
    Command(
        "force-leave",
        "Mark a failed member as left",
        _force_leave,
        "NODE",
        "The cluster treats a failed member as left, and stops reconnecting to it. A live member rejoins.",
        (
            Flag("prune", "Remove the member from all lists at once.", False),
            Flag("wan", "Only in the WAN pool.", False),
            *CLIENT_FLAGS,
        ),
    ),
)
