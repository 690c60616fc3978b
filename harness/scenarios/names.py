"""Names for the files and directories of a workload's scenarios."""

from __future__ import annotations

import re
import zlib

from splitbrain.harness.assembly import find_workload as workload_of

_STEM_BYTES_MAX = 150
"""File systems allow 255 bytes, which must also hold a seed and a suffix."""


def make_file_stem(workload: str) -> str:
    """Convert a workload's name to a string that is safe to use as a file name.

    If the name has to be changed, a checksum is appended, so that two workloads do not overwrite each other's
    files. Raises `registry.UnknownName`.
    """
    name = workload_of(workload).name
    stem = re.sub(r"[^\w.-]+", "-", name).lstrip(".-").encode()[:_STEM_BYTES_MAX].decode(errors="ignore")
    if stem and stem == name:
        return stem
    return f"{stem or 'workload'}-{zlib.crc32(name.encode(errors='backslashreplace')):08x}"
