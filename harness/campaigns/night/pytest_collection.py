"""Asks pytest for the tests of a night file's [[tests]] tables, and makes an entry of each.

A file that pytest skips or cannot import is an entry too, so that it has a result and stops no other test.
"""

from __future__ import annotations

import shlex
import tempfile
from collections.abc import Sequence
from contextlib import closing
from functools import cache
from pathlib import Path

from msgspec.structs import replace
from pytest import ExitCode

from splitbrain.harness import limits
from splitbrain.harness.campaigns.night.plan import PlanError
from splitbrain.harness.campaigns.night.pytest_messages import Listed, Message, Request
from splitbrain.harness.campaigns.night.pytest_process import PytestProcess, get_test_file
from splitbrain.harness.campaigns.night.pytest_secrets import collect_secrets
from splitbrain.harness.store.night import EntryRecord
from splitbrain.harness.store.redaction import hide_parameters
from splitbrain.harness.support.secrecy import Secrets


def collect_entries(tables: Sequence[EntryRecord], root: Path) -> list[EntryRecord]:
    """Return an entry for each test of the tables, in pytest's order. Raises PlanError."""
    entries: dict[tuple[str, str], EntryRecord] = {}
    for table in tables:
        assert table.test is not None
        try:
            for entry in _expand_table(table, root):
                assert entry.test is not None
                entries.setdefault((entry.test.id, entry.test.arguments), entry)
        except PlanError as error:
            raise PlanError(f"[[tests]] number {table.test.table}: {error}") from error
    return [*entries.values()]


def _expand_table(table: EntryRecord, root: Path) -> list[EntryRecord]:
    assert table.test is not None
    tests = _list_tests(table, root)
    for path in table.test.paths:
        selected = get_test_file(path).resolve()
        if not any(_are_nested(selected, get_test_file(test).resolve()) for test in tests):
            with_arguments = " with these args" if table.test.arguments else ""
            raise PlanError(f"paths: {path} has no test{with_arguments}")

    @cache
    def get_secrets(file: Path) -> Secrets:
        return collect_secrets(table, [file])

    return [
        replace(
            table,
            workload=hide_parameters(test, get_secrets(get_test_file(test)).hide),
            test=replace(table.test, id=test),
            runs=[],
        )
        for test in tests
    ]


def _are_nested(first: Path, second: Path) -> bool:
    return first.is_relative_to(second) or second.is_relative_to(first)


def _list_tests(table: EntryRecord, root: Path) -> list[str]:
    assert table.test is not None
    secrets = collect_secrets(table, [*map(get_test_file, table.test.paths)])
    arguments = [*table.test.paths, *shlex.split(table.test.arguments), *table.options]
    arguments += ["--collect-only", "--continue-on-collection-errors", "--maxfail=0"]
    request = Request(root, table.seed, secrets.values)
    seconds = limits.SETUP.value
    messages: list[Message] = []
    with tempfile.TemporaryFile() as output:
        with closing(PytestProcess(arguments, request, output, messages.append)) as process:
            if not process.wait(seconds):
                raise PlanError(f"pytest did not collect the tests in {seconds} s; {limits.SETUP_REMEDY}")
        has_listed_errors = process.exit_code == ExitCode.TESTS_FAILED and bool(messages)
        if process.exit_code not in (ExitCode.OK, ExitCode.NO_TESTS_COLLECTED) and not has_listed_errors:
            raise PlanError(secrets.hide_output(process.describe_exit()))
    return [message.test for message in messages if isinstance(message, Listed)]
