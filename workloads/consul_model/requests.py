"""The HTTP request or DNS question for each rule of the model."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from splitbrain.workloads.consul_model.acl import format_identities, format_rules
from splitbrain.workloads.consul_model.state import NO_SUCH_ID, Row


class Request(NamedTuple):
    """An HTTP request. The client resolves the names, IDs and indexes in it."""

    method: str
    path: str
    """The path after /v1/."""
    body: Any = ""
    """Text, or a value to send as JSON."""
    parameters: Row = {}  # noqa: RUF012 (never changed)


def _get(path: str, rack: str = "", tags: Sequence[str] = (), where: str = "", **parameters: Any) -> Request:
    parameters |= {"node-meta": rack and f"rack:{rack}", "tag": tags, "filter": where}
    return Request("GET", path, "", {name: value for name, value in parameters.items() if value})


def _put_key(key: str, value: str, **parameters: Any) -> Request:
    return Request("PUT", f"kv/{key}", value, parameters)


def _create_session(alias: str, lock_delay: int, service_checks: Sequence[str], **fields: Any) -> Request:
    body = {
        "Name": f"@{alias[1:]}",
        "Node": fields["node"],
        "Behavior": fields["behavior"],
        "TTL": fields.get("ttl", ""),
        "LockDelay": f"{lock_delay}s",
        "NodeChecks": fields["node_checks"],
        "ServiceChecks": [{"ID": one} for one in service_checks],
    }
    return Request("PUT", "session/create", body)


def _register(
    node: Row, checks: Sequence[Row], service: Row | None = None, skip_node_update: bool = False
) -> Request:
    body = {"NodeMeta" if name == "Meta" else name: value for name, value in node.items()}
    body |= {"Check": checks[0]} if len(checks) == 1 else {"Checks": checks}
    body |= {"Datacenter": "dc1", "Service": service, "SkipNodeUpdate": skip_node_update}
    return Request("PUT", "catalog/register", body)


def _deregister(node: str, service_id: str = "", check_id: str = "") -> Request:
    body = {"Datacenter": "dc1", "Node": node, "ServiceID": service_id, "CheckID": check_id}
    return Request("PUT", "catalog/deregister", body)


def _transact(steps: Sequence[Row]) -> Request:
    return Request("PUT", "txn", [*map(_format_step, steps)])


def _format_step(step: Row) -> Row:
    if "kind" not in step:
        fields = {name.capitalize(): value for name, value in step.items()}
        return {"KV": fields | {"Value": b64encode(step.get("value", "").encode()).decode()}}
    kind, row = step["kind"], step["row"] | {"ModifyIndex": step.get("index", 0)}
    if kind == "Node":
        row["Datacenter"] = "dc1"
    return {kind: {"Verb": step["verb"], kind: row} | ({"Node": step["node"]} if kind == "Service" else {})}


def _put_acl(kind: str, alias: str, is_new: bool = False, **fields: Any) -> Request:
    if kind == "policy":
        rules = format_rules(fields["rules"], fields["syntax"])
        body = {"Rules": rules, "Datacenters": fields.get("datacenters")}
    else:
        body = format_identities(fields) | {"Policies": [{"ID": one} for one in fields["policies"]]}
    if kind == "token":
        body |= {"Description": f"@{alias[1:]}", "Roles": [{"ID": one} for one in fields["roles"]]}
    else:
        body["Name"] = fields["name"]
    return Request("PUT", f"acl/{kind}" if is_new else f"acl/{kind}/{alias}", body)


_NODE = {"Datacenter": "dc1", "Node": "@n1", "Address": "192.0.2.99"}
_QUERY = {"Name": "@bad", "Service": {"Service": "@web"}}
_SET = {"KV": {"Verb": "set", "Key": "@a", "Value": "YmFk"}}

MALFORMED_REQUESTS: Mapping[str, Request] = {
    "a write without a key": _put_key("", "bad"),
    "a delete without a key": Request("DELETE", "kv/"),
    "cas with acquire": _put_key("@a", "bad", cas=0, acquire=NO_SUCH_ID),
    "flags that are no number": _put_key("@a", "bad", flags="x"),
    "an index that is no number": _put_key("@a", "bad", cas="x"),
    "recurse with cas": Request("DELETE", "kv/@", "", {"recurse": True, "cas": 1}),
    "a wrong method": Request("POST", "kv/@a", "bad"),
    "two consistency modes": _get("kv/@a", stale=True),
    "a wait that is no duration": _get("kv/@a", index=1, wait="x"),
    "a transaction that is no JSON": Request("PUT", "txn", "[{"),
    "a transaction with 129 steps": Request("PUT", "txn", [_SET] * 129),
    "a value that is no base64": Request("PUT", "txn", [_SET, {"KV": _SET["KV"] | {"Value": "?"}}]),
    "a session that is no JSON": Request("PUT", "session/create", "{"),
    "a lock delay that is no duration": Request("PUT", "session/create", {"Node": "@n1", "LockDelay": "x"}),
    "a destroy without a session": Request("PUT", "session/destroy/"),
    "a node without an address": Request("PUT", "catalog/register", _NODE | {"Address": ""}),
    "a node ID that is no UUID": Request("PUT", "catalog/register", _NODE | {"ID": "x"}),
    "a service without a name": Request("PUT", "catalog/register", _NODE | {"Service": {"ID": "s1"}}),
    "a check of another node": Request(
        "PUT", "catalog/register", _NODE | {"Check": {"Node": "@n2", "CheckID": "c1"}}
    ),
    "a deregistration without a node": _deregister("", "s1"),
    "health without a service": _get("health/service/"),
    "a query with a negative TTL": Request("POST", "query", _QUERY | {"DNS": {"TTL": "-1s"}}),
    "a query with a redacted token": Request("POST", "query", _QUERY | {"Token": "<hidden>"}),
    "a query without a name or session": Request("POST", "query", _QUERY | {"Name": ""}),
    "a template of an unknown type": Request("POST", "query", _QUERY | {"Template": {"Type": "x"}}),
    "a policy that is no HCL": Request("PUT", "acl/policy", {"Name": "@bad", "Rules": 'key "a" {'}),
    "an identity with a bad name": Request(
        "PUT", "acl/role", {"Name": "@bad", **format_identities({"service": "*"})}
    ),
    "a deletion of the anonymous token": Request("DELETE", "acl/token/00000000-0000-0000-0000-000000000002"),
    "a role without a name": Request("PUT", "acl/role", {}),
    "a link to an unknown name": Request("PUT", "acl/role", {"Name": "@bad", "Policies": [{"Name": "@bad"}]}),
    "a token that expires at once": Request("PUT", "acl/token", {"Description": "@", "ExpirationTTL": "1s"}),
    "a secret that is no UUID": Request("PUT", "acl/token", {"Description": "@", "SecretID": "x"}),
}
"""Requests that are invalid in every state. Later reads show if one had an effect."""

HTTP_REQUESTS: Mapping[str, Callable[..., Request]] = {
    "put_key": _put_key,
    "cas_key": lambda index, **write: _put_key(cas=index, **write),
    "lock_key": lambda session, **write: _put_key(acquire=session, **write),
    "unlock_key": lambda session, **write: _put_key(release=session, **write),
    "delete_key": lambda key: Request("DELETE", f"kv/{key}"),
    "cas_delete_key": lambda key, index: Request("DELETE", f"kv/{key}", "", {"cas": index}),
    "delete_tree": lambda key: Request("DELETE", f"kv/{key}", "", {"recurse": True}),
    "get_key": lambda key, raw: _get(f"kv/{key}", raw=raw),
    "get_tree": lambda key="@": _get(f"kv/{key}", recurse=True),
    "list_keys": lambda key, separator: _get(f"kv/{key}", keys=True, separator=separator),
    "transact": _transact,
    "transact_reads": _transact,
    "create_session": _create_session,
    "destroy_session": lambda alias: Request("PUT", f"session/destroy/{alias}"),
    "renew_session": lambda alias: Request("PUT", f"session/renew/{alias}"),
    "get_session": lambda alias: _get(f"session/info/{alias}"),
    "list_sessions": lambda node="": _get(f"session/node/{node}" if node else "session/list"),
    "register": _register,
    "deregister": _deregister,
    "list_nodes": lambda **selection: _get("catalog/nodes", **selection),
    "list_services": lambda **selection: _get("catalog/services", **selection),
    "get_node": lambda node, endpoint: _get(f"catalog/{endpoint}/{node}"),
    "get_service": lambda service, **selection: _get(f"catalog/service/{service}", **selection),
    "get_service_health": lambda service="@web", **selection: _get(f"health/service/{service}", **selection),
    "list_checks": lambda status="any", **selection: _get(f"health/state/{status}", **selection),
    "list_node_checks": lambda node: _get(f"health/node/{node}"),
    "list_service_checks": lambda service, **selection: _get(f"health/checks/{service}", **selection),
    "put_query": lambda alias, query, is_new=False: (
        Request("POST", "query", query) if is_new else Request("PUT", f"query/{alias}", query)
    ),
    "delete_query": lambda alias: Request("DELETE", f"query/{alias}"),
    "get_query": lambda alias: _get(f"query/{alias}"),
    "list_queries": lambda: _get("query"),
    "explain_query": lambda name: _get(f"query/{name}/explain"),
    "execute_query": lambda name: _get(f"query/{name}/execute"),
    "put_policy": lambda **fields: _put_acl("policy", **fields),
    "put_role": lambda **fields: _put_acl("role", **fields),
    "put_token": lambda **fields: _put_acl("token", **fields),
    "clone_token": lambda original, alias: Request(
        "PUT", f"acl/token/{original}/clone", {"Description": f"@{alias[1:]}"}
    ),
    "delete_policy": lambda alias: Request("DELETE", f"acl/policy/{alias}"),
    "delete_role": lambda alias: Request("DELETE", f"acl/role/{alias}"),
    "delete_token": lambda alias: Request("DELETE", f"acl/token/{alias}"),
    "get_policy": lambda alias="", name="": _get(f"acl/policy/{alias or f'name/{name}'}"),
    "get_role": lambda alias="", name="": _get(f"acl/role/{alias or f'name/{name}'}"),
    "get_token": lambda alias, expanded: _get(f"acl/token/{alias}", expanded=expanded),
    "get_own_token": lambda: _get("acl/token/self"),
    "list_policies": lambda: _get("acl/policies"),
    "list_roles": lambda: _get("acl/roles"),
    "list_tokens": lambda policy="": _get("acl/tokens", policy=policy),
    "send_malformed": lambda request: MALFORMED_REQUESTS[request],
}

DNS_QUESTIONS: Mapping[str, Callable[..., tuple[str, str]]] = {
    "resolve_service": lambda service, tag, record_type: (
        f"{tag}.{service}.service".lstrip("."),
        record_type,
    ),
    "resolve_query": lambda name, record_type: (f"{name}.query", record_type),
    "resolve_node": lambda node: (f"{node}.node", "A"),
}
"""The name, without datacenter and domain, and the record type."""
