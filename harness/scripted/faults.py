"""Starts and ends a scripted test's faults. Each has its own nemesis, and its own key in the history."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Self

from msgspec import structs

from splitbrain.harness.faults.kinds import KILL, MEMBERSHIP, PAUSE, FaultKind, decode_record
from splitbrain.harness.faults.operations import is_fault_start
from splitbrain.harness.faults.plan import Links, NemesisError, PlannedFault
from splitbrain.harness.scripted.fault_text import CLIENT_FAULT, build_nemesis
from splitbrain.harness.scripted.nemesis import PendingOperation
from splitbrain.harness.scripted.session import Session
from splitbrain.harness.test import Nemesis, Package
from splitbrain.harness.worlds import CAPABILITIES, InjectionError, WorldWithLazyFaultSetup
from splitbrain.harness.worlds.capabilities import CLIENT_LINKS
from splitbrain.harness.worlds.netns.cluster import Netns
from splitbrain.nemesis.values import list_victims


class ActiveFault:
    """A fault that has taken effect. As a context manager, it is undone when the block ends."""

    nodes: tuple[str, ...] = ()
    """The nodes that it has hit. For a fault on the client alone, those at the other end of its links."""

    def __init__(self, faults: InjectedFaults, session: Session) -> None:
        self._faults, self._session = faults, session

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        __tracebackhide__ = True
        undo = partial(self._faults.end, lambda one: one.owner is self)
        if self._session.will_examine(error) and threading.current_thread() is threading.main_thread():
            self._session.postponed.append(undo)
            return
        try:
            undo()
        except InjectionError:
            if error is None:  # otherwise that error says more, and the run reports this one
                raise


@dataclass(frozen=True, eq=False)
class Injection:
    """One started fault. A call of the test may cause several."""

    owner: ActiveFault
    kind: FaultKind
    key: str | None
    nodes: Sequence[str]
    nemesis: Nemesis


class InjectedFaults:
    """The faults of a test that have started and not ended. They take turns, whichever thread calls."""

    def __init__(self, session: Session) -> None:
        self.active: list[Injection] = []
        self._session = session
        self._lock = threading.RLock()
        self._numbers = itertools.count(1)

    def start(self, faults: Sequence[PlannedFault]) -> ActiveFault:
        """Inject the faults in order. Raises NemesisError before the first, or InjectionError."""
        __tracebackhide__ = True
        owner = ActiveFault(self, self._session)
        with self._lock:
            self._session.catch_up()
            for package in [*map(self._build_package, faults)]:
                owner.nodes = (*dict.fromkeys((*owner.nodes, *self._inject(package, owner))),)
        return owner

    def end(self, is_selected: Callable[[Injection], bool]) -> None:
        """Undo the selected faults, the latest first."""
        __tracebackhide__ = True
        with self._lock:
            self._session.catch_up()
            for one in [*filter(is_selected, reversed(self.active))]:
                self.active.remove(one)
                if not self._session.has_finished:  # a fixture's teardown follows the run's own heal
                    stop = one.kind.stop_operation_name
                    self._session.perform(PendingOperation(stop, nemesis=one.nemesis, key=one.key))

    def restart(self, nodes: Collection[str]) -> None:
        """Kill the nodes unless a fault keeps them down, and then end all kills and pauses of them."""
        __tracebackhide__ = True
        with self._lock:
            self._session.catch_up()
            down = {node for one in self.active if one.kind.kills for node in one.nodes}
            if others := [node for node in nodes if node not in down]:
                self.start([aim(KILL, others)])
            self.resume(nodes)
            self._release(nodes, KILL, lambda kind: kind.kills)

    def resume(self, nodes: Collection[str]) -> None:
        """End all pauses of the nodes."""
        __tracebackhide__ = True
        with self._lock:
            self._release(nodes, PAUSE, lambda kind: kind.pauses)

    def _release(self, nodes: Collection[str], kind: FaultKind, holds: Callable[[FaultKind], bool]) -> None:
        """End the faults that hold the nodes. A new fault of `kind` first takes over their other victims."""
        __tracebackhide__ = True
        ending = [one for one in self.active if holds(one.kind) and not {*nodes}.isdisjoint(one.nodes)]
        for one in ending:
            if others := [node for node in one.nodes if node not in nodes]:
                self._inject(self._build_package(aim(kind, others)), one.owner)
        self.end(ending.__contains__)

    def _build_package(self, fault: PlannedFault) -> Package:
        __tracebackhide__ = True
        session = self._session
        capabilities = session.faults.environment.result().cluster.capabilities
        forbidden = dict(session.record.forbidden)
        if isinstance(session.world, WorldWithLazyFaultSetup) and fault.kind not in session.prepared_kinds:
            missing = CAPABILITIES.keys() - capabilities - {CLIENT_LINKS}
            forbidden = dict.fromkeys(missing, _advise_declaration(fault.kind)) | forbidden
        if isinstance(session.world, Netns):
            forbidden.setdefault(CLIENT_LINKS, _advise_declaration(CLIENT_FAULT))
        named = structs.replace(fault, name=str(next(self._numbers)))
        package = build_nemesis(named, session.test, session.record, capabilities, forbidden)
        kind = package.series[0].kind
        if kind.is_exclusive and any(one.kind.name == kind.name for one in self.active):
            raise NemesisError(f"two {kind.name} faults cannot overlap; end the first one's `with` block")
        return package

    def _inject(self, package: Package, owner: ActiveFault) -> Sequence[str]:
        """Perform the first start of the package's schedule, and return its victims."""
        __tracebackhide__ = True
        session, nemesis, [series] = self._session, package.nemesis, package.series
        start = next(one for one in series.draw(next(self._numbers)) if is_fault_start(one.f))
        if watch := series.find_watch(start):
            session.perform(PendingOperation(watch.f, watch.value, nemesis=nemesis, key=series.key))
        done = session.perform(PendingOperation(start.f, start.value, nemesis=nemesis, key=series.key))
        self.active.append(
            injection := Injection(owner, series.kind, series.key, list_victims(done), nemesis)
        )
        if series.kind.changes_members and not series.fault.is_optional:
            _require_change_of_size(done)
        return injection.nodes


def _require_change_of_size(completion: Any) -> None:
    """Raise InjectionError unless an addition or removal is confirmed. The test's next step relies on it."""
    __tracebackhide__ = True
    record = decode_record(MEMBERSHIP.name, completion)
    if record.members is None:  # another change, such as `replace`
        return
    if record.undecided:
        raise InjectionError(f"{record.note}. To go on without waiting for it, add [optional=true]")
    if not record.nodes:
        raise InjectionError(f"the members have not changed: {record.note}")


def _advise_declaration(text: str) -> str:
    declare = f"add faults=[{text!r}] to the marker or to start_cluster()"
    return f"this fault is set up before the nodes start, so {declare}"


def aim(
    kind: FaultKind, nodes: Collection[str] = (), links: Links | None = None, variants: tuple[str, ...] = ()
) -> PlannedFault:
    """Return the fault of a short form, such as `kill`. It may miss, as on a node that is dead."""
    return PlannedFault(kind.name, tuple(nodes), variants, links, is_optional=True)
