"""The secrets of one run, and their replacement in texts and in structured data."""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterable, Iterator
from typing import Any, TypeVar

import msgspec

from splitbrain.harness.support.secrecy import context, spellings
from splitbrain.harness.support.secrecy.context import HIDDEN, Span
from splitbrain.harness.support.secrecy.random_words import find_random_words, list_random_words
from splitbrain.harness.support.secrecy.search import TextSearch

_Data = TypeVar("_Data")

_IDENTIFIERS = frozenset({"outcome", "valid", "kind", "code", "checker", "node", "nodes", "role", "state"})
"""The fields of records whose texts the harness has chosen, and by which it decides."""
_WITH_OWN_KEYS = frozenset({"details", "counts"})
"""The fields of records with a dict whose keys a checker has chosen, and by which programs read it."""
_OWN_KEY = re.compile(r"[a-z_ -]+")
_QUOTATIONS = frozenset({"error", "log_findings", "excerpt"})
"""The fields of records in which all words are a program's."""


class Secrets:
    """A growing set of secret values. Each `hide` method returns a copy with `HIDDEN` in their place."""

    def __init__(self, values: Iterable[str] = (), *, public: Iterable[str] = ()) -> None:
        """`public` has texts that are shown in any case, such as the run's directory and its nodes' names.

        A value that is a word of one is hidden only by its context, because the gaps would give it away.
        """
        self.values: list[str] = []
        """The values that are hidden wherever they stand, in the order in which they were added."""
        self.own_words: Container[str] = ()
        """The random-looking words of the history's keys and values, which a proof needs."""
        self._public = "\n".join(public)
        self._seen: set[str] = set()
        self._search, self._searched = TextSearch(), 0
        self._numbers: dict[bytes, int] = {}
        self.add(values)

    def add(self, values: Iterable[str]) -> None:
        for value in values:
            if value not in self._seen:
                for part in spellings.list_parts(value.strip()[: spellings.LENGTH_MAX]):
                    if (
                        part not in self._seen
                        and spellings.is_distinctive(part)
                        and not self._is_public(part)
                    ):
                        self.values.append(part)
                    self._seen.add(part)
                self._seen.add(value)

    def add_random_words(self, text: str) -> None:
        """Add the random-looking words of a program's output, so that no other text repeats them."""
        self.add(word for word in list_random_words(text) if word not in self.own_words)

    def add_public(self, texts: Iterable[str]) -> None:
        """Add to the constructor's `public`, also for the values that are known already."""
        if new := [one for one in dict.fromkeys(texts) if f"\n{one}\n" not in f"\n{self._public}\n"]:
            self._public = "\n".join([self._public, *new])
            if (kept := [one for one in self.values if not self._is_public(one)]) != self.values:
                self.values, self._search, self._searched = kept, TextSearch(), 0

    def _is_public(self, value: str) -> bool:
        pattern = r"(?<![A-Za-z\d]){}(?![A-Za-z])"
        return value in self._public and re.search(pattern.format(re.escape(value)), self._public) is not None

    def find(self, data: bytes) -> list[Span]:
        """Return the places of the values in UTF-8, in any of their encodings, and also wrapped or cut."""
        return context.merge_spans(self.get_search().find_spans(data)) if self.values else []

    def get_search(self) -> TextSearch:
        """Return the search for all values. `add` leaves it alone, because operations call that."""
        count = len(self.values)  # another thread may add more meanwhile
        for value in self.values[self._searched : count]:
            can_be_cut = "://" not in value and not value.startswith("/")  # other addresses begin alike
            for form in spellings.list_encodings(value):
                self._search.add(spellings.encode(form), can_be_cut=can_be_cut)
            for encoded in spellings.list_base64_forms(value):
                self._search.add(encoded, can_be_cut=False, is_base64=True)
        self._searched = count
        return self._search

    def hide_values(self, text: str) -> str:
        """Hide the known values, but nothing by its context. Line breaks stay."""
        return self._replace(text, lambda found: HIDDEN + "\n" * found.count(b"\n"))

    def hide_distinctly(self, text: str) -> str:
        """Hide each value as "(hidden-1)", "(hidden-2)" and so on, so that different texts stay different."""
        return self._replace(
            text, lambda found: f"(hidden-{self._numbers.setdefault(found, len(self._numbers) + 1)})"
        )

    def hide_output(self, text: str) -> str:
        """Hide the known, marked and random-looking values in a program's output. Line breaks stay."""
        text = self.hide_values(self._hide_marked_around_values(text))
        spans = [*context.find_marked_values(text)]
        for begin, end in find_random_words(text):
            if text[begin:end] not in self.own_words and not self._is_public(text[begin:end]):
                spans.append((begin, end))
        return context.replace_spans(text, spans, keeps_lines=True)

    def _hide_marked_around_values(self, text: str) -> str:
        """Hide each marked value that contains a known one. Without that part, its form would be lost."""
        if not (known := self.find(spellings.encode(text))):
            return text
        spans = []
        for begin, end in context.find_marked_values(text):
            first = len(spellings.encode(text[:begin]))
            last = first + len(spellings.encode(text[begin:end]))
            overlapping = [span for span in known if span[0] < last and first < span[1]]
            # A known value that reaches further must stay whole, or the rest of it would not be found.
            if overlapping and first <= overlapping[0][0] and overlapping[-1][1] <= last:
                spans.append((begin, end))
        return context.replace_spans(text, spans, keeps_lines=True)

    def hide(self, text: str) -> str:
        """Hide the known values and those with a telling context, in the harness's own sentences."""
        text = self.hide_values(text)
        return context.replace_spans(text, context.find_marked_values(text, is_prose=True))

    def hide_source(self, text: str) -> str:
        """Hide the secrets in a command, a script or a configuration file."""
        return context.redact_source(self.hide_values(text))

    def hide_in(self, data: _Data, hide: Callable[[str], str] | None = None) -> _Data:
        """Apply `hide` to each text in a structure of records, lists and dicts. The default is `self.hide`.

        Numbers stay, and so do the fields by which the harness decides. What has no secret is not copied.
        """
        changed: _Data = self._convert(data, hide or self.hide, is_fixed=hide is not None)
        return changed

    def _convert(
        self, data: Any, hide: Callable[[str], str], *, is_fixed: bool, has_own_keys: bool = False
    ) -> Any:
        def convert(item: Any) -> Any:
            return self._convert(item, hide, is_fixed=is_fixed)

        if isinstance(data, str):
            return data if (text := hide(data)) == data else text
        if isinstance(data, list | tuple):
            items = [*map(convert, data)]
            return data if _are_same(items, data) else items if isinstance(data, list) else tuple(items)
        if isinstance(data, dict):
            keys = [
                key
                if has_own_keys and _OWN_KEY.fullmatch(str(key))
                else self._convert(key, self.hide_distinctly, is_fixed=True)
                for key in data
            ]
            items = [*map(convert, data.values())]
            is_same = _are_same(keys, data) and _are_same(items, data.values())
            return data if is_same else dict(zip(keys, items, strict=True))
        if isinstance(data, msgspec.Struct):
            changes = dict(self._convert_fields(data, hide, is_fixed=is_fixed))
            return msgspec.structs.replace(data, **changes) if changes else data
        return data

    def _convert_fields(
        self, record: msgspec.Struct, hide: Callable[[str], str], *, is_fixed: bool
    ) -> Iterator[tuple[str, Any]]:
        for name in record.__struct_fields__:
            if name not in _IDENTIFIERS and (old := getattr(record, name)):
                own = self.hide_output if name in _QUOTATIONS and not is_fixed else hide
                new = self._convert(old, own, is_fixed=is_fixed, has_own_keys=name in _WITH_OWN_KEYS)
                if new is not old:
                    yield name, new

    def _replace(self, text: str, substitute: Callable[[bytes], str]) -> str:
        if not self.values or not (spans := self.find(data := spellings.encode(text))):
            return text
        parts, position = [], 0
        for begin, end in spans:
            parts += [data[position:begin], substitute(data[begin:end]).encode()]
            position = end
        hidden = b"".join([*parts, data[position:]])
        try:
            return hidden.decode(errors="surrogatepass")
        except UnicodeDecodeError:  # a cut secret ended within a character
            return hidden.decode(errors="replace")


def _are_same(items: Iterable[object], others: Iterable[object]) -> bool:
    return all(one is other for one, other in zip(items, others, strict=True))
