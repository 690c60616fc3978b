"""`proconsul members`: list the members of an agent's gossip pool.

Source: Consul, command/members.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.impl.commands._base import (
    Arguments,
    Command,
    Flag,
    InvalidUsage,
    format_table,
    print_error,
    print_line,
)
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client

NO_MATCH = 2
"""The exit code if no member matches."""

STATUS = {0: "none", 1: "alive", 2: "leaving", 3: "left", 4: "failed"}
TYPES = {"consul": "server", "node": "client"}


def _list_members(arguments: Arguments) -> int | None:
    arguments.require_positional_arguments(0)
    try:
        status = re.compile(arguments["status"])
    except re.error as error:
        raise InvalidUsage(f"-status: invalid regular expression: {error}") from None
    wan = arguments["wan"]
    unfiltered = Client(arguments).request_json("GET", "/v1/agent/members", wan="1" if wan else None)
    if wan and not unfiltered:
        print_error("this agent is a client, and knows no other datacenters: ask a server")
    members = [member for member in unfiltered if status.search(STATUS[member["Status"]])]
    if not members:
        return NO_MATCH
    members.sort(key=lambda one: (one["Tags"].get("role") != "consul", one["Name"]))
    print_line(
        _format_detailed_member_table(members) if arguments["detailed"] else _format_member_table(members)
    )
    return None


def _format_member_table(members: Sequence[Mapping[str, Any]]) -> str:
    rows = [("Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Partition", "Segment")]
    for member in members:
        tags = member["Tags"]
        kind = TYPES.get(tags.get("role"), "unknown")
        build, protocol, datacenter = (tags.get(name, "") for name in ("build", "vsn", "dc"))
        segment = "<all>" if kind == "server" else "<default>"
        rows.append(
            (
                *_format_name_address_status(member),
                kind,
                build.partition(":")[0],
                protocol,
                datacenter,
                "default",
                segment,
            )
        )
    return format_table(rows)


def _format_detailed_member_table(members: Sequence[Mapping[str, Any]]) -> str:
    rows = [("Node", "Address", "Status", "Tags")]
    for member in members:
        tags = ",".join(f"{name}={value}" for name, value in sorted(member["Tags"].items()))
        rows.append((*_format_name_address_status(member), tags))
    return format_table(rows)


def _format_name_address_status(member: Mapping[str, Any]) -> tuple[str, str, str]:
    host = f"[{member['Addr']}]" if ":" in member["Addr"] else member["Addr"]
    return member["Name"], f"{host}:{member['Port']}", STATUS[member["Status"]]


COMMANDS = (
    Command(
        "members",
        "List the members of the cluster",
        _list_members,
        about="Lists the members that the agent knows, the servers first. Exits with 2 if there is none.",
        flags=(
            Flag("detailed", "Show all tags of each member.", False),
            Flag("wan", "List the WAN pool, which has the servers of all datacenters.", False),
            Flag(
                "status", "Only members whose status matches: alive, leaving, left or failed.", ".*", "regexp"
            ),
            *CLIENT_FLAGS,
        ),
    ),
)
