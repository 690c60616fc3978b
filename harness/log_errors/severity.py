"""Recognizes the level of a log line."""

from __future__ import annotations

import re

_WORDS = {
    "trace": "trace trc trce",
    "debug": "debug dbg dbug debu verbose d . -",
    "info": "info inf information notice note log i n *",
    "warn": "warn warning wrn w #",
    "error": "error err erro eror severe fail dpanic traceback e",
    "critical": "critical crit fatal fata ftl panic pnc emerg emergency c f",
}
_LEVELS = {word: level for level, words in _WORDS.items() for word in words.split()}
_WORD = "|".join(word for word in _LEVELS if len(word) > 1 and word not in ("log", "fail", "traceback"))

_LEVEL = re.compile(
    rf"""^(info|warn|warning|debug|dbug|trce|fail|crit|fatal):[ ]
    | (?![a-z])(?:                                        # rejects most positions at once
      [\[<\t|][ ]?((?i:{_WORD}))[ ]*[\]>\t|]
    | (?:(?<=level)|(?<=lvl))(?:=|":[ ]?)"?((?i:{_WORD}))\b"?
    | (?<=[\dZ\]])[ ](info|debug|warn|fatal):?[ ]
    | (?<!\S)([IWEF])\d{{4,8}}[ ]\d\d:\d\d:\S+            # glog and klog
    | \[([DIWECF])\]
    | ^\d+:[MSCX][ ].{{24}}[ ]([-.*\#])[ ]                # Redis
    | "s":"([IWEF])"                                      # MongoDB
    | [ ]([DINWEC])[ ]\|                                  # etcd 3.4 (capnslog)
    | [ ](LOG):[ ]                                        # PostgreSQL
    | \b(?=[A-Z]{{3}})({_WORD.upper()})\b(?!\.\w)
    | ^(Traceback)\b)""",
    re.VERBOSE | re.ASCII,
)
_FATAL_TAG = re.compile(r"(?: \[[^\[\]]*\])*? \[FATAL\]")
"""A component's own level, after that of a logger which has none above "error"."""

ROUTINE = ("trace", "debug", "info")


def parse_level(line: str) -> tuple[str, int]:
    """Return the line's level and the index after it, or ("", 0).

    The levels are trace, debug, info, warn, error and critical. PostgreSQL's FATAL is only an error, because
    it ends one session.
    """
    match = _LEVEL.search(line[:200])
    if match is None:
        return "", 0
    if line.startswith("FATAL:  ", match.start()):
        return "error", match.end()
    level = _LEVELS[next(filter(None, match.groups())).lower()]
    if level == "error" and (tag := _FATAL_TAG.match(line, match.end(), 200)):
        return "critical", tag.end()
    return level, match.end()
