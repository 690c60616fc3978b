"""Agents with one known bug each in locks, registrations, DNS, ACLs or encryption.

"Bug N" at the start of a docstring identifies the bug in `tests/support/mutants`.

Simulated runs share their modules. A bug that must replace a shared function therefore does so only during a
synchronous call, or only for its own agents.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import msgspec

from splitbrain.impl.dns.answers import _DnsLookup
from splitbrain.impl.features import catalog, kv, sessions
from splitbrain.impl.features.acl import visibility
from splitbrain.impl.features.feature import Duty, LeaderContext
from splitbrain.impl.gossip import keys
from splitbrain.impl.server.agent import Agent
from splitbrain.impl.server.guard import AclGuard, FilteredQuery
from splitbrain.impl.server.keyring import GossipKeyring
from splitbrain.impl.server.local import LocalState
from splitbrain.impl.state import StateMachine, Store


@contextmanager
def _replace_attribute(holder: object, name: str, replacement: object) -> Iterator[None]:
    original = getattr(holder, name)
    setattr(holder, name, replacement)
    try:
        yield
    finally:
        setattr(holder, name, original)


# ---- Sessions and locks

_invalidate_session, _release = sessions.invalidate_session, kv.Release.apply


def _invalidate_and_backdate(store: Store, index: int, session: sessions.Session) -> None:
    _invalidate_session(store, index, session)
    for delay in [one for one in store[sessions.DELAYED] if one.index == index]:
        store[sessions.DELAYED].put(index, msgspec.structs.replace(delay, index=session.create_index))


async def _expire_backdated_lock_delays(leader: LeaderContext) -> None:
    created_ns: dict[int, int] = {}
    while True:
        now_ns = leader.clock.monotonic_ns()
        for session in leader.store[sessions.SESSIONS]:
            created_ns.setdefault(session.create_index, now_ns)
        over = tuple(
            delay
            for delay in leader.store[sessions.DELAYED]
            if now_ns - created_ns.setdefault(delay.index, now_ns) >= delay.delay_ns
        )
        if over:
            await leader.apply(sessions.EndLockDelays(over))
        await leader.clock.sleep(sessions.POLL_NS)


class CountsLockDelayFromCreation(Agent):
    """Bug 102. The lock-delay counts from the creation of the session, not from its end."""

    skips_shell_invariants = True

    def __init__(self, *parts: Any, state: Any = StateMachine, **others: Any) -> None:
        def make_machine(*arguments: Any) -> Any:
            machine = state(*arguments)
            backdating = _replace_attribute(sessions, "invalidate_session", _invalidate_and_backdate)
            machine.apply = backdating(machine.apply)
            return machine

        others["state"] = make_machine
        super().__init__(*parts, **others)

    def _list_duties(self) -> tuple[Duty, ...]:
        return tuple(
            _expire_backdated_lock_delays if duty is sessions.expire_lock_delays else duty
            for duty in super()._list_duties()
        )


class ReleasesWithEndedSession(StateMachine):
    """Bug 103. A session that has ended can release another session's lock."""

    def apply(self, index: int, data: bytes) -> Any:
        with _replace_attribute(kv.Release, "apply", self._release):
            return super().apply(index, data)

    @staticmethod
    def _release(command: kv.Release, store: Store, index: int) -> bool | str:
        pair = store[kv.PAIRS].get(command.key)
        has_ended = command.session and store[sessions.SESSIONS].get(command.session) is None
        if has_ended and pair is not None and pair.session is not None:
            command = msgspec.structs.replace(command, session=pair.session)
        return _release(command, store, index)


class DeletesReleasedKeysWithSession(StateMachine):
    """Bug 104. The end of a session with the behaviour "delete" also deletes keys that it had released."""

    def apply(self, index: int, data: bytes) -> Any:
        hooks = [
            self._release_session_keys if hook is kv._release_session_keys else hook
            for hook in sessions.INVALIDATED_HOOKS
        ]
        with (
            _replace_attribute(kv.Release, "apply", self._release),
            _replace_attribute(sessions, "INVALIDATED_HOOKS", hooks),
        ):
            return super().apply(index, data)

    @staticmethod
    def _release(command: kv.Release, store: Store, index: int) -> bool | str:
        holder = store[sessions.SESSIONS].get(command.session)
        if holder is None or holder.behavior != "delete":
            return _release(command, store, index)
        with _replace_attribute(kv, "_remove_lock_row", lambda store, index, pair: None):
            return _release(command, store, index)

    @staticmethod
    def _release_session_keys(store: Store, index: int, session: sessions.Session) -> list[str]:
        if session.behavior != "delete":
            return kv._release_session_keys(store, index, session)
        locked = [lock.key for lock in store[kv.LOCKS].list_rows_with_prefix(f"{session.id}\0")]
        for key in locked:
            pair = store[kv.PAIRS].get(key)
            if pair is None or pair.session != session.id:
                store[kv.LOCKS].remove(index, f"{session.id}\0{key}")
            if pair is not None:
                kv.Delete(key).apply(store, index)
        return locked


# ---- Services, checks and DNS


class _CatalogPreferringState(LocalState):
    def _adopt_catalog_tags(self, services: dict[str, catalog.Service]) -> None:
        super()._adopt_catalog_tags(services)
        self.services |= {id_: one for id_, one in services.items() if id_ in self.services}


class KeepsOlderRegistration(Agent):
    """Bug 131. A service's older registration in the catalog overwrites the agent's newer one."""

    def __init__(self, *parts: Any, **others: Any) -> None:
        super().__init__(*parts, **others)
        self.local.__class__ = _CatalogPreferringState


class _StateWithoutExpiry(LocalState):
    async def _mark_check_critical_after_ttl(self, probe: Any) -> None:
        await self._ports.clock.sleep(probe.ttl_ns)


class NeverExpiresTtlChecks(Agent):
    """Bug 132. A TTL check that is never updated stays passing."""

    def __init__(self, *parts: Any, **others: Any) -> None:
        super().__init__(*parts, **others)
        self.local.__class__ = _StateWithoutExpiry


_is_healthy = _DnsLookup._is_healthy


class ResolvesCriticalInstances(Agent):
    """Bug 135. DNS returns instances with a critical check, unless `only_passing` is set."""

    def __init__(self, *parts: Any, **others: Any) -> None:
        super().__init__(*parts, **others)
        _DnsLookup._is_healthy = self._is_healthy  # type: ignore[method-assign,assignment]

    @staticmethod
    def _is_healthy(lookup: _DnsLookup, instance: Any) -> bool:
        has_bug = isinstance(lookup._agent, ResolvesCriticalInstances)
        return (has_bug and not lookup._config.only_passing) or _is_healthy(lookup, instance)


# ---- Security


class _PrefixTrustingQuery(FilteredQuery):
    def execute(self, store: Store) -> tuple[int, Any]:
        query = self._query
        if isinstance(query, kv.ListKeys) and self.authorizer.is_allowed(
            visibility.READ, "key", query.prefix
        ):
            with _replace_attribute(visibility, "_can_read_kv_pair", lambda authority, pair: True):
                return super().execute(store)
        return super().execute(store)


class _PrefixTrustingGuard(AclGuard):
    async def wrap_query_with_acl_filter(self, query: Any, options: Any, store: Store) -> FilteredQuery:
        wrapped = await super().wrap_query_with_acl_filter(query, options, store)
        wrapped.__class__ = _PrefixTrustingQuery
        return wrapped


class ListsDeniedKeys(Agent):
    """Bug 141. A token that may read a prefix can list all keys under it, even those that it is denied."""

    def __init__(self, *parts: Any, **others: Any) -> None:
        super().__init__(*parts, **others)
        if self._guard is not None:
            self._guard.__class__ = _PrefixTrustingGuard


class _CipherKeepingKeyring(GossipKeyring):
    async def handle_keyring_query(self, question: str, payload: bytes) -> keys.KeyringResponse:
        before = self._keyring
        response = await super().handle_keyring_query(question, payload)
        if question == keys.REMOVE and before is not None and before.keys[0] == self.keyring.keys[0]:
            self.keyring._ciphers = before._ciphers
        return response


class AcceptsRemovedGossipKey(Agent):
    """Bug 143. A gossip key still decrypts after it was removed."""

    async def start(self) -> None:
        await super().start()
        for pool in self._list_pools():
            pool.keys.__class__ = _CipherKeepingKeyring
