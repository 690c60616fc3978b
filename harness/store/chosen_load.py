"""Records the rate and the time bounds that a run's set-up has chosen, for its repetitions and checks."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.records.run import CapacityRecord, TestRecord
from splitbrain.harness.store.commands import has_run_options
from splitbrain.harness.store.errors import StoreError
from splitbrain.harness.store.run_directory import read_test_record, write_test_record

OPERATIONS_MIN = 30
"""Fewer operations seldom show a bug."""


def record_chosen_load(
    directory: Path,
    capacity: CapacityRecord,
    rate: float,
    timeout: float,
    time_limit: float,
    *,
    keeps_command: bool = False,
) -> None:
    """Put the measurement and its consequences into test.json, if that file exists.

    With `keeps_command`, the command that repeats the run repeats the measurement too.
    """
    with suppress(FileNotFoundError, StoreError):  # writing the history reports a full disk
        record = read_test_record(directory)
        chosen = _set_load(record, capacity, rate, timeout, time_limit)
        write_test_record(directory, replace(chosen, command=record.command) if keeps_command else chosen)


def record_recovery_bound(directory: Path, seconds: float, origins: Mapping[str, str]) -> None:
    """Put the system's time to recover into test.json, so that a later check uses the same."""
    with suppress(FileNotFoundError, StoreError):
        record = read_test_record(directory)
        if record.said is not None and record.said.recovery_bound != seconds:
            said = replace(record.said, recovery_bound=seconds, origins=dict(origins))
            write_test_record(directory, replace(record, said=said))


def adopt_chosen_load(record: TestRecord, directory: Path) -> TestRecord:
    """Return the record with the load that its run in `directory` has chosen, if it has chosen one."""
    with suppress(FileNotFoundError, StoreError):
        if record.measures_capacity and (stored := read_test_record(directory)).capacity is not None:
            return _set_load(
                record, stored.capacity, stored.rate, stored.operation_timeout, stored.time_limit
            )
    return record


def describe_chosen_load(record: TestRecord) -> str | None:
    """Return what the set-up measured and chose, or None if the run had a fixed rate."""
    if (capacity := record.capacity) is None:
        return None
    clients = f"{capacity.clients} client{'s' * (capacity.clients != 1)}"
    count = f"{capacity.rate:,g} operation{'s' * (capacity.rate != 1)} a second"
    measured = (
        f"The application finished the work of {count}"
        if capacity.has_backlog
        else f"The system served {count} to {clients}, in {capacity.latency:g} s each"
    )
    text = (
        f"{measured}. The run sent {record.rate:,g} a second, with a timeout of "
        f"{record.operation_timeout:g} s; the file's key rate or --rate overrides that."
    )
    is_short = record.rate * record.time_limit < OPERATIONS_MIN
    return text + " That gives few operations, so raise --time-limit." * is_short


def _set_load(
    record: TestRecord, capacity: CapacityRecord, rate: float, timeout: float, time_limit: float
) -> TestRecord:
    command = record.command
    if has_run_options(command):
        changes = {"--rate": rate}
        if timeout != record.operation_timeout:
            changes["--op-timeout"] = timeout
        if time_limit != record.time_limit:
            changes["--time-limit"] = time_limit
        command = [word for word in command if word.partition("=")[0] not in changes]
        command += [f"{flag}={number:g}" for flag, number in changes.items()]
    return replace(
        record,
        capacity=capacity,
        rate=rate,
        operation_timeout=timeout,
        time_limit=time_limit,
        command=command,
        measures_capacity=False,
        extends_time_limit=False,
    )
