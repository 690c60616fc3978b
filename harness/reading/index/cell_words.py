"""Puts into a few plain words what the clients saw in a cell of the checklist.

Requests *got errors* if they failed quickly, and *hung* if they timed out, failed after a long wait or waited
out the fault. They *were slow* if they took over a second, and three times as long as any before the fault.
They *were declined* if an operation that had always succeeded got its `conflict` response. "For 2 s" means
that service resumed during the fault, and "back in 3 s" that the outage outlasted it. "Compose would not
restart it" marks a crashed service that has no restart policy, and that only splitbrain has restarted.
"""

from __future__ import annotations

from splitbrain.harness.faults.kinds.narration import join_words
from splitbrain.harness.records.failure_kinds import CRASH, LOST_WRITE, NOT_RECOVERED, format_title
from splitbrain.harness.store.impact import Damage, Disruption, Impact
from splitbrain.harness.support.terminal import pluralize

_FEW = 5
"""Up to this many disturbed requests are counted, and not timed."""
_NAMES_MAX = 2
_PREDICATES = {"errors": "got errors", "hung": "hung", "slow": "were slow", "declined": "were declined"}
_SINGULAR_PREDICATES = {
    "errors": "got an error",
    "hung": "hung",
    "slow": "was slow",
    "declined": "was declined",
}
_COUNTED_DAMAGE = {
    LOST_WRITE: ("acknowledged write", "lost"),
    "missing-ids": ("acknowledged request", "missing from check “{}”"),
    "repeated-ids": ("request", "repeated in check “{}”"),
    "refused-ids": ("refused request", "listed in check “{}”"),
    "not-empty": ("request", "left in check “{}”"),
}


def describe_service(impact: Impact) -> str:
    """Return a phrase such as "no outage", or "requests hung, back in 3 s"."""
    during, after, back_seconds = impact.during, impact.after, impact.back_seconds
    if not impact.has_returned:
        return "service did not return"
    if after and not during and after.requests > _FEW and not after.is_partial and back_seconds:
        return f"requests {_PREDICATES[after.symptom]}, back in {format_seconds(back_seconds)}"
    if not (impact.requests or after):
        return "no request was sent during the fault"
    if during and during.seconds is None:
        text = _describe_requests(during)
        if back_seconds is None:
            return f"{text}, then recovered"
        return f"{text}, back in {format_seconds(back_seconds)}"
    parts = [_describe_brief(during)] if during else []
    if after:
        parts.append(f"{_count_requests(after)} after the fault")
    unharmed = "no outage on the other nodes" if impact.is_via_others else "no outage"
    return "; ".join(parts) or unharmed


def describe_damage(damage: Damage) -> str:
    """Return a phrase such as "3 acknowledged writes lost", or else the failure's title."""
    kind, _, subject = damage.key.partition(":")
    nodes = join_words(damage.nodes) if 0 < len(damage.nodes) <= _NAMES_MAX else ""
    if damage.key == NOT_RECOVERED:
        return f"{nodes or 'the system'} did not recover"
    if kind == CRASH:
        return f"{nodes or 'nodes'} exited unexpectedly"
    if not (damage.count and kind in _COUNTED_DAMAGE):
        return format_title(damage.key)
    noun, predicate = _COUNTED_DAMAGE[kind]
    text = f"{pluralize(damage.count, noun)} {predicate.format(subject)}"
    return f"work stopped, {text}" if damage.is_stall else text


def format_seconds(seconds: float) -> str:
    """Round to whole seconds, and to at least one, so that cells with the same behaviour read alike."""
    return f"{max(1, round(seconds)):,} s"


def _describe_brief(disruption: Disruption) -> str:
    is_timed = disruption.requests > _FEW or disruption.symptom in ("hung", "slow")
    if is_timed and disruption.seconds is not None and not disruption.is_partial and disruption.requests > 1:
        return f"{_describe_requests(disruption)} for {format_seconds(disruption.seconds)}"
    return _count_requests(disruption)


def _count_requests(disruption: Disruption) -> str:
    predicates = _SINGULAR_PREDICATES if disruption.requests == 1 else _PREDICATES
    return f"{pluralize(disruption.requests, 'request')} {predicates[disruption.symptom]}"


def _describe_requests(disruption: Disruption) -> str:
    subject = "requests"
    if disruption.is_partial or disruption.operations[_NAMES_MAX:]:
        subject = "some requests"
    elif disruption.operations:
        subject = f"{join_words([f'“{name}”' for name in disruption.operations])} requests"
    return f"{subject} {_PREDICATES[disruption.symptom]}"
