"""EDN: what Jepsen writes is read, and what we write is read back."""

import json
import math
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.history import edn


def read(text: str) -> list[Any]:
    return [value for _, value in edn.loads(text)]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("nil", None),
        ("true", True),
        ("-12", -12),
        ("12N", 12),
        ("1.5e3", 1500.0),
        ("2.0M", 2.0),
        ("1/4", 0.25),
        (":jepsen.history/ok", ":jepsen.history/ok"),
        (r'"a\"b\n"', 'a"b\n'),
        (r"\a", "a"),
        (r"\newline", "\n"),
        ("symbol", "symbol"),
        ("[1, 2 3]", [1, 2, 3]),
        ("(1 2)", [1, 2]),
        ("#{2 1}", [1, 2]),
        ("#{{:b 1, :a 2} [3]}", [[3], {":a": 2, ":b": 1}]),
        ("{:a 1, 2 nil}", {":a": 1, 2: None}),
        ("{[1 2] 3}", [[[1, 2], 3]]),
        ("#jepsen.history.Op{:f :read}", {":f": ":read"}),
        (
            '#object[java.net.SocketException 0x7b "reset: [1 2"]',
            ["java.net.SocketException", 123, "reset: [1 2"],
        ),
        ('#"a[bc"', "a[bc"),
        ('#inst "2026-01-01"', "2026-01-01"),
        ("[1 #_ 2 3]", [1, 3]),
        ("[1 #_ [2 2] #_ #_ 5 6 3]", [1, 3]),
        ("; a comment\n7 ; another", 7),
    ],
)
def test_every_form_of_a_history_is_read(text: str, value: Any) -> None:
    assert read(text) == [value]


@pytest.mark.parametrize(
    ("one", "other"), [(":x", '"x"'), ("{:x 1}", '{"x" 1}'), ("1", '"1"'), ("[2 1]", "#{2 1}")]
)
def test_what_edn_tells_apart_is_two_values(one: str, other: str) -> None:
    assert read(one) != read(other)


@pytest.mark.parametrize(
    ("one", "other"), [("#{1 [2] :a}", "#{:a 1 [2]}"), ("[1 2]", "(1, 2)"), ("{1 2 3 4}", "{3 4 1 2}")]
)
def test_what_edn_takes_for_equal_is_one_value(one: str, other: str) -> None:
    assert read(one) == read(other)


@pytest.mark.parametrize(
    ("text", "value"),
    [("0", 0), ("nil", None), ("null", None), (":x", ":x"), ('{"x": 0}', {"x": 0}), ("{x 0}", {"x": 0})],
)
def test_a_value_on_the_command_line_is_edn_or_json(text: str, value: Any) -> None:
    assert edn.parse_value(text) == value


def test_forms_know_their_line() -> None:
    assert list(edn.loads('1\n;x\n"a\nb" [\n]\n2')) == [(1, 1), (3, "a\nb"), (4, []), (6, 2)]


def test_an_enclosing_vector_gives_its_elements() -> None:
    assert list(edn.loads("[{:a 1}\n {:a 2}]", enclosed=True)) == [(1, {":a": 1}), (2, {":a": 2})]


@pytest.mark.parametrize(
    ("text", "line", "at_end"),
    [("[1\n(2]", 2, False), ("1\n]", 2, False), ("{:a}", 1, False), ("\n{:a 1", 2, True), ('"abc', 1, True)],
)
def test_what_is_not_edn_is_named_by_line(text: str, line: int, at_end: bool) -> None:
    with pytest.raises(edn.EdnError) as raised:
        read(text)
    assert (raised.value.line, raised.value.at_end) == (line, at_end)


def test_special_numbers_are_written_and_read() -> None:
    assert read(edn.dumps([math.inf, -math.inf])) == [[math.inf, -math.inf]]
    assert math.isnan(read(edn.dumps(math.nan))[0])


values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text() | st.integers(), inner),
    max_leaves=20,
)


@given(values)
def test_what_is_written_is_read_back(value: Any) -> None:
    assert read(edn.dumps(value)) == [value]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (r"\u0041", "A"),
        (r"[\a\b \( \formfeed \o101]", ["a", "b", "(", "\f", "A"]),
        (r'"\u0041\ud83d\ude00"', "A😀"),
        (
            "[a#b a:b a'b größe my.ns/name / - +a]",
            ["a#b", "a:b", "a'b", "größe", "my.ns/name", "/", "-", "+a"],
        ),
        ("#:a{:b 1, :c/d 2, :_/e 3, 4 5}", {":a/b": 1, ":c/d": 2, ":e": 3, 4: 5}),
        ("#:a {:b {:c 1}}", {":a/b": {":c": 1}}),
        ("[+1 -0 1M 1e2 12345678901234567890N]", [1, 0, 1.0, 100.0, 12345678901234567890]),
        ('#uuid "F81D4FAE-7DEC-11D0-A765-00A0C91E6BF6"', "f81d4fae-7dec-11d0-a765-00a0c91e6bf6"),
        ("[#_ #a/b 1 #a/b #_ 2 3 #_foo 4]", [3, 4]),
        (r'#"\d+"', r"\d+"),
        ('#{a "a"}', ["a", "a"]),
    ],
)
def test_the_reader_follows_the_specification(text, value):
    assert read(text) == [value]


@pytest.mark.parametrize(
    "text",
    [
        *("007", "-1a", ".5", "1.5.2", "a/b/c", "/a", "'a", "#", "#1", "^:meta a", "1/0", "١"),
        *("\\ ", r"\abc", r"\u00", r"\ud800", r'"\q"', r'"\ud800"'),
        *("#_", "[1 #_]", "#a/b", "[#a/b]", "{:a 1 :a 2}", "{[1] 1 [1] 2}", "#{1 1}"),
    ],
)
def test_the_reader_refuses_what_the_specification_forbids(text):
    with pytest.raises(edn.EdnError):
        read(text)


@pytest.mark.parametrize(
    "text", ["::1", ":", ":1", ":a b", ":/", ":/a", ":a/", ":a/b/c", ":a:", ":a\\b", ":a@b"]
)
def test_a_string_that_is_no_legal_keyword_is_written_as_a_string(text):
    assert edn.dumps(text) == json.dumps(text)
    assert read(edn.dumps(text)) == [text]


def test_an_integer_beyond_64_bits_is_written_with_its_suffix():
    assert edn.dumps([2**63 - 1, 2**63, ":a/b"]) == f"[{2**63 - 1} {2**63}N :a/b]"


def test_enclosing_vectors_may_follow_each_other_and_be_discarded():
    assert list(edn.loads("[1] #_[2 [3]]\n(4)", enclosed=True)) == [(1, 1), (2, 4)]


@pytest.mark.parametrize("text", ["[" * 300 + "]" * 300, "[" * 100_000, "9" * 5000, "0x" + "f" * 5000])
def test_a_typed_value_that_is_too_large_is_an_error(text):
    with pytest.raises(edn.EdnLimitExceeded):
        edn.parse_value(text)
