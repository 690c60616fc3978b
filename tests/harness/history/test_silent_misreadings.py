"""Files that invite a silent misreading get the right values, a warning, or a refusal with its remedy."""

import json

import pytest

from splitbrain.harness.history import BrokenHistory, csv_text
from splitbrain.harness.history.formats import ReadOptions, read_with_options


@pytest.fixture
def load(tmp_path):
    def run(text, **options):
        (tmp_path / "history").write_text(text)
        return read_with_options(tmp_path / "history", ReadOptions(**options))

    return run


def table(name, cells):
    rows = ["a,write,1,1,2", "b,write,2,3,4", "a,read,,5,6", "a,read,2,7,8"]
    return f"process,f,value,start,end,{name}\n" + "".join(map("{},{}\n".format, rows, cells))


@pytest.mark.parametrize(("name", "cells"), [("item", "xxyx"), ("slot", "1121"), ("item", "xyxx")])
def test_a_field_that_looks_like_the_key_is_refused(load, name, cells):
    with pytest.raises(BrokenHistory, match=f"--field=key={name} .*--ignore-field={name}"):
        load(table(name, cells))
    assert len({op.key for op in load(table(name, cells), fields={"key": [name]}).ops}) == 2
    assert {op.key for op in load(table(name, cells), ignored=[name]).ops} == {None}


@pytest.mark.parametrize("cells", ["xxxx", "wxyz", "xyxx", "xxyy"])
def test_a_constant_unique_or_derived_field_is_no_key(load, cells):
    assert "unknown fields are ignored: tag" in str(load(table("tag", cells)).warnings)


def test_own_words_for_outcomes_need_their_option(load):
    text = table("state", ["done", "lost", "done", "done"])
    with pytest.raises(BrokenHistory, match="--field=type=state"):
        load(text)
    with pytest.raises(BrokenHistory, match="--type=ok=done"):
        load(text, fields={"type": ["state"]})
    history = load(text, types={"done": "ok", "LOST": "info"})
    assert [op.type for op in history.ops][1::2] == ["ok", "info", "ok", "ok"]


@pytest.mark.parametrize(
    ("python", "same"),
    [
        ("{1, 2}", "#{1 2}"),
        ("{1, 2, 3}", "#{1 2 3}"),
        ("set()", "#{}"),
        ("[frozenset({-1}), (None, True)]", "[#{-1} [nil true]]"),
        ("{1: 2}", "{1 2}"),
        (r"""['a\nb', 'c"d', "e'f"]""", r"""["a\nb", "c\"d", "e'f"]"""),
        ("[np.int64(1), np.float64(0.5), np.str_('a'), np.True_]", '[1, 0.5, "a", true]'),
        ("np.int64(1)", "1"),
        ('{"a" "b"}', '{"a": "b"}'),
    ],
)
def test_a_cell_may_hold_a_value_of_python(python, same):
    value = csv_text.parse_cell(python, "here")
    assert not isinstance(value, str)
    assert value == csv_text.parse_cell(same, "here")


def test_another_object_of_python_is_refused():
    with pytest.raises(ValueError, match="write the value as JSON"):
        csv_text.parse_cell("[Decimal('1')]", "here")


EVENTS = json.dumps([{"process": 0, "type": one, "f": "write", "value": 1} for one in ("invoke", "ok")])


@pytest.mark.parametrize("form", ['{"events":E,"events":E}', '{"run":{"events":E,"events":E}}'])
def test_a_repeated_array_is_refused(load, form):
    with pytest.raises(BrokenHistory, match="same field twice: join"):
        load(form.replace("E", EVENTS))


def test_nan_is_refused_with_a_remedy(load):
    with pytest.raises(BrokenHistory, match="no NaN: replace it by null"):
        load(EVENTS.replace("1", "NaN"))


def test_a_tagged_vector_is_no_comment(load):
    assert len(load("#jepsen/history [{:process 0 :type :invoke :f :read} {:process 0 :type :ok}]")) == 2


@pytest.mark.parametrize("order", [list, sorted])
def test_operations_around_midnight_are_refused_in_any_order(load, order):
    rows = order(["23:59:01,23:59:02,0,write,1\n", "00:00:01,00:00:02,1,read,1\n"])
    with pytest.raises(BrokenHistory, match="midnight: add the dates"):
        load("start,end,process,f,value\n" + "".join(rows))


def test_events_that_are_sorted_across_midnight_are_refused(load):
    rows = "00:00:01,1,invoke,read,\n00:00:02,1,ok,read,1\n23:59:01,0,invoke,write,1\n23:59:02,0,ok,write,1\n"
    with pytest.raises(BrokenHistory, match="midnight: add the dates"):
        load("time,process,type,f,value\n" + rows)


def test_go_prints_a_zone_without_a_name_as_its_offset(load):
    row = "0,write,1,2026-01-31 12:00:00 +0100 +01,2026-01-31 16:30:01 +0530 +0530 m=+1.5\n"
    assert [op.time for op in load("process,f,value,start,end\n" + row).ops] == [0, 10**9]


@pytest.mark.parametrize(
    "text",
    [
        "process,f,value,start,end,status,error\n0,write,1,1,2,ok,timeout\n",
        "process,type,f,value,error\n0,invoke,write,1,\n0,ok,write,1,timeout\n",
    ],
)
def test_ok_beside_an_error_gets_a_warning(load, text):
    history = load(text)
    assert history.ops[1].type == "ok"
    assert "are ok but have an error" in str(history.warnings)


@pytest.mark.parametrize(
    ("cell", "value"),
    [(r"{1: '\ud800'}", r"{1: '\ud800'}"), ("{1: 'é😀'}", {1: "é😀"}), (r"['\ud800']", r"['\ud800']")],
)
def test_half_of_a_surrogate_pair_in_a_cell_stays_text(cell, value):
    assert csv_text.parse_cell(cell, "place") == value
