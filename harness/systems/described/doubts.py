"""Decides whether a response that the file calls `ok` can be believed.

`shapes` recognizes errors and empty results in JSON. `forms` compares all else with the set-up's successes.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.systems.described.actions import Action, Call, Request
from splitbrain.harness.systems.described.forms import KnownForms, check_for_error_text
from splitbrain.harness.systems.described.responses import Reply, UnexpectedResponse, split_path
from splitbrain.harness.systems.described.shapes import KnownShapes, Shape, compute_shape, count_traits
from splitbrain.harness.systems.support.responses import note_response, take_response

SAMPLES_MAX = 8
_SAMPLES_MIN = 3
_READS = ("read", "dequeue")
_UPDATES = ("write", "delete", "add", "enqueue", "generate_unique_id")
_ID = re.compile(r"[0-9]{8}")


class Doubts:
    """The knowledge about a system's responses that all clients of a run share."""

    def __init__(self) -> None:
        self._shapes = KnownShapes()
        self._forms = KnownForms()

    def export_state(self) -> dict[str, Any]:
        """Return the knowledge as JSON's types, for a crash image."""
        return {"shapes": self._shapes.export_state(), "forms": self._forms.export_state()}

    def import_state(self, state: Mapping[str, Any]) -> None:
        self._shapes.import_state(state["shapes"])
        self._forms.import_state(state["forms"])

    def begin(self, action: Action) -> None:
        """Take note that an action is about to be sent."""
        take_response()

    def record(self, reply: Reply) -> None:
        """Take note of a response. The performer calls this for each, also if the file does not list it."""
        note_response(reply.response.status, reply.hide_secrets())

    def check_success(self, reply: Reply, values: Mapping[str, object] | None = None) -> None:
        """Raise UnexpectedResponse unless an `ok` is plausible. This is for all but the rows of `[http]`."""
        body = None if reply.rule and reply.rule.text else reply.response.parse_json_or_none()
        path = split_path(reply.action.value)
        if isinstance(body, dict) and count_traits(compute_shape(body, path, ""), "error"):
            raise _describe_json_doubt(reply, "reports an error", "", ErrorCode.ERROR_IN_RESPONSE)
        if not _is_ok_by_status(reply):
            return
        action = reply.action
        is_query = isinstance(action, Request) and action.method == "GET" and not action.has_placeholder("id")
        if values is not None and not is_query:
            self._forms.check_acknowledgement(reply, str(next(iter(values.values()), "")))
        elif not _ID.search(reply.response.text()):  # a check's row about an operation may have any words
            check_for_error_text(reply)

    def check_result(
        self, name: str, values: Mapping[str, object], reply: Reply, result: object, *, may_be_empty: bool
    ) -> None:
        """Raise UnexpectedResponse unless the result of the row `name` of `[http]` is plausible.

        `values` begins with the row's arguments, of which the first is the key.
        """
        shape = _compute_reply_shape(reply, key := str(next(iter(values.values()))))
        is_empty = may_be_empty and not result
        if name == "delete":  # some systems report the deletion of a missing key as an error
            is_empty = count_traits(shape, "error") > 0
        if not self._shapes.admit(reply.action.place, shape, is_empty=is_empty):
            what = "is unlike the empty results before the run" if is_empty else "reports an error"
            empty = ", `mismatch`" if name == "cas" else ", `missing`" * (is_empty or may_be_empty)
            code = (
                ErrorCode.ERROR_IN_RESPONSE if count_traits(shape, "error") else ErrorCode.UNFAMILIAR_RESPONSE
            )
            raise _describe_json_doubt(reply, what, empty, code)
        if not _is_ok_by_status(reply):
            return
        if name in _READS and result is not None:
            self._forms.check_value(reply, result)
        elif (name in _UPDATES or (name == "cas" and result)) and _has_only_integers(values):
            self._forms.check_acknowledgement(reply, key)

    def has_enough_samples(self, key: str, replies: Sequence[Reply]) -> bool:
        """Return whether these responses, each an empty result, show what such a result looks like."""
        shape = _compute_reply_shape(replies[-1], key)
        return not shape or (len(replies) >= _SAMPLES_MIN and not count_traits(shape, "error"))

    def learn_empty_result(self, key: str, replies: Sequence[Reply]) -> None:
        samples = [_compute_reply_shape(one, key) for one in replies]
        self._shapes.add_empty_result(replies[-1].action.place, samples)


def _is_ok_by_status(reply: Reply) -> bool:
    """Return whether only a status that may come with any body makes the reply `ok`."""
    if reply.rule is None or reply.meaning != "ok" or reply.rule.text or isinstance(reply.action, Call):
        return False
    return reply.response.status < 300 and reply.response.status != 204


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


def _compute_reply_shape(reply: Reply, key: str) -> Shape:
    """Return the traits of a response. It has none if the file leaves no doubt about its meaning."""
    if reply.rule is None or reply.meaning != "ok" or reply.rule.text or reply.response.status >= 300:
        return frozenset()
    return compute_shape(reply.response.parse_json_or_none(), split_path(reply.action.value), key)
