"""Decides which requests the fault `request:error` refuses, and with which error.

Rules
-----
1. The errors that the callee can send take turns, each for an equal share of a round. A request that cannot
   get the current error passes, as a read does on a replica.
2. A rare error has no turn beside others. It goes to each caller's first request of a name that can get it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from splitbrain.harness.worlds.links.wire.editor import Editor
from splitbrain.harness.worlds.links.wire.http1_errors import HttpEditor
from splitbrain.harness.worlds.links.wire.pending import Trait, WatchedCall
from splitbrain.harness.worlds.links.wire.resp_errors import RedisEditor

EDITORS: Mapping[str, type[Editor]] = {"HTTP/1": HttpEditor, "Redis": RedisEditor}
"""The editor for each `Conversation.protocol` that has errors."""
ERRORS = tuple(error for editor in EDITORS.values() for error in editor.ERRORS)

_PORTS_MAX = 8


@dataclass(slots=True)
class Refusals:
    """One fault, and what it has done so far."""

    links: Sequence[list[str]]
    pattern: str
    errors: Sequence[str]
    began: float
    round_seconds: float
    blocked: set[WatchedCall] = field(default_factory=set)
    """The commands that were blocked at the start. The harness has Redis itself unblock them."""
    undecided: set[WatchedCall] = field(default_factory=set)
    """The scripts that are refused only if they try to write. Their responses tell."""
    _counts: Counter[tuple[str, str, str, str]] = field(default_factory=Counter)
    _hits: dict[str, dict[str, Any]] = field(default_factory=dict)
    _ports: dict[tuple[str, int], bool] = field(default_factory=dict)
    """For each callee and port that got bytes, whether any were in a protocol that has errors."""

    def is_aimed_at(self, call: WatchedCall) -> bool:
        return [call.caller, call.callee] in self.links and fnmatchcase(call.request, self.pattern)

    def choose(
        self,
        call: WatchedCall,
        possible: Collection[str],
        editor: type[Editor],
        traits: Collection[Trait],
        now: float,
    ) -> str | None:
        """Return one of the call's `possible` errors, or None to let it pass."""
        if not self.is_aimed_at(call):
            return None
        sendable = editor.list_errors(traits)
        errors = [error for error in self.errors if error in sendable]
        turns = [error for error in errors if error not in editor.RARE_ERRORS]
        for error in errors:
            is_due = not (turns and self._counts[call.caller, call.callee, call.request, error])
            if error in editor.RARE_ERRORS and error in possible and is_due:
                return error
        if not turns:
            return None
        error = turns[int((now - self.began) / self.round_seconds * len(turns)) % len(turns)]
        return error if error in possible else None

    def count(self, call: WatchedCall, now: float) -> int:
        """Count a refused call, and return how many like it there have been."""
        first = {"request": call.request, "caller": call.caller, "callee": call.callee}
        hit = self._hits.setdefault(call.callee, {**first, "after": now - self.began, "errors": Counter()})
        hit["errors"][call.error] += 1
        self._counts[key := (call.caller, call.callee, call.request, call.error)] += 1
        return self._counts[key]

    def note_traffic(self, callee: str, port: int, *, has_errors: bool) -> None:
        self._ports[callee, port] = self._ports.get((callee, port)) or has_errors

    def summarize(self) -> dict[str, Any]:
        """Return the result of `real.call_watching.CallWatching.stop_refusing_requests`."""
        others: dict[str, list[int]] = {}
        for (callee, port), has_errors in sorted(self._ports.items()):
            if not has_errors:
                others[callee] = [*others.get(callee, ()), port][:_PORTS_MAX]
        called = sorted({callee for (callee, _), has_errors in self._ports.items() if has_errors})
        return {"fired": self._hits, "other_protocols": others, "called": called}
