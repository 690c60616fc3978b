"""What is done for one entry of a night, in a process of its own.

Rules
-----
1. A run that fails is done again with its seed: a failure that does not always come is flaky. So is a run
   that passes now and failed when it was last done: one quiet run mends nothing.
2. In the simulator many seeds are tried without a trace of them. The first that fails, or else the first of
   all, is run once more for its report; a failure is made small, and lies beside the report as a scenario and
   as a test. The rerun uses the very record that was swept. If its outcome differs all the same, the swept
   run is stored too, and decides the entry's outcome.
3. Whatever is known is told at once, and nothing goes on until it is written down (`harness.night.scheduler`
   does that): who is killed has lost nothing but what was under way.
4. Ctrl-C and the end of the night's time are no failures: what there is by then is told, and judged.
5. A hunt's trial is one run in any world. If it fails with a symptom that is new to the hunt, it is rerun
   a few times, and only then are its nodes' disks kept. A run that passes keeps only its records.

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
from contextlib import suppress
from io import FileIO
from pathlib import Path
from queue import SimpleQueue

import msgspec

from splitbrain.harness import assembly, store
from splitbrain.harness.execution import Missing, execute
from splitbrain.harness.night import plan, trial
from splitbrain.harness.options import SIMULATED_WORLD, rerun, resolve
from splitbrain.harness.run.crowding import Crowding
from splitbrain.harness.run.recorder import Unwritable
from splitbrain.harness.simulation import scenario, shrink, sweep, words
from splitbrain.harness.simulation.keep import keep_run
from splitbrain.harness.store import Results, TestRecord, night
from splitbrain.harness.store.night import EntryRecord, RunRecord

SHRINK_SECONDS = 300.0
"""What a failure is made small in, at most: others wait."""

_TOLD_SECONDS = 2.0
"""How often a sweep tells how far it is."""

RERUNS = 3
"""Of a trial that fails. In the simulator one is enough, because a seed determines the run."""


class Trial(msgspec.Struct, kw_only=True):
    """What a trial has to know of its hunt."""

    known_causes: list[str]
    """The symptoms of the trials that had failed when this one began."""
    events: dict[str, str]
    """`HuntRecord.events`."""
    night: str = ""
    """The directory of the hunt's record, which has the later failures. Another machine cannot read it."""
    is_overbooked: bool = False
    """See `Crowding`."""


class Job(msgspec.Struct, kw_only=True):
    """What a process is to do."""

    entry: EntryRecord
    store: str
    seconds: float
    """How much time there is. A run that has begun is not ended by it; seeds and what shrinks them are."""
    trial: Trial | None = None


class Work:
    """An entry as it is done."""

    def __init__(self, job: Job, tell: Callable[[EntryRecord], None]) -> None:
        self.entry = job.entry
        self._root = Path(job.store)
        self._options = plan.options_of(job.entry, self._root)
        self._deadline = time.monotonic() + job.seconds
        self._tell = tell
        self._trial = job.trial

    def do(self) -> None:
        """All of it, as far as it goes."""
        entry = self.entry
        try:
            if self._trial is not None:
                self._try()
            elif entry.world == SIMULATED_WORLD:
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
        return bool(self.entry.failures) or self.entry.because == night.NOT_VALID_BEFORE

    def _time(self) -> bool:
        return time.monotonic() < self._deadline

    def _record(self) -> TestRecord:
        return resolve.record(self._options, self.entry.workload, self.entry.nemesis)

    def _run(self, test_record: TestRecord, failed: sweep.Swept | None = None) -> RunRecord:
        """Do one run, and record it. `failed` is the swept run that it repeats, if that failed."""
        entry, done, began = self.entry, RunRecord(seed=test_record.seed), time.monotonic()

        def begun(directory: Path) -> None:
            done.folder = directory.relative_to(self._root.resolve()).as_posix()
            entry.runs.append(done)
            self._tell(entry)

        test = assembly.test_of(test_record)
        world = resolve.world(self._options)
        crowding = None
        if self._trial is not None and entry.world != SIMULATED_WORLD:
            crowding = Crowding(is_overbooked=self._trial.is_overbooked)
        directory, results = execute(
            test_record,
            test,
            world,
            self._root,
            sys.stdout,
            began=begun,
            is_trial=self._trial is not None,
            crowding=crowding,
        )
        done.seconds = round(time.monotonic() - began, 3)
        if (why := _cut_short(results)) is not None:
            self._interrupted(why)
        else:
            if failed is not None and failed.result.outcome != results.outcome:
                self._keep_failure(test_record, failed)
            if self._trial is not None:
                done.trial = trial.observe(directory, results, self._trial.events)
            done.outcome = results.outcome
            done.expected = entry.known is not None and entry.known.matches(results)
            if entry.outcome is None or entry.outcome in store.KEPT:
                entry.outcome, entry.summary = results.outcome, results.summary
        self._tell(entry)
        if self._trial is not None:
            self._delete_unneeded_files(directory, results, done)
        return done

    # --- In a hunt

    def _try(self) -> None:
        if not self._has_new_symptom(self._run(self._record())):
            return
        for _ in range(1 if self.entry.world == SIMULATED_WORLD else RERUNS):
            if not self._time() or self._run(self._record()).outcome is None:
                return

    def _has_new_symptom(self, run: RunRecord) -> bool:
        """Return whether the run failed with a symptom that no trial before it had."""
        assert self._trial is not None
        if run.outcome not in store.FAILED or run.trial is None:
            return False
        known = set(self._trial.known_causes)
        if self._trial.night:
            with suppress(store.StoreError, OSError):
                known |= night.read(Path(self._trial.night)).list_symptoms(before=run.folder)
        return not known.issuperset(run.trial.symptoms)

    def _delete_unneeded_files(self, directory: Path, results: Results, done: RunRecord) -> None:
        if results.outcome in store.KEPT:
            trial.keep_only_records(directory)
        elif not (self._has_new_symptom(done) and done is self.entry.trial_runs[0]):
            trial.delete_data(directory)

    # --- In the simulator

    def _simulate(self) -> None:
        common = sweep.Plan.from_options(self._options, [self.entry.workload])
        failed = self._sweep(common)
        swept = common.record(self.entry.workload, self.entry.seed if failed is None else failed.result.seed)
        again = msgspec.structs.replace(swept, started=store.now(), command=rerun.command(swept))
        done = self._run(again, failed)
        if (
            done.outcome not in (None, "setup failed", *store.KEPT)
            and done.folder is not None
            and self._time()
        ):
            self._shrink(self._root / done.folder)

    def _sweep(self, common: sweep.Plan) -> sweep.Swept | None:
        """Try the seeds, and return the first run that fails, if any."""
        entry, told = self.entry, time.monotonic()
        entry.tried = 0
        for seed in range(entry.seed, entry.seed + entry.seeds):
            if entry.tried and not self._time():
                break
            tried = sweep.play_seed(common, entry.workload, seed)
            entry.tried += 1
            if tried.result.failure is not None:
                return tried
            if time.monotonic() - told > _TOLD_SECONDS:
                self._tell(entry)
                told = time.monotonic()
        return None

    def _keep_failure(self, test_record: TestRecord, failed: sweep.Swept) -> None:
        """Store a swept run that its rerun did not repeat, and list it before the rerun."""
        entry, result = self.entry, failed.result
        run = RunRecord(seed=result.seed, outcome=result.outcome, seconds=round(result.seconds, 3))
        entry.runs.insert(-1, run)
        entry.outcome = result.outcome
        entry.summary = f"{result.summary} (A rerun of seed {result.seed} had another outcome.)"
        directory = store.create(self._root, test_record.name)
        run.folder = directory.relative_to(self._root).as_posix()
        self._tell(entry)
        keep_run(directory, test_record, failed)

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
        (folder / night.SMALL).write_bytes(scenario.encode(smallest))
        (folder / night.SCRIPT).write_text(words.script(smallest) + "\n")
        (folder / night.TEST).write_text(words.test(smallest))


def _cut_short(results: Results) -> str | None:
    """Why the run says nothing, if it ended too early for reasons that have nothing to do with its system."""
    whys = [problem.message for problem in results.problems if problem.kind in ("interrupted", "store")]
    return whys[0] if whys and results.outcome in ("unknown", *store.KEPT) else None


# --- The process -------------------------------------------------------------------------------------------


def main() -> None:
    """Do the job that arrives on standard input."""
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
    main()
