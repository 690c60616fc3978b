"""Manages chains with iptables, the fallback that every distribution has in some form."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import suppress

_PORTS_MAX = 15
"""The most ports that one multiport rule can match."""


class Chain:
    """An iptables chain, for both IPv4 and IPv6, whose rules apply to all packets except SSH's.

    A built-in chain, such as OUTPUT, jumps to it.
    """

    def __init__(self, name: str, table: str, hook: str, ports: Sequence[int]) -> None:
        """Create an empty chain, and make the built-in chain `hook` jump to it.

        Traffic on the SSH `ports` bypasses the chain's rules. Raises OSError if iptables fails.
        """
        self._name, self._table, self._ports = name, table, sorted(ports)
        self._rules: Sequence[tuple[str, str]] = []
        self._programs = ["iptables"]
        if _is_iptables_usable("ip6tables", table):  # the kernel may have no IPv6
            self._programs.append("ip6tables")
        self.set_rules([])
        for program in self._programs:
            _run_command([program, "-w", "-t", table, "-I", hook, "-j", name])

    def set_rules(self, rules: Sequence[tuple[str, str]]) -> None:
        """Replace the chain's rules with `rules`, a list of (address, rule) pairs.

        The address only determines whether the rule is for IPv4 or IPv6. If this raises OSError, the old
        rules remain.
        """
        try:
            for program in self._programs:
                self._replace_rules(program, rules)
        except OSError:
            for program in self._programs:
                with suppress(OSError):
                    self._replace_rules(program, self._rules)
            raise
        self._rules = rules

    def read_packet_counts(self) -> Iterator[tuple[list[str], int]]:
        """Yield the words of each rule, and the packets that it matched since `set_rules`. Raises OSError."""
        for program in self._programs:
            for line in _run_command([program, "-w", "-t", self._table, "-v", "-S", self._name]).splitlines():
                if "-c" in (words := line.split()):
                    yield words, int(words[words.index("-c") + 1])

    def _replace_rules(self, program: str, rules: Sequence[tuple[str, str]]) -> None:
        ssh = [self._ports[start : start + _PORTS_MAX] for start in range(0, len(self._ports), _PORTS_MAX)]
        wanted = [f"-p tcp -m multiport --ports {','.join(map(str, some))} -j RETURN" for some in ssh]
        wanted += [rule for address, rule in rules if (":" in address) == (program == "ip6tables")]
        lines = [f":{self._name} - [0:0]", *(f"-A {self._name} {rule}" for rule in wanted)]
        text = "\n".join([f"*{self._table}", *lines, "COMMIT", ""])
        _run_command([f"{program}-restore", "-w", "--noflush"], text)


def remove(name: str, table: str, hook: str) -> None:
    """Remove a chain and the rule that jumps to it, if they exist."""
    for program in filter(shutil.which, ("iptables", "ip6tables")):
        if _try_command(program, table, "-F", name):
            _try_command(program, table, "-D", hook, "-j", name)
            _try_command(program, table, "-X", name)


def _is_iptables_usable(program: str, table: str) -> bool:
    return shutil.which(f"{program}-restore") is not None and _try_command(program, table, "-S")


def _try_command(program: str, table: str, *words: str) -> bool:
    done = subprocess.run([program, "-w", "-t", table, *words], capture_output=True, check=False)
    return done.returncode == 0


def _run_command(command: Sequence[str], text: str = "") -> str:
    try:
        done = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise OSError(f"{command[0]} is not installed") from None
    if done.returncode:
        raise OSError(f"{command[0]} refuses: {done.stderr.strip()}")
    return done.stdout
