"""Searches a store's public files for secrets, also inside the archives that a report embeds."""

import base64
import gzip
import re
from contextlib import suppress
from pathlib import PurePath

from splitbrain.harness.store.paths import PRIVATE


def unpack(data):
    """Return a file's content together with all that it embeds as gzip in base64."""
    embedded = []
    for text in re.findall(rb"H4sI[A-Za-z0-9+/]+=*", data):
        with suppress(ValueError, OSError, EOFError):
            embedded.append(gzip.decompress(base64.b64decode(text)))
    return b"\n".join([data, *embedded])


def read_public_files(root):
    """Return the unpacked content of each file that is not declared private, so that a new one counts too."""
    paths = (path for path in root.rglob("*") if path.is_file() and not is_private(path.relative_to(root)))
    return {path.relative_to(root).as_posix(): unpack(path.read_bytes()) for path in paths}


def find_leaks(outputs, pattern):
    """Return the matches of a pattern in each output, with their surroundings."""
    texts = {
        name: one if isinstance(one, str) else one.decode(errors="replace") for name, one in outputs.items()
    }
    return {
        name: found
        for name, text in texts.items()
        if (
            found := [text[max(one.start() - 40, 0) : one.end() + 20] for one in re.finditer(pattern, text)][
                :3
            ]
        )
    }


def is_private(path: PurePath) -> bool:
    """Return whether a file, whose path is relative to its store, may hold secrets."""
    return any(PurePath(part).match(pattern) for part in path.parts[2:] for pattern in PRIVATE)
