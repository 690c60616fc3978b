"""Builds a Markdown document from untrusted text, for an issue tracker."""

from __future__ import annotations

import html
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager

from splitbrain.harness.support.terminal import make_lines_printable, make_printable

CODE_SPAN = re.compile(r"(?<!`)`([^`\n]+)`(?!`)")

_MARKUP = re.compile(r"[\\`*<~$|]|(?<![^\W_])_|_(?![^\W_])|\](?=[(\[:])|&(?=#?\w+;)|^[#>+=-]")
_REFERENCE = re.compile(r"(?<![\w`])(@[\w/-]+|#\d+)(?![\w`])")
"""A tracker would notify that user, or link that issue. A backslash does not prevent it."""
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_TEXT_MAX = 1200
_BLOCK_MAX = 6000


class Document:
    """A document in which all text passes through `clean`. Only code in backticks is markup."""

    def __init__(self, clean: Callable[[str], str]) -> None:
        self._clean = clean
        self._blocks: list[str] = []

    def __str__(self) -> str:
        return "\n\n".join(self._blocks) + "\n"

    def add_heading(self, text: str, level: int = 2) -> None:
        self._blocks.append(f"{'#' * level} {self._format(text)}")

    def add_paragraph(self, *sentences: str) -> None:
        if any(sentences):
            self._blocks.append(" ".join(map(self._format, filter(None, sentences))))

    def add_list(self, items: Iterable[str], *, is_numbered: bool = False) -> None:
        numbered = enumerate(filter(None, items), 1)
        if lines := [f"{f'{n}.' if is_numbered else '-'} {self._format(one)}" for n, one in numbered]:
            self._blocks.append("\n".join(lines))

    def add_table(self, header: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
        """Add a table without its empty columns."""
        if used := [column for column in range(len(header)) if any(row[column] for row in rows)]:
            cells = [[self._format(row[column], is_cell=True) for column in used] for row in (header, *rows)]
            cells.insert(1, ["---"] * len(used))
            self._blocks.append("\n".join(f"| {' | '.join(row)} |" for row in cells))

    def add_code(
        self, text: str, language: str = "text", *, line_max: int = _BLOCK_MAX, length_max: int = _BLOCK_MAX
    ) -> None:
        lines = self._clean(_COLOUR.sub("", text)).strip("\n").splitlines()
        text = make_lines_printable(_shorten("\n".join(_shorten(one, line_max) for one in lines), length_max))
        fence = "`" * max([3, *(len(run) + 1 for run in re.findall("`+", text))])
        self._blocks.append(f"{fence}{language}\n{text}\n{fence}")

    @contextmanager
    def fold(self, title: str) -> Iterator[None]:
        """Fold what is added within the block."""
        self._blocks.append(
            f"<details><summary>{html.escape(make_printable(self._clean(title)), quote=False)}</summary>"
        )
        yield
        self._blocks.append("</details>")

    def _format(self, text: str, *, is_cell: bool = False) -> str:
        # Secrets are hidden first, because shortening could leave a part of one.
        text = make_printable(_shorten(" ".join(self._clean(_COLOUR.sub("", text)).split()), _TEXT_MAX))
        parts = []
        for position, part in enumerate(CODE_SPAN.split(text)):
            for inner, piece in [(1, part)] if position % 2 else enumerate(_REFERENCE.split(part)):
                if inner % 2:
                    parts.append("`" + (piece.replace("|", r"\|") if is_cell else piece) + "`")
                else:
                    parts.append(_MARKUP.sub(r"\\\g<0>", piece))
        # Two spans of code that touch would open a longer one.
        return "".join(part or " " for part in parts).strip()


def _shorten(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else f"{text[:length_max]}… (cut)"
