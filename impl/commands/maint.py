"""`proconsul maint`: control the maintenance mode of a node or a service.

Source: Consul, command/maint.
"""

from __future__ import annotations

from splitbrain.impl.commands._base import Arguments, Command, Flag, InvalidUsage, print_line
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client

OF_NODE, OF_SERVICE = "_node_maintenance", "_service_maintenance:"


def _run_maintenance_command(arguments: Arguments) -> None:
    enable, service, reason = arguments["enable"], arguments["service"], arguments["reason"]
    if enable and arguments["disable"]:
        raise InvalidUsage("-enable and -disable exclude each other")
    if reason and not enable:
        raise InvalidUsage("-reason needs -enable")
    if not enable and not arguments["disable"]:
        if service:
            raise InvalidUsage("-service needs -enable or -disable")
        _print_maintenance_status(Client(arguments))
        return
    path = f"/v1/agent/service/maintenance/{service}" if service else "/v1/agent/maintenance"
    Client(arguments).request_json("PUT", path, enable="true" if enable else "false", reason=reason or None)
    now = "enabled" if enable else "disabled"
    print_line(
        f'Maintenance of service "{service}" is {now}' if service else f"Maintenance of this node is {now}"
    )


def _print_maintenance_status(client: Client) -> None:
    node = client.request_json("GET", "/v1/agent/self")["Config"]["NodeName"]
    for id_, check in client.request_json("GET", "/v1/agent/checks").items():
        if id_ == OF_NODE:
            print_line(f"Node:\n  Name:   {node}\n  Reason: {check['Notes']}\n")
        elif id_.startswith(OF_SERVICE):
            print_line(f"Service:\n  ID:     {check['ServiceID']}\n  Reason: {check['Notes']}\n")


COMMANDS = (
    Command(
        "maint",
        "Take a node or a service out of service for a while",
        _run_maintenance_command,
        about="DNS and health queries omit a node or service that is under maintenance. Maintenance lasts "
        "until it is disabled, even across restarts. Without flags, the command lists everything under "
        "maintenance.",
        flags=(
            Flag("enable", "Enable maintenance mode.", False),
            Flag("disable", "Disable maintenance mode.", False),
            Flag("reason", "With -enable: the reason for the maintenance.", value="text"),
            Flag("service", "Only the service with this id.", value="id"),
            *CLIENT_FLAGS,
        ),
    ),
)
