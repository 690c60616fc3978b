"""`proconsul event`: broadcast a user event to the agents of a datacenter.

Source: Consul, command/event.
"""

from __future__ import annotations

import re

from splitbrain.impl.commands._base import Arguments, Command, Flag, InvalidUsage, print_line
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client

FILTERS = ("node", "service", "tag")


def _fire_event(arguments: Arguments) -> None:
    if not arguments["name"]:
        raise InvalidUsage("-name is required")
    for name in FILTERS:
        try:
            re.compile(arguments[name])
        except re.error as error:
            raise InvalidUsage(f"-{name}: invalid regular expression: {error}") from None
    if arguments["tag"] and not arguments["service"]:
        raise InvalidUsage("-tag needs -service")
    payload = arguments.require_positional_arguments(0, 1)
    body = payload[0].encode(errors="surrogateescape") if payload else None
    query = {name: arguments[name] for name in FILTERS if arguments[name]}
    fired = Client(arguments).request_json("PUT", f"/v1/event/fire/{arguments['name']}", body, **query)
    print_line(f"Event ID: {fired['ID']}")


COMMANDS = (
    Command(
        "event",
        "Send an event to all agents",
        _fire_event,
        "[PAYLOAD]",
        "Gossip carries an event to all agents of the datacenter. The filters select the agents that "
        "deliver it.",
        (
            Flag("name", "The event's name.", value="name"),
            Flag("node", "Only agents whose name matches.", value="regexp"),
            Flag("service", "Only agents with a service whose name matches.", value="regexp"),
            Flag("tag", "With -service: only services with a matching tag.", value="regexp"),
            *CLIENT_FLAGS,
        ),
    ),
)
