"""What is wrong with a host is told in a sentence with the remedy, or gone round."""

from __future__ import annotations

import re
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from splitbrain.harness.worlds import SetupError, conformance
from splitbrain.harness.worlds.ssh import firewall, iptables, watchdog
from splitbrain.harness.worlds.ssh.cluster import SshCluster
from tests.harness.worlds.ssh.conftest import Run, idle, world
from tests.harness.worlds.ssh.lab import STRANGER, USER, Lab

ROOT = Path(__file__).parents[4]
NO_NFTABLES = "for one in /usr/lib/*/libnftables.so.1; do mount --bind /dev/null $one; done"


@pytest.fixture
def refusal(run: Run, free: None, tmp_path: Path) -> Callable[..., str]:
    """What is said where no cluster can be made of hosts that are described so."""

    def ask(description: str, nodes: Sequence[str] = ("n1",)) -> str:
        said = ""
        (tmp_path / "hosts").write_text(description)

        async def attempt() -> None:
            nonlocal said
            with pytest.raises(SetupError) as caught:
                await world(tmp_path / "hosts").open(nodes, tmp_path)
            said = str(caught.value)

        run(attempt())
        assert "\n" not in said
        return said

    return ask


def test_hosts_that_share_a_disk_are_refused(lab: Lab, refusal: Callable[..., str]) -> None:
    """Each would empty the other's home: containers and namespaces may have one /var/lib."""
    folder = watchdog.HOMES
    lab.on("web1", f"mkdir -p {folder}; nohup flock {folder} sleep 999 >/dev/null 2>&1 &")
    lab.on("web1", f"while flock -n {folder} true; do sleep 0.01; done")
    try:
        said = refusal(lab.settings("web1"))
        lab.on("web1", f"touch {folder}/theirs")
        clean = [
            sys.executable,
            "-m",
            "splitbrain.harness.cli",
            "clean",
            "--machines",
            f"--hosts={lab.config}",
        ]
        cleaned = subprocess.run(lab.inside(clean), cwd=ROOT, capture_output=True, text=True, check=False)
        assert f"it shares {folder} with another node's host" in cleaned.stderr
        assert lab.on("web1", f"ls {folder}").split() == ["theirs"]
    finally:
        lab.on("web1", f"pkill sleep; rm -rf {folder}")
    assert said == f"n1 (web1): it shares {folder} with another node's host: each needs its own"


def test_each_thing_is_told_with_the_remedy(lab: Lab, refusal: Callable[..., str], tmp_path: Path) -> None:
    none, others, key = (tmp_path / name for name in ("none", "others", "key"))
    none.touch()
    others.write_text(
        lab.known_hosts.read_text().splitlines()[1].replace(lab.address("web2"), lab.address("web1"))
    )
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)

    def said(setting: str, value: object) -> str:
        return refusal(re.sub(rf"{setting} .*", f"{setting} {value}", lab.settings("web1")))

    where = f"{lab.address('web1')}:22"
    assert said("User", "root\n  Port 23").startswith("n1 (web1): no SSH server answers at")
    assert f"the host key of {where} is not confirmed" in said("UserKnownHostsFile", none)
    assert f"ssh-keygen -R '{lab.address('web1')}'" in said("UserKnownHostsFile", others)
    assert f"{where} accepts none of your keys for the user root" in (refused := said("IdentityFile", key))
    assert "ssh-copy-id -p 22 root@" in refused
    assert f"the user {STRANGER} may not become root without a password" in said("User", STRANGER)

    inventory = f"root@{lab.address('web1')} key={lab.key} known_hosts={lab.known_hosts} python=/no/python"
    assert "it has no Python" in refusal(inventory)


def test_sudo_that_wants_a_terminal_has_its_own_remedy(lab: Lab, refusal: Callable[..., str]) -> None:
    lab.on("web1", "echo 'Defaults requiretty' >/etc/sudoers.d/tty")
    try:
        assert "!requiretty" in refusal(lab.settings("web1", USER))
    finally:
        lab.on("web1", "rm /etc/sudoers.d/tty")


def test_two_names_of_one_host_are_told_as_that(lab: Lab, refusal: Callable[..., str]) -> None:
    one = lab.settings("web1")
    said = refusal(one + one.replace("Host web1", "Host alias"), ("n1", "n2"))
    assert said.endswith("it is the same host as another node's")


def test_a_host_without_any_firewall_is_told(lab: Lab, refusal: Callable[..., str]) -> None:
    lab.on("web1", f"{NO_NFTABLES}; mkdir -p /run/hidden; mount --bind /run/hidden /usr/sbin")
    try:
        assert "no links can be cut: there is neither nftables" in refusal(lab.settings("web1"))
    finally:
        lab.on("web1", "/bin/umount /usr/sbin; /bin/umount /usr/lib/*/libnftables.so.1")


@pytest.mark.parametrize("words", ["echo 42", "printf '\\033]0;web1\\007'"])
def test_a_login_shell_may_say_anything(words: str, lab: Lab, opened: Callable[..., None]) -> None:
    lab.on("web1", f"cat >/root/.bashrc <<'END'\n{words}\nEND")
    try:
        opened(idle)
    finally:
        lab.on("web1", "rm /root/.bashrc")


def test_a_clock_that_is_off_is_told_and_keeps_nobody_from_running(
    lab: Lab, opened: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    told: list[str] = []
    made = world(lab.config)
    made.tell = told.append
    monkeypatch.setattr("splitbrain.harness.worlds.ssh.cluster.time.time", lambda now=time.time: now() - 7200)
    opened(idle, made)
    assert any("n1 (web1): its clock is 7,200 s ahead" in line for line in told)


# --- iptables, where nftables has no library


@pytest.mark.parametrize("six", [True, False], ids=["", "no IPv6"])
def test_links_are_cut_and_hosts_silenced_by_iptables(
    six: bool, lab: Lab, opened: Callable[..., None]
) -> None:
    made = world(lab.config)
    made.needed = frozenset({"power"})
    for name in ("web1", "web2"):
        lab.on(name, NO_NFTABLES)
        if not six:  # booted with ipv6.disable=1: the program is there, and refuses
            lab.on(name, "printf '#!/bin/sh\\nexit 3\\n' >/run/no; chmod +x /run/no")
            lab.on(name, "ln -sf /run/no /etc/alternatives/ip6tables")

    async def body(cluster: SshCluster) -> None:
        probes = conformance.ProbeClient(cluster)
        await probes.start("n1", "n2")
        await cluster.cut([("n1", "n2")])
        await probes.assert_only_links_work([("n2", "n1")])
        assert "splitbrain" in lab.on("web2", "iptables-save -t raw")
        await cluster.cut([])
        await probes.assert_only_links_work([("n1", "n2"), ("n2", "n1")])
        await cluster.power_off("n2")
        assert await probes.is_silent("n2")
        await probes.start("n2")
        await probes.assert_only_links_work([("n1", "n2"), ("n2", "n1")])

    try:
        opened(body, made)
        assert "splitbrain" not in lab.on("web2", "iptables-save -t raw")
    finally:
        for name in ("web1", "web2"):
            lab.on(name, "umount /usr/lib/*/libnftables.so.1")
            lab.on(name, "ln -sf /usr/sbin/ip6tables-nft /etc/alternatives/ip6tables")


def test_a_cut_that_iptables_refuse_has_changed_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    rules: dict[str, str] = {}

    def call(command: Sequence[str], text: str = "") -> None:
        if command[0] == "ip6tables-restore" and "2001:db8::1" in text:
            raise OSError("refused")
        rules[command[0]] = text

    monkeypatch.setattr(iptables, "_run_command", call)
    monkeypatch.setattr(iptables, "_is_iptables_usable", lambda program, table: True)
    ports = range(2200, 2220)  # as vagrant forwards them: a rule takes fifteen
    chains = firewall._IptablesFirewall("run", ports)
    chains.drop_packets_from(["192.0.2.1"])
    before = dict(rules)
    with pytest.raises(OSError, match="refused"):
        chains.drop_packets_from(["192.0.2.2", "2001:db8::1"])
    assert rules == before
    assert "192.0.2.1 -j DROP" in before["iptables-restore"]
    assert before["iptables-restore"].count("--ports") == 2


def test_nodes_that_do_not_reach_each_other_are_told(lab: Lab, opened: Callable[..., None]) -> None:
    told: list[str] = []
    made = world(lab.config)
    made.tell = told.append
    lab.on("web2", f"iptables -I INPUT -s {lab.address('web1')} -j DROP")
    try:
        opened(idle, made)
    finally:
        lab.on("web2", "iptables -F INPUT")
    assert "n1 (web1) does not get through to n2 (web2): is there a firewall between them?" in told
