"""`proconsul join`: tell an agent to join a cluster.

Source: Consul, command/join.
"""

from __future__ import annotations

from splitbrain.impl.commands._base import Command, Flag, Given, Refused, WrongCommand, complain, say
from splitbrain.impl.commands._client import CLIENT_FLAGS, Answered, Client


def _join(given: Given) -> None:
    if not given.words:
        raise WrongCommand("At least one address to join must be specified.")
    client, joined = Client(given), 0
    for address in given.words:
        try:
            client.ask("PUT", f"/v1/agent/join/{address}", wan="1" if given["wan"] else None)
            joined += 1
        except Answered as error:
            complain(f"Error joining address '{address}': {error}")
    if not joined:
        raise Refused("Failed to join any nodes.")
    say(f"Successfully joined cluster by contacting {joined} nodes.")


COMMANDS = (
    Command(
        "join",
        "Tell the agent to join a cluster",
        _join,
        "ADDRESS...",
        "Joins the cluster of the agents at these addresses. One address is enough.",
        (Flag("wan", "Join servers of other datacenters.", False), *CLIENT_FLAGS),
    ),
)
