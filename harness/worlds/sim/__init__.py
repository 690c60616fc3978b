"""The `sim` world: a deterministic simulation of the whole cluster in one process, in virtual time.

Rules
-----
1. The same seed gives the same run, byte for byte. Everything that happens is a function of the seed, the
   test and the program under test.
2. Programs run unmodified on simulated ports (see `programs`). A call that would reach the real machine
   raises an error that names it (`sandbox`).
3. Random draws are keyed by place and sequence number (`randomness`), and every injected deviation is
   recorded (`departures`), so that a run can be replayed with fewer of them.

It needs no root, namespaces or sockets, so it works wherever Python does.
"""

from __future__ import annotations

from collections.abc import Coroutine, Iterator, Mapping
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.sim import sandbox
from splitbrain.harness.worlds.sim.cluster import SIM_CAPABILITIES, SimCluster
from splitbrain.harness.worlds.sim.debugger import PauseDisplay, allow_breakpoints, debug_failure
from splitbrain.harness.worlds.sim.departures import IoFault, IoFaultInjector
from splitbrain.harness.worlds.sim.loop import SimulatedLoop
from splitbrain.harness.worlds.sim.output import redirect_output_to_node_logs
from splitbrain.harness.worlds.sim.watchdog import detect_endless_callbacks

_Result = TypeVar("_Result")

NODES_MAX = 65_000


class Sim:
    """The `sim` world. An instance runs one simulation at a time."""

    name = "sim"
    capabilities = SIM_CAPABILITIES
    foreign = False

    def __init__(
        self, departures: Mapping[tuple[str, int], IoFault] | None = None, *, tells: bool = True
    ) -> None:
        """Create the simulated world.

        `departures` lists the packets and disk syncs to lose, duplicate or delay, in order to replay a run.
        By default they are chosen at random. If `tells` is true, a trace of the nodes' protocol steps is
        recorded.
        """
        self.cluster: SimCluster | None = None
        """The most recently opened cluster."""
        self.loop: SimulatedLoop | None = None
        self.debugs_failure = False
        """Whether a debugger starts at the first broken invariant or crash."""
        self.pause_display: PauseDisplay = nullcontext
        self._departures = departures
        self._tells = tells
        self._sandbox = ExitStack()

    def find_setup_problem(self) -> str | None:
        return None

    def run(self, main: Coroutine[Any, Any, _Result]) -> _Result:
        """Run `main` on a new simulated loop, inside the sandbox.

        Raises `loop.Deadlock`, `loop.Livelock`, `loop.NotSimulated`, `watchdog.EndlessCallback`, or what
        `main` raises.
        """
        loop = self.loop = SimulatedLoop()
        with self._sandbox, detect_endless_callbacks(loop):
            self._enter_sandbox()
            return loop.run(main)

    @contextmanager
    def lift_sandbox(self) -> Iterator[None]:
        """Give the real process its clocks, streams and environment back while a callback blocks the loop."""
        self._sandbox.close()
        try:
            yield
        finally:
            self._enter_sandbox()

    def _enter_sandbox(self) -> None:
        assert self.loop is not None
        self._sandbox.enter_context(sandbox.isolate_processes(self.loop))
        self._sandbox.enter_context(redirect_output_to_node_logs(self.loop))
        self._sandbox.enter_context(allow_breakpoints(self.loop, self.pause_display))

    async def open(self, nodes: tuple[str, ...], directory: Path, seed: int) -> SimCluster:
        if not 1 <= len(nodes) <= NODES_MAX or len(set(nodes)) != len(nodes):
            raise SetupError(f"a sim cluster has 1 to {NODES_MAX} nodes with different names, not {nodes!r}")
        if self.loop is None:
            raise SetupError("a sim cluster lives on the sim world's own event loop: use `Sim.run`")
        self.cluster = SimCluster(
            self.loop, nodes, directory, seed, IoFaultInjector(seed, self._departures), self._tells
        )
        if self.debugs_failure:
            self.cluster.debug = partial(debug_failure, self.loop, self.pause_display)
        return self.cluster
