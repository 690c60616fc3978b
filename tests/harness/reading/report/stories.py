"""Builds stored runs, event by event, for the tests of explanations."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.harness.history import COMPARE, History
from splitbrain.harness.reading import report
from splitbrain.harness.reading.report import run_files, run_logs
from splitbrain.harness.reading.report.account import build_account
from splitbrain.harness.reading.report.explanation import build_explanations, list_findings
from splitbrain.harness.run.checking import check_history_and_decide_outcome
from splitbrain.harness.support.terminal import make_printable


def explain_run(directory: Path) -> list[str]:
    """Return the sentences of the run's explanations."""
    run = run_files.load(directory)
    findings = list_findings(run)
    logs = run_logs.read_logs(run, findings[-1].at) if findings else []
    explanations = build_explanations(build_account(run, logs), findings)
    return [make_printable(line) for one in explanations for line in one.sentences]


class Story:
    """A run of three nodes, written event by event."""

    def __init__(self, run: Any, directory: Path) -> None:
        self.run, self.directory = run, directory
        run.events, run.logs, run.results = [], {}, None

    def call(self, at: float, node: str, f: str, value: Any = None, result: Any = None, **more: Any) -> None:
        process = len(self.run.events)
        self.run.add(at - 0.002, "invoke", process, f, node=node, value=value, **more)
        self.run.add(at, "ok", process, f, node=node, value=value if result is None else result, **more)

    def act(self, at: float, f: str, value: Any) -> None:
        self.run.add(at - 0.001, "info", "nemesis", f)
        self.run.add(at, "info", "nemesis", f, value=value)

    def inject(self, kind: str, begin: float, end: float, stop: Any = None, **value: Any) -> None:
        self.act(begin, f"start-{kind}", value)
        self.act(end + 0.001, f"stop-{kind}", {"cut": [], "nodes": value.get("nodes", []), **(stop or {})})

    def read_stale_value(self, at: float, node: str) -> None:
        self.call(0.1, "n1", "write", 1, key="r1")
        self.call(0.2, "n1", "write", 2, key="r1")
        self.call(0.3, "n1", "read", None, 2, key="r1")
        self.call(at, node, "read", None, 1, key="r1")
        self.call(30, "n1", "write", 3, key="r0")

    def compare(self, **differences: Any) -> None:
        found = {"differing": len(differences), "differences": differences}
        self.act(40, COMPARE, {"nodes": ["n1", "n2", "n3"], "keys": 9, "waited": 5.0, **found})

    def explain(self, *checkers: Any, problems: Any = ()) -> list[str]:
        results = check_history_and_decide_outcome(
            History(self.run.ops()), checkers or [Linearizable("cas-register")], problems
        )
        self.run.write(self.directory)
        (self.directory / "verdicts.json").write_bytes(msgspec.json.encode(results))
        return explain_run(self.directory)


def read_top(story):
    """Return the visible text of the verdict's box, its folded text, and the whole page."""
    page = report.write(story.directory).read_text()
    box = page.partition('<section class="verdict')[2].partition(">")[2].partition("</section>")[0]
    shown, _, folded = box.partition("</summary>")
    return *(" ".join(re.sub("<[^>]*>", " ", part).split()) for part in (shown, folded)), page
