"""/v1/agent/: information about the agent, and its membership in the gossip pools.

Source: Consul, agent/agent_endpoint.go; the numbers of a member's status are Serf's (serf.go, MemberStatus).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.impl.acl.policy import Access
from splitbrain.impl.features.feature import Feature
from splitbrain.impl.gossip import Member
from splitbrain.impl.http.exchange import HttpExchange, Route
from splitbrain.impl.http.parameters import decode_url_path
from splitbrain.impl.http.response import HttpError, Response
from splitbrain.impl.net.addresses import join_host_port
from splitbrain.impl.version import VERSION

STATUS = {"alive": 1, "leaving": 2, "left": 3, "failed": 4}


async def _get_agent_info(exchange: HttpExchange) -> Response:
    """Return the agent's configuration, member record and statistics."""
    config = exchange.agent.config
    return exchange.respond_with_json(
        {
            "Coord": None if config.disable_coordinates else exchange.agent.coordinate,
            "Config": {
                "Datacenter": config.datacenter,
                "NodeName": config.node_name,
                "NodeID": config.node_id,
                "Server": config.server,
                "Revision": "",
                "Version": VERSION,
                "AdvertiseAddr": config.advertise_addr,
            },
            "DebugConfig": {
                "BindAddr": config.bind_addr,
                "BootstrapExpect": config.bootstrap_expect,
                "DevMode": config.dev,
                "HTTPPort": config.http.port,
                "SerfAdvertiseAddrLAN": "tcp://"
                + join_host_port(config.advertise_addr, config.serf_lan_port),
                "SerfPortLAN": config.serf_lan_port,
                "ServerPort": config.server_port,
            },
            "Member": _member_to_json(exchange.agent.get_local_member()),
            "Stats": exchange.agent.collect_stats(),
            "Meta": config.node_meta,
        }
    )


async def _list_members(exchange: HttpExchange) -> Response:
    """List the members of the LAN pool, or with `?wan=1` those of the WAN pool."""
    agent, authority = exchange.agent, await exchange.resolve_token()
    if exchange.parameters.get("segment", "") not in ("", "_all"):
        raise HttpError(400, "?segment: there are no network segments; omit it, or give _all")
    members = agent.list_members()
    if exchange.parameters.get("wan"):  # only servers are in the WAN pool
        members = agent.wan.list_members() if agent.wan else []
    seen = [member for member in members if authority.is_allowed(Access.READ, "node", member.name)]
    return exchange.respond_with_json(
        [_member_to_json(member) for member in seen],
        *exchange.make_acl_filtered_header(len(members) - len(seen)),
    )


async def _get_host_info(exchange: HttpExchange) -> Response:
    """Return host information. Only the name is reported, because the agent does not inspect the machine."""
    return exchange.respond_with_json(
        {"Host": {"hostname": exchange.agent.config.node_name}, "CollectionTime": 0}
    )


async def _get_version(exchange: HttpExchange) -> Response:
    return exchange.respond_with_json({"SHA": "", "BuildDate": "", "HumanVersion": VERSION, "FIPS": ""})


async def _join_cluster(exchange: HttpExchange) -> Response:
    """Make this agent join a cluster by contacting the agent whose address is in the URL path."""
    await exchange.agent.join([decode_url_path(exchange.path)], wan=bool(exchange.parameters.get("wan")))
    return Response(200)


async def _reload_config(exchange: HttpExchange) -> Response:
    """Reload the configuration, and wait briefly for changed services and checks to reach the catalog.

    The response lists the changed settings that need a restart. Consul's response has no such list.
    """
    waiting = await exchange.agent.reload_config()
    await exchange.agent.local.wait_for_sync()
    return exchange.respond_with_json({"AfterRestart": waiting})


async def _leave_cluster(exchange: HttpExchange) -> Response:
    """Make this agent leave the cluster gracefully and stop.

    The response is sent as soon as the leave has been broadcast, because a stopped agent could not respond.
    """
    await exchange.agent.begin_leaving()
    return Response(200)


async def _force_leave(exchange: HttpExchange) -> Response:
    """Change the gossip status of a failed member to "left". The URL path gives the member's name."""
    parameters = exchange.parameters
    exchange.agent.force_leave(decode_url_path(exchange.path), "prune" in parameters, wan="wan" in parameters)
    return Response(200)


def _member_to_json(member: Member) -> Mapping[str, Any]:
    protocol_min, protocol_max, protocol, delegate_min, delegate_max, delegate = member.versions
    return {
        "Name": member.name,
        "Addr": member.address[0],
        "Port": member.address[1],
        "Tags": dict(member.tags),
        "Status": STATUS[member.status],
        "ProtocolMin": protocol_min,
        "ProtocolMax": protocol_max,
        "ProtocolCur": protocol,
        "DelegateMin": delegate_min,
        "DelegateMax": delegate_max,
        "DelegateCur": delegate,
    }


FEATURE = Feature(
    routes={
        "/v1/agent/self": Route(("GET",), _get_agent_info),
        "/v1/agent/members": Route(("GET",), _list_members),
        "/v1/agent/host": Route(("GET",), _get_host_info),
        "/v1/agent/version": Route(("GET",), _get_version),
        "/v1/agent/reload": Route(("PUT",), _reload_config),
        "/v1/agent/leave": Route(("PUT",), _leave_cluster),
        "/v1/agent/join/": Route(("PUT",), _join_cluster),
        "/v1/agent/force-leave/": Route(("PUT",), _force_leave),
    }
)
