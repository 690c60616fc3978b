"""The states of a power cut's image, and its reduction to the losses that a failure needs."""

import stat
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from splitbrain.harness.crash_images.points import NodeLoss, Point, iter_points
from splitbrain.harness.crash_images.reduction import Reduction, list_causes
from splitbrain.harness.worlds.disk.cuts import Loss, PowerCut
from splitbrain.harness.worlds.disk.journal import Kind, Record
from splitbrain.harness.worlds.disk.rebuild import RebuiltDisk
from splitbrain.harness.worlds.disk.writeback import PAGE_BYTES, Keep
from splitbrain.impl.raft import Entry
from splitbrain.impl.storage import format as log_format

INODES = {".": 1, "log": 2, "a": 3, "b": 4}
RENAME = (Kind.RENAME, "a", 1, b"b")
PAGES = b"o" * 2 * PAGE_BYTES


def write(path, offset, data):
    return Kind.WRITE, path, offset, data


def sync(path, flag=b""):
    return Kind.SYNC, path, None, flag


def build_journal(changes, log):
    records = [Record(Kind.RESET, 0, 1, 0o755, ".", b"")]
    for path, data in {"log": log, "a": b"a", "b": b"b"}.items():
        records.append(Record(Kind.CREATE, 0, INODES[path], stat.S_IFREG | 0o644, path, b""))
        records.append(Record(Kind.WRITE, 0, INODES[path], 0, path, data))
    records.append(Record(Kind.DURABLE, 0, 0, 0, "", b""))
    for at, (kind, path, number, data) in enumerate(changes, 1):
        records.append(Record(kind, 10 * at, INODES[path], 10 * at if number is None else number, path, data))
    return records


def cut_power(changes, cuts, log=b"old"):
    """Yield the files and the losses after each of these cuts."""
    with TemporaryDirectory() as name, closing(RebuiltDisk(build_journal(changes, log), Path(name))) as disk:
        disk.advance(10_000)
        for number, cut in enumerate(cuts):
            losses = disk.save_power_cut(image := Path(name, str(number)), cut).losses
            yield {path.name: path.read_bytes() for path in image.iterdir()}, losses


def sample(changes, log=b"old", is_posix=False):
    cuts = (PowerCut(str(seed), Keep.SOME, is_posix) for seed in range(120))
    return [files for files, _ in cut_power(changes, cuts, log)]


def test_any_subset_of_the_pages_survives():
    states = sample([write("log", PAGE_BYTES, b"n"), write("log", 0, b"n")], PAGES)
    assert {files["log"][::PAGE_BYTES] for files in states} == {b"oo", b"on", b"no", b"nn"}


@pytest.mark.parametrize(
    ("later", "states"),
    [
        ([write("log", 3, b"+")], {"b old", "a old", "a old+"}),
        ([write("log", 3, b"+"), sync("log")], {"a old+"}),
        ([write("log", 0, b"new"), sync("log")], {"b new", "a new"}),
        ([(Kind.RESIZE, "log", 0, b"")], {"b old", "a old", "a "}),
        ([(Kind.PUNCH, "log", 0, b"4096")], {"b old", "a old", "a \0\0\0"}),
        ([sync("a")], {"a old"}),
        ([sync("a", b"data")], {"b old", "a old"}),
        ([write("log", 3, b"+"), sync(".")], {"a old", "a old+", "a old\0"}),
    ],
)
def test_a_rename_is_ordered_with_other_metadata_but_not_with_data(later, states):
    assert {(files["b"] + b" " + files["log"]).decode() for files in sample([RENAME, *later])} == states


def test_posix_promises_a_rename_only_after_the_sync_of_its_directory():
    changes = [RENAME, write("log", 3, b"+"), sync("log")]
    assert {(files["b"], files["log"]) for files in sample(changes, is_posix=True)} == {(b"b", b"old+")}
    assert {files["b"] for files in sample([*changes, sync(".")], is_posix=True)} == {b"a"}


@pytest.mark.parametrize(("barrier", "count"), [([], 1), ([sync("log")], 0)])
def test_a_write_without_a_barrier_has_its_own_place(barrier, count):
    changes = [write("log", PAGE_BYTES, b"n"), *barrier, write("log", 0, b"n"), sync("log")]
    places = [point.place for point in iter_points("n1", build_journal(changes, PAGES), True)]
    assert places.count("power:write log, then sync log, out of order") == count


@pytest.mark.parametrize(
    ("writes", "sizes"),
    [
        ([write("log", 3, b"n" * (PAGE_BYTES - 3))], []),
        ([write("log", 3, b"n" * 2 * PAGE_BYTES)], [2 * PAGE_BYTES]),
        ([write("log", 3, b"n" * (PAGE_BYTES - 3)), write("log", PAGE_BYTES, b"n")], [PAGE_BYTES]),
    ],
    ids=["within a page", "across pages", "split by the kernel"],
)
def test_only_a_write_across_pages_has_a_point_that_tears_it(writes, sizes):
    points = iter_points("n1", build_journal([*writes, sync("log")], b"old"), True)
    cuts = [point.choose_power_cut("n1") for point in points if point.place == "power:write log, torn"]
    assert [files["log"] for files, _ in cut_power(writes, cuts)] == [
        b"old".ljust(size, b"n") for size in sizes
    ]
    assert not any(losses for _, losses in cut_power([*writes, sync("log")], cuts))


@pytest.mark.parametrize("synced_bytes", [10, PAGE_BYTES - 100, PAGE_BYTES - 90])
def test_proconsul_recovers_from_holes_in_its_last_batch(synced_bytes):
    header = log_format.SegmentHeader(1, 1, 1)
    first, last = (
        log_format.encode_batch(log_format.Batch(None, None, [Entry(number, 1, 0, b"x" * size)]), 1, number)
        for number, size in ((1, synced_bytes), (2, 3 * PAGE_BYTES))
    )
    synced = log_format.encode_segment_header(header) + first
    logs = {files["log"] for files in sample([write("log", len(synced), last), sync(".")], synced)}
    assert any(bytes(PAGE_BYTES) in log and log.endswith(log_format.BATCH_END) for log in logs)
    for log in logs:
        segment = log_format.decode_segment("log", log, header, newest=True)
        assert log[: segment.size] == (log if log == synced + last else synced)


def reduce(changes, has_failed, keep=Keep.NOTHING, log=b"old"):
    def check(selected):
        cut = Point("n1", 0, True, losses=selected).choose_power_cut("n1")._replace(keep=keep)
        ((files, losses),) = cut_power(changes, [cut], log)
        return [NodeLoss("n1", loss) for loss in losses], has_failed(files)

    losses, is_failure = check(None)
    assert is_failure
    reduction = Reduction(losses)
    while (proposed := reduction.propose()) is not None:
        losses, is_failure = check(proposed)
        reduction.learn(losses, 0, has_failed=is_failure)
    assert check(reduction.losses)[1]
    return [cause.to_record().describe(names_node=False) for cause in list_causes(reduction.losses)]


NOISE = [(Kind.RESIZE, "b", size, b"") for size in range(2, 20)]
MANY = [*NOISE, write("a", 0, b"A"), RENAME, write("log", 3, b"++"), (Kind.RESIZE, "log", 9, b"")]


def test_a_reduction_names_the_one_operation_that_is_needed():
    assert reduce(MANY, lambda files: "a" in files) == [
        "The rename of `a` to `b` was undone. No sync of the data directory had followed"
    ]


def test_a_lost_append_is_not_blamed_on_an_earlier_operation():
    assert reduce(MANY, lambda files: b"+" not in files["log"]) == [
        "`log` was left 9 bytes long, and lost data beginning with the write of 2 bytes at offset 3. "
        "No sync of `log` had followed"
    ]


def test_a_reduction_keeps_all_that_is_needed_and_nothing_else():
    assert len(reduce(MANY, lambda files: files.get("a") == b"a")) == 2
    assert reduce(MANY, lambda files: True) == []


def test_a_rename_without_its_data_has_a_caveat():
    (cause,) = reduce([write("a", 1, b"+"), RENAME, sync(".")], lambda files: files["b"] == b"a")
    assert "No sync of `a` preceded its rename over `b`; ext4 mostly hides this, and XFS does not" in cause


def test_a_missing_barrier_is_named():
    changes = [write("log", PAGE_BYTES, b"n" * 8 * PAGE_BYTES), write("log", 0, b"n")]
    (cause,) = reduce(changes, lambda files: files["log"].count(b"n") <= 8 * PAGE_BYTES, Keep.NEWEST, PAGES)
    assert (
        "No sync of `log` separates the lost data from the later write at offset 0, which survived" in cause
    )


@pytest.mark.parametrize(
    ("offset", "states"),
    [
        (0, {b"": "was left empty", bytes(3): "was left as 3 NUL bytes"}),
        (1, {b"a": "was cut to 1 of its 4 bytes", b"a\0\0\0": "was left 4 bytes long"}),
    ],
)
def test_a_damaged_file_is_described_under_its_last_name(offset, states):
    changes = [(Kind.RESIZE, "a", offset, b""), sync("a"), write("a", offset, b"new"), RENAME, sync(".")]
    images = cut_power(changes, (PowerCut(str(seed), Keep.SOME) for seed in range(60)))
    records = {files["b"]: NodeLoss("n1", losses[0]).to_record() for files, losses in images if losses}
    for content, words in states.items():
        assert records[content].describe(names_node=True).startswith(f"On n1, `b` {words}")


@pytest.mark.parametrize("needed", [{"n2"}, {"n1", "n2"}, {"n3"}])
def test_the_losses_of_the_failed_node_are_tried_first(needed):
    reduction = Reduction([NodeLoss(node, Loss(1, Kind.WRITE, "log")) for node in ("n1", "n2", "n3")], "n2")
    assert [lost.node for lost in reduction.propose()] == ["n2"]
    while (losses := reduction.propose()) is not None:
        reduction.learn(losses, 0, has_failed=needed <= {lost.node for lost in losses})
    assert {lost.node for lost in reduction.losses} == needed
