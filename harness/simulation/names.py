"""Names for the files and directories of a workload's scenarios."""

from __future__ import annotations

import re
import zlib

from splitbrain.harness.assembly import find_workload as workload_of

_STEM_BYTES_MAX = 150
"""File systems allow 255 bytes, which must also hold a seed and a suffix."""


def make_file_stem(workload: str) -> str:
    """Return the workload's name as one ordinary path component. Raises `registry.UnknownName`.

    A name that has to be changed gets a checksum, so that two workloads do not overwrite each other's files.
    """
    name = workload_of(workload).name
    stem = re.sub(r"[^\w.-]+", "-", name).lstrip(".-").encode()[:_STEM_BYTES_MAX].decode(errors="ignore")
    if stem and stem == name:
        return stem
    return f"{stem or 'workload'}-{zlib.crc32(name.encode(errors='backslashreplace')):08x}"
