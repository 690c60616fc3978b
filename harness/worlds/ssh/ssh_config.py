"""The host names that an SSH configuration declares.

OpenSSH evaluates a configuration for one name (`openssh`), but cannot list its names. This module reads
only as much of ssh_config(5) as that list needs: words, comments, `Host`, `Match` and `Include`.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from glob import glob
from itertools import pairwise
from pathlib import Path

from splitbrain.harness.worlds import SetupError
from splitbrain.harness.worlds.ssh.host_files import (
    NESTING_MAX,
    check_host_count,
    check_line_length,
    read_text,
)

_LINES_MAX = 100_000
"""The limit on lines, counting includes. A few files that include each other repeatedly expand
exponentially."""
_DIRECTIVE = re.compile(r"\s*([^\s=#]+)\s*=?\s*(.*)")
_WORD = re.compile(r"""(?:\\.?|"(?:\\.|[^"\\])*+"|'(?:\\.|[^'\\])*+'|[^\s"'\\])++""")
_QUOTED = re.compile(r"""\\([\\"' ])|"((?:\\.|[^"\\])*+)"|'((?:\\.|[^'\\])*+)'""")


@dataclass(frozen=True)
class Directive:
    """One line of an OpenSSH configuration file: a keyword and its arguments."""

    where: str
    keyword: str
    """The line's keyword, in lower case."""
    text: str
    """The rest of the line after the keyword."""
    enclosing: tuple[Directive, ...]
    """The `Host` and `Match` lines that must all match for this line to have an effect."""

    @property
    def words(self) -> list[str]:
        """The directive's arguments, with quotes and any trailing `#` comment removed."""
        words = []
        for word in _WORD.findall(self.text):
            if word.startswith("#"):
                break
            words.append(_QUOTED.sub(lambda found: found[1] or found[2] or found[3] or "", word))
        return words

    def is_active_for(self, name: str) -> bool:
        """Return whether this line applies to the host `name`, according to the `Host` blocks that contain
        it.

        `Match` blocks are assumed to apply, because only ssh can evaluate them.
        """
        return all(matches_patterns(name, one.words) for one in self.enclosing if one.keyword == "host")


def matches_patterns(name: str, patterns: Sequence[str]) -> bool:
    """Return whether `name` matches at least one of the OpenSSH `patterns`, and none that starts with `!`."""
    matching = [one for one in patterns if fnmatchcase(name, one.removeprefix("!").replace("[", "[[]"))]
    return bool(matching) and not any(one.startswith("!") for one in matching)


def parse(path: Path, text: str) -> list[Directive]:
    """Return the lines of a configuration and of the files that it includes. Raises SetupError."""
    lines = 0

    def parse_file(path: Path, text: str, outer: tuple[Directive, ...], depth: int) -> Iterator[Directive]:
        nonlocal lines
        enclosing = outer
        for number, line in enumerate(text.split("\n"), 1):
            where, lines = f"{path}:{number}", lines + 1
            if lines > _LINES_MAX:
                raise SetupError(f"{where}: more lines than the limit of {_LINES_MAX:,}, with the includes")
            if (found := _DIRECTIVE.match(line)) is None:
                continue
            check_line_length(line, where)
            keyword = found[1].lower().replace('"', "")
            opens_block = keyword in ("host", "match")
            directive = Directive(where, keyword, found[2].strip(), outer if opens_block else enclosing)
            yield directive
            if opens_block:
                enclosing = (*outer, directive)
            elif keyword == "include":
                if depth == NESTING_MAX:
                    raise SetupError(f"{where}: includes are nested over {NESTING_MAX} deep: remove the loop")
                for file in _list_included_files(directive):
                    yield from parse_file(file, read_text(file), enclosing, depth + 1)

    return list(parse_file(path, text, (), 0))


def _list_included_files(include: Directive) -> Iterator[Path]:
    for pattern in include.words:
        if "%" in pattern or "${" in pattern:
            raise SetupError(f"{include.where}: an Include with % or ${{}} cannot be listed: write the path")
        # ssh looks for a relative path in ~/.ssh, wherever the including file is.
        pattern = os.path.expanduser(pattern if pattern.startswith(("/", "~")) else f"~/.ssh/{pattern}")
        yield from (Path(file) for file in sorted(glob(pattern)) if os.path.isfile(file))


def find_names_in_host_lines(directives: Sequence[Directive], notes: list[str]) -> dict[str, list[Directive]]:
    """Map each host name in the configuration's `Host` lines to the lines that declare it.

    Patterns with wildcards are skipped. The names are in order of appearance.
    """
    names: dict[str, list[Directive]] = {}
    for line in directives:
        if line.keyword != "host":
            continue
        words = line.words
        check_host_count(len(words), line.where)
        negated = [word for word in words if word.startswith("!")]
        for name in words:
            if set(name) & set("*?!") or not matches_patterns(name, ["*", *negated]):
                continue
            if not line.is_active_for(name):
                notes.append(f"{line.where}: this Host line has no effect: it is included under another Host")
            elif any(one.keyword == "match" and one.words != ["all"] for one in line.enclosing):
                notes.append(f"{line.where}: this Host line is included under a Match: select it by name")
            else:
                names.setdefault(name, []).append(line)
        check_host_count(len(names), line.where)
    return names


def find_names_in_match_lines(directives: Sequence[Directive]) -> Iterator[tuple[str, str]]:
    """Yield (name, location) for each host name in a line such as `Match host db1`.

    Patterns with wildcards are skipped, and so are names that are the value of a `HostName` line.
    """
    addresses = {word for line in directives if line.keyword == "hostname" for word in line.words}
    for line in directives:
        words = " ".join(line.words).replace("=", " ").split() if line.keyword == "match" else []
        for criterion, patterns in pairwise(words):
            for name in patterns.split(",") if criterion.lower() in ("host", "originalhost") else ():
                if name and not set(name) & set("*?!") and name not in addresses:
                    yield name, line.where


def reject_untrusted_match_exec(directives: Sequence[Directive]) -> None:
    """Raise SetupError if a file outside ~/.ssh and /etc/ssh has a `Match exec` line, which runs a
    command."""
    own = os.path.expanduser("~/.ssh") + os.sep
    for line in directives:
        if (
            line.keyword == "match"
            and re.search(r"(?:^|[\s=!])exec(?:$|[\s=])", re.sub(r"[\"'\\]", "", line.text.lower()))
            and not os.path.abspath(line.where).startswith((own, "/etc/ssh/"))
        ):
            raise SetupError(
                f"{line.where}: Match exec would run a command. If you trust the file, move it into ~/.ssh"
            )
