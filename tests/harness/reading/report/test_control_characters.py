"""No control character of a user's text reaches a page."""

from tests.support.commands import PYTEST, run

TEST = r"""
import pytest

@pytest.mark.splitbrain(world="sim", nodes=1)
def test_text(cluster):
    cluster.client("n1").write("x", 1)
    raise AssertionError("a\x00b\x07c\u202ed é")
"""


def test_an_assertions_control_characters_are_escaped(tmp_path):
    (tmp_path / "test_text.py").write_text(TEST, encoding="utf-8")
    assert run(PYTEST, tmp_path).returncode == 1
    for name in ("latest/report.html", "index.html"):
        page = (tmp_path / "store" / name).read_text(encoding="utf-8")
        assert not {"\x00", "\x07", "\u202e"} & set(page)
        assert r"a\x00b\x07c\u202ed é" in page
