"""Invariants of the state that an agent keeps for itself: its services, its checks and its gossip keys.

Verifies
--------
- Durable Registrations: a service or check is on disk when its registration is acknowledged, and is off the
  disk when its removal is.
- Changes Wake the Sync: a registration, a removal or a check's new status wakes the sync to the catalog. A
  check's new output alone does not.
- Durable Keyring: when a keyring change is acknowledged, the file has the keys in use, the primary one first.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterable
from functools import partial
from typing import Any

import msgspec

from splitbrain.impl.gossip import keys
from splitbrain.impl.server import keyring, local
from splitbrain.impl.server.pool import Pool
from splitbrain.impl.simulation.shell.hooks import Observation, observe, observe_async
from splitbrain.impl.simulation.shell.subject import Subject


def observe_local_state(subject: Subject) -> None:
    """Check the agent's own state from now on. Call this once the agent has made its pools."""
    agent = subject.agent
    subject.track_file(local.FILE)
    for method in ("register_service", "deregister_service", "add_check", "remove_check"):
        observe_async(agent.local, method, partial(_observe_registration, subject))
    observe(agent.local, "_set_check_status", partial(_observe_status, subject))
    if not agent.config.disable_keyring_file:
        for pool in [agent._pool, agent.wan.pool] if agent.wan else [agent._pool]:
            subject.track_file(keyring.FILES[pool.name])
            observe_async(pool.keys, "handle_keyring_query", partial(_observe_keyring, subject, pool))


def _observe_registration(subject: Subject, *arguments: object, **named: object) -> Observation:
    if (yield) is False:  # there was nothing to remove
        return
    state, data = subject.agent.local, subject.saved[local.FILE]
    saved = (
        msgspec.msgpack.decode(data, type=local._SavedRegistrations) if data else local._SavedRegistrations()
    )
    services = (_get_ids(saved.services) ^ state.services.keys()) - _get_ids(state._config.services)
    checks = (_get_ids(saved.probes) ^ state.checks.keys()) - _get_ids(state._config.checks)
    if differing := ", ".join(sorted(services | checks)):
        subject.report("Durable Registrations", f"acknowledges a change, but its disk differs in {differing}")
    if not state._changed.is_set():
        subject.report("Changes Wake the Sync", "does not sync a change of its registrations")


def _observe_status(subject: Subject, check: str, status: str, output: str) -> Observation:
    state = subject.agent.local
    before, was_awake = state.checks[check].status, state._changed.is_set()
    yield
    if state._changed.is_set() != (was_awake or status != before):
        action = "syncs" if status == before else "does not sync"
        subject.report("Changes Wake the Sync", f"{action} when {check} goes from {before} to {status}")


def _get_ids(rows: Iterable[Any]) -> set[str]:
    return {row.id for row in rows}


def _observe_keyring(subject: Subject, pool: Pool, question: str, payload: bytes) -> Observation:
    if (yield).succeeded and question != keys.LIST:
        saved = msgspec.json.decode(subject.saved[keyring.FILES[pool.name]] or b"[]")
        if [b64decode(key) for key in saved] != list(pool.keys.keyring.keys):
            subject.report("Durable Keyring", f"uses other {pool.name.upper()} keys than its disk has")
