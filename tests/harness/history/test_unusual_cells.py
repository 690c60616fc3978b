"""A cell that is not understood never becomes a success, and different keys or values never become one."""

import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness import cli
from splitbrain.harness.history import Op, csv_text, encode
from splitbrain.harness.history.formats import read
from splitbrain.harness.history.long_fractions import parse_fraction
from tests.harness.history.large_files import read_as_large

VALID, INVALID, UNKNOWN, BROKEN = 0, 1, 2, 65
LONG = ("1729000000.000000001", "1729000000.000000002")


@pytest.fixture
def check(tmp_path, capsys):
    def run(text, expected, *options):
        (tmp_path / "history").write_text(text)
        code = cli.main(["check", *options, str(tmp_path / "history")])
        output = "".join(capsys.readouterr())
        assert code == expected, output
        return output

    return run


def table(header, *rows):
    """Return a CSV file of operations that do not overlap."""
    lines = (f"{at},{2 * at + 1},{2 * at + 2},{row}\n" for at, row in enumerate(rows))
    return f"client,start,end,{header}\n" + "".join(lines)


def events(*operations):
    """Return JSON lines. Each operation is a function, and the JSON texts of its argument and result."""
    steps = [(type_, f, one[at]) for f, *one in operations for at, type_ in enumerate(("invoke", "ok"))]
    return "".join(
        f'{{"index":{at},"time":{at},"type":"{type_}","process":0,"f":"{f}","value":{value}}}\n'
        for at, (type_, f, value) in enumerate(steps)
    )


def unseen_write(result, first="OK"):
    return table("op,value,result", f"write,7,{first}", f"write,8,{result}", "read,,7")


@pytest.mark.parametrize("word", ["TIMEOUT", "ErrWrongLeader", "context deadline exceeded", "FAIL"])
def test_an_error_in_place_of_a_result_is_an_unknown_outcome(check, word):
    assert "make the outcome unknown" in check(unseen_write(word), VALID)
    check(table("op,value,result", "write,1,OK", f"read,,{word}", "read,,1"), VALID)
    check(table("op,value,result", f"enqueue,1,{word}", "dequeue,,"), VALID, "--model=queue")


@pytest.mark.parametrize("result", ["OK", "stored", "", "true", "7", "8", "204", "1234"])
def test_an_acknowledged_write_must_be_seen(check, result):
    check(unseen_write(result), INVALID)


@pytest.mark.parametrize(("result", "first"), [("MOVED", "OK"), ("503", "200"), ("-1", "0")])
def test_any_other_result_needs_its_option(check, result, first):
    text = unseen_write(result, first)
    assert f"--type=ok={result}" in check(text, BROKEN)
    check(text, VALID, f"--type=info={result}")
    check(text, INVALID, "--type=ok=*")


def test_a_number_does_not_show_whether_a_cas_swapped(check):
    text = table("op,old,value,result", "write,,5,", "cas,4,6,0", "cas,5,7,1", "read,,,7")
    check(text, BROKEN)
    check(text, VALID, "--type=fail=0", "--type=ok=1")


@pytest.mark.parametrize(
    ("name", "good", "bad", "expected"),
    [
        ("success", "yes", "no", VALID),
        ("ok", "Y", "N", VALID),
        ("ok", "true", "", VALID),
        ("ok", "true", "maybe", BROKEN),
        ("status", "ERROR", "ERROR", BROKEN),
        ("error_message", "", "disk full", BROKEN),
        ("http_code", "200", "503", BROKEN),
        ("reply", "fine", "timed out", BROKEN),
    ],
)
def test_a_failure_in_another_column_is_no_success(check, name, good, bad, expected):
    check(table(f"op,value,{name}", f"write,1,{good}", f"write,2,{bad}", f"read,1,{good}"), expected)


@pytest.mark.parametrize("header", ["op,key", "op,key,value"])
def test_a_history_without_values_is_not_judged(check, header):
    assert "nothing was compared" in check(table(header, "write,x", "read,x"), UNKNOWN)


@pytest.mark.parametrize(
    ("time", "expected", "message"),
    [("1.72899E+12", BROKEN, "a spreadsheet has rounded"), ("1728990000000", VALID, "can hide a violation")],
)
def test_times_that_order_nothing_are_reported(check, time, expected, message):
    rows = (f"{row},{time},{time}\n" for row in ("1,write,1", "2,write,2", "3,read,1"))
    assert message in check("client,op,value,start,end\n" + "".join(rows), expected)


@pytest.mark.parametrize(
    ("a", "b"), [("1.1", "1.10"), ("1e3", "1000"), ("0", "-0"), ("true", "TRUE"), ("nil", "None"), LONG]
)
def test_different_spellings_stay_different(check, a, b):
    check(table("op,key,value", f"write,{a},5", f"write,{b},6", f"read,{a},5"), VALID)
    check(table("op,value", f"write,{a}", f"write,{b}", f"read,{a}"), INVALID)
    check(table("op,value", f"write,{a}", f"write,{b}", f"read,{b}"), VALID)


def test_a_read_may_spell_a_number_in_its_own_way(check):
    assert "1, 1.0 are read as one value" in check(table("op,value", "write,1", "read,1.0"), VALID)
    check(table("op,value", "write,1.10", "write,1.100", "read,1.1"), BROKEN)


def test_a_key_differs_from_the_string_that_spells_it(check):
    rows = [("write", 1.5, 1), ("write", "1.5", 2), ("read", 1.5, 1)]
    records = [{"op": f, "key": k, "value": v, "start": at, "end": at} for at, (f, k, v) in enumerate(rows)]
    check(json.dumps(records), VALID)


def test_long_fractions_are_exact_in_every_reader(check, monkeypatch):
    read_as_large(monkeypatch)
    a, b = LONG
    text = events(("write", a, a), ("write", b, b), ("read", "null", a))
    check(text, INVALID)
    check(text.replace(":", " ").replace("null", "nil"), INVALID)
    check(events(("add", a, a), ("read", "null", a)), VALID, "--model=counter")


@given(st.floats(allow_nan=False, allow_infinity=False))
def test_a_printed_float_stays_a_float(number):
    assert parse_fraction(repr(number)) == parse_fraction(f"{number:.17g}") == number


def test_a_last_cell_may_be_unfinished(check):
    text = table("op,value", "write,125", "read,125")
    assert "may be unfinished" in check(text[:-2], INVALID)
    assert "may be unfinished" not in check(text[:-1], VALID)


def test_a_duration_gives_the_other_end(check):
    text = "timestamp,client,op,value,latency_ms,status\n"
    text += "1.0,1,write,1,10,ok\n2.0,2,write,2,1500,ok\n3.0,3,read,1,10,ok\n"
    assert "--field=start=timestamp or --field=end=timestamp" in check(text, BROKEN)
    check(text, VALID, "--field=start=timestamp")
    check(text.replace("1500", "10"), INVALID, "--field=end=timestamp")
    check(text.replace("1500", "10").replace("timestamp", "start"), INVALID)
    assert "needs a unit" in check(text.replace(".0", "000"), BROKEN, "--field=start=timestamp")


def test_a_row_that_may_be_a_comment_is_refused(check):
    text = table("op,value", "write,1", "write,2", "read,1")
    assert ":3: CSV has no comments" in check(text.replace("\n1,", "\n#1,"), BROKEN)
    check(text.replace("\n1,", '\n"#1",'), INVALID)
    check(text.replace("\n", "\n#", 3), INVALID)
    assert ":6: " in check(f"```csv\n{text}```\n", BROKEN)


@pytest.mark.parametrize("reply", ["", "OK", "1", "red"])
@pytest.mark.parametrize(("found", "expected"), [("NotFound", VALID), ("", VALID), ("red", INVALID)])
def test_a_register_has_get_put_and_delete(check, reply, found, expected):
    check(table("op,key,value,output", "PUT,a,red,", f"DELETE,a,,{reply}", f"GET,a,,{found}"), expected)


def test_the_deletion_of_a_named_element_is_no_write(check):
    check(table("op,value", "put,a", "delete,b", "get,a"), UNKNOWN)


def test_a_word_means_nothing_unless_it_is_a_value(check):
    queue = table("op,value,output", "enqueue,red,", "dequeue,,red", "dequeue,,<empty>")
    assert "are read as missing" in check(queue, VALID, "--model=queue")
    check(queue.replace("<empty>", "-1"), INVALID, "--model=queue")
    check(queue.replace("<empty>", "-1"), VALID, "--model=queue", "--missing=-1")
    check(table("op,value", "put,red", "get,NotFound"), INVALID)
    check(table("op,value", "put,empty", "delete,", "get,empty"), INVALID)
    check(table("op,value", "put,1", "put,timeout", "put,2", "get,timeout"), INVALID)
    check(table("op,value", "get,empty"), VALID, '--initial="empty"')


def test_a_program_gets_the_results_for_its_own_model(tmp_path):
    (tmp_path / "history").write_text(table("op,value,output", "enqueue,1,full", "dequeue,,empty"))
    assert [op.value for op in read(tmp_path / "history").ops if op.type == "ok"] == ["full", "empty"]


@pytest.mark.parametrize(
    ("result", "expected", "options"),
    [
        ({"type": "err", "error": "timed out"}, VALID, []),
        ({"Err": "full"}, VALID, []),
        ({"type": "ok"}, INVALID, []),
        ({"type": "moved"}, BROKEN, []),
        ({"type": "moved"}, VALID, ["--type=fail=moved"]),
        ({"type": "ok"}, INVALID, ["--field=result=result.value", "--field=error=result.error"]),
        ({"error": "full"}, BROKEN, ["--field=result=result.value", "--field=error=result.eror"]),
    ],
)
def test_tagged_results(check, result, expected, options):
    rows = [("get", None, {"type": "nil"}), ("set", "p", {"type": "ok"}), ("set", "q", result)]
    rows += [("get", None, {"type": "value", "value": "p"})]
    records = [
        {"op": f, "value": v, "result": r, "start": at, "end": at} for at, (f, v, r) in enumerate(rows)
    ]
    check(json.dumps(records), expected, *options)


def test_short_rows_under_a_wide_header_stay_small(check):
    text = table("op,value" + "," * 16_000, *["write,1"] * 50, "read,1")
    assert max(map(len, csv_text.parse(Path(), text, ",").maps)) == 5
    check(text, VALID)


def test_the_limit_on_title_lines_is_named(check):
    assert "limit of 200 title lines" in check("title\n" * 201 + table("op,value", "write,1"), BROKEN)


def test_evidence_tells_close_times_apart(check):
    assert "(0.000000005 s to 0.000000006 s), but 0.000000001 s before" in check(unseen_write("OK"), INVALID)


@pytest.mark.parametrize("name", ["out.edn", "out.json"])
def test_an_export_keeps_the_code_and_status_of_an_error(tmp_path, name):
    ops = [
        Op(0, 0, "invoke", 0, "write", value=1),
        Op(1, 1, "fail", 0, "write", value=1, error="x", code="conflict", status=409),
    ]
    (tmp_path / "in.jsonl").write_bytes(b"\n".join(map(encode, ops)))
    assert cli.main(["export", str(tmp_path / "in.jsonl"), str(tmp_path / name)]) == 0
    history = read(tmp_path / name)
    assert (list(history.ops), list(history.warnings)) == (ops, [])


@pytest.mark.parametrize("error", ["key not found", "NoSuchKey", "ErrNoKey", "redis: nil"])
def test_a_read_whose_error_is_a_missing_key_shows_a_lost_write(check, error):
    check(table("op,value,error", "put,1,", f"get,,{error}"), INVALID)
    check(table("op,value,ok,error", "put,1,true,", f"get,,false,{error}"), INVALID)
    check(table("op,value,error", f"get,,{error}", "put,1,", "get,1,"), VALID)


def test_the_errors_of_dropped_reads_are_quoted(check):
    failed = events(("write", 1, 1), ("read", "null", 1)) + (
        '{"index":4,"time":4,"type":"invoke","process":0,"f":"read"}\n'
        '{"index":5,"time":5,"type":"fail","process":0,"f":"read","error":"no rows"}\n'
    )
    for text in (table("op,value,error", "put,1,", "get,1,", "get,,no rows"), failed):
        assert "--missing='no rows'" in check(text, VALID)
        check(text, INVALID, "--missing=no rows")


def test_all_unknown_statuses_get_a_safe_suggestion(check):
    rows = ("op,value,status", "get,,not_found", "put,1,ok", "put,2,error", "put,3,failed", "get,1,ok")
    advice = "--missing=not_found --type=info=error --type=info=failed"
    assert advice in check(table(*rows), BROKEN)
    check(table(*rows), VALID, *advice.split())
    check(table(*rows, "get,,not_found"), INVALID, *advice.split())
