"""Every loss in the survey is real: the nodes' files, read without the system, agree with the checker."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable
from itertools import takewhile
from pathlib import Path

import pytest

from splitbrain.harness import registry, store
from splitbrain.harness.cli import main
from splitbrain.harness.history import History
from splitbrain.harness.records.known import KnownResult
from tests.support.privileges import require_fuse


def matching(files: str, pattern: bytes) -> Callable[[Path], set[int]]:
    """A reader of elements that are stored as text."""

    def read(data: Path) -> set[int]:
        contents = (file.read_bytes() for file in data.glob(files) if file.is_file())
        return {int(number) for content in contents for number in re.findall(pattern, content, re.DOTALL)}

    return read


def jetstream(data: Path) -> set[int]:
    """A record is 22 bytes of header, which begin with its length; the subject; the text; 8 bytes of hash."""
    found = set()
    for file in data.glob("jetstream/$G/streams/queues/msgs/*.blk"):
        content = file.read_bytes()
        for subject in re.finditer(rb"queues\.queue", content):
            start = subject.start() - 22
            end = start + int.from_bytes(content[start : start + 4], "little")
            if end <= len(content):  # a power cut may tear the last record
                found.add(int(content[subject.end() : end - 8]))
    return found


READERS = {
    "etcd": matching("**/*.wal", rb"set/(\d+)\x12"),
    "redis": matching("appendonlydir/*", rb"set/(\d+)"),
    "redis-cluster": matching("appendonlydir/*", rb"set/(\d+)"),
    "postgres": matching("**/pg_wal/*", rb"set/(\d+)"),
    "patroni": matching("**/pg_wal/*", rb"set/(\d+)"),
    "nats": jetstream,
    "rabbitmq": matching("**/queues/*/*", rb"amqp_0_9_1l\0\0\0\x01m.{4}(\d+)j"),
}
LOSSES = [
    pytest.param(system, known, id=f"{system} {known.run}")
    for system, known in registry.iter_known_results(())
    if known.expected != "valid" and re.search(r"--workload=(set|queue) ", known.run)
]


def lost_and_kept(run: Path) -> tuple[set[int], set[int]]:
    """The elements that were acknowledged or seen, split by whether clients got them in the end."""
    done = [event for event in History.read(run / "history.jsonl").ops if event.type == "ok"]
    reads = [set(event.value) for event in done if event.f == "read"]
    # Replicas may have diverged for good, and an element that one of them returns is not lost.
    after_adds = takewhile(lambda event: event.f == "read", reversed(done))
    final = {event.node: event.value for event in reversed(list(after_adds))}.values()
    kept = set().union(*final) if reads else {event.value for event in done if event.f == "dequeue"} - {None}
    return {event.value for event in done if event.f in ("add", "enqueue")}.union(*reads) - kept, kept


def added_at_the_end(run: Path) -> set[int]:
    """The elements that PostgreSQL's asynchronous commit may not have written when the node was stopped.

    It flushes within three times `wal_writer_delay`, which is 200 ms.
    """
    events = History.read(run / "history.jsonl").ops
    return {event.value for event in events if event.f == "add" and event.time > events[-1].time - 0.6e9}


def copies(system: str, run: Path) -> Counter[int]:
    """On how many nodes' disks each element is."""
    return Counter(element for data in run.glob("nodes/*/data") for element in READERS[system](data))


def compare(system: str, run: Path) -> None:
    (lost, kept), on_disk = lost_and_kept(run), copies(system, run)
    test, verdict = store.read_test_record(run), store.read_results(run).verdicts[0]
    if test.workload == "queue":
        assert 0 < verdict.details["lost"] <= len(lost)  # dequeues of unknown outcome excuse the rest
    else:
        assert 0 < verdict.details["lost"] == len(lost)
        assert kept - (added_at_the_end(run) if system == "postgres" else set()) <= on_disk.keys()
    if "synchronous_mode" in test.extra:
        # Two primaries wrote timelines of the same number, so the log has records that the table never got.
        tables = [matching("**/base/*/*", rb"set/(\d+)")(data) for data in run.glob("nodes/*/data")]
        assert not lost & max(tables, key=lambda table: len(table & kept))
    elif system == "postgres":
        assert len(lost & on_disk.keys()) < min(len(lost), 11)  # each client may have a record without commit
    elif system in ("etcd", "nats"):
        assert all(2 * on_disk[element] < len(test.nodes) for element in lost)
    else:
        assert not lost & on_disk.keys()


@pytest.mark.nightly
@pytest.mark.parametrize(("system", "known"), LOSSES)
def test_the_disks_agree_with_the_checker(system: str, known: KnownResult, tmp_path: Path) -> None:
    if re.search(r"--nemesis=\S*(power|disk|crash-point)", known.run):
        require_fuse()
    code = main(["survey", system, "-k", known.sentence, "--runs=6", f"--store={tmp_path}"])
    if code == 2:
        pytest.skip(f"{system} cannot run here: see {tmp_path / 'survey.md'}")
    assert code == 0
    compare(system, tmp_path / "latest")
