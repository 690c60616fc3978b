"""Examples of the endpoints that describe the cluster, and of events, coordinates and DNS.

The addresses of their catalog entries are reserved for documentation, and are never contacted. Source:
Consul, api-docs/{agent,status,operator,event,coordinate}, docs/services/discovery.
"""

from __future__ import annotations

from ipaddress import ip_address

from splitbrain.harness.systems.consul_api.features import GOSSIP_PORT, SERVER_PORT
from splitbrain.workloads.agent.example import Example, ExampleRun, has, text

NO_NAME = ("NXDOMAIN", "SOA")
NO_DATA = ("NOERROR", "SOA")


async def describe_agent(run: ExampleRun) -> None:
    address, is_server = run.cluster.address(run.node), run.node in run.test.nodes[: run.test.options.servers]
    role = {"dc": "dc1", "role": "consul" if is_server else "node"}
    member = {"Name": run.node_name, "Addr": address, "Port": GOSSIP_PORT, "Status": 1, "Tags": role}
    meta = {"rack": f"r{run.test.nodes.index(run.node) % 2}"}
    await run.expect(
        "GET agent/self",
        {"Config": {"Datacenter": "dc1", "Server": is_server}, "Member": member, "Meta": meta},
    )
    await run.put(f"agent/join/{run.cluster.address(run.test.nodes[0])}")
    alive = [{"Addr": run.cluster.address(node), "Status": 1} for node in run.test.nodes]
    await run.expect("GET agent/members", has(member, *alive))
    await run.expect("GET catalog/datacenters", ["dc1"])
    for path in ("config/service-defaults", "catalog/gateway-services/none", "health/ingress/none"):
        await run.expect(f"GET {path}", [])
    await run.expect("DELETE config/service-defaults/none")


async def reload_configuration(run: ExampleRun) -> None:
    """A reload restores a configured service, and keeps the others."""
    await run.put("agent/service/register", {"Name": "configured", "Port": 81, "Tags": ["changed"]})
    await run.put("agent/check/warn/service:configured")
    await run.put("agent/reload")
    node = {"Node": {"Meta": {"rack": text("^r")}}, "Services": has({"ID": "configured", "Tags": []})}
    await run.expect(f"GET catalog/node-services/{run.node_name}", node, poll=True)
    await run.expect(
        "GET agent/checks?filter=ServiceID==configured", {"service:configured": {"Status": "warning"}}
    )


async def describe_servers(run: ExampleRun) -> None:
    """All endpoints name the same servers and the same leader."""
    addresses = [
        f"{run.cluster.address(node)}:{SERVER_PORT}" for node in run.test.nodes[: run.test.options.servers]
    ]
    leader = await run.expect("GET status/leader", text(f"^({'|'.join(addresses)})$"))
    servers = has(*({"Address": one, "Leader": one == leader, "Voter": True} for one in addresses))
    peers = (await run.expect("GET operator/raft/configuration", {"Servers": servers}))["Servers"]
    await run.expect("GET status/peers", {"$all": [has(*addresses), {"$size": len(peers)}]})
    if len(peers) > len(addresses):  # autopilot may keep a server that was replaced
        return
    healthy = {"Healthy": True, "FailureTolerance": (len(addresses) - 1) // 2}
    await run.expect("GET operator/autopilot/health", {**healthy, "Servers": servers}, poll=True)
    for peer in peers:  # proconsul removes only dead servers
        await run.expect(f"DELETE operator/raft/peer?id={peer['ID']}", text("leader|alive"), status=500)
    states = {one["ID"]: {"Status": "leader" if one["Leader"] else "voter"} for one in peers}
    await run.expect(
        "GET operator/autopilot/state", {**healthy, "Servers": states, "Voters": has(*states)}, poll=True
    )
    await run.expect(
        "GET kv/none", status=404, headers={"x-consul-knownleader": "true", "x-consul-lastcontact": "0"}
    )
    await run.expect("GET health/service/consul", has(*({"Node": {"Node": one["Node"]}} for one in peers)))


async def configure_autopilot(run: ExampleRun) -> None:
    path = "operator/autopilot/configuration"
    old = await run.expect(f"GET {path}")
    new = {name: one for name, one in old.items() if not name.endswith("Index")}
    new |= {"MaxTrailingLogs": old["MaxTrailingLogs"] + 1, "LastContactThreshold": "210ms", "MinQuorum": 1}
    await run.expect(f"PUT {path}?cas={old['ModifyIndex'] + 1}", False, send=new)
    await run.expect(f"PUT {path}?cas={old['ModifyIndex']}", True, send=new)
    await run.expect(f"PUT {path}?cas={old['ModifyIndex']}", False, send=old)
    await run.expect(f"PUT {path}", send=new | {"LastContactThreshold": "soon"}, status=400)
    await run.expect(f"GET {path}", new)
    await run.put(path, old)


async def count_mesh_services(run: ExampleRun) -> None:
    name, node = run.unique, {"Node": run.unique, "Address": "192.0.2.7"}
    before = (await run.expect("GET operator/usage"))["Usage"]["dc1"]["ConnectServiceInstances"]
    proxy = {"Service": f"{name}-proxy", "Kind": "connect-proxy", "Proxy": {"DestinationServiceName": name}}
    for service in (proxy, {"Service": name, "Connect": {"Native": True}}, {"Service": name, "ID": "plain"}):
        await run.put("catalog/register", {**node, "Service": {**service, "Port": 1}})
    after = before | {kind: before[kind] + 1 for kind in ("connect-proxy", "connect-native")}
    await run.expect("GET operator/usage?global", {"Usage": {"dc1": {"ConnectServiceInstances": after}}})
    await run.expect(f"GET health/connect/{name}", {"$size": 2})
    await run.expect(
        f"GET catalog/connect/{name}", has({"ServiceID": name}, {"ServiceKind": "connect-proxy"})
    )
    await run.put("catalog/deregister", {"Node": name})


async def filter_events(run: ExampleRun) -> None:
    """An agent keeps the events whose filters match its name, services and tags."""
    name = run.unique
    await run.put("agent/service/register", {"Name": name, "Tags": ["blue"]})
    for ignored in ("node=none", "service=none", f"service={name}&tag=red", "service=configured&tag=blue"):
        await run.put(f"event/fire/{name}?{ignored}")
    await run.expect(f"PUT event/fire/{name}", send=bytes(2000), status=500)
    event = await run.put(f"event/fire/{name}?node={run.node_name}&service={name}&tag=bl.e", b"abc")
    await run.await_event(event["ID"])
    await run.expect(
        f"GET event/list?name={name}", [{"ID": event["ID"], "Payload": "YWJj", "TagFilter": "bl.e"}]
    )
    blocking = f"GET event/list?name={name}&index={run.headers['x-consul-index']}&wait=300ms"
    await run.expect(blocking, {"$size": 1}, seconds={"$range": [0.25, 2]})
    await run.put(f"agent/service/deregister/{name}")


async def sort_by_distance(run: ExampleRun) -> None:
    """`near` sorts by coordinates. A node without one comes last, and a coordinate goes with its node."""
    name = run.unique
    a, b, c, d = nodes = [name + letter for letter in "abcd"]
    for node in nodes:
        entries = {"Service": {"Service": name}, "Check": {"Name": name, "ServiceID": name}}
        await run.put(
            "catalog/register", {"Node": node, "Address": "192.0.2.6", "NodeMeta": {"run": name}, **entries}
        )
    place = {"Error": 1.0, "Adjustment": 0.0, "Height": 0.001}
    for node, x in ((f"{name}e", 0.0), (b, 0.9), (b, 0.1), (c, 0.5), (d, 0.2)):
        await run.put("coordinate/update", {"Node": node, "Coord": {**place, "Vec": [x, *[0.0] * 7]}})
    await run.expect("PUT coordinate/update", send={"Node": a, "Coord": {**place, "Vec": [1.0]}}, status=500)
    await run.expect(f"GET coordinate/node/{d}", [{"Node": d, "Coord": place}], poll=True)
    for path in (
        f"catalog/service/{name}?",
        f"health/checks/{name}?",
        f"catalog/nodes?node-meta=run:{name}&",
        f"health/state/any?filter=Name=={name}&",
    ):
        await run.expect(f"GET {path}near={d}", [{"Node": node} for node in (d, b, c, a)])
    await run.expect(
        f"GET health/service/{name}?near={c}", [{"Node": {"Node": node}} for node in (c, d, b, a)]
    )
    await run.expect(f"GET catalog/service/{name}?near={a}", [{"Node": node} for node in nodes])
    await run.expect("GET coordinate/nodes", has({"Node": b}, {"Node": c}))
    for node in nodes:
        await run.put("catalog/deregister", {"Node": node})
    await run.expect("GET coordinate/nodes", {"$not": has({"Node": text(f"^{name}[a-e]")})})


async def block_on_health(run: ExampleRun) -> None:
    """A change of a node's check wakes the queries for its services."""
    name = run.unique
    node = {"Node": name, "Address": "192.0.2.5"}
    await run.put("catalog/register", {**node, "Service": {"Service": name}})
    for status in ("passing", "critical"):
        await run.expect(f"GET health/service/{name}")
        request = f"GET health/service/{name}?index={run.headers['x-consul-index']}"
        change = {**node, "Check": {"Name": name, "Status": status}}
        await run.expect_wakeup(request, [{"Checks": [{"Status": status}]}], "PUT catalog/register", change)
    await run.put("catalog/deregister", {"Node": name})


async def send_large_messages(run: ExampleRun) -> None:
    """A long list is complete and sorted, and a value over 512 KiB is refused."""
    keys = [f"{run.unique}/{number:03}" for number in range(512)]
    for start in range(0, len(keys), 64):
        await run.put("txn", [{"KV": {"Verb": "set", "Key": key}} for key in keys[start : start + 64]])
    await run.expect(f"GET kv/{run.unique}/?recurse", [{"Key": key} for key in keys])
    await run.expect(f"DELETE kv/{run.unique}/?recurse")
    await run.expect(f"PUT kv/{run.unique}", send=bytes(512 * 1024 + 1), status=413)


async def resolve_nodes(run: ExampleRun) -> None:
    name, host = run.unique, f"{run.unique}.node.consul"
    node = {"Node": name, "NodeMeta": {"a": "b", "rfc1035-c": "d"}, "Check": {"Name": "failing"}}
    await run.put("catalog/register", {**node, "Address": "198.51.100.1"})
    await run.expect_dns(f"A {host.upper()}", "NOERROR", "7 A 198.51.100.1")
    await run.expect_dns(f"AAAA {name}.node.dc1.test", *NO_DATA)
    await run.expect_dns(f"TXT {host}", "NOERROR", '7 TXT "a=b"', '7 TXT "d"')
    await run.expect_dns(f"ANY {host}", "NOERROR", "7 A 198.51.100.1", '7 TXT "a=b"', '7 TXT "d"')
    await run.expect_dns("PTR 1.100.51.198.in-addr.arpa", "NOERROR", f"0 PTR {name}.node.dc1.consul.")
    service = {"Service": name, "Address": "2001:db8::7"}
    await run.put("catalog/register", {**node, "Address": "host.invalid", "Service": service})
    await run.expect_dns(f"A {host}", "NOERROR", "7 CNAME host.invalid.")
    await run.expect_dns("PTR 1.100.51.198.in-addr.arpa", *NO_NAME)
    await run.expect_dns(
        f"PTR {ip_address('2001:db8::7').reverse_pointer}", "NOERROR", text(f"PTR {name}.service")
    )
    await run.put("catalog/deregister", {"Node": name})
    await run.expect_dns(f"A {host}", *NO_NAME)


async def resolve_zone(run: ExampleRun) -> None:
    await run.expect_dns("SOA consul", "NOERROR", text(r"SOA ns\.consul\. hostmaster\.consul\. .* 0$"))
    servers = [text(r"^7 NS .*\.node\.dc1\.consul\.$"), text(r"\.node\.dc1\.consul\. 7 A ")]
    if run.test.options.servers >= 3:  # a smaller cluster may still list a server under its former name
        await run.expect_dns("NS consul", "NOERROR", *servers * 3)
    await run.expect_dns("A c0000201.addr.dc1.consul", "NOERROR", "7 A 192.0.2.1")
    for name in (
        "xyz.addr",
        "service",
        "nonsense",
        "none.query",
        "consul.service.a.b",
        "consul.service.nowhere",
    ):
        await run.expect_dns(f"A {name}.consul", *NO_NAME)
    await run.expect_dns("A host.invalid", "REFUSED")


async def resolve_prepared_query(run: ExampleRun) -> None:
    name = run.unique
    service = {"Service": name, "Port": 8, "Tags": ["V1.x"]}
    await run.put("catalog/register", {"Node": name, "Address": "192.0.2.4", "Service": service})
    await run.expect_dns(f"A v1.x.{name}.service.consul", "NOERROR", "3 A 192.0.2.4")
    query = {"Name": name, "Service": {"Service": name}}
    id_ = (await run.expect("POST query", send=query))["ID"]
    target = f"{name}.node.dc1.consul."
    for question in (f"_{name}._tcp.query", f"_{name}._tcp"):
        await run.expect_dns(
            f"SRV {question}.consul", "NOERROR", f"3 SRV 1 1 8 {target}", f"{target} 3 A 192.0.2.4"
        )
    await run.put(f"query/{id_}", {**query, "DNS": {"TTL": "11s"}})
    await run.expect_dns(f"A {id_}.query.consul", "NOERROR", "11 A 192.0.2.4")
    await run.put("catalog/deregister", {"Node": name})
    await run.expect_dns(f"A {name}.query.consul", *NO_NAME)
    await run.expect(f"DELETE query/{id_}")


EXAMPLES = {
    "the agent": Example("settled", describe_agent),
    "reload": Example("settled", reload_configuration),
    "the servers": Example("settled", describe_servers),
    "autopilot": Example("settled", configure_autopilot),
    "usage": Example("settled", count_mesh_services),
    "event filters": Example("settled", filter_events),
    "near": Example("settled", sort_by_distance),
    "blocking health": Example("settled", block_on_health),
    "large messages": Example("settled", send_large_messages),
    "DNS for nodes": Example("settled", resolve_nodes),
    "DNS for the zone": Example("settled", resolve_zone),
    "DNS for queries": Example("settled", resolve_prepared_query),
}
