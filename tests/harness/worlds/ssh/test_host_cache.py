"""`ssh -G` runs once for each host of an unchanged configuration, and the number of hosts is adjustable."""

import shutil

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.worlds.ssh import hosts, openssh


@pytest.mark.skipif(shutil.which("ssh") is None, reason="needs OpenSSH's client")
def test_ssh_runs_again_only_after_a_change(tmp_path, monkeypatch):
    config, included = tmp_path / "config", tmp_path / "included"
    config.write_text(f"Host db1\n Include {included}\n")
    included.write_text("Port 2201\n")
    included.chmod(0o600)
    destinations, dump = [], openssh._query_ssh_settings
    monkeypatch.setattr(
        openssh, "_query_ssh_settings", lambda *words: destinations.append(words[-1]) or dump(*words)
    )
    assert [hosts.load_hosts(str(config))[0].port for _ in range(3)] == [2201] * 3
    assert destinations.count("db1") == 1
    included.write_text("Port 2202\n")
    assert hosts.load_hosts(str(config))[0].port == 2202


def test_a_few_hosts_of_a_large_inventory_need_a_higher_limit(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("PATH", str(tmp_path))  # without ssh, which would start once for each host
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "inventory").write_text("[web]\nweb[1:1100]\n[db]\ndb1\n")
    assert main(["hosts", f"{tmp_path}/inventory:db"]) == 65
    assert "--limit=nodes=VALUE" in capsys.readouterr().err
    assert main(["hosts", f"{tmp_path}/inventory:db", "--limit=nodes=2000"]) == 0
    assert capsys.readouterr().out.split()[::2] == ["db1"]
