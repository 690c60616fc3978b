"""`proconsul operator raft`: list and remove Raft peers, and transfer leadership.

Source: Consul, command/operator/raft.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.impl.commands._base import (
    Arguments,
    Command,
    CommandFailed,
    Flag,
    InvalidUsage,
    format_table,
    print_line,
)
from splitbrain.impl.commands._client import HTTP_FLAGS, Client

# Consul's columns, plus "Alive": whether the peer is in contact with the leader.
COLUMNS = (
    *("Node", "ID", "Address", "State", "Voter"),
    *("RaftProtocol", "Commit Index", "Trails Leader By", "Alive"),
)


def _list_peers(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    peers = Client(arguments).request_json("GET", "/v1/operator/raft/configuration")["Servers"]
    latest = next((peer["LastIndex"] for peer in peers if peer["Leader"]), None)
    print_line(format_table([COLUMNS, *(_format_peer_row(peer, latest) for peer in peers)]))


def _format_peer_row(peer: Mapping[str, Any], latest: int | None) -> tuple[str, ...]:
    """Return a peer's row of the table. `latest` is the leader's last index, or None without a leader."""
    trails = "-"
    if latest is not None and not peer["Leader"]:
        behind = latest - peer["LastIndex"]
        trails = f"{behind} commit{'' if behind == 1 else 's'}"
    return (
        peer["Node"],
        peer["ID"],
        peer["Address"],
        "leader" if peer["Leader"] else "follower",
        str(peer["Voter"]).lower(),
        peer["ProtocolVersion"],
        str(peer["LastIndex"]),
        trails,
        str(peer["Alive"]).lower(),
    )


def _remove_peer(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    named = [(name, arguments[name]) for name in ("address", "id") if arguments[name]]
    if not named:
        raise InvalidUsage("give -address or -id")
    if len(named) > 1:
        raise InvalidUsage("-address and -id exclude each other")
    ((name, value),) = named
    Client(arguments).request_json("DELETE", "/v1/operator/raft/peer", **{name: value})
    print_line(f'Removed peer with {name} "{value}"')


def _transfer_leader(arguments: Arguments) -> None:
    arguments.require_positional_arguments(0)
    if not Client(arguments).request_json(
        "POST", "/v1/operator/raft/transfer-leader", id=arguments["id"] or None
    )["Success"]:  # an agent of 0.7.0 reports a failure with the status 200
        raise CommandFailed("no server took over, so the leader is unchanged")
    print_line("Success")


COMMANDS = (
    Command("operator", "Tools for cluster operators"),
    Command("operator raft", "Inspect and change the Raft configuration"),
    Command(
        "operator raft list-peers",
        "List the servers of the Raft cluster",
        _list_peers,
        about="Lists the servers of the Raft cluster, and whether each is in contact with the leader.",
        flags=HTTP_FLAGS,
    ),
    Command(
        "operator raft remove-peer",
        "Remove a dead server from the Raft cluster",
        _remove_peer,
        about="Removes a dead server from the Raft cluster, if the live servers have a quorum without it.",
        flags=(
            Flag("address", "The server's IP:PORT.", value="address"),
            Flag("id", "The server's id.", value="id"),
            *HTTP_FLAGS,
        ),
    ),
    Command(
        "operator raft transfer-leader",
        "Transfer leadership to another server",
        _transfer_leader,
        flags=(
            Flag("id", "The server's id. Default: the most up-to-date server.", value="id"),
            *HTTP_FLAGS,
        ),
    ),
)
