"""The agent's local state: its node's services and checks, and their anti-entropy sync to the catalog.

Rules (Consul: agent/local/state.go, agent/ae/ae.go)
----------------------------------------------------
1. The agent is authoritative for its node. A sync removes extra entries from the catalog and adds missing
   ones. It runs after each change, and periodically.
2. A registration is on disk before it is acknowledged, and survives a restart. Check statuses do not: each
   check restarts with its initial status.
3. A change of a check's output alone waits for the next sync; it does not trigger one.
4. Services and checks from the configuration are reset to it at each start and reload, and removed with it.
5. The node is synced with the agent's token, and each service or check with the token that registered it.
"""

from __future__ import annotations

import asyncio
import logging
import math
import re
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, TypeVar

import msgspec

from splitbrain.impl.config import AgentConfig
from splitbrain.impl.features import catalog
from splitbrain.impl.features.catalog import Check, Service
from splitbrain.impl.formats.durations import format_duration
from splitbrain.impl.formats.versions import to_versioned_dict
from splitbrain.impl.gossip import Member
from splitbrain.impl.ports import Ports
from splitbrain.impl.records import CheckSpec, make_service_or_check_key
from splitbrain.impl.requests import FailureCode, Options, Reply, Request, RequestFailed
from splitbrain.impl.server.agent_tokens import AgentTokens
from splitbrain.impl.server.probes import CheckStatusDebouncer, run_health_check
from splitbrain.impl.state import StateError

FILE = "services"
FORMAT_VERSION = 1

SECOND_NS = 1_000_000_000
INTERVAL_NS = 60 * SECOND_NS
"""The interval between periodic syncs in a small cluster."""
SMALL_CLUSTER_MEMBERS = 128
"""The number of members above which the sync interval grows."""
RETRY_NS = 3 * SECOND_NS
LIMITED_TRIES = 10
SYNC_WAIT_SECONDS = 1.0
REAP_INTERVAL_NS = SECOND_NS
"""How often to look for services that have been critical for too long."""


log = logging.getLogger("agent.local")

Result = TypeVar("Result")


class _SavedRegistrations(msgspec.Struct, frozen=True):
    """The registrations that the agent persists."""

    services: tuple[Service, ...] = ()
    probes: tuple[CheckSpec, ...] = ()
    tokens: dict[str, str] = {}
    """The token of each registration, by `make_service_or_check_key`."""


class LocalState:
    """The services and checks of one agent."""

    def __init__(
        self,
        config: AgentConfig,
        ports: Ports,
        request: Callable[[Any, Options], Awaitable[Reply[Any]]],
        members: Callable[[], Sequence[Member]],
        tokens: AgentTokens,
    ) -> None:
        """Restore the services and checks that were saved to disk.

        Raises OSError if their file cannot be read, and StateError if it is damaged. `request` is the
        function that sends RPCs to the servers; it can raise RequestFailed.
        """
        self.services: dict[str, Service] = {}
        self.checks: dict[str, Check] = {}
        self._probes: dict[str, CheckSpec] = {}
        self._critical_since_ns: dict[str, int] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        """The task that runs each check or waits for its TTL, by check id."""
        self._config = config
        self._ports = ports
        self._rpc = request
        self._members = members
        self._tokens = tokens
        self._registration_tokens: dict[str, str] = {}
        """The token of each registration, by `make_service_or_check_key`."""
        self._changed = asyncio.Event()
        self.next_change = asyncio.Event()
        """An event that each change sets and replaces. A waiter must take it before it reads the state."""
        self._changes = 0
        """The number of local changes so far."""
        self._synced_changes = 0
        """The number of changes that the last sync attempt covered, whether or not it succeeded."""
        self._sync_finished = asyncio.Event()
        """An event that each sync attempt sets and replaces."""
        self._writing = asyncio.Lock()
        self._restore_registrations()

    # --- Registration

    async def register_service(
        self, service: Service, probes: Iterable[CheckSpec], token: str = "", *, alone: bool = False
    ) -> None:
        """Register a service and its checks, `probes`. With `alone`, also remove the service's other checks.

        `token` is the ACL token for syncing them to the catalog. Raises OSError if they cannot be persisted.
        """
        wanted = {probe.id: probe for probe in probes}
        async with self._writing:
            others = self._find_service_check_ids(service.id) - wanted.keys() if alone else set()
            services = {**self.services, service.id: service}
            registrars = {
                make_service_or_check_key(service): token,
                **{make_service_or_check_key(probe): token for probe in wanted.values()},
            }
            await self._persist_registrations(
                services, {**self._probes, **wanted}, others, registrars=registrars
            )
            self.services[service.id] = service
            for id_ in sorted(others):
                self._uninstall_check(id_)
            for probe in wanted.values():
                self._install_check(probe)
            self._update_checks_of_service(service)
        self._notify_state_changed()

    async def deregister_service(self, id_: str) -> bool:
        """Remove a service and its checks, and return whether it existed. Raises OSError."""
        async with self._writing:
            if id_ not in self.services:
                return False
            services = {other: one for other, one in self.services.items() if other != id_}
            gone = self._find_service_check_ids(id_)
            await self._persist_registrations(services, self._probes, gone)
            del self.services[id_]
            for check in sorted(gone):
                self._uninstall_check(check)
        self._notify_state_changed()
        return True

    async def add_check(self, probe: CheckSpec, token: str = "") -> bool:
        """Register a check and start it. Raises OSError if it cannot be persisted.

        Returns False if the check's service does not exist. It may be deregistered while this call waits.
        """
        async with self._writing:
            if probe.service_id and probe.service_id not in self.services:
                return False
            probes = {**self._probes, probe.id: probe}
            await self._persist_registrations(
                self.services, probes, registrars={make_service_or_check_key(probe): token}
            )
            self._install_check(probe)
        self._notify_state_changed()
        return True

    async def remove_check(self, id_: str) -> bool:
        """Remove a check, and return whether it existed. Raises OSError."""
        async with self._writing:
            if id_ not in self._probes:
                return False
            await self._persist_registrations(self.services, self._probes, {id_})
            self._uninstall_check(id_)
        self._notify_state_changed()
        return True

    async def reload_definitions(self, config: AgentConfig) -> None:
        """Replace the services and checks of the old configuration with those of `config`. Raises OSError.

        Registrations made through the API stay, and unchanged checks keep their status.
        """
        async with self._writing:
            wanted = {one.id: one for one in config.services}
            probes = {one.id: one for one in config.checks}
            services = {one.id for one in self._config.services} - wanted.keys()
            checks = {one.id for one in self._config.checks} - probes.keys()
            checks = (checks & self._probes.keys()).union(*map(self._find_service_check_ids, services))
            left = {id_: one for id_, one in self.services.items() if id_ not in services}
            await self._persist_registrations({**left, **wanted}, {**self._probes, **probes}, checks, config)
            self._config = config
            for id_ in services & self.services.keys():
                del self.services[id_]
            for id_ in sorted(checks):
                self._uninstall_check(id_)
            self.services |= wanted
            for probe in probes.values():
                # restarting an unchanged TTL check would extend its TTL
                if self._probes.get(probe.id) != probe:
                    self._install_check(probe)
            for service in wanted.values():
                self._update_checks_of_service(service)
        self._notify_state_changed()

    def _find_service_check_ids(self, service: str) -> set[str]:
        return {id_ for id_, probe in self._probes.items() if probe.service_id == service}

    def _update_checks_of_service(self, service: Service) -> None:
        """Copy a service's name and tags into its checks."""
        for id_ in self._find_service_check_ids(service.id):
            self.checks[id_] = msgspec.structs.replace(
                self.checks[id_], service_name=service.name, service_tags=service.tags
            )

    def update_ttl_check(self, id_: str, status: str, output: str) -> bool:
        """Update a TTL check and restart its timer. Returns False if there is no TTL check with this id."""
        probe = self._probes.get(id_)
        if probe is None or not probe.ttl_ns:
            return False
        self._set_check_status(id_, status, output)
        self._start_check(probe)
        return True

    async def _persist_registrations(
        self,
        services: Mapping[str, Service],
        probes: Mapping[str, CheckSpec],
        gone: Collection[str] = (),
        config: AgentConfig | None = None,
        registrars: Mapping[str, str] | None = None,
    ) -> None:
        """Save the API-registered `services` and health checks (`probes`) to disk, with their ACL tokens.

        Skip the services and checks that `config` defines, and the check ids in `gone`. `registrars` maps
        "service/<id>" or "check/<id>" to the token of each new registration. If saving fails, the tokens in
        memory are unchanged.
        """
        config = config or self._config
        defined = {one.id for one in config.services}, {one.id for one in config.checks}
        kept = _SavedRegistrations(
            tuple(one for id_, one in services.items() if id_ not in defined[0]),
            tuple(one for id_, one in probes.items() if id_ not in defined[1] and id_ not in gone),
        )
        known = {*map(make_service_or_check_key, kept.services), *map(make_service_or_check_key, kept.probes)}
        merged = {**self._registration_tokens, **(registrars or {})}
        tokens = {name: token for name, token in merged.items() if token and name in known}
        kept = msgspec.structs.replace(kept, tokens=tokens)
        await self._ports.disk.replace(FILE, msgspec.msgpack.encode(to_versioned_dict(kept, FORMAT_VERSION)))
        self._registration_tokens = tokens

    def _notify_state_changed(self) -> None:
        self._changes += 1
        self._changed.set()
        self.next_change.set()
        self.next_change = asyncio.Event()

    async def wait_for_sync(self) -> None:
        """Wait until all local changes are synced, so that the caller finds its registration in the catalog.

        Gives up after a failed sync or after a second. The changes are then synced later.
        """
        changes = self._changes
        try:
            async with asyncio.timeout(SYNC_WAIT_SECONDS):
                while self._synced_changes < changes:
                    await self._sync_finished.wait()
        except TimeoutError:
            pass

    # --- Checks

    def _install_check(self, probe: CheckSpec) -> None:
        old = self.checks.get(probe.id)
        of = self.services.get(probe.service_id)
        # Many clients register the same check at each start. That must not reset its status.
        same = old is not None and self._probes.get(probe.id) == probe
        if not same:
            self._critical_since_ns.pop(probe.id, None)
        self._probes[probe.id] = probe
        self.checks[probe.id] = Check(
            self._config.node_name,
            probe.id,
            probe.name,
            old.status if same and old is not None else probe.status,
            probe.notes,
            old.output if same and old is not None else "",
            probe.service_id,
            "" if of is None else of.name,
            () if of is None else of.tags,
            probe.type,
            format_duration(probe.interval_ns) if probe.interval_ns else "",
            format_duration(probe.timeout_ns) if probe.timeout_ns else "",
        )
        self._start_check(probe)

    def _uninstall_check(self, id_: str) -> None:
        del self._probes[id_], self.checks[id_]
        self._critical_since_ns.pop(id_, None)
        task = self._tasks.pop(id_, None)
        if task is not None:
            task.cancel()

    def _start_check(self, probe: CheckSpec) -> None:
        """Start the task of a check, cancelling any running one."""
        task = self._tasks.pop(probe.id, None)
        if task is not None:
            task.cancel()
        work = {"ttl": self._mark_check_critical_after_ttl, "maintenance": None}.get(
            probe.type, self._run_check_periodically
        )
        if probe.script and not self._can_run_script(probe):  # scripts were enabled when it was registered
            self._set_check_status(
                probe.id, catalog.CRITICAL, "scripts are not allowed any more (enable_script_checks)"
            )
            return
        if work is not None:
            self._tasks[probe.id] = asyncio.get_running_loop().create_task(work(probe))

    def _can_run_script(self, probe: CheckSpec) -> bool:
        config = self._config
        return config.enable_script_checks or (config.enable_local_script_checks and probe in config.checks)

    async def _mark_check_critical_after_ttl(self, probe: CheckSpec) -> None:
        await self._ports.clock.sleep(probe.ttl_ns)
        self._set_check_status(probe.id, catalog.CRITICAL, "TTL expired")

    async def _run_check_periodically(self, probe: CheckSpec) -> None:
        handler = CheckStatusDebouncer(probe)
        await self._ports.clock.sleep(self._ports.random.randrange(min(probe.interval_ns, SECOND_NS)))
        while True:
            found, output = await run_health_check(probe, self._ports)
            status = handler.record_result(found)
            self._set_check_status(
                probe.id, self.checks[probe.id].status if status is None else status, output
            )
            await self._ports.clock.sleep(probe.interval_ns)

    def _set_check_status(self, id_: str, status: str, output: str) -> None:
        old = self.checks[id_]
        self.checks[id_] = msgspec.structs.replace(old, status=status, output=output)
        if status != catalog.CRITICAL:
            self._critical_since_ns.pop(id_, None)
        else:
            self._critical_since_ns.setdefault(id_, self._ports.clock.monotonic_ns())
        if status != old.status:
            log.info("check %s is %s: %s", id_, status, re.sub(r"://[^/\s]*@", "://", output))  # no passwords
            self._notify_state_changed()

    async def reap_critical_services(self) -> None:
        """Periodically deregister each service that has a check which has been critical for too long.

        The limit is the check's `DeregisterCriticalServiceAfter` setting. Runs until cancelled.
        """
        while True:
            await self._ports.clock.sleep(REAP_INTERVAL_NS)
            now_ns = self._ports.clock.monotonic_ns()
            for id_ in list(self._critical_since_ns):
                # It may have recovered while an earlier service was being deregistered.
                since_ns = self._critical_since_ns.get(id_, now_ns)
                probe = self._probes.get(id_)
                if probe is not None and 0 < probe.deregister_after_ns <= now_ns - since_ns:
                    log.warning("deregistering service %s: its check stayed critical", probe.service_id)
                    await self.deregister_service(probe.service_id)

    # --- Syncing to the catalog

    def _restore_registrations(self) -> None:
        kept = _SavedRegistrations()
        if FILE in self._ports.disk.list_file_names():
            try:
                kept = msgspec.msgpack.decode(self._ports.disk.read(FILE), type=_SavedRegistrations)
            except msgspec.MsgspecError as error:
                raise StateError(f"{FILE} in the data directory is damaged: {error}. Remove it") from error
            self._registration_tokens = dict(kept.tokens)
            name = self._config.node_name  # the node may have been renamed
            self.services |= {one.id: msgspec.structs.replace(one, node=name) for one in kept.services}
        self.services |= {one.id: one for one in self._config.services}
        for probe in {one.id: one for one in (*kept.probes, *self._config.checks)}.values():
            # otherwise its service was removed from the configuration
            if probe.service_id in ("", *self.services):
                self._install_check(probe)

    async def run_catalog_sync_loop(self) -> None:
        """Sync the local state to the catalog after each change and periodically, until cancelled."""
        refusals = 0
        while True:
            self._changed.clear()
            changes = self._changes
            pause_ns = INTERVAL_NS * (
                1 + max(0, math.ceil(math.log2(max(1, len(self._members())) / SMALL_CLUSTER_MEMBERS)))
            )
            try:
                refusals = 0 if await self._sync_to_catalog() else refusals + 1
                if refusals:  # retry: the catalog may still hold an earlier node of this name
                    pause_ns = min(pause_ns, RETRY_NS << refusals)
            except RequestFailed as error:
                log.debug("not in sync with the catalog: %s", error)
                pause_ns = RETRY_NS
            self._synced_changes = changes
            self._sync_finished.set()
            self._sync_finished = asyncio.Event()
            pause_ns += self._ports.random.randrange(pause_ns // 4)
            clock = self._ports.clock
            timer = clock.call_at(clock.monotonic_ns() + pause_ns, self._changed.set)
            try:
                await self._changed.wait()
            finally:
                timer.cancel()

    async def _send_request(self, request: Request[Result], token: str | None = None) -> Reply[Result]:
        """Send a request with `token`, or with the agent's token, and retry if it is rate-limited.

        Raises RequestFailed.
        """
        options = Options(token=self._tokens.agent_token if token is None else token)
        tries = 0
        while True:
            try:
                reply: Reply[Result] = await self._rpc(request, options)
                return reply
            except RequestFailed as error:
                # Retry here: a restarted sync would spend the refilled rate limit on its first read.
                tries += 1
                if not error.is_rate_limited or tries == LIMITED_TRIES:
                    raise
                log.warning("the catalog sync is rate-limited: %s", error)
            await self._ports.clock.sleep(SECOND_NS)

    def _get_registration_token(self, row: Service | Check) -> str:
        defined = {
            *map(make_service_or_check_key, self._config.services),
            *map(make_service_or_check_key, self._config.checks),
        }
        if make_service_or_check_key(row) in defined:
            return (
                self._config.definition_tokens.get(make_service_or_check_key(row))
                or self._tokens.registration_token
            )
        return self._registration_tokens.get(make_service_or_check_key(row), "") or self._tokens.default

    async def _sync_to_catalog(self) -> bool:
        """Update the catalog to match this agent's services and checks.

        Return whether the catalog accepted every registration. Raises RequestFailed.
        """
        name = self._config.node_name
        there = (await self._send_request(catalog.GetNodeWithServicesAndChecks(name))).result
        node = catalog.make_agent_node(
            self._config.advertise_addr, name, self._config.node_id, self._config.node_meta
        )
        services = (
            {} if there is None else {one.id: one for one in there.services if one.id != catalog.SERVERS}
        )
        checks = {} if there is None else {one.id: one for one in there.checks}
        checks.pop(catalog.MEMBER_CHECK, None)
        if there is None and not (self.services or self.checks or self._config.node_meta):
            return True  # the leader registers the bare node
        for id_ in services:
            if id_ not in self.services:  # it may have been registered again during this loop
                await self._send_request(catalog.Deregister(name, id_))
        for id_, check in checks.items():
            # A check of a removed service was deregistered with that service.
            if id_ not in self.checks and check.service_id in ("", *self.services):
                await self._send_request(catalog.Deregister(name, "", id_))
        self._adopt_catalog_tags(services)
        changed = catalog.Register(
            node,
            tuple(
                one
                for one in self.services.values()
                if not catalog.is_equal_ignoring_raft_indexes(services.get(one.id), one)
            ),
            tuple(
                one
                for one in self.checks.values()
                if not catalog.is_equal_ignoring_raft_indexes(checks.get(one.id), one)
            ),
            skip_node_update=there is not None and catalog.is_equal_ignoring_raft_indexes(there.node, node),
        )
        if not (changed.services or changed.checks) and changed.skip_node_update:
            return True
        if not self._config.acl.enabled and not (await self._send_request(changed)).result:
            log.info("synced %s to the catalog", _describe_registration(changed))
            return True
        return await self._sync_registrations_separately(changed) and self._config.acl.enabled

    async def _sync_registrations_separately(self, changed: catalog.Register) -> bool:
        """Register each service and check separately, and return whether the catalog accepted them all.

        Each may need its own token, and one invalid entry must not block the others.
        """
        parts = [changed] if not changed.services and not changed.checks else []
        if self._config.acl.enabled and not changed.skip_node_update:  # the node needs the agent's token
            parts = [msgspec.structs.replace(changed, services=(), checks=())]
        for service in changed.services:
            own = tuple(check for check in changed.checks if check.service_id == service.id)
            parts.append(msgspec.structs.replace(changed, services=(service,), checks=own))
        with_them = {service.id for service in changed.services}
        others = [check for check in changed.checks if check.service_id not in with_them]
        parts += [msgspec.structs.replace(changed, services=(), checks=(check,)) for check in others]
        failures = 0
        for part in parts:
            registered: list[Service | Check] = [*part.services, *part.checks]
            token = self._get_registration_token(registered[0]) if registered else None
            try:
                failure = (await self._send_request(part, token)).result
            except RequestFailed as error:
                if error.code is not FailureCode.DENIED:
                    raise
                failure = str(error)
            if failure:
                failures += 1
                log.warning("the catalog rejected %s: %s", _describe_registration(part), failure)
            else:
                log.info("synced %s to the catalog", _describe_registration(part))
        return not failures

    def _adopt_catalog_tags(self, services: dict[str, Service]) -> None:
        """Copy tags from the catalog to those of this agent's services that have `enable_tag_override`.

        `services` has the catalog's version of each service, by id.
        """
        for id_, one in self.services.items():
            if one.enable_tag_override and id_ in services and one.tags != services[id_].tags:
                self.services[id_] = msgspec.structs.replace(one, tags=services[id_].tags)
                self._update_checks_of_service(self.services[id_])

    def close(self) -> None:
        for task in self._tasks.values():
            task.cancel()


def _describe_registration(registration: catalog.Register) -> str:
    names = [*(one.name for one in registration.services), *(one.name for one in registration.checks)]
    return ", ".join(names) or "the node"
