"""Which of Redis's errors for writes a script can get (script.c).

A plain script fails at its first write, and a function or a script with flags before it starts. Only Redis
knows whether a script writes, so the editor has it run the read-only variant. That is harsher than the real
state in two ways, which the script's text rules out if the watcher has seen it: it refuses PUBLISH and
PFCOUNT, and it refuses those writes that need no memory under OOM too.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Sequence

from splitbrain.harness.worlds.links.wire.resp_commands import ERRORS_BY_COMMAND

SCRIPTS = ("EVAL", "EVALSHA", "FCALL")
WRITE_ERRORS = ("MISCONF", "NOREPLICAS", "READONLY", "OOM")
SCRIPT_BYTES_MAX = 1 << 20

_CALL = re.compile(r"""CALL\s*\(\s*['"](\w+)(?:['"]\s*,\s*['"](\w+))?""")
_BRANCH = re.compile(r"\b(?:IF|THEN|ELSE|ELSEIF|FOR|WHILE|REPEAT|UNTIL|DO|FUNCTION|END|AND|OR)\b")
_SCRIPTS_MAX = 10_000
_errors_by_digest: dict[str, Sequence[str]] = {}


def learn_script(body: bytes) -> Sequence[str]:
    """Return the errors that a script can get, and remember them for EVALSHA."""
    digest = hashlib.sha1(body, usedforsecurity=False).hexdigest()
    if digest not in _errors_by_digest:
        if len(_errors_by_digest) >= _SCRIPTS_MAX:
            del _errors_by_digest[next(iter(_errors_by_digest))]
        _errors_by_digest[digest] = _find_errors(body.decode("latin-1").upper())
    return _errors_by_digest[digest]


def list_script_errors(words: Sequence[str]) -> Sequence[str]:
    """Return the errors of writes that a command can get as a script."""
    if (command := words[0].upper()) not in SCRIPTS or len(words) < 3:
        return ()
    if command == "EVAL":
        return learn_script(words[1].encode("latin-1"))
    return _errors_by_digest.get(words[1].lower(), WRITE_ERRORS)


def _find_errors(text: str) -> Sequence[str]:
    if text.startswith("#!"):
        return WRITE_ERRORS[:-1] if "ALLOW-OOM" in text.partition("\n")[0] else WRITE_ERRORS
    blocks = _BRANCH.split(text)
    if not _list_writes(blocks[0]) and any(_publishes(one) and not _list_writes(one) for one in blocks):
        return ()  # it may publish without a write, which the real state allows
    if not (writes := _list_writes(text)):
        return WRITE_ERRORS
    first = writes if re.search(r"\b(IF|FOR|WHILE|FUNCTION)\b", text) else writes[:1]
    return WRITE_ERRORS if any("OOM" in errors for errors in first) else WRITE_ERRORS[:-1]


def _list_writes(text: str) -> list[Collection[str]]:
    """Return the errors that each write in a part of a script can get."""
    calls = _CALL.findall(text)
    known = (ERRORS_BY_COMMAND.get(call[0]) or ERRORS_BY_COMMAND.get("|".join(call), ()) for call in calls)
    return [errors for errors in known if "READONLY" in errors]


def _publishes(text: str) -> bool:
    return any(name in ("PUBLISH", "SPUBLISH", "PFCOUNT") for name, _ in _CALL.findall(text))
