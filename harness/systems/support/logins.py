"""Reads a system's login from the environment variables of a user's containers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from splitbrain.harness.support.secrecy import note_secrets
from splitbrain.harness.worlds import Cluster, ClusterOfContainers


async def read_login(cluster: Cluster, variables: Mapping[str, Sequence[str]]) -> dict[str, str]:
    """Return the parts of a login that are set. The result is empty if the harness has set up the nodes.

    `variables` has the alternative names for each part, such as "user" and "password". All parts come from
    one node: the first that has a password, or else the first. Often only the initial primary has them.
    """
    if not isinstance(cluster, ClusterOfContainers):
        return {}
    logins = []
    for node in cluster.nodes:
        login: dict[str, str] = {}
        for part, names in variables.items():
            for name in names:
                if part not in login and (value := await cluster.read_variable(node, name)):
                    login[part] = value
        if "password" in login:
            note_secrets([login["password"]])  # it may come from a file in the container
            return login
        logins.append(login)
    return logins[0]
