"""A cut counts the system's packets, and neither the harness's probes nor the kernel's own."""

import shutil
import subprocess
import sys

import pytest

from tests.support import file_store
from tests.support.commands import build_environment, get_only_run, run_test
from tests.support.privileges import require_root

ON_A_HOST = """
import socket, sys
from splitbrain.harness.worlds.ssh import firewall

rules = getattr(firewall, sys.argv[1])("run", [22])
for _ in range(2):
    rules.drop_packets_from(["127.0.0.2"], [4000])
    for source in (("127.0.0.2", 4000), ("127.0.0.2", 5000), ("127.0.0.3", 5000)):
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            sender.bind(source)
            sender.sendto(b"", ("127.0.0.1", 4000))
    assert rules.count_dropped_packets() == 1
"""


def test_a_partition_of_nodes_that_share_a_file_is_unknown(tmp_path):
    (tmp_path / "db").mkdir()
    command = f"{sys.executable} -I {file_store.__file__} {tmp_path}/db"
    (tmp_path / "s.toml").write_text(f'command = "{command}"\nnodes = 3\n{file_store.REQUESTS}')
    options = ("--system=s.toml", "--world=netns", "--nemesis=partition", "--time-limit=3", "--rate=30")
    found = get_only_run(run_test(tmp_path, *options, "--share=./db"))
    assert found["outcome"] == "unknown"
    assert "No partition dropped a packet" in found["summary"]


@pytest.mark.parametrize("kind", ["_NftablesFirewall", "_IptablesFirewall"])
def test_the_firewall_of_a_host_counts_each_cut_from_zero(kind):
    require_root("changes the firewall of a network namespace")
    if shutil.which("iptables-restore") is None:
        pytest.skip("iptables is not installed")
    alone = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    subprocess.run([*alone, sys.executable, "-c", ON_A_HOST, kind], env=build_environment(), check=True)
