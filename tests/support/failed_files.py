"""A pytest plugin that copies the temporary files of each failed test, such as its store, to a directory."""

import re
import shutil
from contextlib import suppress
from pathlib import Path

import pytest

_FILE_BYTES_MAX = 50_000_000
"""A larger file is a disk image or a program, and no evidence."""


class KeepFailedFiles:
    def __init__(self, directory):
        self._directory = Path(directory)
        self._sources = set()

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, item):
        report = yield
        if report.failed and report.when == "call":
            base = item.config._tmp_path_factory.getbasetemp()
            paths = (one for one in getattr(item, "funcargs", {}).values() if isinstance(one, Path))
            self._sources = {path for path in paths if path.is_relative_to(base)}
        if report.when == "teardown":  # the test's nodes have stopped, and its disks are unmounted
            destination = self._directory / re.sub(r"[^\w.-]+", "-", item.nodeid)[-200:]
            for source in self._sources:
                with suppress(OSError):  # the rest is copied although one file is unreadable
                    shutil.copytree(source, destination / source.name, symlinks=True, copy_function=_copy)
            self._sources = set()
        return report


def _copy(source, destination):
    if Path(source).is_file() and Path(source).stat().st_size <= _FILE_BYTES_MAX:
        shutil.copyfile(source, destination)
