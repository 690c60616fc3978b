"""Kept failures as pytest tests: one for each route of each entry.

They take minutes, so they run only if an argument or `testpaths` names `kept-failures/` or a part of it. Any
other session that comes across them skips them, and imports no more of the harness than this file.
"""

from __future__ import annotations

import argparse
import math
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from splitbrain.harness.reading.kept import DIRECTORY

if TYPE_CHECKING:
    from splitbrain.harness.campaigns.keeping.proving import Proof, ProofOptions
    from splitbrain.harness.reading.kept.entries import KeptFailure, Route

SUMMARY = "splitbrain kept failure"
"""The user property of a report that says what the runs have shown."""

_OPEN_SECONDS = 120.0
"""How long an open failure is rerun if it does not return."""
_APPLIED_OPTIONS = ("agent", "setting", "store", "limit")


class KeptFile(pytest.File):
    """A failure.toml."""

    def collect(self) -> Iterator[pytest.Item]:
        if not self._is_asked_for():
            yield SkippedItem.from_parent(self, name=self.path.parent.name)
            return
        from splitbrain.harness.reading.kept.entries import InvalidEntry, read_entry

        try:
            entry = read_entry(self.path.parent)
        except InvalidEntry as error:
            raise self.CollectError(str(error)) from error
        for number, route in enumerate(entry.routes, 1):
            name = entry.name if number == 1 else f"{entry.name}-route-{number}"
            yield KeptItem.from_parent(self, name=name, entry=entry, route=route)

    def _is_asked_for(self) -> bool:
        start, kept = self.config.invocation_params.dir, self.path.parents[1].resolve()
        named = (start / str(argument).partition("::")[0] for argument in self.config.args)
        return any(path.resolve().is_relative_to(kept) for path in named)


class _EntryItem(pytest.Item):
    def reportinfo(self) -> tuple[Path, int, str]:
        return self.path, 0, self.name


class SkippedItem(_EntryItem):
    """An entry that no argument has asked for."""

    def runtest(self) -> None:
        raise pytest.skip.Exception(f"run `pytest {DIRECTORY}/` for this", _use_item_location=True)


class KeptItem(_EntryItem):
    """The reruns of one route."""

    def __init__(self, *, entry: KeptFailure, route: Route, **arguments: Any) -> None:
        super().__init__(**arguments)
        self._entry, self._route = entry, route

    def runtest(self) -> None:
        proof, entry = self._prove(), self._entry
        message = proof.message
        if entry.is_open and proof.result == "gone":
            message = (
                f'It has stopped failing. {message} Set status = "fixed" in {self.nodeid.partition("::")[0]}.'
            )
        self.user_properties.append((SUMMARY, _clean(f"{self.name} ({entry.status}): {message}")))
        if entry.is_open and proof.result == "unsupported":
            raise pytest.skip.Exception(_clean(message), _use_item_location=True)
        if entry.is_open and proof.result in ("returned", "gone", "too few runs"):
            pytest.xfail(
                _clean(entry.reason if proof.result == "returned" else f"{message} ({entry.reason})")
            )
        if proof.result != "gone":
            pytest.fail(_clean(proof.describe()), pytrace=False)

    def _prove(self) -> Proof:
        from splitbrain.harness.campaigns.keeping.proving import Proof, prove_route
        from splitbrain.harness.options import WrongOption
        from splitbrain.harness.reading.kept.entries import InvalidEntry, read_entries

        try:
            others = read_entries(self._entry.directory.parent)
            return prove_route(self._entry, self._route, others, self._build_options())
        except (InvalidEntry, WrongOption) as error:
            return Proof("no verdict", str(error))

    def _build_options(self) -> ProofOptions:
        from splitbrain.harness.campaigns.keeping.changes import apply_agent_and_settings
        from splitbrain.harness.campaigns.keeping.proving import ProofOptions
        from splitbrain.harness.campaigns.shrinking.script_runs import compute_default_parallelism
        from splitbrain.harness.options import TABLE, read_options
        from splitbrain.harness.store import location

        given = read_options(self.config.option)
        typed = {str(word).partition("=")[0] for word in self.config.invocation_params.args}
        for option in TABLE:
            if (
                option.attribute in given.given
                and f"--{option.name}" in typed
                and option.name not in _APPLIED_OPTIONS
            ):
                self.user_properties.append((SUMMARY, f"--{option.name} has no effect on kept failures."))
        changes = argparse.Namespace(agent=given.agent, setting=given.setting, world=None)
        workers = getattr(self.config, "workerinput", {}).get("workercount", 1)
        root = Path(given.store)
        if "store" not in given.given:
            root = location.find_default_store(self.path.parents[2])
            self.user_properties += [(SUMMARY, _clean(line)) for line in location.explain_default_store(root)]
        return ProofOptions(
            root,
            self._show_progress,
            budget=_OPEN_SECONDS if self._entry.is_open else math.inf,
            jobs=max(1, compute_default_parallelism() // workers),
            expects_failure=self._entry.is_open,
            change=lambda spec: apply_agent_and_settings(changes, spec),
        )

    def _show_progress(self, line: str) -> None:
        terminal, capture = map(self.config.pluginmanager.get_plugin, ("terminalreporter", "capturemanager"))
        if (
            terminal is not None
            and not hasattr(self.config, "workerinput")
            and self.config.option.verbose >= 0
        ):
            with capture.global_and_fixture_disabled() if capture else nullcontext():
                terminal.write_line(_clean(f"  {line}"))


def _clean(text: str) -> str:
    from splitbrain.harness.support.secrecy import hide_recent_secrets
    from splitbrain.harness.support.terminal import make_printable

    return "\n".join(map(make_printable, hide_recent_secrets(text).split("\n")))


def write_summary(terminal: Any, reports: list[pytest.TestReport]) -> None:
    """Print what the runs of each kept failure have shown. Under pytest-xdist, only the reports know."""
    lines = {str(value) for report in reports for name, value in report.user_properties if name == SUMMARY}
    if lines:
        terminal.section("kept failures")
    for line in sorted(lines):
        terminal.write_line(line)
