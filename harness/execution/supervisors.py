"""What surrounds a stored run: its progress display, also while its checkers are compiled."""

from __future__ import annotations

import math
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import NamedTuple, TextIO

from splitbrain.harness.execution.inspection import pause_for_cluster_inspection
from splitbrain.harness.history import History
from splitbrain.harness.recheck import suggest_trust_flag
from splitbrain.harness.records.standings import Standing
from splitbrain.harness.run.compilation_progress import show_compilation_progress
from splitbrain.harness.run.crowding import CpuLoadMonitor
from splitbrain.harness.run.progress import ProgressDisplay
from splitbrain.harness.runner import Run, Supervisor, Watchers
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.support.secrecy import HidingStream
from splitbrain.harness.support.terminal import make_printable
from splitbrain.harness.test import get_online_checkers
from splitbrain.harness.workers.dask_counts import SharedCounts
from splitbrain.harness.worlds import Cluster, ConfigurableWorld
from splitbrain.harness.worlds.sim import Sim


class ImageOrigin(NamedTuple):
    """Where a crash image comes from."""

    recorded: Results
    crash: str
    """The kind of fault that would have left the image."""


@dataclass
class TerminalSupervisor(Supervisor):
    """A supervisor that shows a run's progress. It may supervise several runs, one after the other."""

    terminal: TextIO
    stop_on_violation: bool = False
    create_load_monitor: Callable[[], CpuLoadMonitor] | None = None
    """`CpuLoadMonitor`, for a run that competes with others for the processors."""
    has_fixed_jobs: bool = field(default=False, kw_only=True)
    """Whether the run is one of a number of parallel jobs that the user has chosen."""
    is_brief: bool = field(default=False, kw_only=True)
    """Whether to leave most lines of progress out of an output that is not a terminal."""
    notes_overtime: bool = field(default=True, kw_only=True)
    """Whether to say so when the run goes past its time limit."""
    read_known_failures: Callable[[], Sequence[str]] = field(default=tuple, kw_only=True)
    """Returns the symptoms and signs of the failures that the run's hunt has found by now."""
    read_known_losses: Callable[[], Mapping[str, int]] = field(default=dict, kw_only=True)
    """Returns the most writes that the hunt has seen lost with each symptom."""
    may_prolong_images: Callable[[], bool] | None = field(default=None, kw_only=True)
    """Returns whether the hunt can spare more time for the run's crash images than their duration."""
    shared_counts: SharedCounts | None = field(default=None, kw_only=True)
    """The connection to the runs of the same night on other machines."""
    on_further_failure: Callable[[Path, Results], None] | None = field(default=None, kw_only=True)
    """If set, crash images go on after a failure. It gets each further one's run, and writes its results."""
    list_standings: Callable[[TestRecord, History, Results, ImageOrigin | None], list[Standing]] | None = (
        field(default=None, kw_only=True)
    )
    """Compares a run with the project's kept failures, so that crash images can go past the open ones."""
    deadline: float = field(default=math.inf, kw_only=True)
    """The end of a night's budget, by `time.monotonic`."""
    _has_announced: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        self.terminal = HidingStream.wrap(self.terminal)

    def announce_failure(self, name: str, reason: str) -> None:
        """Print the first sign of a run's failure, long before its report."""
        if not self._has_announced:
            self._has_announced = True
            line = make_printable(f"{name} has failed: {reason.strip().splitlines()[0]}")
            print(line, file=self.terminal, flush=True)

    @contextmanager
    def watch_run(self, run: Run, directory: Path) -> Iterator[Watchers]:
        progress = ProgressDisplay(run.test.name, run.test.nemesis.marks, self.terminal, self.is_brief)
        progress.notes_overtime = self.notes_overtime
        if isinstance(run.world, ConfigurableWorld):
            run.world.tell = progress.print_line
        if isinstance(run.world, Sim):
            run.world.pause_display = progress.pause
        # The simulator's invariants stop a run anyway, and its seed must repeat it under any command.
        ends_early = self.ends_at_failure and not (self.stop_on_violation or run.test.is_simulated)
        on_failure = partial(self.announce_failure, run.test.name) if ends_early else None
        followers = get_online_checkers(run.test) if self.stop_on_violation or ends_early else ()
        crowding = None if self.create_load_monitor is None else self.create_load_monitor()

        async def pause_at_violation(broken: str, cluster: Cluster) -> None:
            if self.stop_on_violation:
                await pause_for_cluster_inspection(broken, cluster, progress.print_line, terminal=0)

        try:
            with progress.show_status_line():
                yield Watchers(progress, followers, pause_at_violation, crowding, on_failure)
        except KeyboardInterrupt:
            history = directory / "history.jsonl"
            if history.exists() and history.stat().st_size:
                flags = suggest_trust_flag(directory, run.record)
                command = shlex.join(["splitbrain", "check", *flags, str(directory)])
                progress.print_line(
                    f"The run ended without a verdict. To check its history so far, run: {command}"
                )
            raise
        finally:
            for one in followers:
                if one.gave_up is not None and self.stop_on_violation:
                    progress.print_line(f"{one.name} stopped checking during the run: {one.gave_up}")

    def watch_checkers(self, run: Run) -> AbstractContextManager[None]:
        """Return the context for code that may have to compile kernels: the checkers and the report."""
        return show_compilation_progress(run.record.name, self.terminal)


@dataclass
class TestSupervisor(TerminalSupervisor):
    """The supervisor of a run that a user waits for."""

    __test__ = False

    is_one_of_many: bool = field(default=False, kw_only=True)
