"""Loads the plugin for `pytest harness/`, without adding its options to other suites."""

from __future__ import annotations

from pathlib import Path

import pytest

from splitbrain import ROOT, _autoload


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    _refuse_other_copy()
    # `pytest_plugins` only works in files read before collection. With `pytest .`, this file is read later.
    if not _autoload.is_loaded(pluginmanager):
        _autoload.load(pluginmanager)


def _refuse_other_copy() -> None:
    """Raise UsageError if pytest has imported splitbrain from elsewhere, so that it would test other code."""
    own, imported = Path(__file__).resolve().parent, (ROOT / "splitbrain" / "harness").resolve()
    if own != imported:
        raise pytest.UsageError(
            f"{own} would test the copy of splitbrain in {ROOT}, and not its own checkout: "
            f"run `python -m pytest` in {own.parent}, or install it with `pip install -e {own.parent}`"
        )
