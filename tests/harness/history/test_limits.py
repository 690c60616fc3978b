"""Input over a limit is refused in one line, and never with the exit code of a verdict."""

import base64
import gzip
import io
import json
import os
import tarfile

import pytest

from splitbrain.checkers.elle import reader
from splitbrain.checkers.elle.cli import main as elle_py
from splitbrain.harness import cli, limits
from splitbrain.harness.history import formats, stored
from splitbrain.harness.history.formats import read
from splitbrain.harness.reading.report import embedded_run
from splitbrain.harness.support.terminal import make_printable
from tests.harness.history.large_files import read_as_large

FORMS = {
    "lines": '{"index":0,"time":0,"type":"invoke","process":0,"f":"write","value":%s}\n',
    "array": '[{"process": 0, "type": "invoke", "f": "write",\n"value": %s}]',
    "edn": "{:process 0 :type :invoke :f :write :value %s}\n",
    "log": "0\t:invoke\t:write\t%s\n",
    "csv": "process,type,f,value\n0,invoke,write,%s\n",
}
EVENT = FORMS["edn"] % 1


def nested(depth):
    return "[" * depth + "]" * depth


def refusals(capsys, path, *options):
    """Return the one line that each command prints."""
    assert cli.main(["check", *options, str(path)]) == cli.BROKEN_INPUT
    assert cli.main(["export", *options, str(path), str(path.parent / "out.edn")]) == cli.BROKEN_INPUT
    for model in ("cas-register", "list-append"):
        assert elle_py(["-m", model, *options, str(path)]) == 255
    out, err = capsys.readouterr()
    # With a cold cache, the commands also announce the compilation and report its progress.
    lines = [line for line in err.splitlines() if "compiling kernels" not in line]
    assert (out, len(lines)) == ("", 4)
    assert max(map(len, lines)) < 2 * len(str(path)) + 150
    return lines


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize(
    ("value", "said"),
    [(nested(101), "100 levels"), (nested(100_000), "100 levels"), ("9" * 1001, "1,000 digits")],
    ids=["deep", "very deep", "long number"],
)
def test_deep_nesting_and_long_numbers_are_refused(capsys, tmp_path, form, value, said):
    path = tmp_path / "history"
    path.write_text(FORMS[form] % value)
    line = 2 if form in ("array", "csv") else 1
    assert all(f"{path}:{line}: " in one and said in one for one in refusals(capsys, path))


@pytest.mark.parametrize("form", FORMS)
def test_input_within_the_limits_is_read(tmp_path, form):
    path = tmp_path / "history"
    for value in (
        nested(98),
        "9" * 1000,
        *([] if form == "csv" else [json.dumps('\\"' + "[9" * 200 + "9" * 2000)]),
    ):
        path.write_text(FORMS[form] % value)
        assert read(path).ops[0].value == json.loads(value)


@pytest.mark.parametrize("scan_bytes", [0, 1 << 20])
def test_the_limits_apply_to_a_stored_run(capsys, tmp_path, monkeypatch, scan_bytes):
    monkeypatch.setattr(stored, "_SCAN_BYTES", scan_bytes)
    (tmp_path / "test.json").write_text('{"world": "sim", "workload": "register"}')
    (tmp_path / "history.jsonl").write_text(FORMS["lines"] % nested(500))
    assert all("100 levels" in line for line in refusals(capsys, tmp_path / "history.jsonl"))


def test_elle_py_refuses_a_long_number_in_a_large_file(tmp_path, monkeypatch):
    read_as_large(monkeypatch)
    path = tmp_path / "history"
    path.write_text("{:process 0 :type :invoke :value [] :error " + "9" * 2000 + "}\n")
    with pytest.raises(limits.LimitExceeded):
        reader.read(path)


def test_an_option_changes_the_line_limit(capsys, tmp_path):
    path = tmp_path / "history"
    path.write_text(FORMS["lines"] % json.dumps("x" * 2000))
    assert all("--limit=line=" in line for line in refusals(capsys, path, "--limit=line=1K"))
    assert cli.main(["export", "--limit=line=3K", str(path), str(tmp_path / "out.edn")]) == 0
    assert limits.VARIABLE not in os.environ


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
@pytest.mark.parametrize("before", [0, 7, 250])
def test_the_line_limit_is_exact(tmp_path, pack, before):
    path = tmp_path / "history"
    with limits.override_limits(["line=100"]):
        path.write_bytes(pack(b"\n" * before + b"#" * 100 + b"\n" + EVENT.encode()))
        assert len(read(path)) == 1
        path.write_bytes(pack(b"\n" * before + b"#" * 101 + b"\n" + EVENT.encode()))
        with pytest.raises(limits.LimitExceeded):
            read(path)


def test_events_that_share_a_line_count_separately(tmp_path):
    path = tmp_path / "history"
    path.write_text(json.dumps([{"process": number, "type": "invoke"} for number in range(100)]))
    with limits.override_limits(["line=100"]):
        assert len(read(path)) == 100


def test_a_decompression_bomb_is_refused_but_a_large_history_is_not(capsys, tmp_path):
    path = tmp_path / "history.edn.gz"
    path.write_bytes(gzip.compress(EVENT.encode() + b"\n" * (3 << 20)))
    assert all("--limit=unpacked=" in line for line in refusals(capsys, path, "--limit=unpacked=2M"))
    path.write_bytes(gzip.compress("".join(EVENT.replace("0", str(n)) for n in range(1000)).encode()))
    with limits.override_limits(["unpacked=1K"]):
        assert len(read(path)) == 1000


@pytest.mark.parametrize("name", ["history.jsonl", "unknown"])
def test_a_bomb_in_a_report_never_reaches_the_disk(capsys, tmp_path, name):
    entry = tarfile.TarInfo(name)
    entry.size = 1 << 30
    packed = base64.b64encode(gzip.compress(entry.tobuf() + bytes(io.DEFAULT_BUFFER_SIZE))).decode()
    page = tmp_path / "report.html"
    page.write_text(f'<script type="text/plain" id="run">{packed}</script>')
    with pytest.raises(limits.LimitExceeded):
        embedded_run.unpack_run_files(page, tmp_path)
    assert os.listdir(tmp_path) == ["report.html"]
    assert cli.main(["check", str(page)]) == cli.BROKEN_INPUT
    assert "the unpacked size exceeds the limit of 256 MB" in capsys.readouterr().err


@pytest.mark.parametrize("setting", ["nesting=200", "line", "line=0", "line=much"])
def test_a_wrong_limit_is_a_usage_error(capsys, setting):
    assert cli.main(["check", f"--limit={setting}", "history"]) == cli.USAGE_ERROR
    assert f"limit {setting!r}: " in capsys.readouterr().err


def test_a_failure_of_elle_py_does_not_read_as_false(monkeypatch, capsys):
    monkeypatch.setattr(formats, "read_with_options", lambda *_: 1 / 0)
    assert elle_py(["-m", "list-append", "history"]) == 255
    assert "ZeroDivisionError" in capsys.readouterr().err


def test_only_unsafe_characters_are_escaped():
    assert make_printable("größe 日本 [a] \\") == "größe 日本 [a] \\"
    assert make_printable("\x1b[2K\r\n\x9b\u202e\udcff") == r"\x1b[2K\r\n\x9b\u202e\udcff"
