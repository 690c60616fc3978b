"""Each rule of the grammar in `formats/hcl.py`, and the errors."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from splitbrain.impl.formats import hcl


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("", {}),
        (
            'a = 1, b = -0x1F\nc = 010 d = 1.5e1 e = true f = "x"',
            {"a": 1, "b": -31, "c": 8, "d": 15.0, "e": True, "f": "x"},
        ),
        (
            '# one\nlist = ["a", 1, [true], {b = 2},] // two\n/* three */',
            {"list": ["a", 1, [True], {"b": 2}]},
        ),
        ('service "web" { port = 80 }', {"service": [{"web": [{"port": 80}]}]}),
        ("ports { http = 1 }\nports = { dns = 2 }", {"ports": [{"http": 1}, {"dns": 2}]}),
        ("join = [1]\njoin = [2]\nnode = 1\nnode = 2", {"join": [1, 2], "node": 2}),
        (r'a = "\t\"\u00e9\x41\101\\"', {"a": '\t"éAA\\'}),
        ('a = "x ${f("y\n")} z"', {"a": 'x ${f("y\n")} z'}),
        ("a = <<EOF\n  one\ntwo\nEOF\nb = 1", {"a": "  one\ntwo\n", "b": 1}),
        ("a = <<-EOF\n    one\n  two\n  EOF\n", {"a": "  one\ntwo\n"}),
        ("a = <<-EOF\n    one\ntwo\n  EOF\n", {"a": "    one\ntwo\n"}),
        (
            '{"key": {"a": {"policy": "read"}}, "key": {"b": null}}',
            {"key": [{"a": [{"policy": "read"}]}, {"b": ""}]},
        ),
    ],
)
def test_text_means_what_it_means_to_consul(text: str, value: dict[str, Any]) -> None:
    assert hcl.parse(text) == value


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("a = 1\nb = ?", "At 2:5: unexpected character '?'"),
        ("a = 1\nb = c", "At 2:5: expected a value, found 'c'"),
        ('a "b" = 1', "At 1:7: expected {, found '='"),
        ("a {\n b = 1\n", "At 3:1: expected a key or }, found the end of the text"),
        ("a = [1 2]", "At 1:8: expected a comma or ], found a value"),
        ('a = "b', "At 1:7: the string has no closing quote"),
        ('a = "\\q"', "At 1:6: unknown escape sequence"),
        ("a = <<EOF\nb", "At 1:5: the heredoc has no closing line EOF"),
        ("a = 08", "At 1:5: a leading 0 allows only octal digits"),
        ("/* a", "At 1:1: the comment has no closing */"),
        ("a = <b", "At 1:5: a heredoc starts with <<MARK and a line break"),
        ("a = 1\na {}", "At 2:1: 'a' is repeated with a different type"),
        ('{"a": 1,\n "b" 2}', "At 2:6: Expecting ':' delimiter"),
    ],
)
def test_an_error_names_its_line_and_column(text: str, error: str) -> None:
    with pytest.raises(hcl.HclError) as raised:
        hcl.parse(text)
    assert str(raised.value) == error


def test_a_single_block_becomes_plain_and_several_become_a_list() -> None:
    text = 'ports { http = 1 }\ncheck { id = "a" }\ncheck { id = "b" }\nservices = [{ name = "c" }]'
    assert hcl.unwrap_blocks(hcl.parse(text)) == {
        "ports": {"http": 1},
        "check": [{"id": "a"}, {"id": "b"}],
        "services": [{"name": "c"}],
    }


@given(st.text('ab1"{}[]=,\n\\$<-#/*. ', max_size=40))
@example("a" + "{a" * 10_000)
@example("a=" + "[" * 10_000)
@example('{"a":' * 10_000)
@example("a = 1" + "0" * 5000)
@example('{"a": 1' + "0" * 5000)
def test_no_text_does_more_harm_than_an_error(text: str) -> None:
    try:
        hcl.parse(text)
    except hcl.HclError as error:
        assert 1 <= error.line <= text.count("\n") + 1
