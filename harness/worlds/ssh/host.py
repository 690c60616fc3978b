"""The connection settings of one machine."""

from __future__ import annotations

import getpass
import shlex
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Host:
    """A remote machine, with the settings for connecting to it over SSH.

    The module `leftovers` stores these fields as JSON.
    """

    name: str
    """The name in the inventory, the SSH configuration or the command line."""
    hostname: str
    port: int = 22
    user: str = field(default_factory=getpass.getuser)
    keys: tuple[str, ...] = ()
    """Paths of private keys. Empty for ssh's default keys."""
    known: tuple[str, ...] = ("~/.ssh/known_hosts", "/etc/ssh/ssh_known_hosts")
    """Paths of known_hosts files."""
    strict: bool = True
    """Whether an unknown host key is refused."""
    jump: Host | None = None
    """The jump host (ProxyJump)."""
    command: str | None = None
    """The ProxyCommand, with its % tokens expanded."""
    address: str | None = None
    """The address at which the other nodes reach this one. None to detect it."""
    python: str = "python3"
    key_alias: str | None = None
    """The name of the host in known_hosts files (HostKeyAlias)."""

    @property
    def endpoint(self) -> str:
        """The SSH server's address as `hostname:port`, with an IPv6 address in brackets."""
        return f"[{self.hostname}]:{self.port}" if ":" in self.hostname else f"{self.hostname}:{self.port}"

    def describe(self) -> str:
        """Return the line that the command `splitbrain hosts` prints for this host."""
        return f"{self.name} {self.user}@{self.endpoint}"

    def build_ssh_command(self, *options: str) -> list[str]:
        """Return an ssh command line that connects to this host in the same way as the harness does."""
        words = ["ssh", *options, "-p", str(self.port)]
        for key in self.keys:
            words += ["-i", key]
        settings = {"UserKnownHostsFile": " ".join(self.known)}
        if not self.strict:
            settings["StrictHostKeyChecking"] = "no"
        if self.key_alias is not None:
            settings["HostKeyAlias"] = self.key_alias
        command = self.command
        if command is None and self.jump is not None:
            command = shlex.join(self.jump.build_ssh_command("-W", self.endpoint))
        if command is not None:
            settings["ProxyCommand"] = command.replace("%", "%%")
        for name, value in settings.items():
            words += ["-o", f"{name}={value}"]
        return [*words, f"{self.user}@{self.hostname}"]
