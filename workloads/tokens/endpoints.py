"""The requests that tokens are tried on, with the rights that Consul's API reference requires for each.

They use the name `guarded`. Each agent has a service of that name (`harness.systems.consul_api.fixtures`).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from splitbrain.harness.systems.consul_api.features import MANAGEMENT_TOKEN


class Endpoint(NamedTuple):
    """What a request needs, and how to tell that it was allowed."""

    needed: str
    allowed: str = "^200"
    """A regular expression that is found in "STATUS BODY" if the request was allowed."""
    body: Any = b""
    created_by: str = ""
    """The request that creates what this one shows."""
    is_harmful: bool = False
    """Whether the request would disturb the cluster, so that only tokens without its rights try it."""


_SHOWN = "^200 .*guarded"
_NODE = {"Node": "guarded", "Address": "192.0.2.3"}
_REGISTER, _SET, _SESSION = "PUT catalog/register", "PUT kv/guarded", "PUT session/create"
_PLACE = {"Node": "guarded", "Coord": {"Vec": [0.0] * 8, "Error": 1.0, "Height": 0.001}}

_AGENT = {
    "GET agent/self": Endpoint("agent:read"),
    "GET agent/monitor?loglevel=none": Endpoint("agent:read", "^400"),
    "GET agent/metrics": Endpoint("agent:read", is_harmful=True),
    "GET agent/host": Endpoint("operator:read"),
    "GET agent/members": Endpoint("node:read", "^200 .*Addr"),
    "PUT agent/reload": Endpoint("agent:write", is_harmful=True),
    "PUT agent/leave": Endpoint("agent:write", is_harmful=True),
    "PUT agent/join/127.0.0.1": Endpoint("agent:write", "^200|^500 .*join", is_harmful=True),
    "PUT agent/token/none": Endpoint("agent:write", "^404", {"Token": ""}),
    "PUT agent/force-leave/none": Endpoint("operator:write", "^200|^500 .*none"),
    "PUT agent/maintenance?enable=false": Endpoint("node:write"),
    "GET agent/services": Endpoint("service:read", _SHOWN),
    "GET agent/checks": Endpoint("service:read", "^200 .*service:guarded"),
    "GET agent/checks?filter=Name==own": Endpoint("node:read", "^200 .*own"),
    "GET agent/service/guarded": Endpoint("service:read"),
    "GET agent/health/service/id/guarded": Endpoint("service:read"),
    "GET agent/health/service/name/guarded": Endpoint("service:read"),
    "PUT agent/service/register": Endpoint("service:write", body={"Name": "guarded-2"}),
    # Every token may write the service `public`, but not use it to replace what belongs to another.
    "PUT agent/service/register?replacing": Endpoint(
        "service:write", body={"Name": "public", "ID": "guarded"}, is_harmful=True
    ),
    "PUT agent/service/deregister/guarded": Endpoint("service:write", is_harmful=True),
    "PUT agent/service/maintenance/guarded?enable=false": Endpoint("service:write"),
    "PUT agent/check/register": Endpoint("node:write", body={"Name": "new", "TTL": "1h"}, is_harmful=True),
    "PUT agent/check/register?service": Endpoint(
        "service:write", body={"Name": "new", "TTL": "1h", "ServiceID": "guarded"}, is_harmful=True
    ),
    "PUT agent/check/deregister/own": Endpoint("node:write", is_harmful=True),
    "PUT agent/check/deregister/service:guarded": Endpoint("service:write", is_harmful=True),
    "PUT agent/check/pass/service:guarded": Endpoint("service:write"),
    "PUT agent/check/update/own": Endpoint("node:write", body={"Status": "passing"}),
    "GET event/list": Endpoint("event:read", _SHOWN, created_by="PUT event/fire/guarded"),
}
_SERVER = {
    _SET: Endpoint("key:write"),
    "DELETE kv/guarded-2?recurse": Endpoint("key:write"),
    "GET kv/guarded?stale": Endpoint("key:read", "^200|^404"),
    "GET kv/?keys": Endpoint("key:read", _SHOWN, created_by=_SET),
    "GET kv/?recurse": Endpoint("key:read", _SHOWN, created_by=_SET),
    "PUT txn": Endpoint("key:write", body=[{"KV": {"Verb": "delete", "Key": "guarded-2"}}]),
    _REGISTER: Endpoint(
        "service:write",
        body={**_NODE, "Service": {"Service": "guarded"}, "Check": {"Name": "a", "ServiceID": "guarded"}},
        is_harmful=True,
    ),
    "PUT catalog/deregister": Endpoint("node:write", body={"Node": "none"}),
    "GET catalog/nodes": Endpoint("node:read", _SHOWN, created_by=_REGISTER),
    "GET catalog/services": Endpoint("service:read", _SHOWN, created_by=_REGISTER),
    **{
        f"GET {path}": Endpoint(
            "node:read service:read", '^200 .*"Service(Name)?": ?"guarded"', created_by=_REGISTER
        )
        for path in (
            *("catalog/service/guarded", "catalog/node/guarded", "catalog/node-services/guarded"),
            *("health/service/guarded", "health/checks/guarded", "health/node/guarded", "health/state/any"),
        )
    },
    _SESSION: Endpoint("session:write", body={"Name": "guarded", "Node": "guarded", "NodeChecks": []}),
    "GET session/list": Endpoint("session:read", _SHOWN, created_by=_SESSION),
    "GET session/node/guarded": Endpoint("session:read", _SHOWN, created_by=_SESSION),
    "POST query": Endpoint(
        "query:write", "^200|aliases", {"Name": "guarded", "Service": {"Service": "consul"}}
    ),
    "GET query": Endpoint("query:read or acl:write", _SHOWN, created_by="POST query"),
    "PUT event/fire/guarded": Endpoint("event:write"),
    "PUT coordinate/update": Endpoint("node:write", body=_PLACE),
    "GET coordinate/nodes": Endpoint("node:read", _SHOWN, created_by="PUT coordinate/update"),
    "GET coordinate/node/guarded": Endpoint("node:read", "^200|^404"),
    **{
        f"GET operator/{path}": Endpoint("operator:read")
        for path in (
            "raft/configuration",
            "autopilot/configuration",
            "autopilot/health",
            "autopilot/state",
            "usage",
        )
    },
    "PUT operator/autopilot/configuration?cas=999999999": Endpoint("operator:write", body={}),
    "DELETE operator/raft/peer?id=none": Endpoint("operator:write", "not found in the Raft"),
    "POST operator/raft/transfer-leader": Endpoint("operator:write", is_harmful=True),
    "GET operator/keyring?local-only=true": Endpoint("keyring:read", "^200|(?i:keyring is empty|encryption)"),
    **{
        f"{method} operator/keyring": Endpoint(
            "keyring:write", "^200|nodes reported", {"Key": "A" * 22 + "=="}, is_harmful=True
        )
        for method in ("POST", "PUT", "DELETE")
    },
    "GET snapshot": Endpoint("acl:write"),
    "GET snapshot?stale": Endpoint("acl:write"),
    "PUT snapshot": Endpoint("acl:write", "^500 .*snapshot", b"no archive", is_harmful=True),
}
_PRIMARY = {
    **{
        f"GET acl/{path}": Endpoint("acl:read")
        for path in ("policies", "roles", "policy/name/global-management")
    },
    "GET acl/tokens": Endpoint("acl:write", MANAGEMENT_TOKEN),
    **{
        f"PUT acl/{kind}": Endpoint("acl:write", body={"Name": "new"}, is_harmful=True)
        for kind in ("policy", "role")
    },
    "PUT acl/token": Endpoint("acl:write", body={}, is_harmful=True),
}
_QUORUM = {"GET kv/guarded?consistent": Endpoint("key:read", "^200|^404")}

BY_AUTHORIZER: Mapping[str, Mapping[str, Endpoint]] = {
    "agent": _AGENT,
    "server": _SERVER,
    "primary": _PRIMARY,
    "quorum": _QUORUM,
}
ENDPOINTS = _AGENT | _SERVER | _PRIMARY | _QUORUM
