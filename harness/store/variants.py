"""The other forms that a hunt has seen of a run's failures, so that a rebuilt issue still lists them."""

from __future__ import annotations

from pathlib import Path

import msgspec

from splitbrain.harness.records import formats
from splitbrain.harness.store import paths, run_directory

FILE = "variants.json"


class _Record(msgspec.Struct, frozen=True, kw_only=True):
    format: int = formats.VARIANTS
    variants: dict[str, list[str]]


def write_variants(directory: Path, variants: dict[str, list[str]]) -> None:
    """Store the variants of each key in a run's directory. Raises OSError."""
    paths.write_atomically(directory / FILE, msgspec.json.encode(_Record(variants=variants)))


def read_variants(directory: Path) -> dict[str, list[str]]:
    """Return the variants of each key. Raises StoreError."""
    try:
        return run_directory.read(directory / FILE, _Record).variants
    except FileNotFoundError:
        return {}
