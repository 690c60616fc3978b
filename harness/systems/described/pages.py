"""Finds the next page of a listing, and notices a listing that is cut off without a link to the rest."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise
from typing import Any
from urllib.parse import quote, urljoin, urlsplit

_LINK = re.compile(r"<([^>]*)>([^<]*)")
_IS_NEXT = re.compile(r';\s*rel\s*=\s*(?:next(?![\w-])|"(?:[^"]* )?next[ "])', re.IGNORECASE)
_MORE_FIELD = re.compile(r"(?:has_?)?more|has_?next(?:_?page)?|(?:is_?)?truncated", re.IGNORECASE)


def find_next_link(header: str) -> str | None:
    """Return the target with the relation "next" in a `Link` header (RFC 8288), or None."""
    return next((link[1] for link in _LINK.finditer(header) if _IS_NEXT.search(link[2])), None)


def find_paging_header(headers: Mapping[str, str]) -> str | None:
    """Return the name of a header such as `X-Next-Page` that points to a further page, or None."""
    named = (name for name in headers if re.fullmatch(r"(.*-)?next-page(-.*)?", name))
    return next((name for name in named if headers[name].strip() not in ("", "0", "null")), None)


def resolve_link(base: str, link: str) -> str:
    """Return the path and query that a link refers to. Its host is ignored. Raises ValueError."""
    url = urlsplit(urljoin(f"http://node{base}", link))
    return quote((url.path or "/") + f"?{url.query}" * bool(url.query), safe="%/?&=:@!$'()*+,;[]")


def has_more_items(body: Any, path: Sequence[str] = ()) -> bool:
    """Return whether a JSON response says, as in `"has_more": true`, that the listing at `path` goes on.

    The field may be at any depth outside the rows. A response may have several listings, so the field that
    is nearest to this one decides.
    """
    flags: list[bool] = []
    for step in path or [""]:
        if isinstance(body, list) and step.isdecimal() and int(step) < len(body):
            body = body[int(step)]
        elif isinstance(body, dict) and step != "*":
            flags = _find_more_flags({name: one for name, one in body.items() if name != step}) or flags
            body = body.get(step)
        else:
            break
    return any(flags)


def _find_more_flags(body: dict[str, Any]) -> list[bool]:
    """Return the values of the least deeply nested fields that say whether there are more items."""
    fields = [*body.items()]
    while fields:
        if flags := [one for name, one in fields if isinstance(one, bool) and _MORE_FIELD.fullmatch(name)]:
            return flags
        fields = [field for _, one in fields if isinstance(one, dict) for field in one.items()]
    return []


def merge_pages(listing: Sequence[Sequence[str]]) -> list[str]:
    """Return the rows of all pages, without those that an earlier page has."""
    first_page: dict[str, int] = {}
    return [row for i, page in enumerate(listing) for row in page if first_page.setdefault(row, i) == i]


def has_inclusive_cursor(listing: Sequence[Sequence[str]]) -> bool:
    """Return whether there are several pages, and each begins with the last row of the previous one."""
    pairs = [*pairwise(filter(None, listing))]
    return bool(pairs) and all(len(one) > 1 and one[-1] == following[0] for one, following in pairs)


class ListingSizes:
    """The acknowledged writes and the longest listings of a run, which together may show a page limit."""

    def __init__(self) -> None:
        self.written: dict[str, Any] = {}
        self.first_cut: dict[int, float] = {}
        """The time at which a listing of each size was first found to be cut off."""
        self._longest: dict[str, int] = {}

    def find_key_beyond_limit(self, prefix: str, listed: Collection[Any], acknowledged: int) -> str | None:
        """Return a written key that the listing lacks, if the listing's size could be a page limit.

        A limit is a size that no listing has exceeded. Only the first `acknowledged` keys count.
        """
        size = len(listed)
        self._longest[prefix] = max(size, self._longest.get(prefix, 0))
        if not size or size < self._longest[prefix]:
            return None
        present = set(map(repr, listed))
        written = list(self.written.items())[:acknowledged]
        return next(
            (key for key, one in written if key.startswith(prefix) and repr(one) not in present), None
        )
