"""The bugs of the blind measure of crash recovery. The hunt's author must not read this file.

In each, a kill or a power cut leaves a disk state on which a restart fails, or from which data becomes wrong.
A model chose them from issues and commits, and compared each fix with the source at the release's tag. It
left out bugs whose fault the system does not promise to survive, and preferred releases with several bugs.

The patterns of rows 3 to 6 were compared with the logs of these releases on disk states built by hand.
That of row 2 was compared with a crash image. Row 1 was not reproduced.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from benchmarks.known_bugs.releases import Release, Source, debian_source
from benchmarks.known_bugs.rows import Row, build_row

_SYSTEM_FILE = Path(__file__).with_name("system.toml")


class _DescribedRelease(Release):
    """A release that has a system file instead of an adapter."""

    @property
    def options(self) -> list[str]:
        return [f"--system={self.directory / _SYSTEM_FILE.name}"]

    def install(self) -> None:
        super().install()
        shutil.copy(_SYSTEM_FILE, self.directory)

    @property
    def _source(self) -> Source:
        return debian_source("usr/bin/influxd", "influxdb")


_ETCD = "https://github.com/etcd-io/etcd"
_NATS = "https://github.com/nats-io/nats-server"
_INFLUXDB = "https://github.com/influxdata/influxdb"
_DESCRIBED = _DescribedRelease("influxdb", "1.6.7~rc0")

_ANY_FAILURE = ""
"""The symptom of a row whose log pattern is the failed recovery itself."""
_DEFRAGMENTED_AFTER_INTERRUPTION = (
    r'"defragmenting".*\n(?:(?!.*"(?:defragmented|starting an etcd server)").*\n)*'
    r'.*"starting an etcd server"[\s\S]*"defragmented"'
)
_DEFRAGMENTED_AFTER_IMAGE = (  # a power cut can undo the rename, and so leave db.tmp too
    r'"start-crash-images".*(?:"last":\{"call":"(?:write|sync)"|"lost":".*"last":\{"call":"replace")'
    r',"path":"member/snap/db\.tmp"'
    r'[\s\S]*"condition":"defragmentation"'
)

# fmt: off
ROWS = (
    # raftNode.start saves the hard state before the snapshot that it refers to.
    build_row(1, "A crash while a snapshot is installed prevents the start", f"{_ETCD}/issues/10219",
              "etcd 3.4.3 3.4.8", _ANY_FAILURE, logged=r"state\.commit \d+ is out of range"),
    # backend.defrag reuses an old db.tmp. Deleted leases, users and roles return from it.
    build_row(2, "An interrupted defragmentation restores deleted records", f"{_ETCD}/pull/11613",
              "etcd 3.4.3 3.4.4", "lifecycle/resurrected:|permissions/unauthorized-access:",
              logged=_DEFRAGMENTED_AFTER_INTERRUPTION, crashed=_DEFRAGMENTED_AFTER_IMAGE),
    # termAndIndexFromSnapFile accepts the suffix .tmp. Finished snapshots are synced before their rename.
    build_row(3, "An unfinished snapshot is taken for the latest one", f"{_NATS}/commit/7dca50c943c5",
              "nats 2.14.0-RC.1 2.14.1", _ANY_FAILURE, logged="Snapshot corrupt, "),
    # recoverPartialPurge deletes the moved key, and leaves its block, which is then read as plaintext.
    # A tombstone has 30 bytes. The empty block of docs/found/nats-block-key.md gives another error.
    build_row(4, "A crash in a purge loses an encrypted block's key", f"{_NATS}/commit/24487ae2a511",
              "nats 2.14.0-RC.1 2.14.0", _ANY_FAILURE,
              logged=r"(?i)(?:creat|start JetStream).*sanity check failed.* index 0 lbuf 30\)"),
    # CreateSeriesSegment renames the file without a sync. SeriesFile.Open then deadlocks as it handles the
    # error, so the log ends before any shard is opened.
    Row(5, "A power cut leaves a series segment without its header", f"{_INFLUXDB}/pull/13836",
        _DESCRIBED, Release("influxdb", "1.7.7"), _ANY_FAILURE,
        logged=r"Open store \(start\).*\s*\Z|\(\*SeriesFile\)\.Close.*\n.*\n.*\(\*SeriesFile\)\.Open"),
    # Manifest.Write overwrites the file in place. Upstream saw that on full disks; a kill does the same.
    Row(6, "An incomplete index manifest keeps a shard closed", f"{_INFLUXDB}/issues/23536",
        _DESCRIBED, Release("influxdb", "1.10.0"), _ANY_FAILURE,
        logged="Failed to open shard.*unexpected end of JSON input"),
)
# fmt: on
