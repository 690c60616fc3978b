"""Decides whether a response that the file calls `ok` can be believed, by its form (`forms`).

Rules
-----
1. A doubted operation is `info`, so it never causes a finding. `harness.reading.judge.responses` sees to it
   that it does not make a pass either.
2. Clients write integers. A read that returns a sentence has probably returned an error. Any other wrong
   value, such as another number or damaged bytes, is left to the checkers.
3. The set-up may get errors too, so it learns only the best of several samples (`rehearsal`). Until then,
   only a plain error is doubted.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.history import words
from splitbrain.harness.systems.described.actions import Action, Call, is_query
from splitbrain.harness.systems.described.forms import (
    WORD,
    Form,
    KnownForms,
    compute_form,
    compute_redirect_form,
    has_error_words,
)
from splitbrain.harness.systems.described.responses import Reply, UnexpectedResponse
from splitbrain.harness.systems.support.responses import LENGTH_MAX, note_response, take_response

SAMPLES_MAX = 8
_SAMPLES_MIN = 3
_READS = ("read", "read_local", "dequeue")
_UPDATES = ("write", "delete", "add", "enqueue", "generate_unique_id")
_ID = re.compile(r"[0-9]{8}")
_ERROR_START = re.compile(
    r"[(\[-]?(?:err|error|exception|fatal|panic)[)\]]?[: ](?!\W*(?:0|none|null|nil|false)\b)", re.IGNORECASE
)
_PLAIN_WORD = re.compile(
    r"(?<![^\W_])(?=[^\W\d_]*[aeiouyAEIOUY])(?:[A-Z]?[a-z]{2,}|[A-Z]{2,})(?![^\W_])" r"|[^\W\x00-\x7f]{2,}"
)
_PHRASE = re.compile(r"[^\W\d]+(?:(?:[ '-]|: )[^\W\d]+\b)*")
_TARGET_PART = re.compile(r"[^?&#0-9]+")
_RULE_LENGTH_MAX = 40


class Doubts:
    """The knowledge about a system's responses that all clients of a run share."""

    def __init__(self) -> None:
        self._forms = KnownForms()

    def export_state(self) -> dict[str, Any]:
        """Return the knowledge as JSON's types, for a crash image."""
        return dict(self._forms.export_state())

    def import_state(self, state: Mapping[str, Any]) -> None:
        self._forms.import_state(state)

    def begin(self, action: Action) -> None:
        """Take note that an action is about to be sent."""
        take_response()

    def record(self, reply: Reply) -> None:
        """Take note of a response. The performer calls this for each, also if the file does not list it."""
        note_response(reply.response.status, reply.hide_secrets())

    def check_success(self, reply: Reply, values: Mapping[str, object] | None = None) -> None:
        """Raise UnexpectedResponse unless an `ok` is plausible. This is for all but the rows of `[http]`."""
        action, text = reply.action, reply.response.text()
        is_acknowledgement = values is not None and (not is_query(action) or bool(reply.response.target))
        if text.startswith("{") and not (reply.rule and reply.rule.text):
            form = compute_form(text, "", reply.list_steps(action.value))
            is_check = values is None
            if form.reports_error or (
                is_check and not self._forms.admit_result(action.place, form, is_empty=False)
            ):
                raise _describe_json_doubt(reply, "reports an error", "", ErrorCode.ERROR_IN_RESPONSE)
        if not _is_ok_by_status(reply):
            return
        if is_acknowledgement:
            self._check_acknowledgement(reply, str(next(iter((values or {}).values()), "")))
        elif not _ID.search(text):  # a check's row about an operation may have any words
            check_for_error_text(reply)

    def check_result(
        self, name: str, values: Mapping[str, object], reply: Reply, result: object, *, may_be_empty: bool
    ) -> None:
        """Raise UnexpectedResponse unless the result of the row `name` of `[http]` is plausible.

        `values` begins with the row's arguments, of which the first is the key.
        """
        form = _compute_result_form(reply, key := str(next(iter(values.values()))))
        is_empty, has_error = may_be_empty and not result, form.count_traits("error") > 0
        if name == "delete":  # some systems report the deletion of a missing key as an error
            is_empty = has_error
        if not self._forms.admit_result(reply.action.place, form, is_empty=is_empty):
            what = "is unlike the empty results before the run" if is_empty else "reports an error"
            empty = ", `mismatch`" if name == "cas" else ", `missing`" if is_empty or may_be_empty else ""
            code = ErrorCode.ERROR_IN_RESPONSE if has_error else ErrorCode.UNFAMILIAR_RESPONSE
            raise _describe_json_doubt(reply, what, empty, code)
        if not _is_ok_by_status(reply):
            return
        if name in _READS and result is not None:
            self._check_value(reply, result)
        elif (name in _UPDATES or (name == "cas" and result)) and _has_only_integers(values):
            self._check_acknowledgement(reply, key)

    def has_enough_samples(self, key: str, replies: Sequence[Reply]) -> bool:
        """Return whether these responses, each an empty result, show what such a result looks like."""
        form = _compute_result_form(replies[-1], key)
        return not form.traits or (len(replies) >= _SAMPLES_MIN and not form.count_traits("error"))

    def learn_empty_result(self, key: str, replies: Sequence[Reply]) -> None:
        samples = [_compute_result_form(one, key) for one in replies]
        self._forms.learn_empty_result(replies[-1].action.place, samples)

    def _check_acknowledgement(self, reply: Reply, key: str) -> None:
        """Raise UnexpectedResponse unless the reply is like the set-up's successes."""
        place, text, target = reply.action.place, _get_text(reply), reply.response.target
        form = compute_redirect_form(target, key) if target else compute_form(text, key)
        if self._forms.take_sample(place, form):
            return
        if self._forms.has_successes(place):
            if (new := self._forms.find_novelty(place, form)) is not None:
                what = "is unlike the successes before the run"
                raise _describe_doubt(reply, what, "`ok`", new, is_error=form.looks_like_error and not target)
        elif not words.is_reason_for_empty_result(text):  # such as the deletion of a missing key
            check_for_error_text(reply)

    def _check_value(self, reply: Reply, value: object) -> None:
        """Raise UnexpectedResponse if a read has returned something that no client can have written."""
        start = str(value)[:LENGTH_MAX]
        is_error = isinstance(value, str) and (
            has_error_words(start) if self._forms.holds_only_integers else bool(_ERROR_START.match(start))
        )
        # A value inside the usual envelope has come from the store.
        is_bare = self._forms.holds_only_integers and not reply.action.value and not reply.action.decode
        is_foreign = _is_prose(start) if isinstance(value, str) else isinstance(value, dict | list | bool)
        if is_error or (is_bare and is_foreign):
            new = frozenset(WORD.findall(start.lower()))
            what = "is no value that a client wrote"
            error = _describe_doubt(reply, what, "`missing`", new, is_error=is_error)
            if not is_error:
                error.code = ErrorCode.FOREIGN_VALUE
            raise error


def check_for_error_text(reply: Reply) -> None:
    """Raise UnexpectedResponse if the body begins like an error. That needs no samples."""
    if _ERROR_START.match(text := _get_text(reply)):
        raise _describe_doubt(reply, "", "`ok`", compute_form(text).words, is_error=True)


def _get_text(reply: Reply) -> str:
    """Return the body. Without one, a command's error output counts if it begins like an error."""
    errors = reply.response.errors[:LENGTH_MAX].decode(errors="replace").strip()
    return reply.response.text() or (errors if _ERROR_START.match(errors) else "")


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
    phrases = [one for one in _PHRASE.findall(shown) if new.intersection(WORD.findall(one.lower()))]
    if reply.response.target:
        phrases = [
            one for one in _TARGET_PART.findall(shown.split()[1]) if new.intersection(re.split("[/=]", one))
        ]
    if phrases:
        phrase = max(phrases, key=lambda one: " " in one) if is_error else phrases[0]
        if len(phrase) > _RULE_LENGTH_MAX:
            phrase = phrase[:_RULE_LENGTH_MAX].rsplit(" ", 1)[0]
        remedy = (
            f'if its outcome is certain, list it under {rule} or `fail`, as in fail = "{status} {phrase}"'
        )
    else:  # a rule without a text would match every response
        remedy = f'say what a success contains, as in ok = "{status} TEXT"'
    if reply.response.target:
        remedy = f"if a login has ended, list the response under `logged_out` in [http]; otherwise, {remedy}"
    error = reply.doubt(f"the response {shown} {'reports an error' if is_error else what}; {remedy}")
    error.code = ErrorCode.ERROR_IN_RESPONSE if is_error else ErrorCode.UNFAMILIAR_RESPONSE
    return error


def _is_ok_by_status(reply: Reply) -> bool:
    """Return whether only a status that may come with any body makes the reply `ok`."""
    if reply.rule is None or reply.meaning != "ok" or reply.rule.text or isinstance(reply.action, Call):
        return False
    return bool(reply.response.target) or (reply.response.status < 300 and reply.response.status != 204)


def _has_only_integers(values: Mapping[str, object]) -> bool:
    """Return whether a row has written no text, which a scripted test may do, and the response may repeat."""
    return all(isinstance(values.get(name), int | None) for name in ("value", "old", "new", "element"))


def _describe_json_doubt(reply: Reply, what: str, other_rules: str, code: str) -> UnexpectedResponse:
    error = reply.doubt(
        f"the response {reply.describe()} {what}; if its outcome is certain, list it under "
        f'`ok`{other_rules} or `fail`, as in "{reply.response.status} TEXT"'
    )
    error.code = code
    return error


def _compute_result_form(reply: Reply, key: str) -> Form:
    """Return the form around a result. It is empty if the file leaves no doubt about the meaning."""
    if reply.rule is None or reply.meaning != "ok" or reply.rule.text or reply.response.status >= 300:
        return Form()
    return compute_form(reply.response.text(), key, reply.list_steps(reply.action.value))
