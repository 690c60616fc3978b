"""Finds the kind of fault that a user means by a word of the checklist, or by a typing mistake."""

from __future__ import annotations

import re
from difflib import get_close_matches

from splitbrain.harness.faults.kinds import KINDS

_OTHER_WORDS = {
    **dict.fromkeys(("crash", "long outage", "outage", "callers start without it"), "kill"),
    **dict.fromkeys(("restart", "stop"), "terminate"),
    **dict.fromkeys(("cut off", "isolate"), "partition"),
    **dict.fromkeys(("power cut", "reboot"), "power"),
    "silent crash": "silent-kill",
    "freeze": "pause",
    "new address": "readdress",
    "errors": "request",
}


def guess_kind(text: str) -> str | None:
    """Return the kind that a fault such as "freeze:db" or "kil" most likely means, or None."""
    kinds = {kind.replace("-", " "): kind for kind in KINDS} | _OTHER_WORDS
    words = re.findall(r"[a-z]+", text[:80].partition(":")[0].lower())
    near = get_close_matches(" ".join(words), kinds, 1, cutoff=0.75) or [one for one in words if one in kinds]
    near = near or get_close_matches(" ".join(words), kinds, 1)
    return kinds[near[0]] if near else None


def suggest_kind(text: str) -> str:
    """Return " (did you mean KIND?)", or "" if no kind is near."""
    return f" (did you mean {kind}?)" if (kind := guess_kind(text)) else ""
