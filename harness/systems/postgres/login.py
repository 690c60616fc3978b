"""Finds out how to log in to PostgreSQL in a user's container, from the variables of the common images."""

from __future__ import annotations

from splitbrain.harness.systems.support.logins import read_login
from splitbrain.harness.worlds import Cluster, ClusterOfContainers
from splitbrain.harness.worlds.endpoints import get_endpoints

PORT = 5432
SCHEMA_NAME = "splitbrain"
"""The schema of the clients' table, which keeps it apart from the user's own tables."""

_VARIABLES = {
    "user": ("POSTGRES_USER", "POSTGRESQL_USERNAME"),
    "password": ("POSTGRES_PASSWORD", "POSTGRESQL_PASSWORD"),
    "dbname": ("POSTGRES_DB", "POSTGRESQL_DATABASE"),
}
"""The variables of Docker's official image, and of Bitnami's."""
_PATRONI_VARIABLES = {"user": ("PATRONI_SUPERUSER_USERNAME",), "password": ("PATRONI_SUPERUSER_PASSWORD",)}


async def build_login(cluster: Cluster) -> str:
    """Return libpq's connection parameters for the cluster, or "" if the adapter has set it up."""
    if not isinstance(cluster, ClusterOfContainers):
        return ""
    endpoints = get_endpoints(cluster)
    parameters = {
        "port": str(endpoints.get_port(PORT)),
        "options": f"-c search_path={SCHEMA_NAME},public",
        "client_encoding": "UTF8",  # a database in SQL_ASCII would return keys as bytes
        "sslmode": "require" if endpoints.has_tls else None,
        "sslcert": endpoints.certificate,
        "sslkey": endpoints.key,
    }
    parameters |= await read_login(cluster, _PATRONI_VARIABLES) or await read_login(cluster, _VARIABLES)
    return " ".join(f"{name}={_quote(value)}" for name, value in parameters.items() if value is not None)


def _quote(value: str) -> str:
    return "'" + value.replace("\\", "\\\\").replace("'", "\\'") + "'"
