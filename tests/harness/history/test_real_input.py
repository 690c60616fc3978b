"""Histories as people save them: each gets its verdict, or a refusal that names the cause."""

import gzip
import json
import os
import shutil
from pathlib import Path

import pytest

from splitbrain.checkers.elle import reader
from splitbrain.checkers.elle.cli import main as elle_py
from splitbrain.harness import cli
from splitbrain.harness.history import BrokenHistory, Op, encode
from splitbrain.harness.history.formats import read
from tests.harness.history.large_files import is_read_in_chunks, read_as_large

INPUTS = Path(__file__).parent / "inputs"
VALID, INVALID, UNKNOWN, BROKEN = 0, 1, 2, 65


@pytest.fixture
def check(capsys):
    def run(*words):
        code = cli.main(["check", *map(str, words)])
        return code, "".join(capsys.readouterr())

    return run


@pytest.fixture
def saved(tmp_path):
    def save(content, name="history"):
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return path

    return save


def lines(*events):
    return "".join(json.dumps(event) + "\n" for event in events)


def stale(**more):
    """Two writes, then a read of the first. Each keyword gives a field's value for the six events."""
    steps = [(0, "write", 1), (0, "write", 2), (1, "read", 1)]
    events = [
        {
            "process": process,
            "type": type_,
            "f": f,
            "value": None if (f, type_) == ("read", "invoke") else value,
        }
        for process, f, value in steps
        for type_ in ("invoke", "ok")
    ]
    return [event | {name: values[at] for name, values in more.items()} for at, event in enumerate(events)]


def operation(client, call, returned, output=None, **input_):
    return {"ClientId": client, "Input": input_, "Call": call, "Output": output or {}, "Return": returned}


@pytest.mark.parametrize(
    ("arguments", "code", "said"),
    [
        ("compact-pairs.jsonl", VALID, "[key value]"),
        ("spaced-pairs.jsonl", VALID, "[key value]"),
        ("times-float-stale.jsonl", INVALID, "read as seconds"),
        ("times-float-correct.jsonl", VALID, "the times decide"),
        ("field-v.jsonl", BROKEN, "--field=value=v "),
        ("field-v.jsonl --field=value=v", INVALID, ""),
        ("field-v.jsonl --field=value=w", BROKEN, "no such field"),
        ("field-result.jsonl", BROKEN, "field-result.jsonl:4: the unknown field 'result'"),
        ("field-result.jsonl --field=value=result", VALID, ""),
        ("field-result.jsonl --ignore-field=result", UNKNOWN, "line 4 is ok without a result"),
        ("field-result.jsonl --ignore-field=result --missing=", INVALID, ""),
        ("total-row.csv", BROKEN, "total-row.csv:8: this operation has no function"),
        ("from-to.jsonl --field=result=observed", BROKEN, "pass --field=old=from --field=new=to if"),
        ("from-to.jsonl --field=result=observed --field=old=from", BROKEN, "pass --field=new=to if"),
        ("from-to.jsonl --field=result=observed --field=old=from --field=new=to", VALID, ""),
        ("g-counter.edn", UNKNOWN, "--model=counter-final"),
        ("g-counter.edn --model=counter-bounds", INVALID, "try --model=counter-final"),
        ("g-counter.edn --model=counter-final", VALID, "All 2 reads"),
        ("named-client.txt", INVALID, "reader"),
        ("cas-triple-failed.edn", VALID, ""),
        ("cas-triple-failed.edn --failed-cas=observed", INVALID, ""),
        ("pretty-events.json", VALID, ""),
        ("operations.json", INVALID, "get is read"),
        ("operations.json --model=kv", INVALID, ""),
        ("comment-first.jsonl", INVALID, ""),
        ("upper-case.jsonl", INVALID, ""),
        ("node-number.jsonl", INVALID, ""),
        ("index-null.jsonl", INVALID, ""),
    ],
)
def test_a_reported_file_gets_its_result_and_nothing_is_written_beside_it(
    check, tmp_path, arguments, code, said
):
    name, *options = arguments.split()
    result, output = check(shutil.copy(INPUTS / name, tmp_path), *options)
    assert (result, said in output) == (code, True), output
    assert os.listdir(tmp_path) == [name]


@pytest.mark.parametrize(
    ("arguments", "result"),
    [
        ("unwritten-read.edn", "false"),
        ("unwritten-read.edn --allow-unwritten-reads", "true"),
        ("index-per-client.edn", "false"),
        ("index-per-client.edn -c serializable", "true"),
    ],
)
def test_a_reported_file_gets_its_result_from_elle_py(capsys, arguments, result):
    name, *options = arguments.split()
    assert elle_py(["-m", "rw-register", *options, str(INPUTS / name)]) == (result == "false")
    assert capsys.readouterr().out.split()[-1] == result


def test_a_long_first_line_does_not_make_a_file_splitbrains_own(check, saved):
    text = (INPUTS / "compact-pairs.jsonl").read_text().replace('["a",1]', f'["a","{"x" * 5000}"]')
    assert check(saved(text, "history.jsonl"))[0] == VALID


@pytest.mark.parametrize(
    "change",
    [
        lambda text: text,
        lambda text: text.replace('"write"', '"WRITE"'),
        lambda text: text.replace('"value":2}', '"value":2,"result":false}'),
        lambda text: text.replace('"value":2}', '"value":2,"value":3}'),
        lambda text: text.replace('"time":3,', '"time":3,"region":"é",'),
        lambda text: text.replace('"index":5', '"index":9'),
        lambda text: (INPUTS / "compact-pairs.jsonl").read_text(),
    ],
)
def test_the_fast_path_reads_what_the_general_reader_reads(saved, monkeypatch, change):
    def outcome():
        try:
            history = read(path, keep=True)
        except BrokenHistory as error:
            return str(error)
        return list(history.ops), history.warnings

    text = b"".join(encode(Op(index=at, time=at, **event)) for at, event in enumerate(stale())).decode()
    path = saved(change(text), "history.jsonl")
    general = outcome()
    read_as_large(monkeypatch)
    assert outcome() == general
    assert os.listdir(path.parent) == [path.name]
    assert is_read_in_chunks(path) != ('"value":2,"value"' in change(text))


# --- Times ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("first", "second", "gap_ns"),
    [
        (1.5, 2, 500_000_000),
        ("1700000000000000001", "1700000000000000002", 1),
        ("1700000000.000000001", "1700000000.000000002", 1),
        (1700000000000.25, 1700000000001.5, 1_250_000),
        (-7, -3, 4),
        ("0,5", "1,25", 750_000_000),
        ("2026-01-31T12:00:00.000000001Z", "2026-01-31T13:00:00.000000003+01:00", 2),
        ("2026-01-31 23:59:59,5", "2026-02-01 00:00:00", 500_000_000),
        ("2026-01-31 12:00:00.5 +0000 UTC m=+0.5", "2026-01-31 13:00:01 +0100 CET m=+1.0", 500_000_000),
        ("9:59:59.5", "10:00:00", 500_000_000),
    ],
)
def test_timestamps_of_every_kind_are_read_exactly(saved, first, second, gap_ns):
    history = read(saved(lines(*stale(time=[first, second] * 3)[:2])))
    assert history.time[1] - history.time[0] == gap_ns


def test_a_field_name_gives_the_unit(saved):
    assert read(saved(lines(*stale(time_ms=range(6))))).time[5] == 5_000_000


@pytest.mark.parametrize(
    "time",
    ["01/02/2026 12:00", "1,500", "soon", "2026-01-31T12:00:00Z", "2026-13-01 12:00", True, [1], 10**30],
)
def test_an_ambiguous_time_is_refused_with_its_line(saved, time):
    with pytest.raises(BrokenHistory, match="the time") as raised:
        read(saved(lines(*stale(time=[1, 2, 3, time, 5, 6]))))
    assert raised.value.line == 4


def test_indices_that_may_be_the_true_order_are_not_overruled_silently(check, saved):
    path = saved(lines(*stale(index=[0, 1, 4, 5, 2, 3])))
    code, output = check(path)
    assert (code, "--field=time=index" in output) == (BROKEN, True)
    assert check("--field=time=index", path)[0] == VALID


def test_a_gap_in_the_indices_is_reported(saved):
    assert "skip 4 numbers" in read(saved(lines(*stale(index=[0, 1, 2, 3, 8, 9])))).warnings[0]


# --- Fields --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("field", "values", "code", "said"),
    [
        ("region", "aabbcc", INVALID, "unknown fields are ignored: region"),
        ("register", "aabbaa", BROKEN, "--field=key=register"),
        ("t", [1, 2, 5, 6, 3, 4], BROKEN, "--field=time=t"),
        ("Timestamp", [1, 2, 5, 6, 3, 4], VALID, "Timestamp as time"),
        ("success", [None, True, None, False, None, True], BROKEN, "'success'"),
        ("KEY", "aabbaa", VALID, ""),
        ("Value", [9] * 6, BROKEN, "disagree about the value"),
    ],
)
def test_a_field_that_may_matter_is_never_ignored_silently(check, saved, field, values, code, said):
    result, output = check(saved(lines(*stale(**{field: values}))))
    assert (result, said in output) == (code, True), output


def test_functions_are_mapped_by_an_option(check, saved):
    path = saved(lines(*stale()).replace("read", "lookup"))
    assert check(path)[0] == UNKNOWN
    assert check("--function=read=lookup", path)[0] == INVALID


def test_the_python_api_maps_fields():
    assert read(INPUTS / "field-v.jsonl", fields={"value": "v"}).ops[5].value == 1
    with pytest.raises(ValueError, match="no field 'v'"):
        read(INPUTS / "field-v.jsonl", fields={"v": "value"})


def test_a_custom_model_keeps_the_spelling_of_its_functions(check, saved, monkeypatch, tmp_path):
    model = "from splitbrain import Model\nclass M(Model):\n initial = 0\n"
    model += " functions = frozenset({'Read', 'Write'})\n"
    saved(model + " def step(self, state, call): return state\n", "capitalised.py")
    monkeypatch.syspath_prepend(tmp_path)
    assert check("--model=capitalised:M", saved(lines(*stale()).replace("read", "Read")))[0] == VALID


def test_a_keyed_completion_may_lack_its_tuple(saved):
    text = (INPUTS / "cas-triple-failed.edn").read_text()
    history = read(saved(text.replace(':fail :f :cas :value ["b" "q" "r"]', ":info :value nil")))
    assert [(op.f, op.key, op.value) for op in history.ops[-2:]] == [
        ("cas", "b", ["q", "r"]),
        ("cas", "b", None),
    ]


def test_elle_py_reports_unknown_fields(saved):
    event = {"process": 0, "type": "invoke", "time": 1, "value": [["r", "x", None]]}
    warnings = []
    assert len(reader.read(saved(lines(event | {"region": "eu"})), warn=warnings.append)) == 1
    assert "ignored: region" in warnings[0]


# --- Text around the events ----------------------------------------------------------------------------

TEXT = lines(*stale())
CSV = "process,type,f,value\n0,invoke,write,1\n0,ok,write,1\n"


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("Run 7 (nightly)\n[INFO] started\n" + TEXT, "2 lines before the history are skipped"),
        (lines({"seed": 7}) + TEXT, ":1: not an event, and skipped: a map of seed"),
        (TEXT + '{"process": 0, "ty', ":7: the last line is cut short"),
        (json.dumps({"seed": 7, "nodes": [{"id": 1}], "ops": stale()}), "ignored beside it: seed, nodes"),
        (
            "starting\n0\t:invoke\t:read\tnil\n{:type :ok,\n :type :ok :f :read\n",
            "3 lines are not operations",
        ),
    ],
)
def test_skipped_text_is_reported(saved, text, warning):
    assert warning in "\n".join(read(saved(text)).warnings)


@pytest.mark.parametrize(
    ("text", "line", "why"),
    [
        (TEXT[5:], 1, "none of the known formats"),
        (TEXT.replace('2}\n{"process": 1', '2\n{"process": 1'), 4, "not JSON"),
        (TEXT + "done\n", 7, "not JSON"),
        (json.dumps(stale())[:-1], 1, "not JSON"),
        (TEXT.replace('"value": 2}', '"value": 2, "value": 1}'), 3, "the same field twice"),
        (json.dumps({"a": stale(), "b": stale()}), 1, "--field=events=NAME"),
        (json.dumps({"x": [{}], "ops": stale(type=["invoke", "ok", "odd"] * 2)}, indent=1), 18, "'odd'"),
        ("{:type :invoke :f :read :process 0\n{:type :ok :f :read :process 0}", 1, "never closed"),
        ("{:type :invoke :f :read :process 0 :process 1}\n", 1, "the key :process twice"),
        ("0\t:invoke\t:read\tnil\n0\t:okk\t:read\t1\n", 2, "not an operation"),
        ("0 :invoke :cas 1 2\n", 1, "text follows the value"),
        (CSV + "0,invoke,cas,[1, 2]\n", 4, "quote a value"),
        (CSV + "0,invoke,wri", 4, "cut short"),
        (CSV + "Total,2\n", 4, "its type is '2'"),
        ("type,f,value,value\n", 1, "two columns"),
        (TEXT.encode().replace(b"write", b"wr\x81te"), 1, "not UTF-8"),
        (TEXT + "// done\n", 7, "not JSON: invalid character at '// done'"),
        ("```json\n" + TEXT + "```\n", 8, "not JSON: invalid character at '```'"),
        (json.dumps(stale())[:-1] + ",]", 1, "trailing comma"),
        (CSV + "```\n", 4, "the row '```' has no type"),
        (CSV + "# done\n", 4, "CSV has no comments"),
        (gzip.compress(TEXT.encode())[:40] + b"\xff" * 60, 1, "not gzip, or damaged"),
    ],
    ids=range(22),
)
def test_damage_is_refused_with_its_line(saved, text, line, why):
    with pytest.raises(BrokenHistory, match=why) as raised:
        read(saved(text))
    assert raised.value.line == line


@pytest.mark.parametrize(
    ("cell", "value"),
    [
        *(
            ("007", "007"),
            ("1.0", 1),
            ("TRUE", True),
            ("NULL", None),
            ("12e45678", "12e45678"),
            ("a b", "a b"),
        ),
        *(
            ("[1 2]", [1, 2]),
            ('"[1, null]"', [1, None]),
            ("\"['a', None]\"", ["a", None]),
            ('"a\n# b"', "a\n# b"),
        ),
    ],
)
def test_a_cell_is_read_as_its_value(saved, cell, value):
    assert read(saved(f"process,type,f,value\n0,invoke,write,{cell}\n")).ops[0].value == value


ACCENTED = "process,type,f,value\n0,invoke,write,é\n0,ok,write,é\n1,invoke,read,\n1,ok,read,"


@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32-le"])
def test_the_encoding_changes_no_verdict(check, saved, monkeypatch, encoding, is_large):
    if is_large:
        read_as_large(monkeypatch)
    code, output = check(saved(f"{ACCENTED}é\n".encode(encoding)))
    assert code == VALID
    code, output = check(saved(f"{ACCENTED}€\n".encode(encoding)))
    assert (code, "€" in output) == (INVALID, True)


@pytest.mark.parametrize("is_large", [False, True])
def test_a_history_in_two_encodings_is_refused(check, saved, monkeypatch, is_large):
    if is_large:
        read_as_large(monkeypatch)
    code, output = check(saved(ACCENTED.encode() + "é\n".encode("cp1252")))
    assert (code, ":5: not UTF-8, UTF-16 or UTF-32 text" in output) == (BROKEN, True)


def test_cells_are_strings_to_the_kv_model(check, saved):
    rows = "client;op;key;value;start;end\n0;get;k;;1;2\n0;append;k;1;3;4\n0;append;k;2;5;6\n1;get;k;{};7;8\n"
    assert check(saved(rows.format("12")))[0] == VALID
    assert check(saved(rows.format("21")))[0] == INVALID


# --- Whole operations ----------------------------------------------------------------------------------

PUT = operation(0, 1, 2, Op="put", Key="k", Value="a")


def get(value, call=7, client=1, **output):
    return operation(client, call, call + 1, {"Value": value, **output}, Op="get", Key="k", Value="")


@pytest.mark.parametrize(
    ("operations", "code"),
    [
        ([get("b"), operation(0, 3, 7, Op="put", Key="k", Value="b"), PUT], VALID),
        ([PUT, operation(0, 3, 7, Op="put", Key="k", Value="b"), get("a")], VALID),
        ([PUT, operation(0, 3, 6, Op="put", Key="k", Value="b"), get("a")], INVALID),
        ([PUT, operation(0, 3, 9, Op="put", Key="k", Value="b"), get("a", client=0)], VALID),
        ([PUT, operation(0, 3, 0, Op="put", Key="k", Value="b"), get("a"), get("b", 9)], VALID),
        (
            [
                PUT,
                operation(0, 3, 4, {"Err": "timeout"}, Op="put", Key="k", Value="b"),
                get("a"),
                get("b", 9),
            ],
            VALID,
        ),
        ([PUT, get("", Err="unavailable"), get("a", 9)], VALID),
        ([PUT, get("", Err="OK")], INVALID),
        ([PUT, operation(0, 3, 4, {"Ok": False}, Op="cas", Key="k", Old="x", New="b"), get("a")], VALID),
        ([PUT, operation(0, 3, 4, {"Ok": True}, Op="cas", Key="k", Old="a", New="b"), get("a")], INVALID),
        ([PUT, operation(0, 3, 4, Op="append", Key="k", Value="b"), get("ab")], VALID),
        ([PUT, operation(0, 4, 3, Op="put", Key="k", Value="b")], BROKEN),
        ([PUT, operation(1, 3, 4, {"Answer": "a"}, Op="get", Key="k") | {"Got": "a", "Output": {}}], BROKEN),
        (
            [operation(0, 1, 2, Op=1, Key="k", Value="a"), operation(1, 3, 4, {"Value": ""}, Op=0, Key="k")],
            INVALID,
        ),
        ([operation(0, 1, 2, Op=0, Key="k", Value="a"), operation(1, 3, 4, Op=1, Key="k", Value="")], BROKEN),
    ],
)
def test_call_and_return_records_mean_what_they_mean_to_porcupine(check, saved, operations, code):
    result, output = check(saved(json.dumps(operations)))
    assert result == code, output


@pytest.mark.parametrize(("value", "code"), [("b", VALID), ("a", INVALID)])
def test_puts_and_gets_of_etcds_robustness_tests_are_checked(check, saved, value, code):
    def put(text, call):
        only = {
            "Type": "put-operation",
            "Put": {"Key": "k", "Value": {"Value": text, "Hash": 0}, "LeaseID": 0},
        }
        request = {"Type": "txn", "Range": None, "Txn": {"Conditions": None, "OperationsOnSuccess": [only]}}
        return operation(1, call, call + 1, {"Revision": call, "Error": ""}, **request)

    found = {"Range": {"KVs": [{"Key": "k", "Value": {"Value": value, "Hash": 0}}]}, "Error": ""}
    request = {"Type": "range", "Txn": None, "Range": {"Start": "k", "End": "", "Limit": 0, "Revision": 0}}
    operations = [put("a", 1), put("b", 3), operation(2, 5, 6, found, **request)]
    assert check(saved("\n".join(json.dumps(one, indent=2) for one in operations)))[0] == code
    lease = operation(2, 7, 8, {"Error": ""}, Type="leaseRevoke", Txn=None, Range=None)
    result, output = check(saved(lines(*operations, lease)))
    assert (result, "leaseRevoke" in output) == (UNKNOWN, True)


# --- Directories and output ----------------------------------------------------------------------------


def test_a_jepsen_store_is_checked_run_by_run_and_left_unchanged(check, saved, tmp_path):
    log = (INPUTS / "named-client.txt").read_text()
    saved((INPUTS / "cas-triple-failed.edn").read_text(), "etcd/1/history.edn")
    for name in ("etcd/1/history.txt", "etcd/1/independent/7/history.txt", "etcd/2/jepsen.log"):
        saved(log, name)
    (tmp_path / "latest").symlink_to("etcd/1")
    before = sorted(tmp_path.rglob("*"))
    code, output = check(tmp_path)
    verdicts = [line.split(": ")[:2] for line in output.splitlines() if "valid: " in line]
    assert (code, verdicts) == (INVALID, [[f"{tmp_path}/etcd/1", "valid"], [f"{tmp_path}/etcd/2", "invalid"]])
    assert check(tmp_path / "latest")[0] == VALID == elle_py(["-m", "cas-register", str(tmp_path / "latest")])
    assert sorted(tmp_path.rglob("*")) == before


def test_a_history_is_read_from_a_pipe():
    reading, writing = os.pipe()
    with open(reading, "rb"):
        with open(writing, "wb") as pipe:
            pipe.write(gzip.compress(TEXT.encode()))
        assert len(read(f"/dev/fd/{reading}")) == 6


def test_an_export_keeps_every_field_and_never_overwrites_its_input(saved, tmp_path):
    events = stale(f=["my op"] * 6, value=["::1"] * 6, version=range(6), node=range(6), time=range(6))
    source = saved(lines(*events), "in.json")
    assert cli.main(["export", str(source), str(tmp_path / "out.edn")]) == 0
    assert ':f "my op", :value "::1"' in (tmp_path / "out.edn").read_text()
    assert read(tmp_path / "out.edn").ops == read(source).ops
    assert cli.main(["export", str(source), str(source)]) == cli.USAGE_ERROR
    assert source.read_text() == lines(*events)


def test_text_of_a_file_cannot_control_the_terminal(capsys, tmp_path):
    path = shutil.copy(INPUTS / "escape-in-key.json", tmp_path / "a\x1b[2K\n.json")
    assert cli.main(["check", str(path)]) == INVALID == elle_py(["-m", "cas-register", str(path)])
    out, err = capsys.readouterr()
    assert len(out.splitlines()) == 2
    assert r"k\x1b[2K\rother.json" in out
    assert (out + err).replace("\n", "").replace("\t", "").isprintable()
