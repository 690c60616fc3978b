"""Doubts a response with a successful status whose form the set-up never saw, such as `200 locked`.

Rules
-----
1. A doubted operation is `info`. That can cost a finding, but never causes one.
2. An acknowledgement must have all fields of one that the set-up learned, and no new word in its text, status
   or message. Numbers, IDs, times and the usual words for a success do not count.
3. Clients write integers. A read that returns a sentence has probably returned an error. Any other wrong
   value, such as another number or damaged bytes, is left to the checkers.
4. The set-up may get errors too, so it learns only the best of several samples (`rehearsal`). Until then,
   only a text that begins like an error is doubted.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgspec

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import words
from splitbrain.harness.systems.described import shapes
from splitbrain.harness.systems.described.responses import Reply, UnexpectedResponse
from splitbrain.harness.systems.support.responses import LENGTH_MAX, mask_variables

_WORD = re.compile(r"[^\W\d_]{2,}")
_HARMLESS_WORD = re.compile(
    r"mon|tue|wed|thu|fri|sat|sun|jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec|utc|gmt|[ap]m|[mnuµ]s"
    r"|inserted|replaced|overwritten|overwrote|modified|changed|unchanged|saved|wrote|set|put|successfully|new"
)
_ERROR_START = re.compile(
    r"[(\[-]?(?:err|error|exception|fatal|panic)[)\]]?[: ](?!\W*(?:0|none|null|nil|false)\b)", re.IGNORECASE
)
_NEGATED_ERROR = re.compile(
    r"\b(?:no|0|without) (?:error|fail)\w*|\b(?:error|fail)\w*\W{1,3}0\b", re.IGNORECASE
)
_PLAIN_WORD = re.compile(
    r"(?<![^\W_])(?=[^\W\d_]*[aeiouyAEIOUY])(?:[A-Z]?[a-z]{2,}|[A-Z]{2,})(?![^\W_])" r"|[^\W\x00-\x7f]{2,}"
)
_PHRASE = re.compile(r"[^\W\d]+(?:(?:[ '-]|: )[^\W\d]+\b)*")
_EMPTY, _NEGATIVE = "(empty)", "(negative)"
_RULE_LENGTH_MAX = 40


class Form(NamedTuple):
    """What an acknowledgement has apart from numbers and IDs."""

    fields: frozenset[str] | None
    """The fields of a JSON object that have content. None for any other body."""
    words: frozenset[str]
    looks_like_error: bool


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
    """The forms of each request's successes. All clients of a run share them."""

    def __init__(self) -> None:
        self.holds_only_integers = False
        """Whether all values in the store are known to be integers."""
        self._known: dict[str, _Acknowledgements] = {}

    def export_state(self) -> Any:
        return msgspec.to_builtins((self.holds_only_integers, self._known))

    def import_state(self, state: Any) -> None:
        self.holds_only_integers, self._known = msgspec.convert(
            state, tuple[bool, dict[str, _Acknowledgements]]
        )

    def learn(self, place: str, forms: Sequence[Form], *, free_words: int = 0) -> None:
        """Accept these forms as successes of the request at `place`."""
        known = self._known.setdefault(place, _Acknowledgements())
        known.fields.update(form.fields for form in forms)
        known.words.update(*(form.words for form in forms))
        known.free_words = max(known.free_words, free_words)

    def check_acknowledgement(self, reply: Reply, key: str = "") -> None:
        """Raise UnexpectedResponse unless the reply is like the set-up's successes."""
        place, text = reply.action.place, _get_text(reply)
        form = compute_form(text, key)
        if (samples := _SAMPLES.get()) is not None:
            samples.append(SampledForm(self, place, form))
        elif (known := self._known.get(place)) is not None:
            new = form.words - known.words
            is_error = form.looks_like_error and any(map(words.is_failure, new))
            free_words = 0 if is_error or new & {_EMPTY, _NEGATIVE} else known.free_words
            if not (known.has_fields_of(form) and len(new) <= free_words):
                new |= (form.fields or frozenset()).difference(*filter(None, known.fields))
                what = "is unlike the successes before the run"
                raise _describe_doubt(reply, what, "`ok`", new, is_error=form.looks_like_error)
        elif not words.is_reason_for_empty_result(text):  # such as the deletion of a missing key
            check_for_error_text(reply)

    def check_value(self, reply: Reply, value: object) -> None:
        """Raise UnexpectedResponse if a read has returned something that no client can have written."""
        start = str(value)[:LENGTH_MAX]
        is_error = isinstance(value, str) and (
            _looks_like_error(start) if self.holds_only_integers else bool(_ERROR_START.match(start))
        )
        # A value inside the usual envelope has come from the store.
        is_bare = self.holds_only_integers and not reply.action.value and not reply.action.decode
        is_foreign = _is_prose(start) if isinstance(value, str) else isinstance(value, dict | list | bool)
        if is_error or (is_bare and is_foreign):
            new = frozenset(_WORD.findall(start.lower()))
            what = "is no value that a client wrote"
            error = _describe_doubt(reply, what, "`missing`", new, is_error=is_error)
            if not is_error:
                error.code = ErrorCode.FOREIGN_VALUE
            raise error


def check_for_error_text(reply: Reply) -> None:
    """Raise UnexpectedResponse if the body begins like an error. That needs no samples."""
    if _ERROR_START.match(text := _get_text(reply)):
        raise _describe_doubt(reply, "", "`ok`", _list_words(text), is_error=True)


def _get_text(reply: Reply) -> str:
    """Return the body. Without one, a command's error output counts if it begins like an error."""
    errors = reply.response.errors[:LENGTH_MAX].decode(errors="replace").strip()
    return reply.response.text() or (errors if _ERROR_START.match(errors) else "")


def compute_form(text: str, key: str = "") -> Form:
    """Return the form of a body that acknowledges an operation on `key`."""
    body = _parse_json(text)
    if isinstance(body, list) and body and isinstance(body[0], dict):
        body = body[0]
    if not isinstance(body, dict):
        start = text.replace(key, "0") if len(key) > 1 else text
        marks = {_EMPTY} if not text.strip() else {_NEGATIVE} if type(body) is int and body < 0 else set()
        return Form(None, _list_words(start) | marks, _looks_like_error(start))
    messages = " ".join(shapes.iter_messages(body))
    messages = messages.replace(key, "0") if len(key) > 1 else messages
    names = (name for name, content in body.items() if content or type(content) in (int, float))
    fields = frozenset(mask_variables(name).lower() for name in names if name != key)
    return Form(fields, _list_words(messages), _looks_like_error(messages))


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
    found = _WORD.findall(mask_variables(start).lower())
    return frozenset(one for one in found if not words.is_success(one) and not _HARMLESS_WORD.fullmatch(one))


def _looks_like_error(text: str) -> bool:
    return words.is_failure(_NEGATED_ERROR.sub("", text[:LENGTH_MAX]))


def _is_prose(text: str) -> bool:
    """Return whether a text has words, and is not what damage makes of an integer."""
    is_readable = "".join(text.split()).isprintable() and "\ufffd" not in text
    is_garbled_number = len(text.split()) == 1 and any(map(str.isdecimal, text))
    return is_readable and not is_garbled_number and _PLAIN_WORD.search(text) is not None


def _describe_doubt(
    reply: Reply, what: str, rule: str, new: frozenset[str], *, is_error: bool
) -> UnexpectedResponse:
    """Return the error for a doubted reply, with a rule that has one of its `new` words."""
    shown, status = reply.describe(), reply.response.status
    phrases = [one for one in _PHRASE.findall(shown) if new.intersection(_WORD.findall(one.lower()))]
    if phrases:
        phrase = phrases[0]
        if len(phrase) > _RULE_LENGTH_MAX:
            phrase = phrase[:_RULE_LENGTH_MAX].rsplit(" ", 1)[0]
        remedy = (
            f'if its outcome is certain, list it under {rule} or `fail`, as in fail = "{status} {phrase}"'
        )
    else:  # a rule without a text would match every response
        remedy = f'say what a success contains, as in ok = "{status} TEXT"'
    error = reply.doubt(f"the response {shown} {'reports an error' if is_error else what}; {remedy}")
    error.code = ErrorCode.ERROR_IN_RESPONSE if is_error else ErrorCode.UNFAMILIAR_RESPONSE
    return error
