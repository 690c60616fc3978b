"""The words that other programs commonly use for a success, a failure and a missing value.

Case and punctuation do not matter: "NotFound", ":not-found" and "<not found>" are one word.
"""

from __future__ import annotations

import re

_SUCCESS = re.compile(
    r"(?:20[014])?(?:ok|created|nocontent)|20[014]|okay|success(?:ful)?|succeeded|done|ack(?:ed|nowledged)?"
    r"|true|yes|stored|written|updated|deleted|removed|added|applied|committed|swapped|acquired|released"
    r"|(?:write|put|set|cas|add|append|delete|enqueue)ok"
)
_NOTHING = re.compile(
    r"nil|null|none|nothing|undefined|missing|absent|redisnil|(?:queue(?:is)?)?empty"
    r"|(?:err(?:or)?|404)?(?:(?:key)?(?:notfound|doesnotexist)|no(?:such)?key)"
)
_MISSING_KEY = re.compile(
    r"(?:err(?:or)?|404|etcdserver)?(?:key(?:notfound|doesnotexist)|no(?:such)?key)(?:error|exception)?|redisnil"
)
_FAILURE = re.compile(
    r"\b(?:timed? ?out|e?timedout|deadline|err|error|exception|fail|failed|failure|unavailable|busy|refused"
    r"|rejected|denied|aborted|cancell?ed|unknown|indeterminate|econn[a-z]+|eof|connection (?:reset|lost)"
    r"|(?:no|not|not the|wrong) (?:leader|quorum))\b"
)
_TIMEOUT = re.compile(r"(?!.*(?:connect|dial|lock|statement)).*(?:timed?out|deadlineexceeded)")
_STATE = re.compile(r"(?!e?timed?out|deadline|econn|eof$|err$|exception)[a-z]{2,}")
_WHY_EMPTY = re.compile(
    r"(?<!leader)(?<!host)(?<!getaddrinfoe)notfound|no(?:such)?(?:key|value|rows?|node)|exist(?!ing)|missing|absent"
    r"|empty(?!re)|match|conflict|compar|condition|(?<!un)expected|^cas|^(?:404|409|412)"
)
_MISMATCH = re.compile(r"(?:cas|value)?mismatch")
_COMPARISON = re.compile(r"match|compar|condition|(?<!un)expected")
_WORD_BREAK = re.compile(r"[\W_]+|(?<=[a-z])(?=[A-Z])")
_NO_ERROR = ("", "0", "false", "nil", "null", "none", "undefined", "noerror", "ok", "success")
_FLAGS = dict.fromkeys(("true", "t", "yes", "y", "1", "ok"), True)
_FLAGS |= dict.fromkeys(("false", "f", "no", "n", "0"), False)
_LENGTH_MAX = 200


def _fold(text: str) -> str:
    return _WORD_BREAK.sub("", text[:_LENGTH_MAX]).lower()


def is_success(value: object) -> bool:
    """Return whether the value is a word such as "OK", or an HTTP status such as 200."""
    return isinstance(value, str | int) and _SUCCESS.fullmatch(_fold(str(value))) is not None


def is_nothing(value: object) -> bool:
    """Return whether the value is a word such as "NotFound"."""
    return isinstance(value, str) and _NOTHING.fullmatch(_fold(value)) is not None


def is_missing_key(error: object) -> bool:
    """Return whether an error can only mean that the key has no value. "Not found" may be about a route."""
    return isinstance(error, str) and _MISSING_KEY.fullmatch(_fold(error)) is not None


def is_failure(value: object) -> bool:
    """Return whether the value is a text such as "TIMEOUT" or "ERR no leader"."""
    return (
        isinstance(value, str)
        and _FAILURE.search(_WORD_BREAK.sub(" ", value[:_LENGTH_MAX]).lower()) is not None
        and not is_nothing(value)
        and has_error(value)
    )


def is_state(value: object) -> bool:
    """Return whether the value is a plain word that may name a state, such as "up" or "unavailable"."""
    return isinstance(value, str) and _STATE.fullmatch(value.removeprefix(":").lower()) is not None


def is_timeout(error: object) -> bool:
    """Return whether an error says that no response came in time. A connection or a lock is another wait."""
    return isinstance(error, str) and _TIMEOUT.match(_fold(error)) is not None


def is_reason_for_empty_result(message: str) -> bool:
    """Return whether a message says that a key was missing, or that a comparison failed."""
    return is_nothing(message) or _WHY_EMPTY.search(_fold(message)) is not None


def is_mismatch(error: object) -> bool:
    """Return whether an error can only mean that a cas saw another value. It may begin a list."""
    name = error[0] if isinstance(error, list) and error else error
    return isinstance(name, str) and _MISMATCH.fullmatch(_fold(name)) is not None


def is_about_comparison(message: str) -> bool:
    """Return whether a message is like "precondition failed" or "version mismatch"."""
    return _COMPARISON.search(_fold(message)) is not None


def has_error(value: object) -> bool:
    """Return whether the content of an error field reports an error. Null, "" and "<nil>" do not."""
    return _fold(value) not in _NO_ERROR if isinstance(value, str) else bool(value)


def parse_flag(value: object) -> bool | None:
    """Return the boolean that a value such as "yes" or 0 stands for, or None if it is no such value."""
    if isinstance(value, str):
        return _FLAGS.get(value.strip().removeprefix(":").lower())
    return bool(value) if value in (0, 1) else None
