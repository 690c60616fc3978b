"""Remedies for syntax errors in TOML files."""

import pytest

from splitbrain.harness.support.text_files import InvalidToml, parse_toml


@pytest.mark.parametrize("line", ["a = {}", "a = {}  # why", 'a = ["b", {}]', "a = {{b = {}}}"])
@pytest.mark.parametrize("text", ["4s", "kill", "partition:leader"])
def test_bare_text_needs_quotes(line, text):
    with pytest.raises(InvalidToml, match=f'needs quotes, as in "{text}"'):
        parse_toml(line.format(text), "plan.toml", "")


@pytest.mark.parametrize("text", ["```toml\na = 1\n```\n", "a = 1\n```"])
def test_a_markdown_fence_is_named(text):
    with pytest.raises(InvalidToml, match=r"at line \d, column 1\): this is a Markdown fence"):
        parse_toml(text, "plan.toml", "")
