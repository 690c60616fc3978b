"""Remedies for syntax errors in TOML files."""

import pytest

from splitbrain.harness.text_files import InvalidToml, parse_toml


@pytest.mark.parametrize("line", ["a = {}", "a = {}  # why", 'a = ["b", {}]', "a = {{b = {}}}"])
@pytest.mark.parametrize("text", ["4s", "kill", "partition:leader"])
def test_bare_text_needs_quotes(line, text):
    with pytest.raises(InvalidToml, match=f'needs quotes, as in "{text}"'):
        parse_toml(line.format(text), "plan.toml", "")
