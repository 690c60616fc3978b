"""Finding the program that shapes links."""

import os

import pytest

from splitbrain.harness.worlds.links import netem


@pytest.mark.skipif(not os.path.exists("/usr/sbin/tc"), reason="needs iproute2")
def test_tc_is_found_outside_the_path(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert netem.find_tc() is not None
