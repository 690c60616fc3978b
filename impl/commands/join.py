"""`proconsul join`: tell an agent to join a cluster.

Source: Consul, command/join.
"""

from __future__ import annotations

from splitbrain.impl.commands._base import (
    Arguments,
    Command,
    CommandFailed,
    Flag,
    InvalidUsage,
    print_error,
    print_line,
)
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client, ErrorResponse


def _join_cluster(arguments: Arguments) -> None:
    if not arguments.words:
        raise InvalidUsage("give the address of an agent to join")
    client, joined = Client(arguments), 0
    for address in arguments.words:
        try:
            client.request_json("PUT", f"/v1/agent/join/{address}", wan="1" if arguments["wan"] else None)
            joined += 1
        except ErrorResponse as error:
            print_error(f"cannot join '{address}': {error}")
    if not joined:
        raise CommandFailed("none of the addresses could be joined")
    print_line(f"Joined the cluster through {joined} of the addresses")


COMMANDS = (
    Command(
        "join",
        "Tell the agent to join a cluster",
        _join_cluster,
        "ADDRESS...",
        "Joins the cluster of the agents at these addresses. One address is enough.",
        (Flag("wan", "Join servers of other datacenters.", False), *CLIENT_FLAGS),
    ),
)
