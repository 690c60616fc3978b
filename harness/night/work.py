"""What is done for one entry of a night, in a process of its own.

Rules
-----
1. A run that fails is done again with its seed: a failure that does not always come is flaky. So is a run
   that passes now and failed when it was last done: one quiet run mends nothing.
2. In the simulator many seeds are tried without a trace of them. The first that fails, or else the first of
   all, is run once more for its report; a failure is made small, and lies beside the report as a scenario and
   as a test.
3. Whatever is known is told at once, and nothing goes on until it is written down (`harness.night.conductor`
   does that): who is killed has lost nothing but what was under way.
4. Ctrl-C and the end of the night's time are no failures: what there is by then is told, and judged.

The process speaks through its standard streams, in lines of JSON. It gets a `Job` and tells the entry as it
is now, and gets an empty line for each that was written down. When its standard input ends, whoever began it
is dead: then it ends, too, with everything that it has begun. What anything else prints is on standard error.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from io import FileIO
from pathlib import Path
from queue import SimpleQueue

import msgspec

from splitbrain.harness import assembly, command_line, store
from splitbrain.harness.command_line import value
from splitbrain.harness.execution import Missing, execute
from splitbrain.harness.night import plan, record
from splitbrain.harness.night.record import EntryRecord, RunRecord
from splitbrain.harness.recorder import Unwritable
from splitbrain.harness.simulation import scenario, shrink, sweep, words
from splitbrain.harness.store import Results, TestRecord

SIMULATED_WORLD = "sim"

SHRINK_SECONDS = 300.0
"""What a failure is made small in, at most: others wait."""

_TOLD_SECONDS = 2.0
"""How often a sweep tells how far it is."""


class Job(msgspec.Struct, kw_only=True):
    """What a process is to do."""

    entry: EntryRecord
    store: str
    seconds: float
    """How much time there is. A run that has begun is not ended by it; seeds and what shrinks them are."""


class Work:
    """An entry as it is done."""

    def __init__(self, job: Job, tell: Callable[[EntryRecord], None]) -> None:
        self.entry = job.entry
        self._root = Path(job.store)
        self._options = plan.options_of(job.entry, self._root)
        self._deadline = time.monotonic() + job.seconds
        self._tell = tell

    def do(self) -> None:
        """All of it, as far as it goes."""
        entry = self.entry
        try:
            if entry.world == SIMULATED_WORLD:
                self._simulate()
            elif self._run(self._record()).outcome is not None and self._doubtful() and self._time():
                self._run(self._record())
        except Missing as missing:
            entry.state, entry.reason = "skipped", str(missing)
        except (store.StoreError, Unwritable) as error:
            self._interrupted(str(error))
        except KeyboardInterrupt:
            self._interrupted("stopped by Ctrl-C")
        if entry.state == "running":
            entry.state = "done"
        self._tell(entry)

    def _interrupted(self, reason: str) -> None:
        """It is to be done again, unless its outcome is known."""
        if self.entry.outcome is None:
            self.entry.state, self.entry.reason = "interrupted", reason

    def _doubtful(self) -> bool:
        return bool(self.entry.failures) or self.entry.because == record.NOT_VALID_BEFORE

    def _time(self) -> bool:
        return time.monotonic() < self._deadline

    def _record(self) -> TestRecord:
        return command_line.record(self._options, self.entry.workload, self.entry.nemesis)

    def _run(self, test_record: TestRecord) -> RunRecord:
        """Do one run, and write it down."""
        entry, done, began = self.entry, RunRecord(seed=test_record.seed), time.monotonic()

        def begun(directory: Path) -> None:
            done.folder = directory.relative_to(self._root.resolve()).as_posix()
            entry.runs.append(done)
            self._tell(entry)

        test = assembly.test_of(test_record)
        world = command_line.world(self._options)
        _, results = execute(test_record, test, world, self._root, sys.stdout, began=begun)
        done.seconds = round(time.monotonic() - began, 3)
        if (why := _cut_short(results)) is not None:
            self._interrupted(why)
        else:
            done.outcome = results.outcome
            done.expected = entry.known is not None and entry.known.matches(results)
            if entry.outcome is None or entry.outcome in store.KEPT:
                entry.outcome, entry.summary = results.outcome, results.summary
        self._tell(entry)
        return done

    # --- In the simulator

    def _simulate(self) -> None:
        seed, given = self._sweep(), self._record().extra
        drawn = self._plan().record(self.entry.workload, seed)
        self._options.splitbrain_seed, self._options.splitbrain_rate = seed, drawn.rate
        self._options.splitbrain_setting = [f"{name}={setting}" for name, setting in drawn.extra.items()]
        own = [name for name in drawn.extra if name not in given]
        done = self._run(msgspec.structs.replace(self._record(), drawn=own))
        if (
            done.outcome not in (None, "setup failed", *store.KEPT)
            and done.folder is not None
            and self._time()
        ):
            self._shrink(self._root / done.folder)

    def _plan(self) -> sweep.Plan:
        """What all seeds of the entry have in common."""
        given = self._record()
        return sweep.Plan(
            **given.shared(),
            workloads=(given.workload,),
            nemesis=given.nemesis,
            nodes=len(given.nodes),
            rate=value(self._options, "rate"),
            time_limit=given.time_limit,
        )

    def _sweep(self) -> int:
        """Try the seeds; returns the first that fails, or the first of all."""
        entry, common, told = self.entry, self._plan(), time.monotonic()
        entry.tried = 0
        for seed in range(entry.seed, entry.seed + entry.seeds):
            if entry.tried and not self._time():
                break
            tried = sweep.run_seed(common, entry.workload, seed)
            entry.tried += 1
            if tried.failure is not None:
                return seed
            if time.monotonic() - told > _TOLD_SECONDS:
                self._tell(entry)
                told = time.monotonic()
        return entry.seed

    def _shrink(self, folder: Path) -> None:
        """Put what is left of the failure beside its report."""
        smallest = scenario.read(folder / "scenario.json")
        deadline = min(self._deadline, time.monotonic() + SHRINK_SECONDS)

        def keep(found: scenario.Scenario, runs: int) -> None:
            nonlocal smallest
            smallest = found

        try:
            shrink.shrink(smallest, on_progress=keep, enough=lambda: time.monotonic() > deadline)
        except shrink.NotFailing:  # what chance decided was not all spelt out
            return
        except KeyboardInterrupt:
            pass  # it might have become smaller yet
        (folder / record.SMALL).write_bytes(scenario.encode(smallest))
        (folder / record.SCRIPT).write_text(words.script(smallest) + "\n")
        (folder / record.TEST).write_text(words.test(smallest))


def _cut_short(results: Results) -> str | None:
    """Why the run says nothing, if it ended too early for reasons that have nothing to do with its system."""
    whys = [problem.message for problem in results.problems if problem.kind in ("interrupted", "store")]
    return whys[0] if whys and results.outcome in ("unknown", *store.KEPT) else None


# --- The process -------------------------------------------------------------------------------------------


def _main() -> None:
    told = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    # Unbuffered: of a buffer that a thread reads Python cannot let go when it ends.
    orders = os.fdopen(os.dup(0), "rb", buffering=0)
    job = msgspec.json.decode(orders.readline(), type=Job)
    written: SimpleQueue[bytes] = SimpleQueue()
    over = threading.Event()
    threading.Thread(target=_listen, args=(orders, written, over), daemon=True).start()

    def tell(entry: EntryRecord) -> None:
        told.write(msgspec.json.encode(entry) + b"\n")
        told.flush()
        written.get()

    Work(job, tell).do()
    over.set()


def _listen(orders: FileIO, written: SimpleQueue[bytes], over: threading.Event) -> None:
    for line in orders:
        written.put(line)
    if not over.is_set():
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    _main()
