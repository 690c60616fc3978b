"""Examples: short sequences of requests whose responses follow from the documentation alone.

Operations
    example  its name -> {"needs", "request", "expected", "observed"} of the first step whose response does
             not match its pattern, or else of the last step. "needs" says when the example holds: "nothing",
             a "settled" cluster, or "watches" that have had the time to retry.
Verifies
    that the response matches. Until the cluster has settled, a response may also be missing, or have a status
    that reports an unavailable server.
Does not verify
    an example whose need was not met, or that follows an unfinished run of itself. The verdict names the
    examples that were tried and never checked.
Algorithm and source
    Pattern matching (`is_match`). Consul: api-docs, docs/dynamic-app-config/watches, api/watch/plan.go.
Complexity
    O(size of the responses).
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from math import inf
from typing import Any

from splitbrain.checkers._common.calls import Anomaly, Call
from splitbrain.checkers.agent._common import AnomalyChecker, Disturbances, Span, get_span
from splitbrain.harness.history import History

_UNAVAILABLE = (None, 403, 429, 500, 503)
"""No response, and the statuses of an agent that cannot resolve its token, or reach a server."""


def is_match(pattern: Any, value: Any) -> bool:
    """Return whether a JSON value matches a pattern.

    An object matches if the pattern's fields do, and a list if its items do in order. The other patterns are
    {"$has": an item}, {"$not": pattern}, {"$all": patterns}, {"$size": length},
    {"$text": regular expression} and {"$range": [least, most]}.
    """
    match pattern:
        case {"$has": item}:
            return isinstance(value, list) and any(is_match(item, one) for one in value)
        case {"$not": other}:
            return not is_match(other, value)
        case {"$all": patterns}:
            return all(is_match(one, value) for one in patterns)
        case {"$size": size}:
            return isinstance(value, list | dict) and len(value) == size
        case {"$text": expression}:
            return value is not None and re.search(expression, str(value)) is not None
        case {"$range": [least, most]}:
            return isinstance(value, int | float) and bool(least <= value <= most)
        case dict():
            return isinstance(value, dict) and all(
                is_match(one, value.get(key)) for key, one in pattern.items()
            )
        case list():
            return (
                isinstance(value, list) and len(value) == len(pattern) and all(map(is_match, pattern, value))
            )
    return bool(pattern == value)


def compute_watch_deadline(settled: float) -> float:
    """Return when a watch works again at the latest, if its queries may have failed until the time `settled`.

    After n failures in a row, a watch waits for 5 n² seconds, and at most for 180.
    """
    failures = elapsed = pause = 0
    while elapsed <= settled and pause < 180:
        failures += 1
        pause = 5 * failures**2
        elapsed += pause
    return settled + pause


def _get_span_of_effects(example: Call) -> Span:
    """Return when an example's keys and services may exist. One that stops early never removes them."""
    is_finished = example.ended and is_match(example.ended.value["expected"], example.ended.value["observed"])
    return get_span(example) if is_finished else Span(get_span(example).begin, inf)


@dataclass
class Examples(AnomalyChecker):
    """Checks the responses of examples against their patterns."""

    settle_seconds: float

    name = "examples"
    function = "example"
    expected_counts = ("examples of watches",)
    timed_kinds = ("failed-example",)

    def list_untested(self, history: History, counts: Counter[str]) -> list[str]:
        tried = {f"example {op.key!r}" for op in history.ops if op.f == "example"}
        return super().list_untested(history, counts) + sorted(tried - counts.keys())

    def describe_counts(self, counts: Counter[str]) -> str:
        return f"{counts['examples']} examples, {counts['examples of watches']} examples of watches"

    def find_anomalies(
        self, history: History, calls: Sequence[Call], counts: Counter[str]
    ) -> Iterator[Anomaly]:
        disturbances = Disturbances(history, self.settle_seconds)
        examples = [call for call in calls if call.begun.f == "example"]
        for call in examples:
            if call.ended is None:
                continue
            step, span = call.ended.value, get_span(call)
            settled = disturbances.find_settling_time(span.end)
            holds_always = step["needs"] == "nothing" and step["observed"].get("status") not in _UNAVAILABLE
            twins = (one for one in examples if one.begun.key == call.begun.key and one is not call)
            is_disturbed = step["needs"] != "nothing" and span.overlaps_any(map(_get_span_of_effects, twins))
            is_due = span.begin >= (
                compute_watch_deadline(settled) if step["needs"] == "watches" else settled
            )
            if not holds_always and (not is_due or is_disturbed):
                continue
            counts["examples of watches" if step["needs"] == "watches" else "examples"] += 1
            counts[f"example {call.begun.key!r}"] += 1
            if not is_match(step["expected"], step["observed"]):
                text = (
                    f"in {call}, {call.begun.key!r}, {step['request']} returned {step['observed']!s:.600}, "
                    f"which does not match {step['expected']}"
                )
                yield Anomaly("wrong response" if holds_always else "failed example", text, (call,))
