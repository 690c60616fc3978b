"""The hosts, groups and variables of an Ansible inventory, and the precedence of the variables.

The rules are those of ansible-core. tests/harness/worlds/ssh/test_host_references.py compares the two.
"""

from __future__ import annotations

import re
import string
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter

from splitbrain.harness import limits
from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.ssh.host_files import check_host_count, quote_for_error
from splitbrain.harness.worlds.ssh.openssh import split_destination

_RANGE = re.compile(r"\[(?:([0-9]{0,9}):([0-9]{1,9})|([a-zA-Z]):([a-zA-Z]))(?::([0-9]{1,9}))?\]")
_PATTERN_LENGTH_MAX = 512


@dataclass(frozen=True)
class AnsibleVariable:
    """The value of an Ansible variable, with the location in the inventory that sets it."""

    value: object
    where: str


Variables = dict[str, AnsibleVariable]


@dataclass
class HostGroup:
    parents: set[str] = field(default_factory=set)
    variables: Variables = field(default_factory=dict)


@dataclass
class HostEntry:
    """One host of an Ansible inventory, with its groups and its own variables."""

    where: str
    user: str | None
    """The user from `user@name`."""
    port: str | None
    """The port from `name:port`."""
    groups: set[str] = field(default_factory=set)
    variables: Variables = field(default_factory=dict)
    options: Variables = field(default_factory=dict)
    """splitbrain's own options, such as `port=`, which only a host's line in an INI file can have."""


class Inventory:
    """The content of one or more inventory files. Hosts are in the order of their first appearance."""

    def __init__(self, notes: list[str]) -> None:
        self.hosts: dict[str, HostEntry] = {}
        self.groups: dict[str, HostGroup] = {"all": HostGroup(), "ungrouped": HostGroup()}
        self.notes = notes

    def add_group(self, name: str) -> HostGroup:
        """Create the group if it does not exist yet, and return it."""
        return self.groups.setdefault(name, HostGroup())

    def add_hosts(self, pattern: str, group: str, location: str) -> Iterator[HostEntry]:
        """Add the hosts that `pattern` names to `group`, and yield their entries.

        The pattern has the form `[user@]name[:port]`, and the name may contain ranges such as `db[1:3]`.
        Raises SetupError if it is invalid.
        """
        for word in expand_ranges(pattern, location):
            user, name, port = split_destination(word, location)
            if name not in self.hosts:
                self.hosts[name] = HostEntry(location, user, port)
                check_host_count(len(self.hosts), location)
                if port is not None:
                    self.hosts[name].variables["ansible_port"] = AnsibleVariable(port, location)
            entry = self.hosts[name]
            if port not in (None, entry.port) or user not in (None, entry.user):
                raise SetupError(
                    f"{location}: {quote_for_error(name)} is there twice, "
                    "with different ports or users: give each machine its own name, and set ansible_host"
                )
            entry.groups.add(group)
            yield entry

    def sort_groups_by_precedence(self, location: str) -> list[str]:
        """Return the group names from lowest to highest precedence of their variables.

        As in Ansible, they are sorted by nesting depth, then priority, then name. Raises SetupError if a
        group contains itself. `location` names the inventory in that error's message.
        """
        depths: dict[str, int] = {}
        parents = {
            name: group.parents | ({"all"} if name != "all" else set()) for name, group in self.groups.items()
        }
        try:
            for name in TopologicalSorter(parents).static_order():
                depths[name] = max((depths[parent] + 1 for parent in parents[name]), default=0)
        except CycleError as error:
            raise SetupError(
                f"{location}: the group {quote_for_error(error.args[1][0])} contains itself"
            ) from error
        return sorted(self.groups, key=lambda name: (depths[name], self._get_group_priority(name), name))

    def _get_group_priority(self, group: str) -> int:
        priority = self.groups[group].variables.get("ansible_group_priority", AnsibleVariable(1, ""))
        if not isinstance(priority.value, int | str) or not re.fullmatch(r"-?\d{1,9}", str(priority.value)):
            raise SetupError(f"{priority.where}: ansible_group_priority must be an integer")
        return int(priority.value)

    def find_host_groups(self, host: str) -> set[str]:
        """Return the groups that contain the host, either directly or through their child groups."""
        left = [*(self.hosts[host].groups - {"all", "ungrouped"} or ["ungrouped"]), "all"]
        found = set()
        while left:
            if (name := left.pop()) not in found:
                found.add(name)
                left += self.groups[name].parents
        return found

    def merge_host_variables(
        self,
        host: str,
        groups_by_precedence: list[str],
        load: Callable[[str, str], Mapping[str, AnsibleVariable]],
    ) -> Variables:
        """Return the host's variables, merged from its groups and its own entry with Ansible's precedence.

        `groups_by_precedence` lists all groups, lowest precedence first. `load` reads variable files:
        `load("group_vars", "db")` returns the variables in group_vars/db.
        """
        own = self.find_host_groups(host)
        groups = [name for name in groups_by_precedence if name in own]
        layers = [
            *(self.groups[name].variables for name in groups),
            *(load("group_vars", name) for name in groups),
            self.hosts[host].variables,
            load("host_vars", host),
        ]
        return {name: variable for layer in layers for name, variable in layer.items()}


def expand_ranges(pattern: str, location: str) -> list[str]:
    """Expand the ranges in a host pattern, such as `db[01:03]`, `db-[a:c]` or `db[0:10:2]`, to host names.

    Raises SetupError if a range is invalid or yields too many names.
    """
    if len(pattern) > _PATTERN_LENGTH_MAX:
        raise SetupError(f"{location}: {quote_for_error(pattern)} is too long for a host name")
    names, position = [""], 0
    for found in _RANGE.finditer(pattern):
        first, last, first_letter, last_letter, step = found.groups()
        if first_letter:
            start, stop = string.ascii_letters.index(first_letter), string.ascii_letters.index(last_letter)
        else:
            start, stop = int(first or 0), int(last)
        width = len(first) if first and first.startswith("0") else 1
        if start > stop or int(step or 1) == 0 or (width > 1 and width != len(last)):
            raise SetupError(f"{location}: {found[0]} is not a range: write [1:5], [01:10], [a:c] or [1:9:2]")
        numbers = range(start, stop + 1, int(step or 1))[: limits.NODES.value + 1]
        check_host_count(len(names) * len(numbers), location)
        values = [string.ascii_letters[n] if first_letter else str(n).zfill(width) for n in numbers]
        names = [name + pattern[position : found.start()] + value for name in names for value in values]
        position = found.end()
    return [name + pattern[position:] for name in names]
