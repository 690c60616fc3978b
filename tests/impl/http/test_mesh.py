"""What an agent without a service mesh says to those who ask for one."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from splitbrain.impl.features import mesh
from splitbrain.impl.state import encode_command


def test_there_are_no_config_entries_and_deleting_one_is_no_error(api: Any) -> None:
    assert api("GET", "/v1/config/service-defaults").body == b"[]"
    answer = api("GET", "/v1/config/service-defaults/web")
    assert (answer.status, answer.body) == (404, b'Config entry not found for "service-defaults" / "web"')
    assert api("DELETE", "/v1/config/service-intentions/web").status == 200
    assert api("GET", "/v1/config/nonsense").status == 500
    assert api("PUT", "/v1/config", b"{}").status == 500


@pytest.mark.parametrize(
    "path", ["/v1/connect/intentions", "/v1/connect/ca/roots", "/v1/discovery-chain/web"]
)
def test_connect_says_that_it_is_off(api: Any, path: str) -> None:
    answer = api("GET", path)
    assert (answer.status, answer.body) == (500, b"this endpoint needs connect.enabled")


def test_a_cluster_with_connect_has_one_root_certificate_for_good(api: Any) -> None:
    config = replace(
        api.agent.config, connect=True, connect_cluster_id="11111111-2222-3333-4444-555555555555"
    )
    api.agent.config = config
    first, again = (
        json.loads(api("GET", f"/v1/{path}/ca/roots").body) for path in ("connect", "agent/connect")
    )
    assert first == again
    late = mesh.PutRootCertificate(mesh.RootCertificate("another", "of a concurrent request"))
    api.agent.machine.apply(api.agent.machine.last_applied + 1, encode_command(late))
    assert json.loads(api("GET", "/v1/connect/ca/roots").body) == first
    assert first["TrustDomain"] == "11111111-2222-3333-4444-555555555555.consul"
    assert [root["ID"] for root in first["Roots"]] == [first["ActiveRootID"]]
