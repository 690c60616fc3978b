"""Gives `pytest harness/` the options of a run; a suite beside it that does not ask for them has none."""

from __future__ import annotations

import pytest

from splitbrain._compat import autoload


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    # `pytest_plugins` is only for files that are read before the collection, and with `pytest .` this is not.
    if not autoload.is_loaded(pluginmanager):
        autoload.load(pluginmanager)


def pytest_configure(config: pytest.Config) -> None:
    # In a clone, pyproject.toml turns warnings into errors. An adapter that uses old names must still run.
    config.addinivalue_line("filterwarnings", r"default:.* splitbrain\.:DeprecationWarning")
