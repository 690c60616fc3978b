"""Joins a gossip pool through the configured addresses (`start_join` and `retry_join`)."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Iterable, Sequence

from splitbrain.impl.config import is_ip, parse_address
from splitbrain.impl.net.addresses import join_host_port
from splitbrain.impl.ports import Address, Clock
from splitbrain.impl.server.pool import Pool

FIRST_RETRY_NS = 200_000_000
"""The first delay between join attempts. It doubles after each attempt."""


async def join_configured_addresses(
    pool: Pool,
    clock: Clock,
    once: Sequence[str],
    retried: Sequence[str],
    port: int,
    interval_ns: int,
    tries_max: int = 0,
) -> None:
    """Join the gossip pool by contacting the configured addresses of other agents.

    Each address in `once` gets one attempt. Each address in `retried` is tried until it responds or belongs
    to a known member. The pause between attempts grows up to `interval_ns`. `port` is used for addresses
    without a port. Raises OSError if `tries_max` attempts reach no agent; 0 means no limit.

    Consul stops retrying as soon as any one address responds. If agents start during a partition, they then
    form separate pools that never merge, because neither pool knows a member of the other.
    """
    log = logging.getLogger(f"agent.serf.{pool.name}")
    pause_ns, joined, tries = FIRST_RETRY_NS, 0, 0
    again = {parse_address(text, port) for text in retried}
    left = list(dict.fromkeys(parse_address(text, port) for text in (*once, *retried)))
    while left:
        # Resolve the names on every attempt: their addresses may change.
        found, errors = await resolve_addresses(left)
        errors |= zip(found, await pool.join(list(found)), strict=True)
        failed = {address: error for address, error in errors.items() if error}
        tries += 1
        if len(failed) < len(errors):
            joined += len(errors) - len(failed)
            log.info("joined the pool through %d addresses", joined)
        if failed:
            text = "; ".join(f"{join_host_port(*address)}: {error}" for address, error in failed.items())
            if not joined and tries == tries_max:
                raise OSError(f"could not join in {tries} tries (retry_max): {text}")
            log.log(
                logging.INFO if joined else logging.WARNING,
                "join failed, retrying in %.1f s: %s",
                pause_ns / 1e9,
                text,
            )
        await clock.sleep(pause_ns)
        pause_ns = min(2 * pause_ns, interval_ns)
        known = {member.address for member in pool.gossip.list_members()}
        tried = (found.get(address, address) for address in failed if address not in known)
        left = list(dict.fromkeys(address for address in tried if address in again))


async def resolve_addresses(
    addresses: Iterable[Address],
) -> tuple[dict[Address, Address], dict[Address, str]]:
    """Resolve the host names in `addresses`, and return two maps.

    The first maps each resolved address to the address as it was given. The second maps each address that
    could not be resolved to its error.
    """
    found: dict[Address, Address] = {}
    errors: dict[Address, str] = {}
    for host, port in addresses:
        if is_ip(host):
            found[host, port] = host, port
            continue
        try:
            known = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            errors[host, port] = str(error)
        else:
            found.update({(str(one[4][0]), port): (host, port) for one in known})
    return found, errors
