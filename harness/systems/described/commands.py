"""Splits the commands of a system file into words, and finds their programs."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import unicodedata
from itertools import pairwise

from splitbrain.harness.systems.described import SCRIPT_SUFFIXES
from splitbrain.harness.systems.described.reading import Reader
from splitbrain.harness.systems.described.templates import JOINED_LIST, find_word_lists

COMMAND_PLACEHOLDERS = ("node", "number", "address", "port", "data", "nodes", "addresses", "first", "here")

_QUOTED = re.compile(r"""\\.|'[^']*'|"(?:[^"\\]|\\.)*["]""", re.DOTALL)

_SHELL_OPERATOR = re.compile(r"\|[|&]?|&&?|;|<+|[0-9&]?>>?(?:&[0-9]|[\w{}-]*[./]\S*)?")

_UNUSUAL_SPACE = re.compile(r"[^\S\x00-\x7f]|[\u200b\u2060\ufeff]")

_CODE_OPTION = re.compile(r"-[A-Za-z]*[ce]")
"""An option whose argument is usually a command itself, as in `sh -c` and `psql -Atc`."""


def split_command(reader: Reader, text: str, key: str, *, is_local: bool = True) -> list[str]:
    """Split a command into words. It runs in another directory, so the names of programs become
    absolute."""
    try:
        words = _split_outside_lists(text)
    except ValueError as error:
        raise reader.fail(key, str(error).lower()) from error
    if not words:
        raise reader.fail(key, "it is empty")
    if "\0" in text:
        raise reader.fail(key, "it has a zero byte, which no argument can hold")
    for word in words:
        if len(find_word_lists(word)) > 1:
            raise reader.fail(
                key, f"{word} has two lists; write one, as in {{peers:{{node}}={{address}}|words}}"
            )
    code = [word for option, word in pairwise(words) if _CODE_OPTION.fullmatch(option)]
    for part in (text, *code):
        if space := _UNUSUAL_SPACE.search(_QUOTED.sub("_", part)):
            name = unicodedata.name(space[0], "unusual space").lower()
            raise reader.fail(key, f"it has a {name}, which does not separate words; retype it, or quote it")
    for word in filter(_SHELL_OPERATOR.fullmatch, _QUOTED.sub("_", text).split()):
        why = f"it runs without a shell, so {word} would be an argument; use sh -c '...', or quote it"
        raise reader.fail(key, why)
    here = os.path.abspath(reader.directory)
    located = [
        _locate_program(reader, word, is_first=not number) if is_local else word
        for number, word in enumerate(words)
    ]
    # A list is filled later, because a space in the directory would change how it is split.
    return [word if find_word_lists(word) else word.replace("{here}", here) for word in located]


def _split_outside_lists(text: str) -> list[str]:
    """Split like a shell, but keep a list such as `{others:--peer {address}|words}` in one word."""
    masked = JOINED_LIST.sub(lambda match: re.sub(r"\s", "\0", match[0]), text)
    return [word.replace("\0", " ") for word in shlex.split(masked)]


def _locate_program(reader: Reader, word: str, *, is_first: bool) -> str:
    """Return the absolute path if the word names a program or a script beside the file, and else the
    word.

    Other files stay relative to the node's directory. The nodes would otherwise share the user's data.
    """
    path = os.path.abspath(os.path.join(reader.directory, word))
    is_script = not is_first and word.endswith(SCRIPT_SUFFIXES)
    if os.sep in word:
        is_program = is_first or os.access(path, os.X_OK)
    else:  # an installed program comes first, as in a shell
        is_program = is_first and os.access(path, os.X_OK) and shutil.which(word) is None
    return path if os.path.isfile(path) and (is_script or is_program) else word
