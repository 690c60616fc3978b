"""Finds the permissions that a run needs, and asks the API server whether its user has them.

Besides the manual's rules, a Job needs `get` for jobs, or the run does not wait for it. Denied egress needs
`get` for services. A Role needs the rights that it grants, or `escalate`. A RoleBinding needs `bind`, or else
its role's rights, and `get` for a ClusterRole. A variable from a Secret or ConfigMap needs `get` for that
object, because adapters take their login from the variables.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence
from http import HTTPStatus
from itertools import product, starmap
from typing import Any, NamedTuple
from urllib.parse import quote

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.kubernetes import pods, variables
from splitbrain.harness.worlds.kubernetes.api import Api, ApiError

_RBAC = "rbac.authorization.k8s.io"


class Permission(NamedTuple):
    """The right to use a verb on the named object, or without a name on all objects of the resource."""

    group: str
    resource: str
    verb: str
    name: str = ""


BASIC = (
    Permission("", "pods", "list"),
    Permission("", "pods", "watch"),
    Permission("", "pods/log", "get"),
    Permission("", "pods/exec", "get"),
    Permission("", "pods/exec", "create"),
    Permission("", "pods/ephemeralcontainers", "patch"),
    Permission("", "events", "list"),
)
DELETION = Permission("", "pods", "delete")


def check(api: Api, needed: Iterable[Permission], role: str) -> None:
    """Raise SetupError with the rules to add to `role`, unless the user has all permissions."""
    missing: dict[tuple[str, str, str], list[str]] = {}
    for one in sorted({Permission(*map(str, one)) for one in needed}):  # YAML also has numbers
        if not is_allowed(api, one):
            missing.setdefault((one.group, one.resource, one.name), []).append(one.verb)
    rules = ""
    for (group, resource, name), verbs in missing.items():
        rule = {"apiGroups": [group], "resources": [resource], "verbs": verbs}
        rules += f"\n- {json.dumps(rule | ({'resourceNames': [name]} if name else {}))}"
    if rules:
        raise SetupError(f"the context {api.context} lacks permissions; add these rules to {role}:{rules}")


def list_for_logins(pod: Any) -> Iterator[Permission]:
    """Yield what `variables.fetch_variables` may need for a pod or its template."""
    container = pods.get_main_container(pod)
    sources = (one.get("valueFrom", {}) for one in container.get("env", ()))
    for source in (*sources, *container.get("envFrom", ())):
        for resource, reference in variables.list_references(source):
            yield Permission("", resource, "get", reference["name"])


def list_for_grant(api: Api, one: Any, objects: Sequence[Any]) -> list[Permission]:
    """Return what the creation of a Role or RoleBinding among `objects` needs beyond `create`.

    Without `escalate` or `bind`, a user can grant only rights that the user has.
    """
    if one["kind"] == "Role":
        return [] if is_allowed(api, Permission(_RBAC, "roles", "escalate")) else _expand_rules(one)
    if one["kind"] != "RoleBinding":
        return []
    kind, name = one["roleRef"]["kind"], one["roleRef"]["name"]
    if is_allowed(api, bind := Permission(_RBAC, f"{kind.lower()}s", "bind", name)):
        return []
    if kind != "ClusterRole":
        roles = (role for role in objects if (role["kind"], role["metadata"]["name"]) == (kind, name))
        return next(map(_expand_rules, roles), [bind])
    try:
        return _expand_rules(api.request("GET", f"/apis/{_RBAC}/v1/clusterroles/{quote(name, safe='')}"))
    except ApiError as error:
        if error.status not in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
            raise
        return [bind]


def _expand_rules(role: Any) -> list[Permission]:
    found: list[Permission] = []
    for rule in role.get("rules") or ():
        lists = [rule.get(key, ()) for key in ("apiGroups", "resources", "verbs")]
        found += starmap(Permission, product(*lists, rule.get("resourceNames") or [""]))
    return found


def is_allowed(api: Api, permission: Permission) -> bool:
    resource, _, part = permission.resource.partition("/")
    asked = {**permission._asdict(), "resource": resource, "subresource": part, "namespace": api.namespace}
    path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
    return bool(api.request("POST", path, {"spec": {"resourceAttributes": asked}})["status"]["allowed"])
