"""Builds the URI of MongoDB's servers. In a user's containers it has their port, TLS and root user."""

from __future__ import annotations

from collections.abc import Sequence
from urllib.parse import quote, urlencode

from splitbrain.harness.systems.support.logins import read_login
from splitbrain.harness.worlds import Cluster
from splitbrain.harness.worlds.endpoints import get_endpoints

_VARIABLES = {
    "user": ("MONGO_INITDB_ROOT_USERNAME", "MONGODB_ROOT_USER"),
    "password": ("MONGO_INITDB_ROOT_PASSWORD", "MONGODB_ROOT_PASSWORD"),
}
"""The variables of Docker's official image, and of Bitnami's."""


async def build_uri(cluster: Cluster, nodes: Sequence[str], usual_port: int, **parameters: object) -> str:
    """Return the connection string for the servers on `nodes`, with `parameters` as its options."""
    endpoints, login = get_endpoints(cluster), await read_login(cluster, _VARIABLES)
    user = ""
    if "password" in login:
        user = f"{quote(login.get('user', 'root'), safe='')}:{quote(login['password'], safe='')}@"
    if endpoints.has_tls:
        parameters |= {"tls": "true", "tlsInsecure": "true"}
    if endpoints.certificate is not None:
        parameters["tlsCertificateKeyFile"] = endpoints.certificate
    hosts = ",".join(f"{cluster.address(node)}:{endpoints.get_port(usual_port)}" for node in nodes)
    return f"mongodb://{user}{hosts}/?{urlencode(parameters)}"
