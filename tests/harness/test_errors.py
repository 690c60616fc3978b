"""Exceptions in a line."""

from __future__ import annotations

import importlib
import json
from collections.abc import Callable
from pathlib import Path

import pytest

from splitbrain.harness.errors import describe_exception
from splitbrain.harness.worlds import ClientError


def of(call: Callable[[], object]) -> str:
    try:
        call()
    except Exception as error:
        return describe_exception(error)
    raise AssertionError


def test_the_place_is_the_users_line_however_deep_in_pythons_library_it_was_raised() -> None:
    def call() -> None:
        json.loads("{")

    line = call.__code__.co_firstlineno + 1
    assert of(call).startswith("JSONDecodeError: Expecting property name")
    assert of(call).endswith(f"({__file__}:{line})")


def test_the_place_of_a_syntax_error_is_where_it_is_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "no_python_at_all.py"
    file.write_text("\ndef program(:\n")
    monkeypatch.syspath_prepend(tmp_path)
    said = f"SyntaxError: invalid syntax ({file}:2)"
    assert of(lambda: importlib.import_module("no_python_at_all")) == said


def test_what_was_never_raised_has_no_place() -> None:
    assert describe_exception(ValueError("why")) == "ValueError: why"


def test_of_what_an_installed_package_raised_the_place_is_the_line_that_called_it() -> None:
    def call() -> None:
        pytest.ExceptionInfo.for_later().match("")

    assert of(call).endswith(f"({__file__}:{call.__code__.co_firstlineno + 1})")


def test_what_the_clients_process_has_told_gets_no_second_place() -> None:
    def call() -> None:
        raise ClientError("KeyError: 'value' (mine.py:7)")

    assert of(call) == "KeyError: 'value' (mine.py:7)"
