"""What is shown while a run goes on."""

from __future__ import annotations

import io
import threading
import time

import pytest

from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.run.compilation_progress import show_compilation_progress
from splitbrain.harness.run.progress import ProgressDisplay
from splitbrain.harness.support.kernels.cache import COMPILATION, CompilationTimeTracker
from splitbrain.harness.test import FaultChartStyle


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("columns", "shown"),
    [
        (
            200,
            [
                "register-partition",
                "s",
                "main",
                "ops/s",
                "ok 1",
                "rejected 0",
                "unknown 0",
                "partition leader",
            ],
        ),
        (60, ["s", "ok 1", "rejected 0", "unknown 0", "partition leader"]),
        (20, ["s", "ok 1"]),
    ],
)
def test_a_narrow_terminal_has_the_figures_that_matter_most(
    columns: int, shown: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", str(columns))
    monkeypatch.setenv("TERM", "xterm")
    mark = FaultChartStyle("partition", frozenset({"start-partition"}), frozenset({"stop-partition"}), "red")
    progress = ProgressDisplay("register-partition", (mark,), Terminal())
    progress.on_phase("main")
    progress.on_event(Op(0, 0, "invoke", 0, "read"))
    progress.on_event(Op(1, 1, "ok", 0, "read"))
    for index in (2, 3):
        progress.on_event(Op(index, index, "info", NEMESIS, "start-partition", value={"target": "leader"}))
    line = progress.render_status()
    assert line.cell_len <= columns
    for part in shown:
        assert part in line.plain


def test_ctrl_c_at_the_very_beginning_leaves_the_terminal_its_cursor(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(thread: threading.Thread) -> None:
        raise KeyboardInterrupt

    monkeypatch.setenv("TERM", "xterm")
    terminal = Terminal()
    with monkeypatch.context() as beginning, pytest.raises(KeyboardInterrupt):
        beginning.setattr("rich.live._RefreshThread.start", interrupted)
        with ProgressDisplay("register", (), terminal).show_status_line():
            pass
    assert terminal.getvalue().rfind("\x1b[?25h") > terminal.getvalue().rfind("\x1b[?25l") >= 0


def test_whoever_waits_for_kernels_is_told_how_many_are_done(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("splitbrain.harness.run.compilation_progress._PLAIN_SECONDS", 0.01)
    told = io.StringIO()
    with show_compilation_progress("register", told):
        COMPILATION.on_start()
        try:
            for done in (7, 8):
                monkeypatch.setattr(
                    "splitbrain.harness.support.kernels.cache.count_compiled_kernels", lambda done=done: done
                )
                deadline = time.monotonic() + 10
                while f"register  compiling kernels: {done} done" not in told.getvalue():
                    assert time.monotonic() < deadline, told.getvalue()
                    time.sleep(0.01)
        finally:
            COMPILATION.on_end()


def test_nobody_is_told_of_kernels_whose_file_is_closed() -> None:
    """Another test compiled a kernel after a command line had told of kernels on a terminal that was gone."""
    before = COMPILATION.tell
    with io.StringIO() as file, show_compilation_progress("run", file):
        assert COMPILATION.tell is not before
    assert COMPILATION.tell is before
    heard = CompilationTimeTracker()
    heard.tell = lambda line: print(line, file=file)
    heard.on_start()
    heard.on_end()


def test_a_run_says_once_that_it_goes_past_its_time_limit() -> None:
    progress = ProgressDisplay("register", (), output := io.StringIO(), is_brief=True)
    for phase in ("main", "overtime", "recovery", "overtime"):
        progress.on_phase(phase)
    assert output.getvalue().count("goes on past its time limit") == 1
