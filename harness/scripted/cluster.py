"""The synchronous interface of a scripted test."""

from __future__ import annotations

import asyncio
import json
import math
import sys
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Self, TypeVar

from msgspec import structs

from splitbrain.checkers.linearizability.models import Model
from splitbrain.checkers.script import RequestOperation
from splitbrain.harness.errors import Indeterminate, Refused
from splitbrain.harness.faults.kinds import KILL, NETWORK, PARTITION, PAUSE, get_fault_kind
from splitbrain.harness.faults.operations import SCRIPT_CALL
from splitbrain.harness.faults.plan import Links, NemesisError, PlannedFault
from splitbrain.harness.faults.requests import CLIENT
from splitbrain.harness.history import History
from splitbrain.harness.scripted.addresses import Address, Addresses
from splitbrain.harness.scripted.checking import CheckFailed
from splitbrain.harness.scripted.deadlines import (
    Deadline,
    ExcusedTimeout,
    WaitTimeout,
    compute_condition_seconds,
    compute_recovery_seconds,
)
from splitbrain.harness.scripted.fault_text import parse_faults
from splitbrain.harness.scripted.faults import ActiveFault, InjectedFaults, aim
from splitbrain.harness.scripted.recording import RecordedCall, Refusals, decode_bytes
from splitbrain.harness.scripted.recovery import require_recovery
from splitbrain.harness.scripted.requests import (
    BlockingClient,
    Request,
    copy_as_json,
    get_function_name,
    send_request,
)
from splitbrain.harness.scripted.session import RunEnded, Session
from splitbrain.harness.store import KEPT
from splitbrain.harness.systems import Reconfigurable, System
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.systems.support.http import HttpClient, HttpResponse
from splitbrain.harness.test import Checker, Environment
from splitbrain.harness.verdict import Verdict
from splitbrain.harness.worlds import CommandResult, SetupError

_Result = TypeVar("_Result")
_POLL_SECONDS = 0.1
_OWN_PACKAGES = ("builtins", "splitbrain")


class ScriptedCluster:
    """A running cluster that a test controls step by step: the fixture `cluster`, or from `start_cluster`.

        def test_a_write_survives_its_leader(cluster):
            leader = cluster.leader()
            cluster.client(leader).write("x", 1)
            with cluster.kill(leader):
                other = cluster.client(cluster.others(leader)[0])
                cluster.wait_until(lambda: other.read("x") == 1)

    Every method blocks until it has taken effect. Faults add up, and last until they are undone or the test
    ends. A `with` block undoes its own fault and no other, also after an exception. A fault that cannot be
    injected raises `InjectionError`. At the end, the test's requests are checked against the system's
    promises, and the system must recover from the faults that the test has undone.

    Any thread may call the methods. Requests overlap each other and the faults, which take turns. In the
    simulator, time advances only inside these methods, and a call from a second thread raises RuntimeError.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        self._addresses = Addresses(session)
        self._faults = InjectedFaults(session)
        self._callers = threading.local()

    @property
    def nodes(self) -> tuple[str, ...]:
        """The names of the nodes. After `membership:add` or `membership:remove`, those of the members."""
        return self._session.present_test.nodes

    @property
    def saved(self) -> dict[str, Any]:
        """The values that a system file's `setup` has saved, such as a token for your own client library."""
        system, environment = self._session.test.system, self._session.faults.environment.result()
        if not isinstance(system, DescribedSystem):
            return {}
        return system.get_saved_values(environment.cluster, environment.options)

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

    # --- Faults

    def fault(self, text: str) -> ActiveFault:
        """Inject any fault that a plan can name, until the end of a `with` block.

            def test_a_node_returns_from_a_graceful_stop(cluster):
                with cluster.fault("terminate:follower") as fault:
                    assert not cluster.is_running(fault.nodes[0])
                cluster.wait_for_recovery()

        `text` is written as for `--nemesis`, without times: "partition[from=n1 to=n2]", "power:leader",
        "clock:n1[by=2h]" or "membership:replace:n3". The seed decides what it leaves open. `nodes` of the
        result has the victims, or a partition's smallest side. Raises ValueError if the text is wrong, or if
        the cluster cannot have the fault. One that has no effect fails the test, unless it has
        `optional=true`. An addition or removal of a member that the system does not confirm raises
        InjectionError, unless it has that key.

        The target `client` is the test itself: "partition:client", "network:client:latency" or
        "request:reset:client". It has all connections of `client`, `request` and `address`, and of the load.

        Faults on disks, system calls, requests, goroutines, addresses and the client are set up before the
        nodes start, if a string in the test's file names them. Otherwise declare them, as in the keyword
        `faults=["power", "partition:client"]`.
        """
        __tracebackhide__ = True
        with _convert_to_value_error():
            faults = parse_faults(text)
            if any(get_fault_kind(one.kind).needs_steady_cluster for one in faults):
                self._await_members()
            return self._faults.start(faults)

    def _await_members(self) -> None:
        """Let the last changes end, as an operator would. The nemesis replaces no node before that."""
        __tracebackhide__ = True
        system, options = self._session.test.system, self._session.present_test.options
        if self._faults.active or not isinstance(system, Reconfigurable):
            return

        async def is_complete(environment: Environment) -> bool:
            homes = options.split_by_datacenter()
            with suppress(OSError):  # includes TimeoutError
                async with asyncio.timeout(self._session.test.operation_timeout):
                    return all(
                        [await system.are_all_servers_members(environment.cluster, one) for one in homes]
                    )
            return False

        with suppress(WaitTimeout):
            bound = system.get_max_recovery_seconds(options)
            self.wait_until(lambda: self._session.query(is_complete), timeout=bound)

    def isolate(self, *nodes: str) -> ActiveFault:
        """Cut these nodes off from all others. They still reach each other, and the test still reaches them.

        "client" is the test itself, here and in `partition` and `slow`.
        """
        __tracebackhide__ = True
        if nodes == (CLIENT,):
            return self._inject_on_links(aim(PARTITION, nodes))
        if not (others := self._list_other_ends(nodes)):
            raise ValueError(
                f"there is no other node to cut {', '.join(nodes)} off from; use isolate({CLIENT!r}) to cut "
                "the test off, or use pause() to make a node stop answering"
            )
        return self.partition(nodes, others)

    def partition(self, *groups: str | Collection[str]) -> ActiveFault:
        """Cut the links between the groups, in both directions. A node in no group keeps all its links."""
        __tracebackhide__ = True
        sides = [(group,) if isinstance(group, str) else tuple(group) for group in groups]
        for side in sides:
            self._check_link_ends(side)
        if len(sides) < 2 or len(set().union(*sides)) != sum(map(len, sides)):
            raise ValueError(
                f"a partition needs two or more groups without a common node, not {[*map(list, sides)]}; "
                "a node in no group keeps all its links"
            )
        cuts = (Links(sides[at], sum(sides[at + 1 :], ())) for at in range(len(sides) - 1))
        return self._inject_on_links(*(aim(PARTITION, links=links) for links in cuts))

    def slow(self, *nodes: str, seconds: float = 0.2) -> ActiveFault:
        """Delay every packet between this group and the other nodes. If there are none, delay all packets."""
        __tracebackhide__ = True
        variants = (f"latency_ms={1000 * seconds:f}",)
        if nodes == (CLIENT,):
            return self._inject_on_links(aim(NETWORK, nodes, variants=variants))
        others = self._list_other_ends(nodes)
        links = Links(nodes, tuple(others)) if others else None
        return self._inject_on_links(aim(NETWORK, links=links, variants=variants))

    def _list_other_ends(self, ends: Collection[str]) -> list[str]:
        __tracebackhide__ = True
        self._check_link_ends(ends)
        return [node for node in self.nodes if node not in ends]

    def _check_link_ends(self, ends: Collection[str]) -> None:
        __tracebackhide__ = True
        nodes = [end for end in ends if end != CLIENT]
        if nodes or not ends:
            self._check_nodes(nodes)

    def heal(self) -> None:
        """Undo all faults, except that killed and paused nodes stay so."""
        __tracebackhide__ = True
        self._faults.end(lambda one: not (one.kind.kills or one.kind.pauses))

    def kill(self, *nodes: str) -> ActiveFault:
        """Send SIGKILL to the processes of these nodes. The end of a `with` block starts them again."""
        __tracebackhide__ = True
        self._check_nodes(nodes)
        return self._inject(aim(KILL, nodes))

    def restart(self, *nodes: str) -> None:
        """Start these nodes again on their data. A node that is running is killed first.

        The nodes may not serve yet when this returns.
        """
        __tracebackhide__ = True
        self._check_nodes(nodes)
        if not self._session.has_finished:
            self._faults.restart(nodes)

    def pause(self, *nodes: str) -> ActiveFault:
        """Freeze the processes of these nodes, as SIGSTOP does. The end of a `with` block resumes them."""
        __tracebackhide__ = True
        self._check_nodes(nodes)
        return self._inject(aim(PAUSE, nodes))

    def resume(self, *nodes: str) -> None:
        """Let these paused nodes run again."""
        __tracebackhide__ = True
        self._check_nodes(nodes)
        if not self._session.has_finished:
            self._faults.resume(nodes)

    def _inject_on_links(self, *faults: PlannedFault) -> ActiveFault:
        """Inject faults that must meet a packet. Hypothesis, however, may end one at once."""
        __tracebackhide__ = True
        return self._inject(*(structs.replace(one, is_optional=self._session.is_example) for one in faults))

    def _inject(self, *faults: PlannedFault) -> ActiveFault:
        __tracebackhide__ = True
        with _convert_to_value_error():
            return self._faults.start(faults)

    # --- Observations

    def is_running(self, node: str) -> bool:
        """Return whether the node's process exists. A paused one does."""
        __tracebackhide__ = True
        self._check_nodes([node])

        async def check(environment: Environment) -> bool:
            return environment.cluster.is_process_running(node)

        return self._session.query(check)

    def leader(self, *, other_than: str | None = None, timeout: float | None = None) -> str:
        """Wait until the system names a leader, and return it. With `other_than`, wait for a failover.

        `timeout` is as for `wait_until`.
        """
        __tracebackhide__ = True
        system = self._session.test.system
        if type(system).fetch_leader_node is System.fetch_leader_node:
            raise TypeError(
                f"{system.name} cannot name its leader: add [leader] to its system file, or "
                "`fetch_leader_node` to its adapter"
            )

        def fetch_leader() -> str:
            leader = self._session.query(self._session.faults.fetch_leader)
            if leader is None or leader == other_than:
                raise AssertionError(
                    "there is no leader" if leader is None else f"{leader} is still the leader"
                )
            return leader

        return self.wait_until(fetch_leader, timeout=timeout)

    def wait_until(self, condition: Callable[[], _Result], *, timeout: float | None = None) -> _Result:
        """Call `condition` until it returns a true value, and return that. Raises AssertionError at the
        timeout.

        `Refused`, `Indeterminate` and AssertionError count as "not yet". A function that makes assertions
        must therefore return True, and its last failed assertion shows its values. Once the test has an
        `address`, so do OSError and the exceptions of libraries.

        By default, it waits for the deadline of the system's recovery, for four times its `failover`, or for
        30 seconds, whichever is longest.
        """
        __tracebackhide__ = True
        if timeout is None:
            return self._wait(condition, self._session.start_deadline(compute_condition_seconds))
        return self._wait(condition, Deadline(self._session.read_clock, timeout))

    def _wait(self, condition: Callable[[], _Result], deadline: Deadline) -> _Result:
        __tracebackhide__ = True
        events = self._session.faults.events
        while True:
            earlier = len(events)
            try:
                if result := condition():
                    return result
                calls = (
                    one.value for one in events[earlier:] if one.f == SCRIPT_CALL and "type" in one.value
                )
                answers = [f"{one['call']} on {one['node']} gave {one['result']:.200}" for one in calls]
                last = f"it returned {result!r}" + f", after {' and '.join(answers[-3:])}" * bool(answers)
            except CheckFailed:
                raise
            except Exception as error:
                is_expected = isinstance(error, Refused | Indeterminate | AssertionError)
                if not (is_expected or (self._session.has_given_address and _is_from_client(error))):
                    raise
                last = f"{type(error).__name__}: {error}"
            if deadline.has_passed():
                raise deadline.build_timeout(last)
            self._session.sleep(_POLL_SECONDS)

    def sleep(self, seconds: float) -> None:
        """Let the cluster run for some time. Unlike `time.sleep`, this also advances a simulation."""
        __tracebackhide__ = True
        if not 0 <= seconds < math.inf:
            raise ValueError(f"sleep() takes a number of seconds from 0, not {seconds!r}")
        self._session.sleep(seconds)

    def wait_for_recovery(self) -> None:
        """Wait until the system has settled and every running node serves, within the recovery's deadline."""
        __tracebackhide__ = True
        session = self._session
        has_recovered = partial(session.query, partial(require_recovery, session.present_test))
        try:
            self._wait(has_recovered, session.start_deadline(compute_recovery_seconds))
            session.checks.recovered_at = session.checks.count_events()
        except WaitTimeout as error:
            active = self._faults.active
            harms = (one.kind for one in active if not (one.kind.kills or one.kind.pauses))
            undo = ["heal()"] * any(not kind.operator_action for kind in harms)
            undo += [f"resume({node!r})" for one in active if one.kind.pauses for node in one.nodes]
            if not undo:
                raise
            raise ExcusedTimeout(
                f"a fault is still in effect, so end its `with` block or call {' and '.join(undo)} before "
                f"wait_for_recovery(): {error}"
            ) from None

    def run(self, node: str, *argv: str, timeout: float = 10.0) -> CommandResult:
        """Run a command on the node, and return its exit code and output.

        It gets neither the placeholders nor the `env` of a system file.
        """
        __tracebackhide__ = True
        host = self._find_host(node)
        self._session.checks.has_other_access = True
        try:
            return self._session.query(lambda run: run.cluster.run(host, argv, timeout))
        except SetupError as error:
            if len(argv) == 1 and " " in str(argv[0]):
                error.add_note('run() has no shell: pass each word separately, or "sh", "-c", COMMAND')
            raise

    def log(self, node: str) -> str:
        """Return the output of a node or a service so far. That also works after the cluster is closed."""
        __tracebackhide__ = True
        cluster = self._session.faults.environment.result().cluster
        return cluster.get_log_path(self._find_host(node)).read_text(errors="replace")

    # --- Requests

    def client(self, node: str) -> Any:
        """Return a client of the node. It has the methods of the system's client, such as `read` and `write`.

        They block, and raise `Refused` or `Indeterminate`. A timeout (`--op-timeout`) is `Indeterminate`.
        Without that option, a built-in system's node in the minority of a partition gets only half of the
        failover time.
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
        only your user, and survives restarts. Only partitions of `client` affect it. From now on, this
        process can also follow the nodes' own addresses and names over TCP, and `no_proxy` lists them.

        A killed node refuses connections, and a paused one hangs. A subprocess can use only the returned
        address, and gets a reset instead of a refusal. The same holds for Go code. Close your clients before
        the cluster. Raises `SetupError` in the simulator, or without glibc.
        """
        __tracebackhide__ = True
        return self._addresses.open(self._find_host(node), self._choose_port(port, "address"))

    def record(self, node: str, f: str, *arguments: Any, refused: Refusals = ()) -> RecordedCall:
        """Record a `with` block as one request to the node, so that it is checked like those of `client`.

            def test_recorded_calls_are_checked(cluster):
                node = cluster.leader()
                with cluster.record(node, "write", "x", 1):
                    assert cluster.request(node, "PUT", "/v1/kv/x", 1).json()
                with cluster.record(node, "read", "x") as call:
                    call.result = cluster.request(node, "GET", "/v1/kv/x?raw").json()

        `f` and the arguments are those of a client's method: `read(key)`, `write(key, value)`, `delete(key)`,
        `cas(key, old, new)`, or a function of your model. A read sets `result` to the value, or to None if
        the key is missing, and a `cas` to whether it has swapped. 1, "1" and b"1" are the same value.
        `get`, `set`, `put` and the other synonyms of history files work too. A call that nothing can judge
        makes the test `unknown`, unless `ignore_calls` names it.

        The request has succeeded if the block ends normally. After an exception its outcome is unknown,
        unless that is `Refused` or one of the classes in `refused`. The exception is raised in any case. Each
        thread counts as one client.
        """
        __tracebackhide__ = True
        idle = vars(self._callers).setdefault("idle", [])
        return RecordedCall(self._session, idle, self._find_host(node), f, arguments, refused)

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
        It has only the given `headers`, and not those of a system file's `[http]`.
        The response has `status`, `headers` and `body`, and the methods `text()` and `json()`.
        """
        __tracebackhide__ = True
        node, usual = self._find_host(node), self._choose_port(port, "request")
        self._session.checks.has_other_access = True
        is_json = body is not None and not isinstance(body, bytes)
        content = json.dumps(body).encode() if is_json else body or b""
        all_headers = {**({"Content-Type": "application/json"} if is_json else {}), **(headers or {})}
        self._session.note_secrets(f"{path}\n{json.dumps(all_headers)}\n{content.decode(errors='replace')}")
        operation = RequestOperation(next(self._session.processes), method, None, path)
        sent = content.decode(errors="replace") if isinstance(body, bytes) else body
        self._session.checks.bodies[operation.process, False] = copy_as_json(sent)

        async def send(environment: Environment) -> HttpResponse:
            connection = HttpClient(environment.cluster, node, usual)
            try:
                received = await connection.request(method, path, content, all_headers)
                self._session.checks.bodies[operation.process, True] = copy_as_json(received.text())
                return received
            finally:
                await connection.close()

        response: HttpResponse = send_request(
            self._session, Request(node, f"{method} {path}", operation), send
        )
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
                cluster.ignore_calls("read")  # it is meant to fail, and no other request succeeds
                ((invocation, completion),) = cluster.history.pairs()
                assert (invocation.f, invocation.key, completion.type) == ("read", "x", "fail")

        A client's `method(key, *values)` is an operation on that key, and each connection is a process.
        `delete` writes None, and a `cas` that returns False has failed. An HTTP request has no key: its
        function is its method, its argument `[path, body]`, and its result `[status, text]`. Values are JSON,
        and one of more than 64 KiB is replaced by its hash.
        """
        return self._session.checks.build_history()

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

        By default, each key must be a linearizable register, whatever the system promises. It starts empty,
        and only the test writes it, so avoid a background workload's keys. A request without a response may
        take effect at any later time, or never. `model` may also be:

        - another model of linearizability, such as "counter" or "queue", or your subclass of `Model`;
        - a weaker promise for registers: "sessions", "consistent-prefix" or "staleness:SECONDS";
        - a `Checker`, which gets the `history`.

        Requests without a key are left out. Raises ValueError for any other that the model lacks. The check
        also fails if it cannot decide, or if no request has succeeded. The run's report shows a failed check
        even if the test catches the error. One that fails in another thread always fails the test.
        """
        __tracebackhide__ = True
        session = self._session
        # Hypothesis's first examples are too short to read.
        verdict = session.checks.check(model, may_warn=session.is_stored)
        if verdict.valid not in KEPT:
            session.errors.append(error := CheckFailed(verdict))
            raise error
        return verdict

    def ignore_keys(self, *keys: Any) -> None:
        """Leave these keys out of all later checks, because something changes them without recording it.

            def test_a_key_with_an_unrecorded_write(cluster):
                cluster.ignore_keys("x")
                cluster.client("n1").write("x", 1)
                cluster.request("n1", "PUT", "/v1/kv/x", 2)
                assert cluster.client("n1").read("x") == 2

        Only the test's assertions judge them. To keep a key checked, `record` each of its writes instead.
        """
        self._session.checks.ignore(keys=[str(decode_bytes(key)) for key in keys])

    def ignore_calls(self, *functions: str) -> None:
        """Leave the requests with these functions, such as "ping", out of all later checks.

        They stay in the history and the report. The checks assume that they change no key.
        """
        __tracebackhide__ = True
        for name in functions:
            if (f := get_function_name(name)) != name:
                raise ValueError(f"the history has {name} as a {f}: name that, or call ignore_keys()")
        self._session.checks.ignore(functions=functions)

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
            if node not in self._session.test.nodes + self._session.test.options.spares:
                hint = "; to pass several, put * before the list" * isinstance(node, list | tuple | set)
                if node == "leader":
                    hint = "; cluster.leader() returns the leader's name"
                raise ValueError(f"there is no node {node!r}, only {', '.join(self.nodes)}{hint}")


@contextmanager
def _convert_to_value_error() -> Iterator[None]:
    __tracebackhide__ = True
    try:
        yield
    except NemesisError as error:
        raise ValueError(str(error)) from None


def _is_from_client(error: Exception) -> bool:
    """Return whether a client library may have raised the error. Python's own show a mistake in the test."""
    return isinstance(error, OSError) or type(error).__module__.partition(".")[0] not in _OWN_PACKAGES
