"""Loads the plugin for `pytest harness/`, without adding its options to other suites."""

from __future__ import annotations

import pytest

from splitbrain import _autoload


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    # `pytest_plugins` only works in files read before collection. With `pytest .`, this file is read later.
    if not _autoload.is_loaded(pluginmanager):
        _autoload.load(pluginmanager)
