"""Selects the files of a build context as `docker build` does, for builds without the `docker` command.

The rules are those of github.com/moby/patternmatcher: a pattern is relative to the context, it also matches
everything below a directory that it matches, `!` includes again, and the last matching pattern decides. The
SDK's own matcher is not used because it ignores case.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Iterator
from pathlib import Path

from splitbrain.harness.limits import LimitExceeded
from splitbrain.harness.support.text_files import UnsupportedEncoding, read_text
from splitbrain.harness.worlds import SetupError

_TOKEN = re.compile(r"\*\*/?|\\.|\[(?:\\.|[^\]\\])+\]|.")


def list_context_files(dockerfile: Path) -> Iterator[str]:
    """Yield the files and directories of the Docker build context that .dockerignore does not exclude.

    The paths are relative to the Dockerfile's directory. Raises SetupError for a bad pattern.
    """
    rules = _read_ignore_rules(dockerfile)
    context = dockerfile.parent

    def walk_directory(directory: str) -> Iterator[str]:
        for name in sorted(os.listdir(context / directory)):
            path = posixpath.join(directory, name)
            last = max((i for i, (pattern, _) in enumerate(rules) if pattern.fullmatch(path)), default=None)
            is_ignored = last is not None and rules[last][1] is None and path != dockerfile.name
            if not is_ignored:
                yield path
            # An ignored directory may be huge or unreadable: enter it only for an exception below it.
            exceptions = (start for _, start in rules[last:] if start is not None)
            may_matter = not is_ignored or any(
                _is_one_prefix_of_other(start, f"{path}/") for start in exceptions
            )
            if may_matter and (context / path).is_dir() and not (context / path).is_symlink():
                yield from walk_directory(path)

    return walk_directory("")


def _is_one_prefix_of_other(one: str, other: str) -> bool:
    return one.startswith(other) or other.startswith(one)


def _read_ignore_rules(dockerfile: Path) -> list[tuple[re.Pattern[str], str | None]]:
    """Parse the .dockerignore file, and return a (regular expression, prefix) pair for each pattern.

    The prefix is None for a pattern that excludes files. For a `!` pattern, which includes them again, it is
    the text before the first wildcard: "src/" for `!src/*.py`.
    """
    candidates = (dockerfile.with_name(name) for name in (f"{dockerfile.name}.dockerignore", ".dockerignore"))
    if (file := next((one for one in candidates if one.is_file()), None)) is None:
        return []
    try:
        text, rules = read_text(file), []
    except (UnsupportedEncoding, LimitExceeded) as error:
        raise SetupError(str(error)) from error
    for number, line in enumerate(text.split("\n"), 1):
        if line.startswith("#") or not (line := line.strip()):
            continue
        pattern = posixpath.normpath(line.removeprefix("!").strip()).lstrip("/")
        try:
            if line == "!":
                raise re.error("an exception needs a pattern")
            compiled = re.compile(_pattern_to_regex(pattern) + "(/.*)?", re.DOTALL)
        except re.error as error:
            raise SetupError(
                f"{file}, line {number}: {line!r} is not a valid pattern: {error.msg}"
            ) from error
        rules.append((compiled, re.split(r"[*?\[\\]", pattern)[0] if line.startswith("!") else None))
    return rules


def _pattern_to_regex(pattern: str) -> str:
    """Translate a .dockerignore pattern to a regular expression. Raises re.error if it is malformed."""
    parts = []
    for match in _TOKEN.finditer(pattern):
        token = match.group()
        if token.startswith("**"):
            parts.append(".*" if match.end() == len(pattern) else "(.*/)?")
        elif token in ("[", "\\"):
            raise re.error(f"{token} is incomplete")
        elif token.startswith("["):
            parts.append(token)
        else:
            parts.append({"*": "[^/]*", "?": "[^/]"}.get(token, re.escape(token[-1])))
    return "".join(parts)
