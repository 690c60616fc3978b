"""Finds words that look random. Such a word is a secret more often than not, even without a known prefix.

A random word changes often between digits, small letters and capitals, or has long runs of consonants. A name
or a path does so seldom. A word stays readable if the text before it calls it a node's ID or a build's.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache

_Span = tuple[int, int]

RANDOM_LENGTH_MIN = 12
_DISTINCT_MIN = 4
_LONG = 20
"""From this length on, a word needs no mixture of cases."""

_CANDIDATE = re.compile(rf"(?:(?<=\\[nt])|(?<!\\))[\w+/!#$^&*@-]{{{RANDOM_LENGTH_MIN},}}={{0,2}}", re.ASCII)
_PIECE = re.compile(r"[\w+-]+={0,2}")
"""A part of a path or of an address."""
_CHUNK = re.compile(r"[A-Za-z\d+]+")
_UUID = re.compile(r"[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}", re.IGNORECASE)
_PREFIXED_UUID = re.compile(rf"(?:[a-z]{{1,8}}[_-])?({_UUID.pattern})", re.IGNORECASE)
_IRREGULARITY = re.compile(
    r"[A-Za-z](?=\d)|\d(?=[A-Za-z])(?![A-Z][a-z]{3}|To)"
    r"|[a-z](?=[A-Z](?![a-z]{2}))(?!A[st]|B[ey]|I[dfnsp]|No|O[fnr]|To|Up)"
    r"|[b-df-hj-np-tv-xz]{4}(?=[b-df-hj-np-tv-xz])|[B-DF-HJ-NP-TV-XZ]{4}(?=[B-DF-HJ-NP-TV-XZ])"
)
_NOT_RANDOM = re.compile(r"0x[\da-f]{1,16}\b|\d{8}T\d{6}Z?|[$@](?:0x)?[\da-f]{1,8}$|\bn\d+\b")
"""An address in memory, a time, the end of a Java object's name, and a node's name."""
_PUBLIC_LABEL = re.compile(
    r"""(?:(?<![a-z])(?:node|member|peer|server|replica|leader|master|voter|candidate|broker|cluster|container
        |commit|revision|build)s?(?:[ _.-]?(?:uu)?id)?|(?<![a-z])(?:leader[ ](?:is|was)|vote[sd]?[ ]for)
        |sha256|@sha\d+)\\?["']?[ ]?[=: ][ ]?\\?["']?\Z""",
    re.IGNORECASE | re.VERBOSE,
)
_LABEL_LENGTH_MAX = 30


def find_random_words(text: str) -> Iterator[_Span]:
    """Yield the places of the words."""
    for match in _CANDIDATE.finditer(text):
        at = match.start()
        for begin, end in _find_in_candidate(match[0]):
            if not _has_public_label(text, at + begin, at + end):
                yield at + begin, at + end


def list_random_words(text: str) -> list[str]:
    return [text[begin:end] for begin, end in find_random_words(text)]


def _has_public_label(text: str, begin: int, end: int) -> bool:
    label = _PUBLIC_LABEL.search(text, max(begin - _LABEL_LENGTH_MAX, 0), begin)
    if label is None:
        return False
    # In a sentence, "server" or "build" may stand before a token by chance. Their IDs are hexadecimal.
    is_explicit = re.search(r"(?i)id\W+\Z|sha", label[0]) is not None
    return is_explicit or re.fullmatch(r"[\da-f-]+", text[begin:end]) is not None


@lru_cache(maxsize=1 << 12)
def _find_in_candidate(word: str) -> tuple[_Span, ...]:
    if len({*word}) < _DISTINCT_MIN:
        return ()
    if _is_dense(word):
        return ((0, len(word)),)
    spans = []
    for piece in _PIECE.finditer(word):
        # After a long prefix, or in the name of a file, a UUID only makes that name unique.
        uuid = _PREFIXED_UUID.fullmatch(word, *piece.span())
        if uuid and (uuid.start(1) == piece.start() or "/" not in word):
            spans.append(uuid.span(1))
        elif _is_random_piece(piece[0]):
            spans.append(piece.span())
    return tuple(spans)


def _is_dense(word: str) -> bool:
    """Return whether a word is random throughout, as base64 or a generated password with symbols is."""
    if _PIECE.fullmatch(word) or re.search(r"/[a-z_.-]{3,}/|^[a-z_.-]{3,}/|/[a-z]{4,}$|@[a-z]{2,}", word):
        return False
    return _has_mixed_cases(word) and _count_irregularities(word) >= max(3, len(word) // 6)


def _is_random_piece(piece: str) -> bool:
    chunks = _CHUNK.findall(_UUID.sub("-", piece))
    if any(map(_is_random_chunk, chunks)):
        return True
    # Dashes and underscores divide base64url, or a licence key, into short chunks.
    has_capitals = _has_mixed_cases(piece) or (piece.isupper() and "_" not in piece)
    return len(piece) >= _LONG and has_capitals and _count_irregularities(piece) >= max(4, len(piece) // 7)


def _is_random_chunk(chunk: str) -> bool:
    if len(chunk) < RANDOM_LENGTH_MIN or len({*chunk}) < _DISTINCT_MIN:
        return False
    irregularities = _count_irregularities(chunk)
    if len(chunk) >= _LONG:
        is_counter = "0000" in chunk or chunk.isdigit()
        has_many_digits = sum(map(str.isdigit, chunk)) >= 4 and not is_counter
        needed = 2 if chunk.islower() and len(chunk) < 48 else max(3, len(chunk) // 16)
        return has_many_digits or irregularities >= needed
    if _has_mixed_cases(chunk):
        return irregularities >= 3
    # Shorter hexadecimal words are the IDs of members, containers and commits.
    return len(chunk) >= 16 and irregularities >= 4 and not re.fullmatch(r"[\da-fA-F]+", chunk)


def _has_mixed_cases(word: str) -> bool:
    word = _NOT_RANDOM.sub("-", word)
    return word != word.lower() and word != word.upper()


def _count_irregularities(word: str) -> int:
    return len(_IRREGULARITY.findall(_NOT_RANDOM.sub("-", _UUID.sub("-", word))))
