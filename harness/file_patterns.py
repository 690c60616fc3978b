"""Groups the files of a node that differ only in a generated part of their names."""

import re

_NUMBER = re.compile(r"(?<![a-z])[a-f]*\d[\da-f]*(?![\da-z])|\d+", re.IGNORECASE)
_UUID = re.compile(r"(?:#|[a-f]{8})(?:-(?:#|[a-f]{4})){3}-(?:#|[a-f]{12})", re.IGNORECASE)
"""A UUID whose numbers are masked. Some of its groups may have had no digit."""
_PLAIN_WORD = re.compile(r"(?:[a-z]*|[A-Z]+|[A-Z]?[a-z]{3,}(?:[A-Z][a-z]{2,})*)#?")
_GENERATED = re.compile(r"\A[a-f]{6,}\Z|\Atmp[a-z_#]{2}|[b-df-hj-np-tv-xz]{5}", re.IGNORECASE)
"""Letters that are no word: hexadecimal ones, those after the usual temporary prefix, or five consonants."""


def classify_file(path: str) -> str:
    """Return the pattern that groups a file with its siblings: the path with `#` for each generated part.

    Such parts are decimal and hexadecimal numbers, UUIDs, ULIDs and the suffixes of temporary files. For
    example, "wal/00a1.log" gives "wal/#.log", and "db.x7Qp2A" gives "db.#". A random name that reads like a
    word stays. A pattern is its own class, even if an earlier release has masked only its numbers.
    """
    return re.sub(r"[^./]+", _mask_random_end, _UUID.sub("#", _NUMBER.sub("#", path)))


def _mask_random_end(name: re.Match[str]) -> str:
    """Mask a name from the last hyphen before its first random word."""
    parts = name[0].split("-")
    for position, part in enumerate(parts):
        if _GENERATED.search(part) or not all(map(_PLAIN_WORD.fullmatch, re.findall(r"[A-Za-z#]+", part))):
            return "-".join([*parts[:position], "#"])
    return name[0]
