"""Finds the replicas whose addresses a system file gives to others, who could not learn a new one.

Rules
-----
1. A program keeps what it gets at its start, in `after_start` and in `[membership]`. That fixes the addresses
   of other replicas. Its own is filled in anew at each start.
2. `prepare`, `setup` and a load script run once, and may store any address that they get.
3. Operations, checks and `ready` get the current addresses each time, and fix none.
4. A client program may keep the address of any service to which a `call` goes.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from splitbrain.harness.records.options import Options
from splitbrain.harness.systems.described.actions import Action, Call
from splitbrain.harness.systems.described.description import Description
from splitbrain.harness.systems.described.templates import fill_placeholders, list_placeholders

_MARK = "\0"
"""Surrounds a replica's name where a filled text would have its address."""


class _Use(NamedTuple):
    """The texts of one key, and the replicas for which they are filled."""

    key: str
    texts: Iterable[str]
    hosts: Sequence[str]
    is_renewed: bool
    """Whether they are filled again after each start of such a replica."""


def explain_given_addresses(description: Description, options: Options) -> dict[str, str]:
    """Return the replicas whose addresses the file gives away, each with the place and the remedy."""
    reasons: dict[str, str] = {}
    for use in _iter_uses(description, options):
        text = " ".join(use.texts)
        for host in use.hosts:
            for given in _find_addresses(text, host, description, options):
                if given != host or not use.is_renewed:
                    why = f"{use.key} of {description.file} uses its address; use the host name {given} there"
                    reasons.setdefault(given, why)
    for action in description.actions:
        if isinstance(action, Call) and action.service is not None:
            for host in options.list_replicas(action.service):
                reasons.setdefault(host, "the client program gets its address")
    return reasons


def _iter_uses(description: Description, options: Options) -> Iterator[_Use]:
    def describe(actions: Iterable[Action], hosts: Sequence[str], *, is_renewed: bool) -> Iterator[_Use]:
        for action in actions:
            key = action.place.removeprefix(f"{description.file}: ")
            if action.service is None:
                yield _Use(key, action.list_templates(), hosts, is_renewed)
            else:
                yield _Use(key, action.list_templates(), options.list_replicas(action.service), False)

    for service in description.start_order:
        hosts = options.list_replicas(service.name) if service.name else options.nodes
        yield _Use(service.format_key("command"), options.agent or service.command, hosts, True)
        yield _Use(service.format_key("first_command"), service.first_command, hosts[:1], True)
        yield _Use(service.format_key("env"), service.env.values(), hosts, True)
        yield from describe(service.after_start, hosts, is_renewed=True)
        yield from describe(service.prepare, hosts, is_renewed=False)
    yield from describe(description.setup, options.client_nodes, is_renewed=False)
    if description.invariant and description.invariant.load:
        yield from describe([description.invariant.load], options.client_nodes, is_renewed=False)
    if description.membership:
        yield from describe(description.membership.join, options.nodes, is_renewed=False)
        yield _Use("membership.arguments", description.membership.arguments, options.nodes, True)


def _find_addresses(text: str, host: str, description: Description, options: Options) -> list[str]:
    """Return the replicas whose addresses are in a text that is filled for `host`."""
    text = re.sub(r"\|base64\}", "}", text)
    peers = next((one.hosts for one in description.start_order if host in one.hosts), options.nodes)
    addressed = {name: replicas[:1] for name, replicas in options.roles.services.items()}
    addressed |= {"address": (host,), "member_address": (host,), "addresses": (*peers,), "first": (peers[0],)}
    values = {f"{match[1] or ''}{match[2]}": "" for match in list_placeholders(text)}
    for name, replicas in addressed.items():
        values[name] = ",".join(f"{_MARK}{one}{_MARK}" for one in replicas)
    values |= {"node": host, "nodes": ",".join(peers)}
    return fill_placeholders(text, values).split(_MARK)[1::2]
