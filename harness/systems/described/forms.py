"""The form of a response, which is all of it but numbers and IDs, and the forms that the set-up saw.

Rules
-----
1. An acknowledgement must have all fields of one that the set-up learned, at any depth, and no new word in a
   text, status or message. Numbers, IDs, times and the usual words for a success do not count. A field with a
   single value must not become a list or an object. The form of a redirect is that of its target.
2. An empty result (a missing key, an empty queue, a failed comparison) may look like an error, and an error
   like an empty result. So the set-up asks for empty results, and later ones must have no new trait.
3. A field reports an error for certain if it is at the top, on the way to the value, or in a response without
   any data. Elsewhere it may be data, such as a job's last error, and counts only if the set-up never saw it.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Literal, NamedTuple

import msgspec

from splitbrain.harness.history import words
from splitbrain.harness.records.masks import mask_variables
from splitbrain.harness.systems.described.redirects import HIDDEN, hide_parameters, split_target
from splitbrain.harness.systems.support.responses import LENGTH_MAX

WORD = re.compile(r"[^\W\d_]{2,}")
_HARMLESS_WORD = re.compile(
    r"mon|tue|wed|thu|fri|sat|sun|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec|utc|gmt|[ap]m|[mnuµ]s"
    r"|inserted|replaced|overwritten|overwrote|modified|changed|unchanged|saved|wrote|set|put|successfully|new"
)
_NEGATED_ERROR = re.compile(
    r"\b(?:no|0|without) (?:error|fail)\w*|\b(?:error|fail)\w*\W{1,3}0\b", re.IGNORECASE
)
_ERROR_FIELD = re.compile(r"err(?:ors?)?_?(?:code|msg|message)?|errno|exception", re.IGNORECASE)
_STATUS_FIELD = re.compile(r"status(?:_?code)?|code|result|type", re.IGNORECASE)
_MESSAGE_FIELDS = ("message", "msg", "reason", "detail")
_FLAG_FIELDS = ("ok", "success")
_VARIABLE_WORD = re.compile(r"\S*[0-9]\S*|\b(?:null|nil|None)\b")
_EMPTY, _NEGATIVE = "(empty)", "(negative)"
_SINGLE = "="
"""After a path in `Form.fields`, the mark that its content is neither a list nor an object."""
_DEPTH_MAX = 16
_ITEMS_MAX = 100
"""How many items of each list are examined."""
_TRAITS_MAX = 1000


class Trait(NamedTuple):
    """One property of a JSON response that does not depend on the key or the value."""

    kind: Literal["error", "status", "field", "absent"]
    field: str
    content: str = ""


_RESULT = Trait("field", "", "result")
"""Among a request's known traits, the mark that it has had a result."""


@dataclass(frozen=True)
class Form:
    """What a response has apart from numbers and IDs."""

    fields: frozenset[str] | None = None
    """The paths in a JSON object that have content, or the layout of a redirect's target. Else None."""
    words: frozenset[str] = frozenset()
    looks_like_error: bool = False
    reports_error: bool = False
    """Whether it is an error whatever the set-up saw."""
    traits: frozenset[Trait] = field(default=frozenset(), compare=False)
    """The exact codes and messages, and the fields beside the value. They tell empty results apart."""

    def count_traits(self, kind: str) -> int:
        return sum(trait.kind == kind for trait in self.traits)


def compute_form(text: str, key: str = "", path: Sequence[str] = ()) -> Form:
    """Return the form of a body about `key`. The value at `path` is no part of it."""
    body = _parse_json(text)
    walk = _FieldWalk(key)
    if isinstance(body[0] if isinstance(body, list) and body else body, dict) or path:
        walk.visit(body, path, "", 0, is_on_path=True)
        return walk.build_form()
    start = _mask_key(text, key)
    marks = {_EMPTY} if not text.strip() else {_NEGATIVE} if type(body) is int and body < 0 else set()
    return Form(None, _list_words(start) | marks, has_error_words(start))


def compute_redirect_form(target: str, key: str = "") -> Form:
    """Return the form of a redirect. Every word counts, because "/orders/new" is not "/orders/7"."""
    parts = split_target(hide_parameters(_mask_key(target, key)))
    layout = " ".join(sorted(name if name.isdecimal() else mask_variables(name) for name in parts))
    found = frozenset(map(mask_variables, parts.values())) - {"#", HIDDEN}
    return Form(frozenset({f"-> {layout}"}), found, any(map(has_error_words, parts.values())))


class _FieldWalk:
    """Collects the form of a JSON body."""

    def __init__(self, key: str) -> None:
        self._key = key
        self._fields: set[str] = set()
        self._words: set[str] = set()
        self._traits: set[Trait] = set()
        self._has_data = self._has_error_on_path = self._has_error_words = False

    def build_form(self) -> Form:
        has_error = any(trait.kind == "error" for trait in self._traits)
        return Form(
            frozenset(self._fields),
            frozenset(self._words),
            looks_like_error=has_error or self._has_error_words,
            reports_error=self._has_error_on_path or (has_error and not self._has_data),
            traits=frozenset(self._traits),
        )

    def visit(self, body: Any, path: Sequence[str], prefix: str, depth: int, *, is_on_path: bool) -> None:
        """Add a part of the body. `path` is the rest of the way to the value, and `prefix` the way so far."""
        if depth > _DEPTH_MAX:
            return
        if path and (path[0] == "*" or (isinstance(body, list) and len(path) == 1)):
            self._has_data |= bool(body)
        elif isinstance(body, list):
            for number, item in enumerate(body[: 1 if path else _ITEMS_MAX]):
                self.visit(item, path[1:], prefix, depth + 1, is_on_path=is_on_path and not number)
        else:
            if path and not (isinstance(body, dict) and path[0] in body):
                self._traits.add(Trait("absent", _mask_key(path[0], self._key)))
            if isinstance(body, dict):
                self._visit_object(body, path, prefix, depth, is_on_path=is_on_path)
            elif body is not None:
                self._has_data = True
                if isinstance(body, str) and has_error_words(body):
                    self._add_words(body)

    def _visit_object(
        self, body: dict[str, Any], path: Sequence[str], prefix: str, depth: int, *, is_on_path: bool
    ) -> None:
        is_confirmed = any(body.get(name) is True for name in _FLAG_FIELDS)
        for name, content in islice(body.items(), _TRAITS_MAX):
            place = prefix + ("#" if name == self._key else mask_variables(name).lower())
            if name != self._key and (content or type(content) in (int, float)):
                self._fields.update([place] if isinstance(content, dict | list) else [place, place + _SINGLE])
            is_status = _STATUS_FIELD.fullmatch(name) or name.lower() in _MESSAGE_FIELDS
            if path and name == path[0]:
                if path[1:]:
                    self.visit(content, path[1:], f"{place}.", depth + 1, is_on_path=True)
                else:
                    self._has_data = True
            elif not is_confirmed and _is_error(name, content):
                self._traits.add(Trait("error", name, _generalize(content, self._key)))
                self._has_error_on_path |= is_on_path
                self._words.add(f"(error {name})")
                self._add_words(str(content))
            elif content and is_status and not isinstance(content, dict | list):
                self._traits.add(Trait("status", name, _generalize(content, self._key)))
                if isinstance(content, str):
                    self._add_words(content)
                    self._has_error_words |= has_error_words(content)
            else:
                if content and path:
                    self._traits.add(Trait("field", name))
                if path and isinstance(content, list) and body.get(path[0]):
                    continue  # further rows beside a result, whose states are data
                self.visit(content, (), f"{place}.", depth + 1, is_on_path=False)

    def _add_words(self, text: str) -> None:
        self._words |= _list_words(_mask_key(text, self._key))


@dataclass
class _Acknowledgements:
    """The forms that one request's successes had in the set-up."""

    fields: set[frozenset[str] | None] = field(default_factory=set)
    words: set[str] = field(default_factory=set)
    free_words: int = 0
    """How many words differ in every response, such as IDs without digits."""

    def has_fields_of(self, form: Form) -> bool:
        has_more = (known and form.fields is not None and known <= form.fields for known in self.fields)
        return form.fields in self.fields or any(has_more)


class SampledForm(NamedTuple):
    """An acknowledgement that `collect_samples` has seen."""

    known: KnownForms
    place: str
    form: Form


_SAMPLES: ContextVar[list[SampledForm] | None] = ContextVar("samples", default=None)


@contextmanager
def collect_samples() -> Iterator[list[SampledForm]]:
    """Collect the acknowledgements that the current task gets within the block, without doubting them."""
    token = _SAMPLES.set(samples := list[SampledForm]())
    try:
        yield samples
    finally:
        _SAMPLES.reset(token)


class KnownForms:
    """The forms of each request's ordinary responses. All clients of a run share them."""

    def __init__(self) -> None:
        self.holds_only_integers = False
        """Whether all values in the store are known to be integers."""
        self._known: dict[str, _Acknowledgements] = {}
        self._traits: dict[str, set[Trait]] = {}
        """The traits of each request's results."""
        self._sampled: set[str] = set()
        """The requests whose empty result is known."""

    def export_state(self) -> Any:
        state = {"shapes": (self._traits, self._sampled), "forms": (self.holds_only_integers, self._known)}
        return msgspec.to_builtins(state)

    def import_state(self, state: Any) -> None:
        self._traits, self._sampled = msgspec.convert(state["shapes"], tuple[dict[str, set[Trait]], set[str]])
        self.holds_only_integers, self._known = msgspec.convert(
            state["forms"], tuple[bool, dict[str, _Acknowledgements]]
        )

    def learn(self, place: str, forms: Sequence[Form], *, free_words: int = 0) -> None:
        """Accept these forms as successes of the request at `place`."""
        known = self._known.setdefault(place, _Acknowledgements())
        known.fields.update(form.fields for form in forms)
        known.words.update(*(form.words for form in forms))
        known.free_words = max(known.free_words, free_words)

    def take_sample(self, place: str, form: Form) -> bool:
        """Give an acknowledgement to `collect_samples`. Return False outside of that block."""
        if (samples := _SAMPLES.get()) is not None:
            samples.append(SampledForm(self, place, form))
        return samples is not None

    def has_successes(self, place: str) -> bool:
        return place in self._known

    def find_novelty(self, place: str, form: Form) -> frozenset[str] | None:
        """Return None if an acknowledgement is like the known ones, and else its new words and fields."""
        known = self._known[place]
        new = form.words - known.words
        is_error = form.looks_like_error and any(map(words.is_failure, new))
        free_words = 0 if is_error or new & {_EMPTY, _NEGATIVE} else known.free_words
        if known.has_fields_of(form) and len(new) <= free_words:
            return None
        fields = (form.fields or frozenset()).difference(*filter(None, known.fields))
        return new | {one.rpartition(".")[2] for one in fields if not one.endswith(_SINGLE)}

    def learn_empty_result(self, place: str, samples: Sequence[Form]) -> None:
        """Learn an empty result from several responses, some of which may be errors."""
        counts = Counter(one.traits for one in samples)
        best = min(
            samples,
            key=lambda one: (one.count_traits("error"), one.count_traits("absent"), -counts[one.traits]),
        )
        self._traits.setdefault(place, set()).update(best.traits)
        self._sampled.add(place)

    def admit_result(self, place: str, form: Form, *, is_empty: bool) -> bool:
        """Return whether a result can be believed. Remember its traits unless it is empty.

        A request's first result, which the set-up gets, shows which nested errors are only data.
        """
        known = self._traits.setdefault(place, set())
        if is_empty:
            return place not in self._sampled or form.traits <= known
        errors = {trait for trait in form.traits if trait.kind == "error"}
        # These have no content, so they never make an empty result with that error familiar.
        usual = {Trait("error", trait.field) for trait in errors}
        if form.reports_error or (_RESULT in known and not usual <= known):
            return False
        if len(known) < _TRAITS_MAX:
            known.update(form.traits - errors, usual, [_RESULT])
        return True


def count_free_words(forms: Sequence[Form]) -> int:
    """Return how many words each of several responses has that none of the others has."""
    counts = Counter(word for form in forms for word in form.words)
    own = [sum(counts[word] == 1 for word in form.words) for form in forms]
    return max(own) if len(forms) > 2 and 2 * sum(map(bool, own)) > len(forms) else 0


def _parse_json(text: str) -> Any:
    try:
        return msgspec.json.decode(text)
    except (msgspec.DecodeError, RecursionError, UnicodeEncodeError):
        return None


def _list_words(text: str) -> frozenset[str]:
    start = text if len(text) <= LENGTH_MAX else text[:LENGTH_MAX].rpartition(" ")[0]
    found = WORD.findall(mask_variables(start).lower())
    return frozenset(one for one in found if not words.is_success(one) and not _HARMLESS_WORD.fullmatch(one))


def has_error_words(text: str) -> bool:
    return words.is_failure(_NEGATED_ERROR.sub("", text[:LENGTH_MAX]))


def _mask_key(text: str, key: str) -> str:
    return text.replace(key, "0") if len(key) > 1 else text


def _is_error(name: str, content: Any) -> bool:
    if _ERROR_FIELD.fullmatch(name):
        return words.has_error(content) and content != 200
    if _STATUS_FIELD.fullmatch(name):
        is_code = type(content) is int and name.lower() != "result"
        return bool(400 <= content < 600) if is_code else words.is_failure(content)
    return content is False and name.lower() in _FLAG_FIELDS


def _generalize(content: Any, key: str) -> str:
    """Return a code as it is, and a message without its key, numbers and identifiers."""
    text = str(content)[:400]
    if text.removeprefix("-").isdecimal():
        return text
    return _VARIABLE_WORD.sub("#", re.sub(rf"\b{re.escape(key)}\b", "0", text) if key else text)
