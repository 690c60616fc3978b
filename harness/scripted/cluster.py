"""The synchronous interface of a scripted test."""

from __future__ import annotations

import asyncio
import json
import math
import sys
import threading
from collections.abc import Callable, Collection, Mapping
from contextlib import AbstractContextManager
from functools import partial
from itertools import filterfalse, permutations
from typing import Any, Self, TypeVar

from splitbrain.checkers.linearizability.models import Model
from splitbrain.checkers.script import RequestCheck, RequestOperation
from splitbrain.harness.errors import Indeterminate, Refused
from splitbrain.harness.history import History
from splitbrain.harness.scripted.addresses import Address, Addresses
from splitbrain.harness.scripted.checking import CheckFailed, build_history, check_requests, has_only_written
from splitbrain.harness.scripted.nemesis import PendingOperation
from splitbrain.harness.scripted.requests import BlockingClient, copy_as_json, send_request
from splitbrain.harness.scripted.session import RunEnded, Session
from splitbrain.harness.systems import System, has_settled, try_fetch_leader
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.systems.support.http import HttpClient, HttpResponse
from splitbrain.harness.systems.unsettled import Unsettled, find_unsettled_node
from splitbrain.harness.test import Checker, Environment
from splitbrain.harness.verdict import UNTESTED, Verdict
from splitbrain.harness.worlds import Cluster, CommandResult, InjectionError, Link, SetupError
from splitbrain.nemesis.effects import restart_nodes
from splitbrain.workloads._idle import Idle

_Result = TypeVar("_Result")
_POLL_SECONDS = 0.1


class WaitTimeout(AssertionError):
    """A condition did not hold in time. The run's outcome is `no liveness`, because it still might."""


class TimeoutDuringFault(WaitTimeout):
    """The test waited for a recovery without undoing its fault. That is no evidence against the system."""


class ActiveFault:
    """A fault that has taken effect. As a context manager, it is undone when the block ends."""

    def __init__(self, undo: Callable[[], None]) -> None:
        self._undo = undo

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        __tracebackhide__ = True
        try:
            self._undo()
        except InjectionError:
            if error is None:  # otherwise that error says more, and the run reports this one
                raise


class ScriptedCluster:
    """A running cluster that a test controls step by step: the fixture `cluster`, or from `start_cluster`.

        def test_a_write_survives_its_leader(cluster):
            leader = cluster.leader()
            cluster.client(leader).write("x", 1)
            with cluster.kill(leader):
                other = cluster.client(cluster.others(leader)[0])
                cluster.wait_until(lambda: other.read("x") == 1)
            cluster.check()

    Every method blocks until it has taken effect. Faults add up, and last until they are undone or the test
    ends. A `with` block undoes its own fault and no other, also after an exception. A fault that cannot be
    injected raises `InjectionError`.

    Any thread may call the methods. Requests overlap each other and the faults, which take turns. In the
    simulator, time advances only inside these methods, and a call from a second thread raises RuntimeError.
    """

    nodes: tuple[str, ...]
    """The names of the nodes."""

    def __init__(self, session: Session) -> None:
        self.nodes = session.test.nodes
        self._session = session
        self._addresses = Addresses(session)
        self._lock = threading.RLock()
        """Held during a fault, which depends on the faults before it."""
        self._cuts: dict[object, set[Link]] = {}
        self._delays: dict[object, dict[str, Any]] = {}
        """The calls of `slow` that were not undone. The last one is in effect."""
        self._bodies: dict[tuple[int | str, bool], Any] = {}

    def __repr__(self) -> str:
        return "cluster"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        __tracebackhide__ = True
        self._session.close(error)

    def close(self) -> None:
        """Shut down a cluster from `start_cluster`, and write its report. The end of a `with` block does too.

        Raises AssertionError if the run has failed unnoticed, for example because a node crashed. In a
        `finally` clause or Hypothesis's `teardown`, the report also gets the assertion that is failing.
        """
        __tracebackhide__ = True
        error = sys.exception()
        is_ordinary = isinstance(error, Exception) and not isinstance(error, AssertionError | RunEnded)
        self._session.close(None if is_ordinary else error)  # the caller may be handling an ordinary one

    def others(self, *nodes: str) -> list[str]:
        """Return all nodes except the given ones."""
        __tracebackhide__ = True
        self._check_nodes(nodes)
        return [node for node in self.nodes if node not in nodes]

    # --- Links

    def isolate(self, *nodes: str) -> AbstractContextManager[None]:
        """Cut these nodes off from all others. They still reach each other, and the test still reaches
        them."""
        __tracebackhide__ = True
        if not (others := self.others(*nodes)):
            raise ValueError(
                f"there is no other node to cut {', '.join(nodes)} off from, and the test always reaches "
                "every node; use pause() to make one stop answering"
            )
        return self.partition(nodes, others)

    def partition(self, *groups: str | Collection[str]) -> AbstractContextManager[None]:
        """Cut the links between the groups, in both directions. A node in no group keeps all its links."""
        __tracebackhide__ = True
        sides = [[group] if isinstance(group, str) else list(group) for group in groups]
        for side in sides:
            self._check_nodes(side)
        if len(sides) < 2 or len(set().union(*sides)) != sum(map(len, sides)):
            raise ValueError(
                f"a partition needs two or more groups without a common node, not {sides}; "
                "a node in no group keeps all its links"
            )
        cut = {(one, other) for near, far in permutations(sides, 2) for one in near for other in far}
        return self._add_link_fault(self._cuts, cut, self._apply_cuts)

    def slow(self, *nodes: str, seconds: float = 0.2) -> AbstractContextManager[None]:
        """Delay every packet between these nodes and the other ones. This replaces an earlier `slow`."""
        __tracebackhide__ = True
        self._check_nodes(nodes)
        links = [link for link in permutations(self.nodes, 2) if {*link} & {*nodes}]
        delay = {"links": links, "latency_ms": 1000.0 * seconds}
        return self._add_link_fault(self._delays, delay, self._apply_delays)

    def heal(self) -> None:
        """Undo all partitions and delays. Killed and paused nodes stay so."""
        __tracebackhide__ = True
        with self._lock:
            self._remove_link_faults(self._cuts, [*self._cuts], self._apply_cuts)
            self._remove_link_faults(self._delays, [*self._delays], self._apply_delays)

    def _add_link_fault(
        self, active: dict[object, Any], fault: Any, apply: Callable[[], None]
    ) -> ActiveFault:
        __tracebackhide__ = True
        with self._lock:
            active[token := object()] = fault
            apply()
        return ActiveFault(partial(self._remove_link_faults, active, [token], apply))

    def _remove_link_faults(
        self, active: dict[object, Any], tokens: list[object], apply: Callable[[], None]
    ) -> None:
        __tracebackhide__ = True
        with self._lock:
            removed = [active.pop(token) for token in tokens if token in active]
            if removed and not self._session.has_finished:  # a fixture's teardown follows the run's own heal
                apply()

    def _apply_cuts(self) -> None:
        __tracebackhide__ = True
        cut = sorted(set().union(*self._cuts.values()))
        self._session.perform(
            PendingOperation("start-partition", {"cut": cut}) if cut else PendingOperation("stop-partition")
        )

    def _apply_delays(self) -> None:
        __tracebackhide__ = True
        delay = next(reversed(self._delays.values()), None)
        self._session.perform(PendingOperation("start-network" if delay else "stop-network", delay))

    # --- Processes

    def kill(self, *nodes: str) -> AbstractContextManager[None]:
        """Send SIGKILL to the processes of these nodes. The end of a `with` block starts them again."""
        __tracebackhide__ = True
        self._check_nodes(nodes)
        killed: list[str] = []

        async def kill_nodes(environment: Environment) -> Any:
            killed.extend(filter(environment.cluster.is_process_running, nodes))
            await asyncio.gather(*map(environment.cluster.kill, nodes))
            faults = self._session.faults
            faults.paused = [node for node in faults.paused if node not in nodes]
            return {"nodes": _list_dead_nodes(environment)}  # a fault replaces the last one of its kind

        def undo() -> None:
            __tracebackhide__ = True
            with self._lock:
                if not self._session.has_finished and (dead := [*filterfalse(self.is_running, killed)]):
                    self.restart(*dead)

        with self._lock:
            self._session.perform(PendingOperation("start-kill", {"nodes": nodes}, kill_nodes))
        return ActiveFault(undo)

    def restart(self, *nodes: str) -> None:
        """Start these nodes again on their data. A node that is running is killed first.

        The nodes may not serve yet when this returns.
        """
        __tracebackhide__ = True
        self._check_nodes(nodes)
        if self._session.has_finished:
            return

        async def start_nodes(environment: Environment) -> Any:
            await restart_nodes(environment, nodes)
            return {"nodes": still_dead or list(nodes)}

        with self._lock:
            if running := [node for node in nodes if self.is_running(node)]:
                self.kill(*running)
            still_dead = [node for node in self.others(*nodes) if not self.is_running(node)]
            f = "start-kill" if still_dead else "stop-kill"  # `stop-kill` means that all nodes run again
            self._session.perform(PendingOperation(f, work=start_nodes))

    def pause(self, *nodes: str) -> AbstractContextManager[None]:
        """Freeze the processes of these nodes, as SIGSTOP does. The end of a `with` block resumes them."""
        __tracebackhide__ = True
        self._check_nodes(nodes)
        faults = self._session.faults

        async def pause_nodes(environment: Environment) -> Any:
            faults.paused = [node for node in self.nodes if node in nodes or node in faults.paused]
            await asyncio.gather(*map(environment.cluster.pause, nodes))
            return {"nodes": faults.paused}

        def undo() -> None:
            __tracebackhide__ = True
            with self._lock:
                if frozen := [node for node in faults.paused if node in nodes and node not in before]:
                    self.resume(*frozen)

        with self._lock:
            before = faults.paused
            self._session.perform(PendingOperation("start-pause", {"nodes": nodes}, pause_nodes))
        return ActiveFault(undo)

    def resume(self, *nodes: str) -> None:
        """Let these paused nodes run again."""
        __tracebackhide__ = True
        self._check_nodes(nodes)
        if self._session.has_finished:
            return
        faults = self._session.faults

        async def resume_nodes(environment: Environment) -> Any:
            await asyncio.gather(*map(environment.cluster.resume, nodes))
            faults.paused = [node for node in faults.paused if node not in nodes]
            return {"nodes": list(nodes)}

        with self._lock:
            self._session.perform(PendingOperation("stop-pause", work=resume_nodes))
            if faults.paused:  # in a history, a stop ends the whole fault
                self.pause(*faults.paused)

    # --- Observations

    def is_running(self, node: str) -> bool:
        """Return whether the node's process exists. A paused one does."""
        __tracebackhide__ = True
        self._check_nodes([node])

        async def check(environment: Environment) -> bool:
            return environment.cluster.is_process_running(node)

        return self._session.query(check)

    def leader(self, *, other_than: str | None = None, timeout: float = 30.0) -> str:
        """Wait until the system names a leader, and return it. With `other_than`, wait for a failover."""
        __tracebackhide__ = True
        system = self._session.test.system
        if type(system).fetch_leader_node is System.fetch_leader_node:
            raise TypeError(
                f"{system.name} cannot name its leader: add [leader] to its system file, or "
                "`fetch_leader_node` to its adapter"
            )

        def fetch_leader() -> str:
            leader = self._session.query(lambda run: try_fetch_leader(run.system, run.cluster, run.options))
            if leader is None or leader == other_than:
                raise AssertionError(
                    "there is no leader" if leader is None else f"{leader} is still the leader"
                )
            return leader

        return self.wait_until(fetch_leader, timeout=timeout)

    def wait_until(self, condition: Callable[[], _Result], *, timeout: float = 30.0) -> _Result:
        """Call `condition` until it returns a true value, and return that. Raises AssertionError at the
        timeout.

        `Refused`, `Indeterminate` and AssertionError count as "not yet". A function that makes assertions
        must therefore return True, and its last failed assertion shows its values.
        """
        __tracebackhide__ = True
        deadline = self._session.read_clock() + timeout
        while True:
            try:
                if result := condition():
                    return result
                last = f"it returned {result!r}"
            except CheckFailed:
                raise
            except (Refused, Indeterminate, AssertionError) as error:
                last = f"{type(error).__name__}: {error}"
            if self._session.read_clock() > deadline:
                raise WaitTimeout(f"the condition did not hold within {timeout:g} s; {last}")
            self._session.sleep(_POLL_SECONDS)

    def sleep(self, seconds: float) -> None:
        """Let the cluster run for some time. Unlike `time.sleep`, this also advances a simulation."""
        __tracebackhide__ = True
        if not 0 <= seconds < math.inf:
            raise ValueError(f"sleep() takes a number of seconds from 0, not {seconds!r}")
        self._session.sleep(seconds)

    def wait_for_recovery(self) -> None:
        """Wait until the system has settled and every running node serves, within its recovery bound."""
        __tracebackhide__ = True
        test = self._session.test
        bound = test.system.get_max_recovery_seconds(test.options)

        async def probe_node(cluster: Cluster, node: str) -> str:
            async with asyncio.timeout(test.operation_timeout):
                for port in [*test.system.ports][:1]:
                    (await cluster.connect(asyncio.Protocol, node, port))[0].abort()
                probe = await Idle().open(test, cluster, node)
                try:
                    await probe.invoke(Idle().make_probe_operation())
                finally:
                    await probe.close()
            return ""

        async def has_recovered(environment: Environment) -> bool:
            cluster, seconds = environment.cluster, bound + test.operation_timeout
            try:
                async with asyncio.timeout(seconds) as limit:
                    result = await has_settled(test.system, cluster, test.options)
            except OSError as error:  # includes TimeoutError
                if limit.expired():
                    raise SetupError(
                        f"the system's `has_finished_recovering` did not return within {seconds:g} s; "
                        "give its requests a timeout"
                    ) from None
                raise Indeterminate(str(error) or "a node does not answer") from None
            running = list(filter(cluster.is_process_running, test.options.client_nodes))
            result = result and await find_unsettled_node(running, partial(probe_node, cluster))
            if not result:
                reason = f": {result}" if isinstance(result, Unsettled) else ""
                raise AssertionError(f"{test.system.name} has not settled{reason}")
            return True

        try:
            self.wait_until(lambda: self._session.query(has_recovered), timeout=bound)
        except WaitTimeout as error:
            undo = ["heal()"] if self._cuts else []
            undo += [f"resume({node!r})" for node in self._session.faults.paused]
            if not undo:
                raise
            raise TimeoutDuringFault(
                f"a fault is still in effect, so end its `with` block or call {' and '.join(undo)} before "
                f"wait_for_recovery(): {error}"
            ) from None

    def run(self, node: str, *argv: str, timeout: float = 10.0) -> CommandResult:
        """Run a command on the node, and return its exit code and output."""
        __tracebackhide__ = True
        host = self._find_host(node)
        try:
            return self._session.query(lambda run: run.cluster.run(host, argv, timeout))
        except SetupError as error:
            if len(argv) == 1 and " " in str(argv[0]):
                error.add_note('run() has no shell: pass each word separately, or "sh", "-c", COMMAND')
            raise

    def log(self, node: str) -> str:
        """Return the node's output so far."""
        __tracebackhide__ = True
        self._check_nodes([node])
        return (
            self._session.faults.environment.result().cluster.get_log_path(node).read_text(errors="replace")
        )

    # --- Requests

    def client(self, node: str) -> Any:
        """Return a client of the node. It has the methods of the system's client, such as `read` and `write`.

        They block, and raise `Refused` or `Indeterminate`. A timeout (`--op-timeout`) is `Indeterminate`.
        """
        __tracebackhide__ = True
        return BlockingClient(self._session, self._find_host(node))

    def address(self, node: str, port: int | None = None) -> Address:
        """Return where any client library reaches a node or a service. `port` defaults to the system's.

            import urllib.request

            def test_a_library_reaches_a_node(cluster):
                with urllib.request.urlopen(f"http://{cluster.address('n1')}/v1/status/leader") as response:
                    assert response.status == 200

        The result is a tuple of `host` and `port`, and "host:port" as a string. It is on loopback, admits
        only your user, and survives restarts. Partitions do not affect it. From now on, this process can also
        follow the nodes' own addresses and names over TCP, and `no_proxy` lists them.

        A killed node refuses connections, and a paused one hangs. A subprocess can use only the returned
        address, and gets a reset instead of a refusal. Raises `SetupError` in the simulator.
        """
        __tracebackhide__ = True
        return self._addresses.open(self._find_host(node), self._choose_port(port, "address"))

    def request(
        self,
        node: str,
        method: str,
        path: str,
        body: Any = None,
        *,
        port: int | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> HttpResponse:
        """Send one HTTP request to a node or a service, and return the response.

        A `body` other than bytes is sent as JSON. `port` defaults to the system's. Raises `Refused` if the
        request was not sent, and `Indeterminate` if no response arrived. The request's body is not stored.
        """
        __tracebackhide__ = True
        node, usual = self._find_host(node), self._choose_port(port, "request")
        is_json = body is not None and not isinstance(body, bytes)
        content = json.dumps(body).encode() if is_json else body or b""
        all_headers = {**({"Content-Type": "application/json"} if is_json else {}), **(headers or {})}
        self._session.note_secrets(f"{path}\n{json.dumps(all_headers)}\n{content.decode(errors='replace')}")
        operation = RequestOperation(next(self._session.processes), method, None, path)
        sent = content.decode(errors="replace") if isinstance(body, bytes) else body
        self._bodies[operation.process, False] = copy_as_json(sent)

        async def send(environment: Environment) -> HttpResponse:
            connection = HttpClient(environment.cluster, node, usual)
            try:
                received = await connection.request(method, path, content, all_headers)
                self._bodies[operation.process, True] = copy_as_json(received.text())
                return received
            finally:
                await connection.close()

        response: HttpResponse = send_request(self._session, node, f"{method} {path}", operation, send)
        return response

    # --- Checks

    @property
    def history(self) -> History:
        """The test's own requests and faults so far, without those of a background workload.

            import pytest
            from splitbrain import Refused

            def test_a_dead_node_refuses_a_read(cluster):
                with cluster.kill("n1"), pytest.raises(Refused):
                    cluster.client("n1").read("x")
                ((invocation, completion),) = cluster.history.pairs()
                assert (invocation.f, invocation.key, completion.type) == ("read", "x", "fail")

        A client's `method(key, *values)` is an operation on that key, and each connection is a process.
        `delete` writes None, and a `cas` that returns False has failed. An HTTP request has no key: its
        function is its method, its argument `[path, body]`, and its result `[status, text]`. Values are JSON,
        and one of more than 64 KiB is replaced by its hash.
        """
        return build_history(self._session.faults.events.copy(), self._bodies)

    def check(self, model: str | type[Model] | Checker = "cas-register") -> Verdict:
        """Check the test's own requests so far, and return the verdict. Raises AssertionError with a proof.

            from contextlib import suppress
            from splitbrain import Indeterminate, Refused

            def test_an_isolated_node_returns_no_stale_value(cluster):
                leader = cluster.leader()
                cluster.client(leader).write("x", 1)
                with cluster.isolate(follower := cluster.others(leader)[0]):
                    cluster.client(leader).write("x", 2)
                    with suppress(Refused, Indeterminate):
                        cluster.client(follower).read("x")
                cluster.check()

        By default, each key must be a linearizable register. It starts empty, and only the test writes it, so
        avoid a background workload's keys. A request without a response may take effect at any later time, or
        never. `model` may also be:

        - another model of linearizability, such as "counter" or "queue", or your subclass of `Model`;
        - a weaker promise for registers: "sessions", "consistent-prefix" or "staleness:SECONDS";
        - a `Checker`, which gets the `history`.

        Raises ValueError for a request that the model lacks. The check also fails if it cannot decide, or if
        no request has succeeded. The run's report shows a failed check even if the test catches the error.
        """
        __tracebackhide__ = True
        session = self._session
        events = session.faults.events.copy()
        is_text = isinstance(session.test.system, DescribedSystem) and not session.test.options.client
        verdict = check_requests(events, self._bodies, session.faults.load_keys, model, is_text=is_text)
        # Hypothesis's first examples are too short to read.
        if verdict.valid == "valid" and session.is_stored and has_only_written(events):
            note = "No read succeeded, so check() could not have failed."
            verdict.details[UNTESTED] = f"{note} {verdict.details.get(UNTESTED, '')}".rstrip()
        check = RequestCheck(verdict, events[-1].index + 1 if events else 0)
        with self._lock:
            if verdict.valid == "invalid" or not (session.check and session.check.verdict.valid == "invalid"):
                session.check = check
        if not check.has_passed:
            session.errors.append(error := CheckFailed(verdict))
            raise error
        return verdict

    def _choose_port(self, port: int | None, method: str) -> int:
        __tracebackhide__ = True
        system = self._session.test.system
        ports = [system.description.port] if isinstance(system, DescribedSystem) else [*system.ports]
        if (chosen := port or next(iter(ports), None)) is None:
            raise TypeError(f"{method}() needs a `port`, because the system names none")
        return chosen

    def _find_host(self, name: str) -> str:
        """Return the node or replica with this name, or a service's first replica. It need not get faults."""
        __tracebackhide__ = True
        for service, hosts in self._session.test.options.roles.services.items():
            if hosts and name in (service, *hosts):
                return hosts[0] if name == service else name
        if self._session.record.project is None:
            self._check_nodes([name])
        return name

    def _check_nodes(self, nodes: Collection[str]) -> None:
        __tracebackhide__ = True
        if not nodes:
            raise ValueError(f"name at least one of {', '.join(self.nodes)}")
        for node in nodes:
            if node not in self.nodes:
                hint = "; to pass several, put * before the list" * isinstance(node, list | tuple | set)
                raise ValueError(f"there is no node {node!r}, only {', '.join(self.nodes)}{hint}")


def _list_dead_nodes(environment: Environment) -> list[str]:
    return [node for node in environment.cluster.nodes if not environment.cluster.is_process_running(node)]
