"""Keeps compiled templates on disk. Compiling them takes longer than a short run's checks and pages."""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path

import jinja2
from jinja2.bccache import Bucket

from splitbrain.harness.support.kernels.location import get_cache_root


class TemplateCache(jinja2.FileSystemBytecodeCache):
    """A cache beside that of the kernels. A damaged or unwritable one is not an error."""

    def __init__(self, settings: Path) -> None:
        """`settings` is the source file that configures Jinja, on which the compiled code depends too."""
        super().__init__(str(get_cache_root().with_name("templates")))
        self._state = hashlib.sha256(settings.read_bytes() + jinja2.__version__.encode()).hexdigest()

    def get_source_checksum(self, source: str) -> str:
        return super().get_source_checksum(self._state + source)

    def load_bytecode(self, bucket: Bucket) -> None:
        with suppress(Exception):  # a damaged pickle can raise anything
            super().load_bytecode(bucket)

    def dump_bytecode(self, bucket: Bucket) -> None:
        with suppress(OSError):
            Path(self.directory).mkdir(parents=True, exist_ok=True)
            super().dump_bytecode(bucket)
