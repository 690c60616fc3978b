"""`proconsul keyring`: list and rotate the gossip encryption keys of all agents.

Source: Consul, command/keyring.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.impl.commands._base import Arguments, Command, CommandFailed, Flag, InvalidUsage, print_line
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client

RELAY_FACTOR_MAX = 5

CHANGES = {
    "install": ("POST", "Adding the key to all keyrings"),
    "use": ("PUT", "Making the key primary on all agents"),
    "remove": ("DELETE", "Removing the key from all keyrings"),
}


def _run_keyring_command(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    asked = [name for name in ("list", "list-primary", *CHANGES) if arguments[name]]
    if not asked:
        raise InvalidUsage("expected one of -list, -list-primary, -install, -use and -remove")
    if len(asked) > 1:
        raise InvalidUsage("give only one of -list, -list-primary, -install, -use and -remove")
    (action,) = asked
    relay_factor = arguments["relay-factor"]
    if not 0 <= relay_factor <= RELAY_FACTOR_MAX:
        raise InvalidUsage("-relay-factor: expected 0 to 5")
    query = {"relay-factor": relay_factor or None, "local-only": "true" if arguments["local-only"] else None}
    client = Client(arguments)
    try:
        if action in CHANGES:
            if arguments["local-only"]:
                raise InvalidUsage("-local-only needs -list or -list-primary")
            method, doing = CHANGES[action]
            print_line(f"==> {doing}")
            client.request_json(method, "/v1/operator/keyring", {"Key": arguments[action]}, **query)
            return
        primary = action == "list-primary"
        print_line(f"==> Asking the agents for their {('primary ' if primary else '')}keys")
        for ring in client.request_json("GET", "/v1/operator/keyring", **query):
            print_line(_format_keyring(ring, "PrimaryKeys" if primary else "Keys"))
    except CommandFailed as error:
        raise CommandFailed(f"error: {error}") from error


def _format_keyring(ring: Mapping[str, Any], field_name: str) -> str:
    """Format the encryption keys of one gossip pool, each with the number of members that have it.

    `ring` is the pool's JSON from the keyring endpoint. `field_name` is the field to list: "Keys" or
    "PrimaryKeys".
    """
    lines = ["", "WAN:" if ring["WAN"] else f"{ring['Datacenter']} (LAN):"]
    lines += [f"  ===> {name}: {message}" for name, message in ring.get("Messages", {}).items()]
    lines += [f"  {key} [{count}/{ring['NumNodes']}]" for key, count in ring[field_name].items()]
    return "\n".join(lines)


COMMANDS = (
    Command(
        "keyring",
        "List and rotate the keys of gossip encryption",
        _run_keyring_command,
        about="Rotates the keys of all running agents in all datacenters: -install the new key, -use it, "
        "-remove the old key. Repeat a failed step before you go on to the next.",
        flags=(
            Flag("list", "List all keys, and how many agents have each.", False),
            Flag("list-primary", "List only the primary keys, which encrypt.", False),
            Flag("install", "Install this key on all agents.", value="key"),
            Flag("use", "Make this key the primary key of all agents.", value="key"),
            Flag("remove", "Remove this key from all agents.", value="key"),
            Flag(
                "relay-factor",
                "Also relay each response through this many other agents (0 to 5).",
                0,
                "count",
            ),
            Flag("local-only", "List only the keys of the agent's datacenter.", False),
            *CLIENT_FLAGS,
        ),
    ),
)
