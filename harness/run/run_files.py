"""Writes the files that a run stores beside its history.

A file that cannot be written becomes a problem of the run, because the cluster must still be shut down.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.harness import store
from splitbrain.harness.run.lateness import note_busy_switch
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.run.recorder import Recorder, UnwritableHistory
from splitbrain.harness.run.setup_record import write_setup_record
from splitbrain.harness.store import StoreError, calls, samples
from splitbrain.harness.store import protocol_trace as protocol
from splitbrain.harness.store.run_directory import UNFINISHED
from splitbrain.harness.store.violation import VIOLATION_FILE, ViolationPlace, write_violation
from splitbrain.harness.support.secrecy import Secrets
from splitbrain.harness.test import Test
from splitbrain.harness.worlds import Cluster, InjectionError
from splitbrain.harness.worlds.capabilities import REQUEST_FAULTS
from splitbrain.harness.worlds.cluster import CallWatchingCluster
from splitbrain.harness.worlds.skew import ClusterTimeScale


class RunFiles:
    """The writer of the files in one run's directory."""

    def __init__(self, directory: Path, problems: Problems) -> None:
        self._directory = directory
        self._problems = problems

    def mark_unfinished(self) -> None:
        with suppress(OSError):  # writing the history reports a full disk
            (self._directory / UNFINISHED).touch()

    def mark_finished(self) -> None:
        (self._directory / UNFINISHED).unlink(missing_ok=True)

    def create_nodes_directory(self, test: Test) -> Path:
        """Create the directory of the nodes' files, and return it. Raises UnwritableHistory."""
        directory = self._directory / "nodes"
        try:
            if test.resumption is None:
                directory.mkdir()
            else:
                test.resumption.create_nodes_directory(directory)
        except OSError as error:
            raise UnwritableHistory(f"{directory}: {error.strerror}") from error
        return directory

    def write_system_version(self, version: str) -> None:
        with suppress(StoreError):  # writing the history reports a full disk
            store.record_system_version(self._directory, version)

    def write_cluster_start_time(self, speed: ClusterTimeScale, recorder: Recorder) -> None:
        """Store what the cluster's clock showed when the history began. The report aligns the logs by it."""
        began_ns = speed.to_cluster_ns(time.time_ns()) - recorder.now()
        with suppress(StoreError):  # writing the history reports a full disk
            store.record_cluster_start_time(self._directory, began_ns)

    def write_violation_place(self, place: Mapping[str, Any]) -> None:
        try:
            write_violation(self._directory, msgspec.convert(place, ViolationPlace))
        except OSError as error:
            self._problems.add("store", f"{VIOLATION_FILE}: {error.strerror}")

    async def write_calls(self, cluster: Cluster, recorder: Recorder) -> None:
        """Write the calls between the nodes, if the world has watched them."""
        if REQUEST_FAULTS in cluster.capabilities and isinstance(cluster, CallWatchingCluster):
            try:
                record = await cluster.fetch_calls(_compute_history_start(recorder))
                calls.write(self._directory, msgspec.convert(record, calls.CallRecord))
                note_busy_switch(self._problems, record.get("switch_load", 0.0))
            except (OSError, InjectionError) as error:
                self._problems.add("store", f"{calls.FILE}: {error}")

    def write_samples(self, record: samples.SampleRecord) -> None:
        try:
            samples.write(self._directory, record)
        except OSError as error:
            self._problems.add("store", f"{samples.FILE}: {error.strerror}")

    def write_protocol_trace(self, test: Test, cluster: Cluster, recorder: Recorder) -> None:
        """Write the nodes' protocol steps for the report, if the world or the adapter has traced them."""
        witnesses = [one for one in (cluster, test.system) if isinstance(one, protocol.ProtocolTraceSource)]
        if steps := [step for witness in witnesses for step in witness.list_protocol_events()]:
            try:
                protocol.write(self._directory, steps, _compute_history_start(recorder))
            except OSError as error:
                self._problems.add("store", f"{protocol.FILE}: {error.strerror}")

    def write_setup(self, test: Test, cluster: Cluster, secrets: Secrets) -> None:
        try:
            write_setup_record(self._directory, test, cluster, secrets)
        except (StoreError, OSError) as error:
            self._problems.add("store", str(error))


def _compute_history_start(recorder: Recorder) -> float:
    """Return the event loop's time at which the history began."""
    return asyncio.get_running_loop().time() - recorder.now() / 1e9
