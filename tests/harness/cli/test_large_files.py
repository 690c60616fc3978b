"""`splitbrain check` shows its progress in a large file."""

import io

from splitbrain.harness.cli._large_files import show_reading_progress


def test_only_a_terminal_shows_progress():
    terminal, pipe = io.StringIO(), io.StringIO()
    terminal.isatty = lambda: True
    for file in (terminal, pipe):
        with show_reading_progress(file) as show:
            show(0.5)
            show(0.501)
    assert terminal.getvalue().split("\r\x1b[K") == ["", "splitbrain check: reading: 50%", ""]
    assert pipe.getvalue() == ""
