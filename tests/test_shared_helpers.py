"""Shared test code lives in `tests/support/`, or in a helper module beside the tests that use it."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[1]
IMPORT = re.compile(r"^ *(?:from (tests[\w.]*) import \(?\s*(\w+)|import (tests[\w.]*))", re.MULTILINE)


def imports_from_tests(directory):
    """Return (file, imported name) for each import of something under `tests`."""
    found = [
        (path.relative_to(ROOT).as_posix(), ".".join(filter(None, match.groups())))
        for path in (ROOT / directory).rglob("*.py")
        for match in IMPORT.finditer(path.read_text())
    ]
    assert found
    return found


def test_no_test_module_is_imported():
    assert [(file, name) for file, name in imports_from_tests("tests") if ".test_" in name] == []


def test_benchmarks_and_shared_helpers_import_only_shared_helpers():
    found = imports_from_tests("benchmarks") + imports_from_tests("tests/support")
    assert [(file, name) for file, name in found if not name.startswith("tests.support.")] == []
