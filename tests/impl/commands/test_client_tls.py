"""Which certificates a command trusts."""

from __future__ import annotations

import ssl
from pathlib import Path

import pytest

from splitbrain.impl.commands._client import _make_tls_context
from tests.support.certificates import Authority


@pytest.mark.parametrize(("value", "verifies"), [("", True), ("yes", True), ("true", True), ("False", False)])
def test_only_false_turns_verification_off(
    value: str, verifies: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSUL_HTTP_SSL_VERIFY", value)
    assert (_make_tls_context("", "", "", "").verify_mode == ssl.CERT_REQUIRED) is verifies


def test_ca_path_is_a_folder_of_certificates_with_any_names(tmp_path: Path) -> None:
    Authority(tmp_path, "one")
    Authority(tmp_path, "two")
    assert len(_make_tls_context("", str(tmp_path), "", "").get_ca_certs()) == 2
