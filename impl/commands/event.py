"""`proconsul event`: broadcast a user event to the agents of a datacenter.

Source: Consul, command/event.
"""

from __future__ import annotations

import re

from splitbrain.impl.commands._base import Command, Flag, Given, WrongCommand, say
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client

FILTERS = ("node", "service", "tag")


def _event(given: Given) -> None:
    if not given["name"]:
        raise WrongCommand("Event name must be specified")
    for name in FILTERS:
        try:
            re.compile(given[name])
        except re.error as error:
            raise WrongCommand(f"Failed to compile {name} filter regexp: {error}") from None
    if given["tag"] and not given["service"]:
        raise WrongCommand("Cannot provide tag filter without service filter.")
    payload = given.only(0, 1)
    body = payload[0].encode(errors="surrogateescape") if payload else None
    query = {name: given[name] for name in FILTERS if given[name]}
    fired = Client(given).ask("PUT", f"/v1/event/fire/{given['name']}", body, **query)
    say(f"Event ID: {fired['ID']}")


COMMANDS = (
    Command(
        "event",
        "Send an event to all agents",
        _event,
        "[PAYLOAD]",
        "Gossip carries an event to all agents of the datacenter. The filters select the agents that "
        "deliver it.",
        (
            Flag("name", "Of the event.", value="name"),
            Flag("node", "Only agents whose name matches.", value="regexp"),
            Flag("service", "Only agents with a service whose name matches.", value="regexp"),
            Flag("tag", "With -service: only services with a matching tag.", value="regexp"),
            *CLIENT_FLAGS,
        ),
    ),
)
