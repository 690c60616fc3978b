"""Loads the plugin for `pytest harness/`, without adding its options to other suites."""

from __future__ import annotations

import pytest

from splitbrain._compat import autoload


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    # `pytest_plugins` only works in files read before collection. With `pytest .`, this file is read later.
    if not autoload.is_loaded(pluginmanager):
        autoload.load(pluginmanager)


def pytest_configure(config: pytest.Config) -> None:
    # In a clone, pyproject.toml turns warnings into errors. An adapter that uses old names must still run.
    config.addinivalue_line("filterwarnings", r"default:.* splitbrain\.:DeprecationWarning")
