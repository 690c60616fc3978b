"""Reads the value of `--hosts`, without connecting to any host. docs/how-to/ssh.md describes the formats.

    web1,root@10.0.0.2,web3:2222      names, resolved through ~/.ssh/config
    FILE                              an SSH configuration, or an Ansible inventory (a file or a directory)
    FILE:db,web1                      only these groups and hosts of the file

Each format yields candidates. `openssh` resolves them, and those that are bastions are then removed.
"""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from pathlib import Path
from typing import Any

from splitbrain.harness.support import remedies
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.ssh import inventory_files, openssh, ssh_config
from splitbrain.harness.worlds.ssh.host import Host
from splitbrain.harness.worlds.ssh.host_files import check_host_count, quote_for_error, read_text
from splitbrain.harness.worlds.ssh.inventory_hosts import InventoryHosts, UnresolvedHost

__all__ = ["Host", "HostList", "import_paramiko", "load_hosts", "load_hosts_with_notes"]

_FILE_SUFFIXES = (".ini", ".yml", ".yaml", ".json", ".toml", ".conf", ".cfg", ".txt")
_SSH_OR_SECTION = re.compile(
    r"^[ \t]*+(?:\[|(?:host|match|include)(?:[ \t]*+=[ \t]*+|[ \t]++)(?![^\s=]*+=)[^\s#;])",
    re.IGNORECASE | re.MULTILINE,
)
_PRIVATE_NETWORKS = tuple(map(ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")))
_BASTION = r"(?:bastion|jump(?:[_-]?(?:host|box|server))?)s?"
_BASTION_GROUP = re.compile(rf"{_BASTION}(?:[_-]?(?:host|server|node)s?)?", re.IGNORECASE)
_BASTION_NAME = re.compile(rf"(?:^|[_-]){_BASTION}(?:$|[\d_.-])", re.IGNORECASE)
"""Kubespray and others mark a bastion only by its name, and generate the route through it later."""


@dataclass(frozen=True)
class HostList:
    """The result of parsing `--hosts`: the hosts to use as nodes, in node order, with notes for the user."""

    hosts: tuple[Host, ...]
    notes: tuple[str, ...]
    """One line for each host that was left out and each setting that was ignored."""


def import_paramiko() -> Any:
    """Import paramiko. Raises SetupError if it is not installed."""
    try:
        import paramiko
    except ModuleNotFoundError as error:
        remedy = remedies.suggest_python_install("paramiko", "pyyaml")
        raise SetupError(f"the ssh world needs paramiko: {remedy}") from error
    # paramiko logs every closed port. It also raises every error that matters.
    logging.getLogger("paramiko").addHandler(logging.NullHandler())
    return paramiko


def load_hosts(value: str) -> tuple[Host, ...]:
    """Parse the value of the `--hosts` option, and return its hosts. Raises SetupError if it is invalid."""
    return load_hosts_with_notes(value).hosts


def load_hosts_with_notes(value: str, *, may_query_dns: bool = True) -> HostList:
    """Parse the value of the `--hosts` option, and return its hosts with notes for the user.

    Raises SetupError if the value is invalid. If `may_query_dns` is false, ssh's `CanonicalizeHostname`
    option is turned off. A real run must leave `may_query_dns` true, or a name might resolve to a different
    machine than it does for ssh.
    """
    notes: list[str] = []
    try:
        with openssh.SshHostResolver(notes, may_query_dns=may_query_dns) as resolver:
            return _HostsOptionParser(f"--hosts={value}", resolver, notes).read(value)
    except OSError as error:
        raise SetupError(f"{error.filename or value}: it cannot be read: {error.strerror}") from error


class _HostsOptionParser:
    """The parser of one `--hosts` value, which turns it into a list of hosts."""

    def __init__(self, location: str, resolver: openssh.SshHostResolver, notes: list[str]) -> None:
        self._where = location
        self._resolver = resolver
        self._notes = notes

    def read(self, value: str) -> HostList:
        file, selection = os.path.expanduser(value), ""
        if not os.path.exists(file) and not re.search(r"(?<!:):[0-9]+(,|$)", file):
            file, _, selection = file.partition(":")
        if os.path.exists(file):
            hosts = self._read_file(Path(file), _split_selection(selection))
        elif "/" in value.replace("ssh://", "") or file.endswith(_FILE_SUFFIXES):
            raise SetupError(f"{self._where}: there is no such file")
        else:
            hosts = self._resolve_host_names(_split_at_commas(value))
        if not hosts:
            raise SetupError(": ".join([self._where, "there are no hosts in it", *self._notes[-1:]]))
        first: dict[object, Host] = {}
        for host in hosts:
            if (other := first.setdefault(_compute_machine_identity(host), host)) is not host:
                self._notes.append(f"{host.name} has the address of {other.name}: a run needs two machines")
        return HostList(tuple(hosts), tuple(dict.fromkeys(self._notes)))

    def _resolve_host_names(self, words: Sequence[str]) -> list[Host]:
        check_host_count(len(words), "--hosts")
        targets = [openssh.parse_destination(word, self._where) for word in words]
        names = [target.destination for target in targets]
        if twice := sorted({name for name in names if names.count(name) > 1}):
            raise SetupError(f"{self._where}: {', '.join(twice)} is there twice")
        return self._resolve_hosts_except_bastions(
            [UnresolvedHost(one.destination, one, self._where) for one in targets], names
        )

    def _read_file(self, path: Path, selection: Sequence[str]) -> list[Host]:
        text = None if path.is_dir() else read_text(path)
        found = None if text is None or inventory_files.is_yaml(text) else _SSH_OR_SECTION.search(text)
        if text is not None and found and not found[0].endswith("[") and not text.startswith("#!"):
            return self._read_ssh_config(path, text, selection)
        inventory = InventoryHosts(path, text, self._notes)
        groups = inventory.list_groups_by_host()
        names = self._select_hosts(groups, selection)
        for name in groups:
            if any(map(_BASTION_GROUP.fullmatch, groups[name])):
                self._resolver.bastions.add((name, None))
        self._discover_jump_hosts(groups.keys() - set(names), inventory.make_unresolved_host)
        return self._resolve_hosts_except_bastions(
            [one for one in map(inventory.make_unresolved_host, names) if one is not None], selection
        )

    def _read_ssh_config(self, path: Path, text: str, selection: Sequence[str]) -> list[Host]:
        self._resolver.add_config(path, text)
        directives = ssh_config.parse(path, text)
        declared = ssh_config.find_names_in_host_lines(directives, self._notes)
        patterns = [line.words for line in directives if line.keyword == "host" and line.words != ["*"]]
        patterns += [["*"] for line in directives if line.keyword == "match"]
        for name in selection:  # a name that the file has only as a pattern
            if not set(name) & set("*?!&") and any(
                ssh_config.matches_patterns(name, one) for one in patterns
            ):
                declared.setdefault(name, [])
        check_host_count(len(declared), str(path))
        for name, where in ssh_config.find_names_in_match_lines(directives):
            if name not in declared:
                self._notes.append(f"{where}: {quote_for_error(name)} is not a node: add a Host line for it")
        names = self._select_hosts(dict.fromkeys(declared, ()), selection)
        if not names:
            self._notes.append(f"if its Host lines are patterns, add the names: {path}:db1,db2")
        candidates = {
            name: UnresolvedHost(name, openssh.SshArguments(name, (), path), str(path)) for name in declared
        }
        self._discover_jump_hosts(declared.keys() - set(names), candidates.get)
        hosts: list[Host] = []
        first: dict[object, Host] = {}
        for host in self._resolve_hosts_except_bastions([candidates[name] for name in names], selection):
            keys = [(line.where, _compute_machine_identity(host)) for line in declared[host.name]]
            other = next((first[key] for key in keys if key in first), None)
            if host.user == "git" and host.name not in selection:
                self._notes.append(f"{host.name} is not a node: its user is git, so it serves repositories")
                continue
            if other:
                self._notes.append(f"{host.name} is another name of {other.name}")
            else:
                hosts.append(host)
            for key in keys:
                first.setdefault(key, other or host)
        return hosts

    def _select_hosts(self, groups: Mapping[str, Collection[str]], selection: Sequence[str]) -> list[str]:
        """Return the hosts that an Ansible-style `selection` picks, such as `["db", "&prod", "!db3"]`.

        A pattern matches a host by its name or by one of its `groups`. A host must match at least one plain
        pattern, if there are any. It must also match every `&` pattern, and no `!` pattern.
        """
        chosen = set() if any(one[0] not in "!&" for one in selection) else set(groups)
        for pattern in sorted(selection, key=lambda one: one[0] in "!&"):
            matching = {
                name
                for name in groups
                if any(
                    ssh_config.matches_patterns(one, [pattern.lstrip("!&")]) for one in (name, *groups[name])
                )
            }
            if not matching:
                raise SetupError(
                    f"{self._where}: the file has no host in or named {quote_for_error(pattern)}"
                )
            if pattern[0] == "&":
                chosen &= matching
            else:
                chosen = chosen - matching if pattern[0] == "!" else chosen | matching
        return [name for name in groups if name in chosen]

    def _discover_jump_hosts(
        self, unselected: Iterable[str], find: Callable[[str], UnresolvedHost | None]
    ) -> None:
        """Record the jump hosts (bastions) through which the `unselected` hosts are reached.

        A selected host may turn out to be one of these jump hosts, and must then be recognized as such.
        `find` looks up a host by name.
        """
        for name in sorted(unselected):
            with suppress(SetupError):  # a selection is the remedy for hosts that cannot be resolved
                if candidate := find(name):
                    self._resolver.resolve(name, candidate.target, candidate.where)

    def _resolve_hosts_except_bastions(
        self, candidates: Sequence[UnresolvedHost], explicit_names: Collection[str]
    ) -> list[Host]:
        """Return the connection settings of each candidate, leaving out the bastions (jump hosts).

        A bastion is kept if it is in `explicit_names`, the hosts that the command line names explicitly.
        """
        resolved: list[tuple[UnresolvedHost, Host]] = []
        for candidate in candidates:
            try:
                host = self._resolver.resolve(candidate.name, candidate.target, candidate.where)
            except openssh.JumpHostLoopError:
                # Ansible's options do not reach the jump host's own ssh, so only the bastion has this loop.
                if candidate.target.config is not None or candidate.name in explicit_names:
                    raise
                self._notes.append(f"{candidate.name} is not a node: it is a bastion")
                continue
            host = replace(host, address=candidate.overrides.get("address"))
            resolved.append((candidate, replace(host, python=candidate.overrides.get("python", host.python))))
        bastions = {(name.lower(), port) for name, port in self._resolver.bastions}
        for _, host in resolved:
            if _BASTION_NAME.search(host.name) and not (host.jump or host.command):  # not db-via-bastion
                bastions.add((host.name.lower(), None))
        # A bastion's other names have its address.
        machines: dict[str, list[Host]] = {}
        for host in self._resolver.jump_hosts:
            machines.setdefault(host.endpoint, []).append(host)
        for _, host in resolved:
            if (host.name.lower(), None) in bastions:
                machines.setdefault(host.endpoint, []).append(host)
        hosts = []
        for candidate, host in resolved:
            names = (host.name.lower(), candidate.target.destination.lower(), host.hostname)
            namesakes = machines.get(host.endpoint, [])
            is_listed = bastions & {(host.hostname, host.port), *((name, None) for name in names)}
            if not is_listed and all(_is_on_separate_private_network(host, bastion) for bastion in namesakes):
                if namesakes:
                    self._notes.append(
                        f"{host.name} is a node: it has a bastion's address, but another route"
                    )
                hosts.append(host)
            elif host.name in explicit_names:
                self._notes.append(f"{host.name} is a bastion, and a node only because --hosts names it")
                hosts.append(host)
            else:
                self._notes.append(f"{host.name} is not a node: it is a bastion")
        return hosts


def _split_at_commas(words: str) -> list[str]:
    return [word.strip() for word in words.split(",") if word.strip()]


def _split_selection(selection: str) -> list[str]:
    """Split a selection of hosts into its patterns: "db:&prod,!db3" becomes ["db", "&prod", "!db3"].

    As in Ansible, both commas and colons separate patterns. An IPv6 address is not split.
    """
    patterns = []
    for word in _split_at_commas(selection):
        patterns += (
            [word] if _parse_ip_address(word.lstrip("!&")) else _split_at_commas(word.replace(":", ","))
        )
    return patterns


def _parse_ip_address(name: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(name)
    except ValueError:
        return None


def _is_on_separate_private_network(host: Host, bastion: Host) -> bool:
    """Return whether `host` and the jump host `bastion`, which have the same address, are different machines.

    They are different if the address is private, and the routes to them go through unrelated jump hosts.
    """
    address = _parse_ip_address(host.hostname)
    if address is None or host.jump is None or bastion.command is not None:
        return False
    route, hop = set(), host
    while hop.jump is not None:
        hop = hop.jump
        route.add(hop.endpoint)
    shares_route = bastion.endpoint in route or (bastion.jump is not None and bastion.jump.endpoint in route)
    return not shares_route and any(address in network for network in _PRIVATE_NETWORKS)


def _compute_machine_identity(host: Host) -> object:
    """Return a value that identifies the host's machine, to detect two names for the same machine."""
    return host.hostname, host.port, host.command, host.jump and _compute_machine_identity(host.jump)
