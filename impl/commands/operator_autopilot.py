"""`proconsul operator autopilot`: show and change autopilot's settings, and show the servers' health.

Source: Consul, command/operator/autopilot.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from splitbrain.impl.commands._base import (
    FORMAT,
    Arguments,
    Command,
    CommandFailed,
    Flag,
    InvalidUsage,
    print_line,
)
from splitbrain.impl.commands._client import HTTP_FLAGS, Client

PATH = "/v1/operator/autopilot/configuration"

SETTINGS = (
    ("cleanup-dead-servers", "CleanupDeadServers", "Remove dead servers that have been replaced.", bool),
    (
        "max-trailing-logs",
        "MaxTrailingLogs",
        "A server that lags behind by more entries is not healthy.",
        int,
    ),
    ("min-quorum", "MinQuorum", "Never remove dead servers below this number of voters.", int),
    (
        "last-contact-threshold",
        "LastContactThreshold",
        "A server that is silent for longer is not healthy.",
        str,
    ),
    (
        "server-stabilization-time",
        "ServerStabilizationTime",
        "A new server must be healthy for this long before it votes.",
        str,
    ),
)


def _print_autopilot_config(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    for name, value in Client(arguments).request_json("GET", PATH).items():
        if not name.endswith("Index"):
            is_json = isinstance(value, bool) or name.endswith("Tag")
            print_line(f"{name} = {json.dumps(value) if is_json else value}")


def _update_autopilot_config(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    client = Client(arguments)
    settings = client.request_json("GET", PATH)
    for flag, name, _, kind in SETTINGS:
        text = arguments[flag]
        if text is None:
            continue
        try:
            settings[name] = {"true": True, "false": False}[text.lower()] if kind is bool else kind(text)
        except (ValueError, KeyError):
            raise InvalidUsage(f"-{flag}: invalid value {text!r}") from None
    if not client.request_json("PUT", PATH, settings, cas=settings["ModifyIndex"]):
        raise CommandFailed("another client changed the configuration meanwhile: run the command again")
    print_line("Configuration updated!")


def _print_autopilot_state(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    as_json = arguments.is_json_format()
    state = Client(arguments).request_json("GET", "/v1/operator/autopilot/state")
    if as_json:
        print_line(json.dumps(state, indent=4))
        return
    lines = [
        f"Healthy:                      {str(state['Healthy']).lower()}",
        f"Failure Tolerance:            {state['FailureTolerance']}",
        f"Optimistic Failure Tolerance: {state.get('OptimisticFailureTolerance', 0)}",
        f"Leader:                       {state['Leader']}",
        "Voters:",
        *(f"   {id_}" for id_ in state["Voters"]),
        "Servers:",
    ]
    for server in state["Servers"].values():
        lines += _format_server_state(server)
    print_line("\n".join(lines))


def _format_server_state(server: Mapping[str, Any]) -> list[str]:
    shown = (
        ("Name", "Name"),
        ("Address", "Address"),
        ("Version", "Version"),
        ("Status", "Status"),
        ("Node Type", "NodeType"),
        ("Node Status", "NodeStatus"),
        ("Healthy", "Healthy"),
        ("Last Contact", "LastContact"),
        ("Last Term", "LastTerm"),
        ("Last Index", "LastIndex"),
    )
    texts = {title: server.get(name, "") for title, name in shown}
    texts["Healthy"] = str(texts["Healthy"]).lower()
    return [f"   {server['ID']}", *(f"      {title + ':':<16} {text}" for title, text in texts.items())]


COMMANDS = (
    Command("operator autopilot", "Configure the automatic management of servers"),
    Command("operator autopilot get-config", "Show the settings", _print_autopilot_config, flags=HTTP_FLAGS),
    Command(
        "operator autopilot set-config",
        "Change settings",
        _update_autopilot_config,
        flags=(*(Flag(flag, about, None) for flag, _, about, _ in SETTINGS), *HTTP_FLAGS),
    ),
    Command(
        "operator autopilot state",
        "Show the health of the servers",
        _print_autopilot_state,
        flags=(FORMAT, *HTTP_FLAGS),
    ),
)
