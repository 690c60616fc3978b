"""Cuts links on a host by dropping the packets that arrive from other nodes.

For a cut from a to b, b's host drops everything from any of a's addresses. Each change is one transaction on
the host. All SSH traffic passes, because it carries the harness's connections, including those to hosts
behind this one.

It uses nftables if the library is installed, and otherwise iptables.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Sequence
from typing import Protocol

from splitbrain.harness.worlds.links.nft import Nftables, NftablesError, format_dropping_chain
from splitbrain.harness.worlds.ssh import iptables

_NAME = "splitbrain_"
"""The prefix of the name of a run's table or chains."""
_PLACE = ("raw", "PREROUTING")
"""The iptables table and chain that see incoming packets."""
_SILENCING = (("_deaf", _PLACE, "-i"), ("_dumb", ("raw", "OUTPUT"), "-o"))
"""The iptables chains that disconnect a host: name suffix, (table, hook), and the interface option."""


class Firewall(Protocol):
    """The packet filter rules with which one run cuts the links to this host."""

    def drop_packets_from(self, senders: Sequence[str], probe_ports: Sequence[int] = ()) -> None:
        """Drop incoming packets from the addresses `senders`, and stop dropping those from all others.

        If this raises OSError, nothing changed. Datagrams from `probe_ports` are not counted.
        """
        ...

    def count_dropped_packets(self) -> int:
        """Return how many of the system's packets the last `drop_packets_from` dropped. Raises OSError."""
        ...

    def set_disconnected(self, is_disconnected: bool) -> None:
        """Disconnect the host from the network if `is_disconnected` is true, and reconnect it otherwise.

        SSH and loopback traffic always pass. Raises OSError if the rules cannot be changed.
        """
        ...


def install(run: str, ports: Sequence[int]) -> Firewall:
    """Install the run's firewall rules on this host, and return the `Firewall` that controls them.

    At first they drop nothing, and they never drop traffic on the SSH `ports`. Raises OSError on failure.
    """
    try:
        return _NftablesFirewall(run, ports)
    except OSError as missing:  # no library
        if shutil.which("iptables-restore") is None:
            raise OSError(
                f"no links can be cut: there is neither nftables ({missing}) nor iptables. "
                "Install one: sudo apt-get install nftables"
            ) from missing
    return _IptablesFirewall(run, ports)


def list_runs() -> list[str]:
    """Return the names of the runs that have rules on this host."""
    return sorted({run for kind in (_NftablesFirewall, _IptablesFirewall) for run in kind.list_runs()})


def remove(run: str) -> None:
    """Remove the run's rules, if there are any."""
    for kind in (_NftablesFirewall, _IptablesFirewall):
        kind.remove(run)


class _NftablesFirewall:
    """A `Firewall` that uses an nftables table, with one set of addresses per IP version."""

    def __init__(self, run: str, ports: Sequence[int]) -> None:
        self._nft = Nftables()
        self._table = f"inet {_NAME}{run}"
        self._ssh = ssh = ", ".join(map(str, ports))
        self._run(
            f"""
            add table {self._table}
            add set {self._table} deaf4 {{ type ipv4_addr; }}
            add set {self._table} deaf6 {{ type ipv6_addr; }}
            add chain {self._table} dropping
            add chain {self._table} arriving {{ type filter hook prerouting priority -300; policy accept; }}
            add rule {self._table} arriving tcp dport {{ {ssh} }} accept
            add rule {self._table} arriving tcp sport {{ {ssh} }} accept
            add rule {self._table} arriving ip saddr @deaf4 jump dropping
            add rule {self._table} arriving ip6 saddr @deaf6 jump dropping
            """
        )

    def drop_packets_from(self, senders: Sequence[str], probe_ports: Sequence[int] = ()) -> None:
        commands = format_dropping_chain(f"{self._table} dropping", probe_ports)
        for name, six in (("deaf4", False), ("deaf6", True)):
            commands += f"flush set {self._table} {name}\n"
            if addresses := [one for one in senders if (":" in one) == six]:
                commands += f"add element {self._table} {name} {{ {', '.join(addresses)} }}\n"
        self._run(commands)

    def count_dropped_packets(self) -> int:
        try:
            return self._nft.read_packet_count(f"{self._table} dropping")
        except NftablesError as error:
            raise OSError(f"nftables refuses: {error}") from error

    def set_disconnected(self, is_disconnected: bool) -> None:
        commands = ""
        for chain, hook, interface in (("deaf", "prerouting", "iifname"), ("dumb", "output", "oifname")):
            place = f"{self._table} {chain}"
            commands += f"add chain {place} {{ type filter hook {hook} priority -301; policy accept; }}\n"
            commands += f"flush chain {place}\n"
            if is_disconnected:
                for port in ("dport", "sport"):
                    commands += f"add rule {place} tcp {port} {{ {self._ssh} }} accept\n"
                commands += f'add rule {place} {interface} != "lo" drop\n'
        self._run(commands)

    def _run(self, commands: str) -> None:
        try:
            self._nft.run(commands)
        except NftablesError as error:
            raise OSError(f"nftables refuses: {error}") from error

    @staticmethod
    def list_runs() -> list[str]:
        try:
            return re.findall(rf"^table inet {_NAME}(\w+)$", Nftables().run("list tables"), re.MULTILINE)
        except (OSError, NftablesError):
            return []

    @staticmethod
    def remove(run: str) -> None:
        try:
            Nftables().run(f"delete table inet {_NAME}{run}")
        except (OSError, NftablesError):
            pass  # there is none


class _IptablesFirewall:
    """A `Firewall` that uses iptables chains."""

    def __init__(self, run: str, ports: Sequence[int]) -> None:
        self._run, self._ports = run, ports
        self._chain = iptables.Chain(f"{_NAME}{run}", *_PLACE, ports)
        self._silencing: list[iptables.Chain] = []

    def drop_packets_from(self, senders: Sequence[str], probe_ports: Sequence[int] = ()) -> None:
        uncounted = [" -p 1", " -p 2", " -p 58", *(f" -p udp --sport {port}" for port in probe_ports)]
        self._chain.set_rules(
            [(address, f"-s {address}{match} -j DROP") for address in senders for match in (*uncounted, "")]
        )

    def count_dropped_packets(self) -> int:
        return sum(count for rule, count in self._chain.read_packet_counts() if "-p" not in rule)

    def set_disconnected(self, is_disconnected: bool) -> None:
        if not self._silencing:
            self._silencing = [
                iptables.Chain(f"{_NAME}{self._run}{end}", *place, self._ports)
                for end, place, _ in _SILENCING
            ]
        for chain, (_, _, interface) in zip(self._silencing, _SILENCING, strict=True):
            drop = f"! {interface} lo -j DROP"
            chain.set_rules([("0.0.0.0", drop), ("::", drop)] if is_disconnected else [])

    @staticmethod
    def list_runs() -> list[str]:
        found = []
        for program in filter(shutil.which, ("iptables-save", "ip6tables-save")):
            done = subprocess.run([program, "-t", "raw"], capture_output=True, text=True, check=False)
            found += re.findall(rf"^:{_NAME}([^\W_]+)", done.stdout, re.MULTILINE)
        return found

    @staticmethod
    def remove(run: str) -> None:
        iptables.remove(f"{_NAME}{run}", *_PLACE)
        for end, place, _ in _SILENCING:
            iptables.remove(f"{_NAME}{run}{end}", *place)
