"""Follows a run whose disks keep journals, and decides which of its instants can become images.

Rules
-----
1. An image has only states that a real machine could have. What cannot be rebuilt is left out, with a note.
2. The images lie between the first operation and the final reads. They end sooner at a fault that changes
   more than the disks hold, such as the membership or a clock, or after which nothing is promised.
3. The files beside `data`, such as a configuration, are polled. No image lies between two polls that differ.
4. The journal gets a write through `mmap` only when the kernel writes it back. A power cut can lose such a
   write and a kill cannot, so the failure of a kill's image must not depend on it (`mapped_pages`).
5. A service is *protected* from a crash if it gets no faults, or `survives` does not cover the crash. So is
   a third-party service, unless the plan names it or no other is left. The image has a protected service's
   files without any loss, but not its memory. `triage` makes up for that.
"""

from __future__ import annotations

import asyncio
import filecmp
import hashlib
import math
import os
import stat
import time
from bisect import bisect_left
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from tempfile import TemporaryDirectory
from typing import Any

from splitbrain.harness.crash_images.adapter_state import copy_plain_attributes, find_changed_attributes
from splitbrain.harness.crash_images.draws import DrawLog
from splitbrain.harness.crash_images.homes import HomeFile, HomeWatcher
from splitbrain.harness.crash_images.life import Life
from splitbrain.harness.crash_images.mapped_pages import Guess, guess_unseen_pages
from splitbrain.harness.faults.kinds import KILL, KINDS, MAINTENANCE, POWER, FaultKind
from splitbrain.harness.faults.operations import list_fault_operations
from splitbrain.harness.faults.survival import Survival
from splitbrain.harness.generator import Source
from splitbrain.harness.history import History
from splitbrain.harness.records.node_files import JOURNAL
from splitbrain.harness.run.exits import read_start_lines
from splitbrain.harness.runner import CheckedRun
from splitbrain.harness.store import TestRecord
from splitbrain.harness.store.unfinished import IMAGE_SCRATCH
from splitbrain.harness.systems.declared import list_third_party_nodes
from splitbrain.harness.systems.described.system import DescribedSystem
from splitbrain.harness.test import Test
from splitbrain.harness.verdict import RECOVERY_EXEMPT_FROM, UNSURVIVED_FROM
from splitbrain.harness.workload_profile import get_profile
from splitbrain.harness.worlds import Cluster, InjectionError
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.rebuild import RebuiltDisk
from splitbrain.harness.worlds.netns.cluster import NetnsCluster

_POLL_SECONDS = 0.05
SYNC_SECONDS = 0.02
"""The longest time that a sync takes. If it took none, no response could overtake it."""


class NoImages(Exception):
    """An error for a run that can have no images. The message says why, as a clause."""


@dataclass
class Recording:
    """All that is needed to build a run's images. Times are those of the machine's monotonic clock."""

    directory: Path
    record: TestRecord
    zero_ns: int
    """The time 0 of the history."""
    end_ns: int
    gaps: list[tuple[int, int]] = field(default_factory=list)
    homes: dict[str, list[HomeFile]] = field(default_factory=dict)
    adapter_state: dict[str, Any] = field(default_factory=dict)
    crashes: tuple[str, ...] = (KILL.name, POWER.name)
    has_mapped_writes: bool = False
    notes: list[str] = field(default_factory=list)
    """What the images leave out, in one sentence each."""
    mapped_files: list[str] = field(default_factory=list)
    """Some of the files that were written through `mmap`."""
    has_all_writebacks: bool = True
    """False if the journal of a node with such files became full, so that its unseen pages are not known."""
    start_lines: dict[str, list[int]] = field(default_factory=dict)
    draws: DrawLog = field(default_factory=DrawLog)
    protected: dict[str, list[str]] = field(default_factory=dict)
    """The protected services' replicas, for each kind of crash."""
    doubt: str = ""
    """Why the images can show a failure, but cannot pass."""
    unjudged: str = ""
    life: Life | None = None
    """For a recovery, what it has from the header of its image."""
    fileless: list[str] = field(default_factory=list)
    """The protected replicas that have changed no file. An image has none of their state."""
    third_party: list[str] = field(default_factory=list)
    """The protected replicas that the plan could have named."""
    complete: list[str] = field(default_factory=list)
    """The nodes whose journals lead to the directories that they have left."""
    first_files: dict[str, list[tuple[PurePosixPath, int, bytes]]] = field(default_factory=dict)
    """For a recovery, the path, inode and digest of each file that a node had before its start."""

    def list_victims(self, crash: str) -> list[str]:
        return [node for node in self.record.nodes if node not in self.protected.get(crash, ())]

    def lacks_mapped_pages(self) -> bool:
        """Return whether the images without a power cut stand for kills, and may lack unseen pages."""
        return self.has_mapped_writes and KILL.name in self.crashes

    def can_rebuild(self, time_ns: int) -> bool:
        begun = bisect_left(self.gaps, (time_ns, 0))
        return self.zero_ns <= time_ns <= self.end_ns and not (begun and time_ns < self.gaps[begun - 1][1])

    def read_journal(self, node: str, *, marks_mapped: bool = False) -> Iterator[journal.Record]:
        with (self.directory / "nodes" / node / JOURNAL).open("rb") as stream:
            yield from journal.read_records(stream, marks_mapped=marks_mapped)

    @contextmanager
    def open_disk(
        self, node: str, scratch: Path, guess: Guess | None = None, time_ns: int = 0
    ) -> Iterator[RebuiltDisk]:
        """Yield the node's disk. With a `guess` of its unseen pages, the journal ends at `time_ns`."""
        records = self.read_journal(node, marks_mapped=guess is not None)
        if guess is not None:
            records = guess_unseen_pages(records, time_ns, guess)
        with closing(RebuiltDisk(records, scratch)) as disk:
            yield disk

    def save_home(self, node: str, time_ns: int, home: Path) -> None:
        """Write the files that the node had beside `data` into the existing directory `home`."""
        files = {one.path: one for one in self.homes.get(node, ()) if one.since_ns <= time_ns}
        for path, file in sorted(files.items()):
            if stat.S_ISDIR(file.mode):
                (home / path).mkdir(stat.S_IMODE(file.mode) | 0o700)
            elif stat.S_ISLNK(file.mode):
                (home / path).symlink_to(os.fsdecode(file.content))
            elif file.mode:
                (home / path).write_bytes(file.content)
                (home / path).chmod(stat.S_IMODE(file.mode))


def list_promised_crashes(test: Test) -> list[str]:
    """Return those of "kill" and "power" from which the system promises to recover, on at least one node."""
    survival = Survival(test.options.roles.survives)
    fatal = {one.after for one in (test.promise.unless if test.promise else ()) if not one.recovers}
    return [
        kind
        for kind, causes in ((KILL.name, {"crash"}), (POWER.name, {"crash", "power cut"}))
        if not fatal & causes and survival.list_survivors(test.nodes, kind)
    ]


class RunRecorder:
    """The observer of a run that records. Implements `harness.test.ClusterObserver`."""

    def __init__(self, test: Test) -> None:
        self._test = test
        self.draws = DrawLog()
        self._zero_ns = self._end_ns = self._polled_ns = 0
        self._gaps: list[tuple[int, int]] = []
        self._homes: dict[str, HomeWatcher] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._journals: dict[str, dict[str, Any]] = {}
        self._adapter_state: dict[str, Any] = {}
        self._first_attributes = copy_plain_attributes(test.system)
        self._start_lines: dict[str, list[int]] = {}
        self._obstacle = ""
        self._first_files: dict[str, list[tuple[PurePosixPath, int, bytes]]] = {}
        self._wiped_ns: int | None = None

    def follow_workload(self, source: Source) -> Source:
        return self.draws.follow(source)

    async def begin(self, cluster: Cluster) -> None:
        assert isinstance(cluster, NetnsCluster)
        cluster.first_wipe_ns = None
        for node in (*cluster.nodes, *cluster.list_spared_services()) if self._test.resumption else ():
            data = cluster.get_log_path(node).with_name("data")
            files = list_regular_files(data)
            self._first_files[node] = [(path, inode, compute_digest(data / path)) for path, inode in files]
        self._start_lines = read_start_lines(cluster)
        self._adapter_state = find_changed_attributes(self._test.system, self._first_attributes)
        if POWER.name in list_promised_crashes(self._test):
            await cluster.delay_syncs(SYNC_SECONDS)

    def on_phase(self, phase: str, cluster: Cluster, now: Callable[[], int]) -> None:
        if phase == "main":
            # The thread may be preempted between the two clocks, which only lowers the difference.
            self._zero_ns = max(time.monotonic_ns() - now() for _ in range(20))
            hosts = {*cluster.nodes}.union(*self._test.options.roles.services.values())
            self._homes = {host: HomeWatcher(cluster.get_log_path(host).parent) for host in sorted(hosts)}
            self._poll()
        elif phase in ("final", "close") and self._timer is not None and not self._end_ns:
            self._end_ns = time.monotonic_ns()
            self._poll()

    def _poll(self) -> None:
        began_ns = time.monotonic_ns()
        if self._timer is not None:
            self._timer.cancel()
        if sum(home.poll(self._polled_ns + 1) for home in self._homes.values()):
            self._gaps.append((self._polled_ns, time.monotonic_ns()))
        self._polled_ns = began_ns
        if not self._end_ns:
            self._timer = asyncio.get_running_loop().call_later(_POLL_SECONDS, self._poll)

    async def finish(self, cluster: Cluster) -> None:
        assert isinstance(cluster, NetnsCluster)
        if isinstance(system := self._test.system, DescribedSystem):
            self._adapter_state = system.export_state(cluster, self._test.options)
        self._wiped_ns = cluster.first_wipe_ns
        try:
            self._journals = await cluster.end_journals()
        except InjectionError as error:
            self._obstacle = f"the journals could not be ended: {error}"

    def build_recording(self, checked: CheckedRun, directory: Path) -> Recording:
        """Return the recording of the run that has ended. Raises NoImages."""
        if self._obstacle:
            raise NoImages(self._obstacle)
        homes = {node: home.versions for node, home in self._homes.items()}
        recording = Recording(
            directory, checked.run.record, self._zero_ns, self._end_ns, self._gaps, homes, self._adapter_state
        )
        recording.draws, recording.start_lines = self.draws, self._start_lines
        recording.first_files = self._first_files
        self._choose_crashes(recording)
        self._note_protected_services(recording)
        self._note_mapped_files(recording)
        end_ns, why = min(self._list_ends(checked))
        if end_ns < recording.end_ns:
            if end_ns <= self._zero_ns:
                raise NoImages(f"{why} before the first operation")
            recording.end_ns = end_ns - 1
            recording.notes.append(f"Crash images after {(end_ns - self._zero_ns) / 1e9:.1f} s, when {why}.")
        for begin_ns, end_ns in reversed(self._gaps):
            if begin_ns < recording.end_ns < end_ns:
                recording.end_ns = max(begin_ns, self._zero_ns)
        if not any(
            one.kind.kills or one.kind.operator_action for one in list_fault_operations(checked.history)
        ):
            recording.notes.append("Crash images of a restart; --nemesis=kill,crash-images records some.")
        if paths := sorted({path for home in self._homes.values() for path in home.unrecorded}):
            recording.notes.append(
                f"Crash images of large or growing files outside `data`: {', '.join(paths[:5])}."
            )
        for node, summary in self._journals.items():
            if summary["error"]:
                raise NoImages(f"the journal of {node} could not be written: {summary['error']}")
            if summary["full_ns"] is None:
                _verify_journal(recording, node)
                recording.complete.append(node)
        return recording

    def _choose_crashes(self, recording: Recording) -> None:
        promised, wish = list_promised_crashes(self._test), recording.record.plan.images
        asked = [kind for kind in recording.crashes if wish and kind in wish.words] or recording.crashes
        recording.crashes = tuple(kind for kind in promised if kind in asked)
        missing = " or ".join(KINDS[kind].noun or kind for kind in asked if kind not in promised)
        why = f"the system promises no recovery from a {missing} of all nodes"
        if not recording.crashes:
            raise NoImages(why)
        if missing:
            recording.notes.append(f"Some crash images, because {why}.")

    def _note_protected_services(self, recording: Recording) -> None:
        test, wish = self._test, recording.record.plan.images
        named = {node for word in (wish.words if wish else ()) for node in test.options.list_replicas(word)}
        spared = {*list_third_party_nodes(test.system, test.options)} - named
        survival = Survival(test.options.roles.survives)
        if spared.issuperset(survival.list_survivors(test.nodes, recording.crashes[0])):
            spared = set()
        for crash in (KILL.name, POWER.name):
            victims = {*survival.list_survivors(test.nodes, crash)} - spared
            recording.protected[crash] = [host for host in self._journals if host not in victims]
        recording.crashes = tuple(filter(recording.list_victims, recording.crashes))
        hosts = sorted({host for crash in recording.crashes for host in recording.protected[crash]})
        recording.third_party = [host for host in hosts if host in spared and host in test.nodes]
        if hosts:
            recording.notes.append(
                f"What {', '.join(hosts)} had only in memory, because an image has only the files of a "
                "service that its crash does not hit."
            )
        for host in hosts:
            times = [version.since_ns for version in recording.homes[host]]
            times += (record.time_ns for record in recording.read_journal(host))
            if max(times, default=0) < recording.zero_ns:
                recording.fileless.append(host)
        # Files elsewhere would hold the rest of the recorded run, and so hide every loss.
        for host in sorted(_list_checked_hosts(test).intersection(recording.fileless)):
            recording.doubt = (
                f"a check asks {host}, which must not be crashed and has written nothing to its "
                "directory `data`, so no image has its state; let it store its data there"
            )

    def _note_mapped_files(self, recording: Recording) -> None:
        victims = map(self._journals.__getitem__, recording.list_victims(KILL.name))
        summaries = [summary for summary in victims if summary["mapped"]]
        recording.has_mapped_writes = bool(summaries)
        recording.mapped_files = sorted({path for summary in summaries for path in summary["mapped"]})[:3]
        recording.has_all_writebacks = all(summary["full_ns"] is None for summary in summaries)
        if recording.lacks_mapped_pages():
            recording.notes.append(
                "The latest contents of mapped files in the images of kills, because "
                f"writes through mmap reach the journal late ({', '.join(recording.mapped_files)})."
            )

    def _list_ends(self, checked: CheckedRun) -> Iterator[tuple[int, str]]:
        yield self._end_ns, "the final reads began"
        if self._wiped_ns is not None:
            yield self._wiped_ns, "a disk was replaced"
        for node, summary in self._journals.items():
            if summary["full_ns"] is not None:
                yield summary["full_ns"], f"the journal of {node} reached {journal.BYTES_MAX >> 20} MB"
        for node, home in self._homes.items():
            if home.full_ns is not None:
                yield home.full_ns, f"{node} had too many files beside `data`"
        for time_ns, kind in _list_lasting_faults(checked.history):
            yield self._zero_ns + time_ns, f"the fault {kind} changed more than an image holds"
        for verdict in checked.results.verdicts:
            for key in verdict.details.keys() & {UNSURVIVED_FROM, RECOVERY_EXEMPT_FROM}:
                yield self._zero_ns + int(verdict.details[key] * 1e9), "a fault ended the system's promise"


def _list_checked_hosts(test: Test) -> set[str]:
    """Return the replicas to which an application's checks are addressed by name."""
    system, services = test.system, test.options.roles.services
    if not (
        isinstance(system, DescribedSystem)
        and system.invariant
        and get_profile(test.workload).drives_application
    ):
        return set()
    names = {action.service for check in system.invariant.checks.values() for action in check.actions}
    return {host for name in names if name for host in services.get(name, (name,))}


def _list_lasting_faults(history: History) -> Iterator[tuple[int, str]]:
    for operation in list_fault_operations(history):
        kind = operation.kind
        if operation.is_start and not (
            kind.name in KINDS and operation.has_succeeded and is_undone_by_restart(kind)
        ):
            yield operation.begun.time, kind.name


def is_undone_by_restart(kind: FaultKind) -> bool:
    """Return whether all that a fault leaves behind is in the nodes' files, and the system must bear it."""
    changes_cluster = kind.operator_action and kind.name != MAINTENANCE.name
    return not (changes_cluster or kind.skews_clocks or kind.safety_only)


def _verify_journal(recording: Recording, node: str) -> None:
    """Raise NoImages unless the whole journal leads to the directory that the node has left."""
    with TemporaryDirectory(prefix=IMAGE_SCRATCH, dir=recording.directory) as name:
        rebuilt = Path(name, "data")
        try:
            with recording.open_disk(node, rebuilt.parent) as disk:
                disk.advance(math.inf)
                disk.save(rebuilt)
            path = find_difference(rebuilt, recording.directory / "nodes" / node / "data")
        except journal.BrokenJournal as error:
            raise NoImages(f"the files of {node} were changed from outside the node: {error}") from error
    if path is not None:
        raise NoImages(f"data/{path} of {node} was changed from outside the node")


def find_difference(one: Path, other: Path) -> Path | None:
    """Return a path that only one of two directories has, or whose contents differ."""
    ours, theirs = ({path.relative_to(root) for path in root.rglob("*")} for root in (one, other))
    if ours != theirs:
        return min(ours ^ theirs)
    files = (path for path in sorted(ours) if stat.S_ISREG((one / path).lstat().st_mode))
    return next((path for path in files if not filecmp.cmp(one / path, other / path, shallow=False)), None)


def list_regular_files(directory: Path) -> list[tuple[PurePosixPath, int]]:
    """Return the relative path and the inode number of each regular file below a directory."""
    statuses = ((PurePosixPath(path.relative_to(directory)), path.lstat()) for path in directory.rglob("*"))
    return sorted((path, status.st_ino) for path, status in statuses if stat.S_ISREG(status.st_mode))


def compute_digest(file: Path) -> bytes:
    with file.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").digest()
