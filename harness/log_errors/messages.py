"""Separates the constant words of a message from its prefix and its operands."""

from __future__ import annotations

import re
from collections.abc import Collection

from splitbrain.harness.log_errors.severity import parse_level
from splitbrain.harness.support.secrecy.process import hide_for_name

NAME_MAX = 120
_TAGS_MAX = 5

_DATE = (
    r"\b(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun),? +)?(?:\d+ )?"
    r"(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec) +\d+|(?<=\d)\s(?:[AP]M|UTC|GMT)\b"
)
_PREFIX = rf"^(?:{_DATE}|\[[^\[\]]*\]:?(?=.*\w)|[^A-Za-z\s]++(?=\s)|[\[<]?\d\S*(?=\s)|\S+\.\w+:\d+\S*|\s)*"
_QUOTED = r""""(?:[^"\\]|\\.)*"?|(?<!\w)(?<!instance of )[`'][^'`]*'|\u2039[^\u203a]*\u203a"""
_QUOTED_TEXT = r'(?:^|\b(?:err|error|message|msg|description|reason)(?:=|: ))"((?:[^"\\]|\\.)*)"'
"""A quoted message, as opposed to a quoted key or name."""
_GROUP = r"\([^()\d]*\d[^()]*\)|\[[^\[\]]*\]|\{[^{}]*\}"
_OPERAND = r"\d|^\W*/|/.*[/.]|^\W*[a-fA-F-]{6,}\W*$|^[\w.-]+=(?!=)|\w@\w|\(hidden\)"
_COMPARISON = r"[<>]=?|[=!]="
_FAILURE = (
    r"(?i)(?<!no )(?<!without )(?:error|exception)\b|n't\b|\b(?:fail|fatal|panic|abort|crash|corrupt|invalid"
    r"|illegal|unable|unexpected|unknown|unsupported|unrecog|unrecov|unhandled|uncaught|inconsisten|incompat"
    r"|mismatch|malformed|violat|overflow|exceed|exhaust|conflict|refus|damaged|terminate called)"
    r"|\b(?:bad|wrong|cannot|must|missing|lost|denied|broken|bug|eof|out of|timed out|no such|no space|in use"
    r"|(?:could|can|does|did|is|was) not|not (?:found|permitted|allowed)|too \w+)\b"
)
_PROGRESS = (
    r"(?i)^$|^(?:\S+: )?(?:(?!\w+thing)[a-z]+ing|get|put|post|delete|head|sent|wrote|ready|done"
    r"|(?:start|stopp|open|clos|connect|accept|remov|delet|creat|sav|load|flush|compact"
    r"|finish|serv)ed)\b(?!.*: )"
)


def remove_prefix(text: str) -> str:
    """Return a log line without its time, level, thread and place in the source."""
    return re.sub(_PREFIX, "", text[parse_level(text)[1] :][:1000])


def mask_operands(message: str, nodes: Collection[str] = ()) -> str:
    """Return the message without the numbers, dates, paths, values and nodes that differ between runs.

    A secret is such a value, whether or not it looks like one.
    """
    message = hide_for_name(message)
    outside = re.sub(_QUOTED_TEXT, "", message)
    texts = [one.replace('\\"', '"') for one in re.findall(_QUOTED_TEXT, message)]
    # A quoted sentence is the text of an error, as in `Corrupt("the header is too short")`.
    texts += re.findall(r'(?:\(|: )"([^"\s]+ [^"\s]+ [^"]+)"', outside)
    # So are the tags of Erlang's tuples.
    texts.append(" ".join([*dict.fromkeys(re.findall(r"\{([a-z_]+),(?! )", outside))][:_TAGS_MAX]))
    text = ": ".join(filter(None, (_mask(one, nodes) for one in (outside, *texts))))
    # One word after a clause is a value, as in "unknown key: apple".
    value = re.search(r"\w \w+(?<!failed)(: [a-z][\w.-]*)$", text)
    return (text[: value.start(1)] if value and not is_about_failure(value[1]) else text).strip(" .,:;")


def is_about_failure(message: str) -> bool:
    """Guess whether a message reports a failure. This chooses among lines, and never decides a verdict."""
    return re.search(_FAILURE, message) is not None


def is_about_progress(message: str) -> bool:
    """Guess whether a message only tells what the program is doing, as "Removing file: /tmp/1" does."""
    words = mask_operands(message)
    return re.search(_PROGRESS, words) is not None and not is_about_failure(words)


def shorten_name(words: str) -> str:
    """Cut the middle of a long text, because a chain of errors ends with its root cause."""
    if len(words) <= NAME_MAX:
        return words
    return f"{words[: NAME_MAX // 2].rsplit(' ', 1)[0]} ... {words[-NAME_MAX // 2 :].split(' ', 1)[-1]}"


def _mask(text: str, nodes: Collection[str]) -> str:
    text, count = re.sub(_DATE, "0", re.sub(_QUOTED, "", text)), 1
    while count:  # from the innermost brackets outwards
        text, count = re.subn(_GROUP, "", text)
    words = re.sub(r"[\[{].*", "", text).split()
    kept = [
        bool(re.search(r"\w", one)) and not re.search(_OPERAND, one) and one.strip(".,:;()`!") not in nodes
        for one in words
    ]
    return " ".join(
        word
        for at, word in enumerate(words)
        if kept[at] or (re.fullmatch(_COMPARISON, word) and at and kept[at - 1])
    ).strip(" .,:;")
