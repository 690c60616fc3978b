"""Performs one run of a pytest session in another process, while the session performs the others.

The default session's last run, `gossip`, mostly waits for timeouts, and takes longer than the others
together.

Rules
-----
1. Only the built-in suite with the default system, workloads and load does this. Other runs may need the
   whole machine, and a user's test may prepare something before its run.
2. The process's output is shown when pytest reaches the run's test.
3. The process does not outlive the session. If the session ends early, the run is stopped as by Ctrl-C.
4. The process has a watchdog, like a night's worker. If it stalls, its run is `unknown`.
"""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import TextIO

import msgspec
import pytest

from splitbrain.harness import options, store
from splitbrain.harness.store import Results, TestRecord
from splitbrain.harness.workers import capacity, expectation
from splitbrain.harness.workers.import_path import build_worker_environment, restore_user_pythonpath
from splitbrain.harness.workers.watchdog import Watchdog
from splitbrain.harness.worlds.catalogue import get_world_traits
from splitbrain.harness.worlds.guarded import open_guarded_directory

_LIGHT_OPTIONS = ("--seed", "--store", "--time-limit", f"--world={options.REAL_WORLD}")
"""The options that do not make a run need more of the machine."""
_LIGHT_FAULTS = tuple(f"--nemesis={name}" for name in ("none", "partition", "kill", "pause"))
"""The faults that do not slow a node down. Beside others, a second cluster could make a node miss a bound."""
_POLL_SECONDS = 0.1


def can_overlap_runs(config: pytest.Config, items: Sequence[pytest.Item]) -> bool:
    """Return whether the run of the session's last test may start together with the first."""
    suite = Path(__file__).resolve().parents[1] / "test_promises.py"
    given = options.list_non_default_arguments(config.option)
    return (
        len(items) > 1
        and all(item.path.resolve() == suite for item in items)
        and not hasattr(config, "workerinput")
        and not config.option.setuponly
        and get_world_traits(options.read_options(config.option).world).is_local
        and all(word.startswith(_LIGHT_OPTIONS) or word in _LIGHT_FAULTS for word in given)
        and capacity.count_usable_cores() > 1
    )


class BackgroundRun:
    """A run in a child process."""

    def __init__(self, record: TestRecord, root: Path, *, is_brief: bool = False) -> None:
        """Start the run, with `root` as its store. Raises OSError."""
        self._temporary = ExitStack()
        self._files = Path(self._temporary.enter_context(open_guarded_directory()))
        self._is_interrupted = False
        (self._files / "record").write_bytes(msgspec.json.encode(record))
        with (self._files / "output").open("w") as output, expectation.create_memory() as memory:
            expected = expectation.SharedExpectation(descriptor := memory.fileno())
            expected.write(expectation.ORDINARY_SECONDS, "at its start")
            arguments = map(str, (self._files, root, descriptor, int(is_brief)))
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-u", "-m", __name__, *arguments],
                pass_fds=[descriptor],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env=build_worker_environment(),
                process_group=0,  # the session passes Ctrl-C on
            )
        self._watchdog = Watchdog(self._process.pid, self._process.send_signal, expected)

    def follow(self, terminal: TextIO) -> tuple[Path, Results] | None:
        """Copy the run's output to `terminal` until the run ends, and return its directory and results.

        Return None if the process ended before the first operation, so that the run can be repeated. If it
        ended later without results, raise StoreError, because a repetition could hide a violation. Raises
        KeyboardInterrupt if Ctrl-C ended it without results.
        """
        with (self._files / "output").open(errors="replace") as output:
            has_ended = False
            while not has_ended:
                try:
                    with suppress(subprocess.TimeoutExpired):
                        self._process.wait(_POLL_SECONDS)
                    has_ended = self._process.returncode is not None
                    print(output.read(), end="", file=terminal, flush=True)
                except KeyboardInterrupt:
                    self._interrupt()
        directory = None
        with suppress(FileNotFoundError, store.StoreError):  # the store may have been full
            directory = (self._files / "directory").readlink()
            return directory, store.read_results(directory)
        if self._is_interrupted:
            raise KeyboardInterrupt
        if directory is not None and _has_events(directory / "history.jsonl"):
            if self._watchdog.stall:
                from splitbrain.harness.campaigns.night.stalls import read_or_store_results

                return directory, read_or_store_results(directory, str(self._watchdog.stall))
            raise store.StoreError(
                f"{directory}: the run ended without a verdict. Check its history with `splitbrain check`"
            )
        return None

    def close(self) -> None:
        """Stop the run if it has not ended, and wait until it has healed its faults."""
        try:
            self._interrupt()
            self._process.wait()
        except KeyboardInterrupt:
            self._process.kill()
            self._process.wait()
        finally:
            self._watchdog.close()
            self._temporary.close()

    def _interrupt(self) -> None:
        self._is_interrupted = self._watchdog.is_impatient = True
        self._process.send_signal(signal.SIGINT)


def _has_events(history: Path) -> bool:
    return history.exists() and history.stat().st_size > 0


def _main(files: Path, root: Path, memory: int, is_brief: bool) -> None:
    from splitbrain.harness import assembly, execution, registry
    from splitbrain.harness.campaigns import index
    from splitbrain.harness.campaigns.night.gate import Gate, read_kept_records
    from splitbrain.harness.run.crowding import CpuLoadMonitor
    from splitbrain.harness.run.recorder import UnwritableHistory
    from splitbrain.harness.runner import Run
    from splitbrain.harness.worlds import linux

    linux.die_with_parent()
    expectation.attach(memory)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job ignores it
    restore_user_pythonpath()
    record = msgspec.json.decode((files / "record").read_bytes(), type=TestRecord)
    try:
        gate = Gate(read_kept_records([record.system]))
        directory, _ = execution.run_in_store(
            Run(record, assembly.build_test(record), registry.create_world(record.world)),
            execution.Destination(
                root, began=(files / "directory").symlink_to, review=partial(gate.review, record)
            ),
            execution.TestSupervisor(sys.stdout, create_load_monitor=CpuLoadMonitor, is_brief=is_brief),
        )
        index.update_or_print_error(directory.parents[1], sys.stdout)
    except KeyboardInterrupt:
        sys.exit(1)
    except (execution.MissingDependency, store.StoreError, UnwritableHistory) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    _main(Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3]), sys.argv[4] == "1")
