"""Refuses Consul Enterprise's namespace and partition parameters, instead of silently ignoring them.

Otherwise a client that asks for one namespace's keys would get all keys. They are refused only on endpoints
where they would select data. Elsewhere they are ignored, because the official client sends them in every
request.

Source: Consul, agent/http_oss.go. The endpoints were determined by testing Consul 1.15.4.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from splitbrain.impl.http.parameters import parse_parameters
from splitbrain.impl.http.response import Header, HttpError

_NAMESPACED_PATHS = (
    *(b"/v1/kv/", b"/v1/session/", b"/v1/health/", b"/v1/catalog/", b"/v1/config", b"/v1/connect/"),
    *(b"/v1/agent/service", b"/v1/agent/check", b"/v1/agent/health/", b"/v1/operator/usage"),
    b"/v1/coordinate/update",
)
_PARTITION_ONLY_PATHS = (
    *(b"/v1/agent/members", b"/v1/agent/force-leave/", b"/v1/agent/join/"),
    *(b"/v1/catalog/nodes", b"/v1/coordinate/node"),
)
"""The endpoints that take a partition but no namespace."""
_EXEMPT_PATHS = (b"/v1/catalog/datacenters",)

_NAMES = {b"x-consul-namespace", b"x-consul-partition"}
_PARAMETER = re.compile(b"ns=|partition=")


def reject_enterprise_parameters(path: bytes, query: bytes, headers: Iterable[Header]) -> None:
    """Raise HttpError 400 if the request names a namespace or partition, which only Consul Enterprise has.

    Endpoints that have no namespaces or partitions in Consul ignore these parameters.
    """
    named = set()
    for name, value in headers:
        if name in _NAMES and value:
            named.add(name)
    if not named and not _PARAMETER.search(query):
        return
    parameters = parse_parameters(query)
    by_partition = path.startswith(_PARTITION_ONLY_PATHS)
    if path.startswith(_EXEMPT_PATHS) or not (by_partition or path.startswith(_NAMESPACED_PATHS)):
        return
    for kind, header, parameter in (
        ("Namespaces", "X-Consul-Namespace", "ns"),
        ("Partitions", "X-Consul-Partition", "partition"),
    ):
        if by_partition and parameter == "ns":
            continue
        what = ""
        if header.lower().encode() in named:
            what = f'header: "{header}"'
        elif parameters.get(parameter):
            what = f'query parameter: "{parameter}"'
        if what:
            raise HttpError(400, f"Invalid {what}: proconsul has no {kind}")
