"""A replay refuses a damaged, newer or oversized image in one line, and leaves nothing behind."""

import gzip
import io
import json
import shutil
import stat
from pathlib import Path

import pytest

from splitbrain import ROOT
from splitbrain.harness.cli import BROKEN_INPUT, USAGE_ERROR, main
from splitbrain.harness.crash_images import image
from splitbrain.harness.worlds.disk import journal
from splitbrain.harness.worlds.disk.journal import Kind, Record
from tests.support.releases import unpack_programs

SAMPLES = ROOT / "tests/harness/store/releases/3d3b6103/scenarios"
FIRST_LINE, _, BODY = gzip.decompress((SAMPLES / "crash.image").read_bytes()).partition(b"\n")
RECORDS = [*journal.read_records(io.BytesIO(BODY))]
INODES = {one.path: one.file for one in RECORDS if one.kind == Kind.CREATE}
FILE, DIRECTORY, LINK = stat.S_IFREG | 0o644, stat.S_IFDIR | 0o755, stat.S_IFLNK | 0o777


@pytest.fixture(autouse=True)
def _work_beside_the_system(tmp_path, monkeypatch):
    unpack_programs("3d3b6103", tmp_path)
    monkeypatch.chdir(tmp_path)


def create(path, mode=FILE, target=b""):
    return [Record(Kind.CREATE, 0, 1, mode, path, target)]


def resize(path, size):
    return [Record(Kind.RESIZE, 0, INODES.get(path, 1), size, "", b"")]


def rewrite(path, data):
    return [*resize(path, 0), Record(Kind.WRITE, 0, INODES[path], 0, "", data)]


def change(field, value):
    """Return the records that set one field of the header, such as "record.name"."""
    writes = (one for one in RECORDS if one.kind == Kind.WRITE and one.file == INODES["./image.json"])
    header = parent = json.loads(b"".join(one.data for one in writes))
    *parents, name = field.split(".")
    for key in parents:
        parent = parent[key]
    parent[name] = value
    return rewrite("./image.json", json.dumps(header).encode())


def write_image(changes):
    data = b"".join(journal.encode(*one) for one in [*RECORDS, *changes])
    Path("bad.image").write_bytes(gzip.compress(FIRST_LINE + b"\n" + data, 1))
    return Path("bad.image")


def assert_refused(file, message, capsys):
    before = {*Path().iterdir()}
    assert main(["replay", "--trust", "--limit=unpacked=1M", str(file)]) == BROKEN_INPUT
    output = capsys.readouterr()
    (line,) = (output.out + output.err).splitlines()
    assert line.startswith(f"splitbrain replay: {file}") and message in line
    assert ".image-" not in line
    empty_store = {Path("store", name) for name in ("", "splitbrain-store.txt", ".gitignore")}
    assert {*Path().rglob("*")} - empty_store == before


UNPACKED = "exceeds the limit of 1 MB; raise it with --limit=unpacked"
BAD_FILES = {
    "header of holes": (resize("./image.json", 3 << 30), UNPACKED),
    "history of holes": (resize("./history.jsonl", 3 << 30), UNPACKED),
    "configuration of holes": (create("./nodes/n1/conf") + resize("", 3 << 30), UNPACKED),
    "holes in a directory of configuration": (
        create("./nodes/n1/etc", DIRECTORY) + create("./nodes/n1/etc/conf") + resize("", 3 << 30),
        UNPACKED,
    ),
    "large file": (
        create("./nodes/n1/data/big")
        + [Record(Kind.WRITE, 0, 1, i << 19, "", b"x" * 2**19) for i in range(8)],
        UNPACKED,
    ),
    "many files": ([one for i in range(300) for one in create(f"./nodes/n1/data/{i}")], UNPACKED),
    "deep directories": (
        [one for i in range(1, 110) for one in create("./nodes/n1/data" + "/d" * i, DIRECTORY)],
        "100 levels",
    ),
    "deep header": (rewrite("./image.json", b"[" * 200 + b"]" * 200), "100 levels"),
    "header is a pipe": (create("./image.json", stat.S_IFIFO | 0o644), "wrong type of file"),
    "data is a link": (create("./nodes/n1/data", LINK, b"/tmp"), "data is no directory"),
    "places are a link": (create("./nodes/n1/places.jsonl", LINK, b"../../mine"), "only a run may write"),
    "hosts are a link": (create("./nodes/hosts", LINK, b"../../mine"), "no directory"),
    "path leaves": (create("./../../../beside"), "never created"),
    "journal": ([Record(Kind.REMOVE, 0, 0, 0, "./nodes/n1/data", b"")], "no part of a snapshot"),
    "empty history": (resize("./history.jsonl", 0), "history"),
    "damaged history": (rewrite("./history.jsonl", b'{"index": [}\n'), "history.jsonl:1"),
}
BAD_FIELDS = [
    ("record", None, "Expected `object`"),
    ("record.format", 99, "format 99 is newer"),
    ("record.history_format", 99, "format 99 is newer"),
    ("record.name", "../beside-the-store", "cannot be that of a directory"),
    ("record.name", "", "cannot be that of a directory"),
    ("record.name", "é" * 200, "cannot be that of a directory"),
    ("record.nodes", ["../../n1"], "cannot be that of a directory"),
    ("record.nodes", ["n1", "n1"], "not those whose files it has"),
    ("record.nodes", [], "0 nodes"),
    ("record.nodes", [f"n{i}" for i in range(1001)], "limit of 1,000 nodes"),
    ("record.roles.services", {"db": ["../../../db"]}, "cannot be that of a directory"),
    ("record.roles.requests_to", ["n2"], "does not exist"),
    ("record.concurrency", 10**9, "limit of 10,000 clients"),
    ("record.concurrency", 0, "more than 0"),
    ("record.datacenters", 0, "more than 0"),
    ("record.rate", 0, "more than 0"),
    ("record.time_limit", 1e300, "the time exceeds"),
    ("record.client", [], "empty command"),
    ("record.world", "ssh", "no crash images"),
    ("record.adopted", True, "not processes that start on this machine"),
    ("record.nemesis", "kill[", "faults are wrong"),
    ("adapter_state", {}, "missing required field `saved`"),
    ("adapter_state.replicas", {"n1": 3}, "state is damaged"),
    ("adapter_state.doubts", {"shapes": [{}, []]}, "lacks 'forms'"),
    ("symptom", "", "no failure"),
    ("life", {"maintenance": [["compaction", ["n9"]]]}, "a node that does not exist"),
]


@pytest.mark.parametrize("name", BAD_FILES)
def test_bad_files_are_refused(name, capsys):
    changes, message = BAD_FILES[name]
    assert_refused(write_image(changes), message, capsys)


@pytest.mark.parametrize(("field", "value", "message"), BAD_FIELDS, ids=lambda one: str(one)[:30])
def test_a_bad_field_of_the_header_is_refused(field, value, message, capsys):
    assert_refused(write_image(change(field, value)), message, capsys)


def test_a_cut_file_is_broken_input(capsys):
    Path("cut.image").write_bytes((SAMPLES / "crash.image").read_bytes()[:1500])
    assert_refused("cut.image", "copy it again", capsys)


def test_a_store_that_cannot_be_written_is_not_blamed_on_the_image(capsys):
    assert main(["replay", "--trust", "--store=notes.py/store", str(write_image([]))]) == USAGE_ERROR
    assert "--store=DIR" in capsys.readouterr().err


def test_the_holes_of_a_preallocated_log_do_not_count():
    file = write_image(create("./nodes/n1/data/wal") + resize("", 1 << 30))
    image.unpack(file, Path("image").absolute())
    assert Path("image/nodes/n1/data/wal").stat().st_size == 1 << 30


def test_a_scenario_cannot_name_a_node_outside_the_store(capsys):
    script = json.loads((SAMPLES / "notes-script.json").read_text().replace('"n1"', '"../../../../n1"'))
    Path("script.json").write_text(json.dumps(script | {"names": ["../../../../n1"]}))
    assert_refused("script.json", "cannot be the name of a node's directory", capsys)


@pytest.mark.nightly
def test_an_image_replays_through_the_link_that_the_replay_moves(real_processes):
    shutil.copy(SAMPLES / "crash.image", ".")
    assert main(["replay", "--trust", "crash.image"]) == 4
    first = Path("store/latest").resolve()
    assert main(["replay", "--trust", "store/latest/crash.image"]) == 4
    assert Path("store/latest").resolve() != first
    assert Path("store/latest/report.html").exists() and Path("store/latest/crash.image").exists()
