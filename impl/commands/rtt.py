"""`proconsul rtt`: estimate the round-trip time between two nodes from their network coordinates.

Source: Consul, command/rtt.
"""

from __future__ import annotations

import msgspec

from splitbrain.impl.commands._base import Arguments, Command, CommandFailed, Flag, InvalidUsage, print_line
from splitbrain.impl.commands._client import CLIENT_FLAGS, Client
from splitbrain.impl.gossip import Coordinate


def _estimate_rtt(arguments: Arguments) -> None:
    nodes, wan = list(arguments.words), arguments["wan"]
    if not 1 <= len(nodes) <= 2:
        raise InvalidUsage("give the names of one or two nodes")
    client = Client(arguments)
    if len(nodes) == 1:
        own = client.request_json("GET", "/v1/agent/self")["Config"]
        nodes.append(f"{own['NodeName']}.{own['Datacenter']}" if wan else own["NodeName"])
    one, other = (_fetch_coordinate(client, node, wan) for node in nodes)
    milliseconds = one.distance_to(other) * 1000
    pool = "WAN" if wan else "LAN"
    print_line(f"Estimated {nodes[0]} <-> {nodes[1]} rtt: {milliseconds:.3f} ms (using {pool} coordinates)")


def _fetch_coordinate(client: Client, node: str, wan: bool) -> Coordinate:
    name = node
    if wan:
        name, dot, datacenter = node.rpartition(".")
        if not dot:
            raise InvalidUsage("with -wan, write each node as NODE.DATACENTER")
        maps = client.request_json("GET", "/v1/coordinate/datacenters")
        entries = [one for there in maps if there["Datacenter"] == datacenter for one in there["Coordinates"]]
    else:
        entries = client.request_json("GET", "/v1/coordinate/nodes")
    for entry in entries:
        if entry["Node"].lower() in (name.lower(), node.lower()):
            return msgspec.convert(entry["Coord"], Coordinate)
    raise CommandFailed(f'node "{node}" has no coordinate: it is unknown or new')


COMMANDS = (
    Command(
        "rtt",
        "Show the network distance of two nodes",
        _estimate_rtt,
        "NODE [NODE]",
        (
            "Computes a round-trip time from two nodes' network coordinates. The second node defaults to "
            "the agent's. With -wan both are servers, named NODE.DATACENTER."
        ),
        (Flag("wan", "Between servers of different datacenters.", False), *CLIENT_FLAGS),
    ),
)
