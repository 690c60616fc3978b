"""Invariants of the state that an agent keeps for itself: its services, checks, tokens and gossip keys.

Verifies
--------
- Durable Registrations: a service or check is on disk when its registration is acknowledged, and is off the
  disk when its removal is.
- Changes Wake the Sync: a registration, a removal or a check's new status wakes the sync to the catalog. A
  check's new output alone does not.
- Changes Are Synced: a sync begins soon after each change, even one that came during the previous sync, and
  soon after each sync with a failed request.
- Durable Tokens: with token persistence, an agent's token is on disk when its change is acknowledged.
- Durable Keyring: when a keyring change is acknowledged, the file has the keys in use, the primary one first.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

import msgspec

from splitbrain.impl.gossip import keys
from splitbrain.impl.requests import FailureCode, RequestFailed
from splitbrain.impl.server import agent_tokens, keyring, local
from splitbrain.impl.server.pool import Pool
from splitbrain.impl.simulation.shell.hooks import Observation, observe, observe_async, observe_before
from splitbrain.impl.simulation.shell.subject import Obligation, Subject

SYNC_DELAY_SECONDS = 1
SYNC_RETRY_SECONDS = 5


def observe_local_state(subject: Subject) -> None:
    """Check the agent's own state from now on. Call this once the agent has made its pools."""
    agent = subject.agent
    subject.track_file(local.FILE)
    for method in ("register_service", "deregister_service", "add_check", "remove_check"):
        observe_async(agent.local, method, partial(_observe_registration, subject))
    observe(agent.local, "_set_check_status", partial(_observe_status, subject))
    _SyncObserver(subject)
    if agent.config.acl.enable_token_persistence:
        subject.track_file(agent_tokens.FILE)
        observe_async(agent.tokens, "set_token", partial(_observe_token, subject))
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
    checks |= {one.id for one in saved.probes if one != state._probes.get(one.id)}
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


def _observe_token(subject: Subject, name: str, token: str) -> Observation:
    yield
    saved = msgspec.json.decode(subject.saved[agent_tokens.FILE] or b"{}", type=agent_tokens._TokenOverrides)
    if saved != subject.agent.tokens._api_tokens:
        subject.report("Durable Tokens", f"acknowledges a new {name} token, but its disk has other tokens")


class _SyncObserver:
    """The check that an agent begins a sync to the catalog whenever it owes one."""

    def __init__(self, subject: Subject) -> None:
        self._syncs = 0
        self._is_syncing = self._has_changed = self._has_failed = False
        state = subject.agent.local
        observe_before(state, "_notify_state_changed", self._record_change)
        observe_async(state, "_sync_to_catalog", self._observe_sync)
        observe_async(state, "_send_request", self._observe_request)
        subject.obligations.append(self._list_obligations)

    def _record_change(self) -> None:
        self._has_changed = True

    def _observe_sync(self) -> Observation:
        self._syncs += 1
        self._is_syncing, self._has_changed, self._has_failed = True, False, False
        try:
            yield
        finally:
            self._is_syncing = False

    def _observe_request(self, *request: object) -> Observation:
        try:
            yield
        except RequestFailed as error:
            self._has_failed |= error.code is not FailureCode.DENIED  # denials are retried with a backoff

    def _list_obligations(self) -> Iterator[Obligation]:
        if self._is_syncing:
            return
        if self._has_changed:
            yield Obligation("Changes Are Synced", "has not synced a change", SYNC_DELAY_SECONDS, self._syncs)
        if self._has_failed:
            yield Obligation("Changes Are Synced", "has not retried a sync", SYNC_RETRY_SECONDS, self._syncs)
