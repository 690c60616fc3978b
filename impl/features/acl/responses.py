"""Tokens, policies and roles in Consul's JSON."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from hashlib import blake2b
from typing import Any

from splitbrain.impl.features.acl.rows import (
    NodeIdentity,
    Policy,
    Role,
    RoleView,
    ServiceIdentity,
    Token,
    TokenView,
)
from splitbrain.impl.formats.timestamps import format_time

_EMPTY_FNV_HASH = bytes.fromhex("6c62272e07bb014262b821756295c58d")
"""The FNV-1a hash of empty input. Consul appends it to an identity's rules to form the policy's id."""


def _compute_acl_object_hash(*parts: str) -> bytes:
    """Hash `parts` into the `Hash` field of a token, policy or role. Consul uses that field to detect
    changes."""
    return blake2b("".join(parts).encode(), digest_size=32).digest()


def _links_to_json(ids: Iterable[str], names: Mapping[str, str]) -> list[dict[str, str]]:
    return [{"ID": id_, "Name": names[id_]} for id_ in ids if id_ in names]


def _identities_to_json(holder: Token | Role) -> dict[str, Any]:
    services = [
        {"ServiceName": one.service, **({"Datacenters": one.datacenters} if one.datacenters else {})}
        for one in holder.services
    ]
    nodes = [{"NodeName": one.node, "Datacenter": one.datacenter} for one in holder.nodes]
    return _omit_empty_fields({"ServiceIdentities": services, "NodeIdentities": nodes})


def _omit_empty_fields(json_object: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in json_object.items() if value}


def _serialize_identities(holder: Token | Role) -> str:
    services = "".join("".join((one.service, *one.datacenters)) for one in holder.services)
    return services + "".join(one.node + one.datacenter for one in holder.nodes)


def token_to_json(view: TokenView) -> dict[str, Any]:
    token = view.token
    where = "local" if token.local else "global"
    hashed = _compute_acl_object_hash(
        token.description, where, *token.policies, *token.roles, _serialize_identities(token)
    )
    expires = {"ExpirationTime": format_time(token.expires_ns)} if token.expires_ns else {}
    return {
        "AccessorID": token.accessor,
        "SecretID": token.secret,
        "Description": token.description,
        **_omit_empty_fields(
            {
                "Policies": _links_to_json(token.policies, view.policies),
                "Roles": _links_to_json(token.roles, view.roles),
            }
        ),
        **_identities_to_json(token),
        "Local": token.local,
        **expires,
        "CreateTime": format_time(token.created_ns),
        "Hash": hashed,
        "CreateIndex": token.create_index,
        "ModifyIndex": token.modify_index,
    }


def policy_to_json(policy: Policy) -> dict[str, Any]:
    shown = policy_stub_to_json(policy)
    if not policy.datacenters:
        del shown["Datacenters"]
    return {**shown, "Rules": policy.rules}


def policy_stub_to_json(policy: Policy) -> dict[str, Any]:
    """Return a policy's JSON without its rules, as shown in lists."""
    return {
        "ID": policy.id,
        "Name": policy.name,
        "Description": policy.description,
        "Datacenters": policy.datacenters or None,
        "Hash": _compute_acl_object_hash(policy.name, policy.description, policy.rules, *policy.datacenters),
        "CreateIndex": policy.create_index,
        "ModifyIndex": policy.modify_index,
    }


def role_to_json(view: RoleView) -> dict[str, Any]:
    role = view.role
    return {
        "ID": role.id,
        "Name": role.name,
        "Description": role.description,
        **_omit_empty_fields({"Policies": _links_to_json(role.policies, view.policies)}),
        **_identities_to_json(role),
        "Hash": _compute_acl_object_hash(
            role.name, role.description, *role.policies, _serialize_identities(role)
        ),
        "CreateIndex": role.create_index,
        "ModifyIndex": role.modify_index,
    }


def make_synthetic_policy(identity: ServiceIdentity | NodeIdentity) -> Policy:
    """Return the policy that grants the permissions of a service or node identity (a "synthetic" policy).

    It has the id and name that Consul would give it.
    """
    if isinstance(identity, ServiceIdentity):
        about, where = f'service identity "{identity.service}"', identity.datacenters
    else:
        about, where = f'node identity "{identity.node}"', (identity.datacenter,)
    id_ = (identity.rules.encode() + _EMPTY_FNV_HASH).hex()
    return Policy(id_, f"synthetic-policy-{id_}", f"synthetic policy for {about}", identity.rules, where)
