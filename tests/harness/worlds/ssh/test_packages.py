"""Hosts get the Python packages that the system declares."""

from splitbrain import Proconsul
from tests.harness.worlds.agent_features import check_encryption_dns_and_filters
from tests.harness.worlds.ssh.conftest import world


def test_proconsul_has_encryption_dns_and_filters(lab, opened):
    hosts = world(lab.config)
    hosts.packages = Proconsul.packages
    opened(check_encryption_dns_and_filters, hosts, ["n1"])
