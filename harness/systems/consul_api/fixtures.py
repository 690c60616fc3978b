"""The agent configuration that the workloads `agent` and `tokens` rely on. Each names its part as a feature.

    discovery     DNS options, node metadata, HTTP options, a service, and one watch of each type
    token-cache   a short `acl.token_ttl`, an `acl.down_policy`, and a service and a check to protect

Options differ between the nodes, so that one run tests several values.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from splitbrain.harness.systems import Options

FIXTURES = ("discovery", "token-cache")

OWN_API = "http://127.0.0.1:8500"
"""The URL at which an agent reaches its own HTTP API."""

TOKEN_TTL_SECONDS = 2

_PASSING = {"ttl": "24h", "status": "passing"}

DISCOVERY_KEYS = frozenset(
    {"domain", "alt_domain", "dns_config", "node_meta", "http_config", "service", "watches", "connect"}
)
"""The configuration keys that a run with `discovery` must not override."""
TOKEN_CACHE_KEYS = frozenset({"acl", "primary_datacenter", "service", "check"})
"""The configuration keys that a run with `token-cache` must not override."""


def has_only_passing(options: Options, node: str) -> bool:
    """Return whether the node's DNS omits instances with a warning."""
    return options.nodes.index(node) % 2 == 1


def get_down_policy(options: Options, node: str) -> str:
    """Return the node's `acl.down_policy`.

    No server has `async-cache`: its bound depends on earlier requests, and a client cannot tell which server
    authorized them.
    """
    is_server = node in options.restrict_to_datacenter_of(node).nodes[: options.servers]
    policies = ("deny", "extend-cache") if is_server else ("deny", "extend-cache", "async-cache")
    return policies[options.nodes.index(node) % len(policies)]


def add_fixtures(
    config: Mapping[str, Any], features: Collection[str], options: Options, node: str
) -> dict[str, Any]:
    """Return a node's configuration with the fixtures in `features`. `options` has all datacenters."""
    extended = dict(config)
    if "token-cache" in features:
        cache = {"token_ttl": f"{TOKEN_TTL_SECONDS}s", "down_policy": get_down_policy(options, node)}
        extended["acl"] = config.get("acl", {}) | cache
        # The down policy applies only after this timeout, which must be shorter than an operation's.
        extended["performance"] = config["performance"] | {"rpc_hold_timeout": "1s"}
        extended["service"] = {"name": "guarded", "check": _PASSING}
        extended["check"] = {"name": "own", **_PASSING}
    if "discovery" in features:
        extended |= {
            "alt_domain": "test",
            "dns_config": {
                "only_passing": has_only_passing(options, node),
                "node_ttl": "7s",
                "service_ttl": {"*": "3s", "w*": "5s", "db": "9s"},
            },
            "node_meta": {"rack": f"r{options.nodes.index(node) % 2}"},
            "http_config": {"response_headers": {"X-Test": "yes"}, "block_endpoints": ["/v1/kv/blocked"]},
            "service": {"name": "configured", "port": 81, "check": _PASSING},
            "watches": _build_watches(node),
        }
    return extended


def _build_watches(node: str) -> list[dict[str, Any]]:
    """Return one watch of each type. Its handler stores its input under the key `handled/NODE/TYPE`."""
    name = f"watched-{node}"
    parameters: dict[str, dict[str, Any]] = {
        "key": {"key": name},
        "keyprefix": {"prefix": f"{name}/", "stale": True},
        "services": {},
        "nodes": {"datacenter": "dc1"},
        "service": {"service": name, "tag": "wanted", "passingonly": True},
        "checks": {"service": name},
        "event": {"name": name},
    }
    return [
        {
            "type": kind,
            **given,
            "handler_type": "http",
            "http_handler_config": {"path": f"{OWN_API}/v1/kv/handled/{node}/{kind}", "method": "PUT"},
        }
        for kind, given in parameters.items()
    ]
