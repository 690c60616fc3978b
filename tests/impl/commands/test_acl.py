"""`proconsul acl`, typed on an agent where whoever asks has to show a token."""

from __future__ import annotations

import json
from typing import Any

import pytest


@pytest.fixture(scope="module")
def flags() -> list[str]:
    return ["-hcl=acl { enabled = true }"]


def test_policies_roles_and_tokens_are_made_shown_and_deleted(
    typed: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = json.loads(typed("acl", "bootstrap", "-format=json").out)
    assert typed("acl", "policy", "list").code == 1, "without it nothing is shown"
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", first["SecretID"])
    rules = 'key_prefix "app/" { policy = "write" }'
    assert typed("acl", "policy", "create", "-name=app", f"-rules={rules}").code == 0
    assert typed("acl", "role", "create", "-name=apps", "-policy-name=app").code == 0
    token = json.loads(typed("acl", "token", "create", "-role-name=apps", "-format=json").out)
    assert [role["Name"] for role in token["Roles"]] == ["apps"]
    update = ("acl", "token", "update", f"-id={token['AccessorID']}", "-format=json")
    typed(*update, "-policy-name=app", "-node-identity=n1:dc1")
    merged = typed(*update, "-merge-policies", "-policy-name=global-management", "-merge-node-identities")
    assert [len(json.loads(merged.out)[name]) for name in ("Policies", "NodeIdentities")] == [2, 1]
    assert "Name:         apps" in typed("acl", "role", "read", "-name=apps").out
    for kind, name in (("role", "apps"), ("policy", "app")):
        said = typed("acl", kind, "delete", f"-name={name}")
        assert said.out.startswith(f"{kind.capitalize()} ") and said.out.endswith("deleted successfully\n")
        assert typed("acl", kind, "delete", f"-name={name}").code == 1
