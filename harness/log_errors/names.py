"""Names the report of an error, so that one bug has one name and two bugs have two.

Names are not exact: two null pointers in one function share one, and a bug whose message varies can get two.
A crash that the log does not explain is named after its exit status.

Rules
-----
1. A name has the error's type, and the innermost frame that is neither the runtime's nor only reports errors.
   In Python, it is not a library's either (`libraries`).
2. The message follows without its operands, unless the type names the mistake, as `KeyError` does.
3. An assertion's expression is source code, so its numbers stay.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence

from splitbrain.harness.log_errors.formats import GO, NATIVE_FRAME, Format, get_value, search
from splitbrain.harness.log_errors.messages import mask_operands, shorten_name

_HANDLER_FRAMES_MAX = 20
_RAISING_FRAME = (
    r"rust_begin_unwind|panic_with_hook|core::panicking::|begin_panic|LogMessage|assert_fail|__cxa_throw"
    r"|__restore_rt|sigtramp|^(?:abort|raise|gsignal)$"
)
"""The frames inside such a frame are hooks and handlers."""
_REPORTING_FRAME = (
    r"(?i)(?:^|[.:#])_*(?:\w*assert(?:ion)?_?(?:true|false|that|equals?|fail\w*)?|(?:log_?)?(?:d?panic|fatal)"
    r"|(?:panic|fatal)_?(?:on|if)\w*|must|die|\w*__\w*abort"
    r"|(?:verify|check|invariant)_?fail\w*|invariant|check_?err(?:or)?)(?:f|ln|w)?(?:\[\.\.\.\])?$"
    r"|^(?:assert\w*|preconditions|validate|log|logger|logging|logutil)\.(?!rs:|c|h|js:|go:)"
    r"(?:\W*\w*logg\w*\W*)?(?:assert|check|fail|is|not|state|output|log|fatal|panic)"
)
_GENERAL_TYPE = (
    r"^(?:panic|(?:Assertion\w*|Runtime|IllegalState|IllegalArgument|InvalidOperation|Value|Standard)?"
    r"(?:Error|Exception))$"
)
_PANIC_WORDS = (
    r"(?i)^(?:recover\w* (?:from )?(?:a )?)?d?panic(?:ked)?\b"
    r"(?: (?:recovered|occurred|serving \S+|backtrace))?:?"
    r"|called `Result::unwrap\(\)` on an `Err` value:|\bgoroutine \d+ \[.*|^panic\(.*"
)
_PLACE = (
    r"(?:(?:\b(?:at|in) )?(?:file:? )?)(?<![\w./+-])[\w./+-]*?"
    r"([\w+-]++\.(?:rs|go|cc?|cpp|cxx|hh?|hpp|ic|inl|zig))"
    r"(?:: ?|,? (?:at )?line:? | )(\d+)(?::\d+)?"
)
_TERM = r"(?:[^\s()]|\((?:[^()]|\([^()]*\))*\))+"
_EXPRESSION = rf"{_TERM}(?: (?:[-+*/%&|<>]|[<>=!]=|&&|\|\|) {_TERM})*"


def choose_frame(format_: Format, frames: Sequence[re.Match[str]], header: str) -> str:
    """Return the function or the file that is to blame, or ""."""
    if format_.kind == "signal":  # the handler was called through a nameless function of the C library
        calls = (
            at for at, one in enumerate(frames[:4]) if search(r"lib(?:c|pthread)\b\S*\(\+0x", one.string)
        )
        frames = frames[next(calls, 0) :]
    named = [(_demangle(".".join(filter(None, one.groups()))), one[0]) for one in frames if one.lastindex]
    place = None
    if format_.frame == NATIVE_FRAME:
        inner = (
            at for at, one in enumerate(named[:_HANDLER_FRAMES_MAX], 1) if search(_RAISING_FRAME, one[0])
        )
        named = named[max(inner, default=0) :]
        if format_.kind in ("panic", "assertion"):
            *_, place = None, *re.finditer(_PLACE, header)  # an earlier one is the logger's
    if place and place[1].endswith(".rs") and "/rustc/" not in place[0]:
        return f"{place[1]}:{place[2]}"
    for name, text in named:
        if format_.frame == GO.frame:
            name = re.sub(r"/v\d+(?=\.)", "", name).rpartition("/")[2]
        if not (search(format_.foreign, text) or search(_REPORTING_FRAME, name)):
            return re.sub(r"::h[0-9a-f]{16}$|:+$|(?<=\$Proxy)\d+", "", name)
    return f"{place[1]}:{place[2]}" if place else ""


def summarize_message(format_: Format, message: str, nodes: Collection[str] = ()) -> str:
    """Return what a report's message says besides the error's type, its place and its operands."""
    label = get_value(search(format_.label, message))
    if format_.kind == "assertion":
        if not format_.is_loose:
            return label
        text = re.sub(rf" ?\((?:[^()]|\([^()]*\))* vs\.? .*|(?:in )?thread \d+|{_PLACE}", "", label).strip(
            " .,:"
        )
        source = (
            re.match(_EXPRESSION, text) if search(r"^(?:Check|Failing|FAILED|Invariant)", message) else None
        )
        if source is None:
            return mask_operands(re.sub(r"^[`'(](.+)[`')]$", r"\1", text), nodes)
        return f"{source[0]} {mask_operands(text[source.end() :], nodes)}".strip()
    if format_.kind == "exception" and label:
        return mask_operands(re.sub(rf"\(?[\w.$]*{re.escape(label)}\b\)?:? ?", "", message, count=1), nodes)
    text = re.sub(_PLACE, "0", re.sub(_PANIC_WORDS, "", message))
    return mask_operands(text.lstrip("0: \t"), nodes)


def name_error(format_: Format, message: str, frame: str, nodes: Collection[str]) -> str:
    words = shorten_name(summarize_message(format_, message, nodes))
    if format_.kind == "assertion":
        # An expression identifies the assertion in its file, also in a release that has moved it.
        place = re.sub(r":\d+$", "", frame) if words else frame
        return " in ".join(
            filter(None, (f"assertion “{words}” failed" if words else "assertion failed", place))
        )
    label = get_value(search(format_.label, message)) or format_.kind
    if not frame and label == message and format_.kind == "signal":
        return shorten_name(label if label[-1].isdigit() else mask_operands(label, nodes))
    if not frame:
        return shorten_name(mask_operands(message, nodes)) or label
    # One function may raise an IOException, or a class of its own, for several reasons. One word is a value.
    has_reason = (
        format_.kind == "exception" != label
        and " " in words
        and not (search(format_.bug, message) or search(format_.suspect, message))
    )
    if not (has_reason or (words and search(_GENERAL_TYPE, label))):
        return f"{shorten_name(label)} in {frame}"
    return f"{label} in {frame}: {words}"


def _demangle(symbol: str) -> str:
    """Return the qualified name in a mangled C++ symbol, without its templates and parameters."""
    parts, rest = [], re.sub(r"^_ZN?[KL]?", "", symbol)
    while symbol.startswith("_Z") and (length := re.match(r"\d{1,3}", rest)):
        end = length.end() + int(length[0])
        parts.append(rest[length.end() : end])
        rest = rest[end:] if symbol.startswith("_ZN") else ""
    return "::".join(parts) or symbol
