"""Adopted containers at the worst moments, each made without an engine."""

from __future__ import annotations

import asyncio
import http.client
import json
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.docker import faults, hub, leftovers, local, supervisor
from splitbrain.harness.worlds.docker.adopted import AdoptedCluster, ContainerInfo
from splitbrain.harness.worlds.docker.engine import ADOPTED, HUB, RUN, Engine
from splitbrain.harness.worlds.links.nft import NftablesError
from splitbrain.harness.worlds.node import framing

ROOT = Path(__file__).parents[3]

pytestmark = pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
"""(Sockets that these tests leave to the collector.)"""


class LocalEngine:
    """What the hub sees of the engine: one container, dead since the run has killed it."""

    def __init__(self) -> None:
        self.state = {"StartedAt": "S", "Running": False, "Paused": False}
        self.removed: list[str] = []

    def inspect_container(self, name: str) -> Any:
        return {"State": self.state}

    def start(self, name: str) -> None:
        self.state["Running"] = True

    def remove_container(self, name: str) -> None:
        self.removed.append(name)
        raise SystemExit  # and this process with it


@pytest.fixture
def engine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> LocalEngine:
    made = LocalEngine()
    monkeypatch.setattr(faults, "DIRECTORY", str(tmp_path))
    monkeypatch.setattr(hub, "LocalEngine", lambda: made)
    note = faults.ContainerFaultMarkerFile("db")
    note.write("S")
    note.close()
    return made


Pair = tuple[socket.socket, socket.socket]


@pytest.fixture
def pair() -> Iterator[Pair]:
    """The two ends of a control socket."""
    control, inner = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with control, inner:
        yield control, inner


# --- 1. The harness dies while the hub does what it asked for


@pytest.mark.parametrize("last", [{"op": "cut", "links": [[0, 1]]}])
def test_the_hub_takes_its_rules_along_though_an_answer_is_on_its_way(last: Any) -> None:
    """The real hub in a network of its own. Its input ends right after a request, as when the harness is
    killed there."""
    port = [1, "02:00:00:00:00:01"]
    boot = {"op": "boot", "run": "r", "ports": [[port], [port]]}
    frames = b"".join(
        framing.encode_frame(0, json.dumps([[], json.dumps(one)]).encode()) for one in (boot, last)
    )
    code = "from splitbrain.harness.worlds.links.nft import Nftables; print(Nftables().run('list tables'))"
    python = f'"{sys.executable}"'
    script = f'{python} -m splitbrain.harness.worlds.docker.hub >/dev/null; {python} -c "{code}"'
    done = subprocess.run(
        ["unshare", "--net", "sh", "-c", script], input=frames, cwd=ROOT, capture_output=True
    )
    assert b"splitbrain" not in done.stdout, done.stderr.decode()[-300:]


def test_adopted_containers_run_again_though_an_answer_is_on_its_way(
    engine: LocalEngine, pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    control, inner = pair

    class Bridge:
        def __init__(self, *_: Any) -> None:
            inner.shutdown(socket.SHUT_RDWR)  # what `carrier` does when the harness is gone

        def remove(self) -> None: ...

    monkeypatch.setattr(hub, "Bridge", Bridge)
    inner.send(json.dumps({"op": "boot", "run": "r", "ports": []}).encode())
    try:
        hub._serve_then_undo_container_faults(control, "hub")
    except (SystemExit, OSError):
        pass
    assert engine.state["Running"]


# --- 2. Somebody reloads the machine's firewall meanwhile (nft flush ruleset)


def test_adopted_containers_run_again_though_the_rules_are_gone_already(
    engine: LocalEngine, pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    control, inner = pair

    class Bridge:
        def __init__(self, *_: Any) -> None: ...

        def remove(self) -> None:
            raise NftablesError("Error: No such file or directory")

    monkeypatch.setattr(hub, "Bridge", Bridge)
    inner.send(json.dumps({"op": "boot", "run": "r", "ports": []}).encode())
    inner.shutdown(socket.SHUT_WR)
    try:
        hub._serve_then_undo_container_faults(control, "hub")
    except (SystemExit, NftablesError):
        pass
    assert engine.state["Running"]


# --- 3. A note over a longer one


def test_a_note_is_whole_over_a_longer_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The engine's times have no zeros at their end: one in ten is shorter. A container that crashed was
    noted, its restart policy brought it back, and it is killed before the harness has taken it over."""
    monkeypatch.setattr(faults, "DIRECTORY", str(tmp_path))
    note = faults.ContainerFaultMarkerFile("db")
    note.write("2026-12-18T18:00:00.123456789Z")
    note.write("2026-12-18T18:00:05.12345678Z")
    assert note.read() == "2026-12-18T18:00:05.12345678Z"


# --- 4. The engine dies in the middle of an answer


def test_a_local_engine_that_breaks_off_raises_what_it_says(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local, "SOCKET", str(tmp_path / "s"))
    answer = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 100\r\n\r\n{"
    with answering(tmp_path / "s", answer), pytest.raises((local.EngineError, OSError)):
        local.LocalEngine().inspect_container("db")


# --- 5. Two runs at once on the same containers


class Api:
    """An engine's containers: (name, when it was created, whether it runs)."""

    def __init__(self) -> None:
        self.hubs: list[dict[str, Any]] = []

    def containers(self, all: bool = False, filters: Any = None) -> list[dict[str, Any]]:  # noqa: A002
        return [dict(one) for one in self.hubs if all or one["State"] == "running"]


def cluster(api: Api, own: str, tmp_path: Path) -> AdoptedCluster:
    engine: Any = SimpleNamespace(api=api, translate_errors=lambda what: _quiet(), url="unix://")
    made = AdoptedCluster(engine, SimpleNamespace(), own, ["n1"], tmp_path, ["db"])  # type: ignore[arg-type]
    made._found = {"n1": ContainerInfo("db", "db", "/", {}, {}, False)}
    made._attached[HUB] = SimpleNamespace(container=own)  # type: ignore[assignment]
    return made


@contextmanager
def _quiet() -> Any:
    yield


def test_of_two_runs_one_is_refused_though_the_first_hub_starts_last(tmp_path: Path) -> None:
    api = Api()
    first = {"Id": "a", "Created": 100, "State": "created", "Labels": {ADOPTED: "db"}}
    second = {"Id": "b", "Created": 101, "State": "running", "Labels": {ADOPTED: "db"}}
    api.hubs = [first, second]
    refused = 0
    for own in ("b", "a"):
        first["State"] = "running" if own == "a" else "created"  # it takes longer on a busy machine
        try:
            cluster(api, own, tmp_path)._check_not_used_by_other_run()
        except SetupError:
            refused += 1
    assert refused


# --- 6. A container is removed by somebody while the run goes on


def test_who_is_gone_for_good_is_not_expected_for_ever(tmp_path: Path) -> None:
    """While one is expected and links are cut, new ports on all bridges of the machine carry nothing, whose
    containers they may be."""
    asked: list[str] = []

    async def main() -> None:
        api: Any = Api()

        def inspect_container(name: str) -> Any:
            raise SetupError("No such container")

        api.inspect_container = inspect_container
        made = cluster(api, "a", tmp_path)

        async def request(message: Any) -> None:
            asked.append(message["op"])

        made._send_request_to_hub = request  # type: ignore[method-assign]
        await made._watch_for_automatic_restart("n1")

    asyncio.run(main())
    assert asked == ["expect", "found"]


# --- 7. `splitbrain clean --machines` while a run begins


def test_a_run_that_begins_meanwhile_is_not_cleaned_away(monkeypatch: pytest.MonkeyPatch) -> None:
    """Old containers take seconds to remove; meanwhile somebody's run makes its hub and its network."""
    networks: list[dict[str, Any]] = []
    running = {"Id": "new", "Names": ["/splitbrain-new-hub"], "Labels": {RUN: "new"}, "State": "running",
               "Created": 0}  # fmt: skip
    dead = {"Id": "old", "Names": ["/splitbrain-old-hub"], "Labels": {RUN: "old"}, "State": "exited",
            "Created": 0}  # fmt: skip
    containers = [dead]
    removed: list[str] = []

    class Api:
        def containers(self, **_: Any) -> list[Any]:
            return list(containers)

        def networks(self, **_: Any) -> list[Any]:
            return list(networks)

        def volumes(self, **_: Any) -> Any:
            return {"Volumes": None}

        def remove_network(self, name: str) -> None:
            removed.append(name)

        def images(self, **_: Any) -> list[Any]:
            return []

        def info(self) -> Any:
            return {"SystemTime": "2026-12-18T18:00:00+00:00"}

    def remove(container: str) -> None:
        containers.remove(dead)
        containers.append(running)
        networks.append({"Id": "network of the new run", "Name": "n", "Labels": {RUN: "new"}})

    engine: Any = SimpleNamespace(api=Api(), translate_errors=lambda what: _quiet(), remove_container=remove)
    list(leftovers.remove_leftovers(engine))
    assert removed == []


# --- 8. It crashes just as it is to be killed


def test_a_crash_in_the_moment_of_the_kill_is_no_refusal_and_no_kill(
    tmp_path: Path, pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(faults, "DIRECTORY", str(tmp_path))

    class Crashing:
        def inspect_container(self, name: str) -> Any:
            return {"State": {"Running": True, "Paused": False, "StartedAt": "S"}, "Config": {}}

        def kill(self, name: str, signal: str) -> None:
            raise local.EngineError(409, "container db is not running")

    monkeypatch.setattr(supervisor, "LocalEngine", Crashing)
    container = supervisor._ContainerSupervisor("db", faults.ContainerFaultMarkerFile("db"), pair[0])
    container.handle_request({"op": "kill"}, [])  # `netns_node` answers this with ok
    assert not container._asked


# --- 9. A container is removed by somebody, and the run ends


def test_a_container_that_its_owner_has_removed_is_told_as_that(tmp_path: Path) -> None:
    import docker.errors

    class Gone(Api):
        def inspect_container(self, name: str) -> Any:
            raise docker.errors.NotFound("no", explanation="No such container: db")

    api = Gone()
    made = cluster(api, "a", tmp_path)
    engine = made._engine
    removed: list[str] = []
    real = Engine.__new__(Engine)
    real.api, real._errors, real.url = api, docker.errors, "unix://"
    engine.translate_errors = real.translate_errors  # type: ignore[method-assign]
    engine.is_not_found_error = real.is_not_found_error  # type: ignore[method-assign]
    engine.await_exit = lambda container: None  # type: ignore[method-assign]
    engine.remove_container = lambda container: removed.append(container)  # type: ignore[method-assign]
    made._attached[HUB] = SimpleNamespace(container="a", close=lambda: None)  # type: ignore[assignment]
    try:
        made._await_cleanup_and_remove_hub()
    except SetupError as error:
        assert "remove the run's containers" not in str(error)


# --- 10. The hub was killed alone, with links cut


def test_cuts_that_outlive_their_hub_are_told(tmp_path: Path) -> None:
    """The containers run, and cannot talk to each other any more: nobody would know."""

    class Left(Api):
        def inspect_container(self, name: str) -> Any:
            status = "exited" if name == "a" else "running"
            return {"State": {"Running": status == "running", "Paused": False, "Status": status}}

    made = cluster(Left(), "a", tmp_path)
    removed: list[str] = []
    engine: Any = made._engine
    engine.await_exit, engine.remove_container = lambda name: None, removed.append
    engine.is_not_found_error = lambda error: False
    made._attached[HUB] = SimpleNamespace(container="a", close=lambda: None)  # type: ignore[assignment]
    made._hub = SimpleNamespace()  # type: ignore[assignment]
    with pytest.raises(SetupError, match="clean --machines"):
        made._await_cleanup_and_remove_hub()
    assert removed == [], "the hub's files say what there is to undo"


# --- 11. The clock of the engine's machine goes back


def test_cleaning_does_not_wait_for_a_clock_that_went_back(monkeypatch: pytest.MonkeyPatch) -> None:
    hub_ = {"Names": ["/splitbrain-old-hub"], "Labels": {RUN: "old"}, "State": "created", "Created": 2e9}
    api = SimpleNamespace(
        info=lambda: {"SystemTime": "2026-12-18T18:00:00+00:00"}, containers=lambda **_: [hub_]
    )

    def sleep(seconds: float) -> None:
        raise AssertionError("it waits until 2033")

    monkeypatch.setattr("splitbrain.harness.worlds.docker.leftovers.time.sleep", sleep)
    engine: Any = SimpleNamespace(api=api)
    assert leftovers._find_live_runs(engine) == set()


# --- 12. The engine is started again while a supervisor listens to a container


def test_an_end_is_told_though_the_logs_broke_off(
    tmp_path: Path, pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(faults, "DIRECTORY", str(tmp_path))
    monkeypatch.setattr(local, "SOCKET", str(tmp_path / "s"))
    control, inner = pair
    container = supervisor._ContainerSupervisor("db", faults.ContainerFaultMarkerFile("db"), control)
    found = {"Config": {"Tty": True}, "State": {"StartedAt": "S"}}
    answer = b"HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nab"
    with (
        answering(tmp_path / "s", answer),
        (tmp_path / "log").open("wb") as log,
        suppress(http.client.HTTPException),  # as on a thread: nobody hears it
    ):
        container._copy_logs_until_exit(1, os.dup(log.fileno()), found, lambda: 137)
    inner.setblocking(False)
    assert json.loads(inner.recv(1000))["ended"] == 1


@contextmanager
def answering(path: Path, answer: bytes) -> Iterator[None]:
    """An engine that says this to the first who asks, and ends."""
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(str(path))
        listening.listen()

        def live() -> None:
            accepted, _ = listening.accept()
            with accepted:
                accepted.recv(4096)
                accepted.sendall(answer)

        thread = threading.Thread(target=live)
        thread.start()
        yield
        thread.join()
