"""Formats a run's outcome, operations and faults as text for the report and the terminal."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, Literal, get_args

from splitbrain.harness.faults.kinds import FaultRecord, decode_record
from splitbrain.harness.faults.wording import format_duration as format_duration
from splitbrain.harness.faults.wording import format_nodes
from splitbrain.harness.faults.wording import format_seconds as format_seconds
from splitbrain.harness.history import OK, OPEN, Op
from splitbrain.harness.reading.report.outage_evidence import find_outage_evidence
from splitbrain.harness.store import Outcome, Results, TestRecord
from splitbrain.harness.store.anomalies import (
    classify_anomalies,
    rank_anomalies,
)
from splitbrain.harness.store.failures import list_all_failures, list_problem_failures
from splitbrain.harness.store.signatures import list_red_failures
from splitbrain.harness.support.terminal import pluralize, start_sentence
from splitbrain.harness.verdict import Excuse, Verdict

Tone = Literal["good", "bad", "doubt", "kept"]
"""The style of a headline. "kept" means that the promise held, but an allowed anomaly was seen."""

OUTCOME_NAMES: Mapping[Outcome, str] = {outcome: outcome for outcome in get_args(Outcome)}
"""The one name of each outcome, in the terminal and on all pages. It is the stored name."""
KNOWN_FAILURE = "known failure"
"""The name for a run whose failures are all kept as open."""

_HEADLINES: Mapping[Outcome, tuple[str, Tone]] = {
    "valid": ("The promise was kept", "good"),
    "allowed": ("Allowed anomalies only", "kept"),
    "invalid": ("A promise was broken", "bad"),
    "unknown": ("The run proves nothing", "doubt"),
    "no liveness": ("Did not recover", "bad"),
    "crashed": ("A node crashed", "bad"),
    "injection failed": ("A fault was not injected", "doubt"),
    "setup failed": ("The system could not start", "doubt"),
}
TONES: Mapping[Outcome, Tone] = {outcome: tone for outcome, (_, tone) in _HEADLINES.items()}
_ALLOWED = {"linearizable": "Stale reads, as allowed"}
"""The headline for a checker's `allowed` verdict. It overrides the one made from the promised model's
name."""

_SETTINGS = {("set-full", "linearizable"): "setting · stale reads are forbidden"}
"""The label for each (checker, detail) that is a setting, but whose name reads as a result."""

_SIDES = {
    "majority": "the majority ({nodes})",
    "minority": "the minority ({nodes})",
    "no majority": "nodes without a majority ({nodes})",
    "still connected": "all nodes",
    "hit": "{nodes}",
    "spared": "the others ({nodes})",
    "requests": "{nodes}",
}
"""The words for the groups of nodes that `checkers.faults` stores. Datacenters keep their names."""

_GLOSSES = {
    "cas": "compare-and-set",
    "txn": "transaction",
    "set-full": "lost writes",
    "set-final": "lost writes",
}

DETAILS_MAX = 40
_CUT_MIN, _COUNTED_MIN = 12, 32
"""The least length to which a value is cut, and the least that leaves room to state its full length."""
_OUTCOMES = ("", "ok", "fail", "info", "open")
_NOT_JUDGED = "The run ended before it was judged. The history up to then is shown below."


def build_headline(results: Results | None) -> tuple[str, Tone, str]:
    """Return the report's headline, the tone that selects its colour, and one sentence that explains the
    outcome. The sentence is empty if it would only repeat the evidence."""
    if results is None:
        return "Unfinished", "doubt", _NOT_JUDGED
    words, tone = _HEADLINES[results.outcome]
    if results.outcome == "invalid":
        words = next((one.title for one in list_red_failures(results)), words)
    elif results.outcome == "no liveness" and has_script_failed(results):
        words = "A wait of the test timed out"
    elif results.outcome == "no liveness" and (outage := find_outage_evidence(results)) and outage.away:
        words = f"Did not serve without {format_nodes(outage.away)}"
    elif results.outcome == "no liveness" and outage and outage.promise:
        words = next((one.title for one in list_red_failures(results)), words)
    elif results.outcome == "allowed":
        allowed = [one for one in results.verdicts if one.valid == "allowed"]
        words = next((_format_allowed_anomaly_headline(one) for one in allowed), words)
    why = _remove_further_evidence(_choose_summary_for_headline(results), results.verdicts)
    why = remove_quoted_evidence(why, results.verdicts)
    for note in results.untested if tone in ("good", "kept") else ():  # the page lists them
        why = why.replace(f" {note}", "")
    for verdict in results.verdicts:
        why = why.removeprefix(f"{verdict.checker}: ").removeprefix(f"{verdict.checker}. ")
        if why == f"{verdict.checker}.":  # the summary consisted only of the evidence
            why = ""
    starts_with_node = any(one.node and why.startswith(one.node) for one in results.problems)
    return words, tone, why if starts_with_node else start_sentence(why)


def has_script_failed(results: Results) -> bool:
    return any(one.checker == "script" and one.valid == "invalid" for one in results.verdicts)


def group_by_excuse(results: Results) -> dict[Excuse, list[str]]:
    """Map each of a run's excuses to the titles of what it applies to."""
    titles = [(one.excuse, one.title) for one in list_all_failures(results)]
    others = (one for one in results.problems if not list_problem_failures(one))
    titles += [(one.excuse, one.message.partition("\n")[0].removesuffix(".")) for one in others]
    groups: dict[Excuse, list[str]] = {}
    for excuse, title in dict.fromkeys(titles):
        if excuse is not None:
            groups.setdefault(excuse, []).append(title)
    return groups


def _choose_summary_for_headline(results: Results) -> str:
    """Return the summary to show with the report's headline, which names the most serious anomaly.

    This is normally `results.summary`. If that describes another invalid verdict, return the summary of the
    verdict with the most serious anomaly instead, so that the two texts agree.
    """
    ranked = [one.verdict for one in rank_anomalies(results) if results.outcome == "invalid"]
    summaries = [f"{one.checker}: {one.summary}" for one in ranked]
    return summaries[0] if results.summary in summaries else results.summary


def _format_allowed_anomaly_headline(verdict: Verdict) -> str:
    if verdict.hoped:
        violation = classify_anomalies(verdict)[0].headline
        return f"{violation}: the system does not promise otherwise"
    kept = " and ".join(map(format_model_name, verdict.models.promised if verdict.models is not None else ()))
    general = start_sentence(f"{kept} held") if kept else _HEADLINES["allowed"][0]
    return _ALLOWED.get(verdict.checker, general)


def remove_quoted_evidence(summary: str, verdicts: Iterable[Verdict]) -> str:
    """Remove the verdicts' evidence from a run's `summary`, for a page that shows the evidence separately.

    For example, "Failed: <evidence>; bounds: <time bounds>" becomes "Failed.".
    """
    for verdict in verdicts:
        for one in verdict.evidence[:1]:
            summary = re.sub(rf": {re.escape(one.summary)}(; bounds: .*|\.)?", ".", summary)
    return summary


def _remove_further_evidence(summary: str, verdicts: Iterable[Verdict]) -> str:
    """Remove the sentences of `summary` that quote evidence other than a verdict's first."""
    for one in (one for verdict in verdicts for one in verdict.evidence[1:] if one.summary):
        summary = summary.replace(f". {one.summary}", ".")
    return summary


def refer_to_evidence(verdict: Verdict) -> str:
    """Return the verdict's summary, with a reference in place of the evidence that it quotes."""
    quoted = verdict.evidence[0].summary.rstrip(".") if verdict.evidence else ""
    if not quoted:
        return verdict.summary
    see = "See" if verdict.summary.startswith(quoted) else "see"
    return _remove_further_evidence(verdict.summary, [verdict]).replace(
        quoted, f"{see} the evidence above", 1
    )


def add_gloss(name: str) -> str:
    """Return the name of an operation or a checker, with its meaning if it is one of Jepsen's terms."""
    return f"{name} ({_GLOSSES[name]})" if name in _GLOSSES else name


def format_model_name(name: str) -> str:
    """Format a consistency model's name for use in a sentence: "snapshot isolation"."""
    return name.replace("-", " ")


def describe_consistency_models(results: Results | None) -> Iterator[str]:
    """Yield a paragraph for each passing verdict that checked consistency models.

    It lists the promised models, the others that also held, and those that did not.
    """
    for verdict in results.verdicts if results is not None else ():
        models = verdict.models
        if models is None or verdict.valid not in ("valid", "allowed"):
            continue
        described = [("Promised, and kept", models.promised), ("Held as well", models.held)]
        described.append(("Not promised, and did not hold", models.broken))
        yield " ".join(
            f"{what}: {', '.join(map(format_model_name, names))}." for what, names in described if names
        )


def format_value(value: Any, limit: int = 48) -> str:
    """Format a value for display, truncated to about `limit` characters.

    A truncated value is followed by its full length, unless `limit` is too small for that.
    """
    if value is None:
        return "nothing"
    if isinstance(value, int) and not isinstance(value, bool):
        return str(value)
    if isinstance(value, list) and len(value) > 8:
        shown = ", ".join(format_value(item, limit // 4) for item in value[:4])
        return f"[{shown}, …] ({len(value):,} items)"
    if isinstance(value, dict) and value and all(isinstance(item, str) for item in value.values()):
        return _format_keys_grouped_by_value(value, limit)
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    if limit < _COUNTED_MIN:
        cut = f"{text[: max(limit, _CUT_MIN) - 1]}…"
    else:
        cut = f"{text[: limit - 12]}… ({len(text):,} characters)"
    return text if len(text) <= max(limit, len(cut)) else cut


def list_verdict_details(verdict: Verdict) -> list[tuple[str, str]]:
    """Return a verdict's details as (name, text) pairs, for the checker's section of the report.

    The faults and the periods of service are left out, because the report has a table for them.
    """
    named = {_SETTINGS.get((verdict.checker, name), name): one for name, one in verdict.details.items()}
    named.pop("periods" if verdict.checker == "service" else "faults", None)
    return flatten_details(named) if named else []


def flatten_details(details: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Flatten a verdict's details into (name, text) pairs. Nested keys are joined into one name.

    After DETAILS_MAX pairs, a last pair says how many are omitted.
    """
    found = list(_flatten_detail("", details))
    left_out = len(found) - DETAILS_MAX
    return found if left_out <= 0 else [*found[:DETAILS_MAX], ("and", f"{left_out:,} more in verdicts.json")]


def _flatten_detail(name: str, value: Any) -> Iterator[tuple[str, str]]:
    if isinstance(value, Mapping) and value:
        for inner, one in value.items():
            yield from _flatten_detail(f"{name} · {inner}" if name else str(inner), one)
    elif isinstance(value, list):
        shown = ", ".join(_format_detail(one) for one in value[:6])
        yield name, (f"{shown}, … ({len(value):,} items)" if len(value) > 6 else shown) or "none"
    else:
        yield name, _format_detail(value)


def _format_detail(value: Any) -> str:
    if isinstance(value, float):
        return f"{value:,.4g}" if abs(value) < 1e4 else f"{value:,.0f}"
    return (
        f"{value:,}" if isinstance(value, int) and not isinstance(value, bool) else format_value(value, 200)
    )


def _format_keys_grouped_by_value(value: dict[str, str], limit: int) -> str:
    """Format a mapping with its keys grouped by value: "alive: n1 n2 n3, failed: n4"."""
    groups: defaultdict[str, list[str]] = defaultdict(list)
    for name, status in value.items():
        groups[status].append(name)
    text = ", ".join(f"{status}: {' '.join(names)}" for status, names in groups.items())
    if len(text) > limit:
        text = ", ".join(f"{len(names)} {status}" for status, names in groups.items())
    return text if len(text) <= limit else f"{text[: limit - 1]}…"


def format_operation(invoke: Op, complete: Op | None, outcome: int) -> str:
    """Format an operation without its process and time: "read 4", "cas 3 → 4", "r x [1 2], append y 3"."""
    f, argument = invoke.f, invoke.value
    result = complete.value if complete is not None and outcome == OK else None
    if (described := _format_transaction(argument if result is None else result, outcome == OK)) is not None:
        return described
    if f == "cas" and isinstance(argument, list) and len(argument) == 2:
        return f"cas {format_value(argument[0], 20)} → {format_value(argument[1], 20)}"
    if f == "write" and argument is None and result is None:
        return "delete"
    if f == "release" and argument is None and result is None:
        return f
    if argument is None:
        return f"{f} {format_value(result)}" if outcome == OK else f"{f} …"
    is_echo = result is None or result == argument
    if isinstance(argument, dict):
        argument = ", ".join(f"{name}={format_value(one, 20)}" for name, one in argument.items()) or "()"
    if is_echo:
        return f"{f} {format_value(argument)}"
    return f"{f} {format_value(argument)} → {format_value(result)}"


def _format_transaction(value: Any, has_read_results: bool) -> str | None:
    """Format a transaction as, for example, "r x [1 2], append y 3". Return None if `value` is not a
    transaction.

    `has_read_results` says whether the reads' results are known. If not, they are shown as "…".
    """
    if not isinstance(value, list) or not value:
        return None
    parts = []
    for micro in value:
        if not isinstance(micro, list) or len(micro) != 3 or micro[0] not in ("r", "w", "append"):
            return None
        f, key, argument = micro
        if isinstance(argument, list):
            ends = argument if len(argument) <= 6 else [argument[0], "…", *argument[-3:]]
            text = f"[{' '.join(map(str, ends))}]"
        else:
            text = format_value(argument, 20) if has_read_results or f != "r" else "…"
        parts.append(f"{f} {key} {text}")
    return ", ".join(parts)


def format_outcome(outcome: int) -> str:
    """Return the name of an outcome code: "ok", "fail", "info", or "open" if there was no completion."""
    return _OUTCOMES[outcome]


def explain_unsuccessful_outcome(outcome: int, error: str | None) -> str:
    """Explain why an operation did not succeed, as in "info: timeout". Return "" if it succeeded."""
    if outcome == OK:
        return ""
    if outcome == OPEN:
        return "no completion was recorded"
    return f"{format_outcome(outcome)}: {error}" if error else format_outcome(outcome)


def format_timestamp(iso: str) -> str:
    """Format an ISO timestamp to the second, with its UTC offset. Return any other text unchanged."""
    try:
        return datetime.fromisoformat(iso).isoformat(sep=" ", timespec="seconds")
    except ValueError:
        return iso


def format_size(size: int) -> str:
    """Format a size as bytes, KiB or MiB."""
    if size < 1024:
        return f"{size} bytes"
    return f"{size / 1024:,.1f} KiB" if size < 1024**2 else f"{size / 1024**2:,.1f} MiB"


def get_fault_statistics(results: Results | None) -> list[dict[str, Any]]:
    """Return the per-fault statistics that the `faults` checker recorded."""
    verdicts = results.verdicts if results is not None else ()
    return next((one.details.get("faults", []) for one in verdicts if one.checker == "faults"), [])


def describe_side(side: Mapping[str, Any]) -> str:
    """Name a group of nodes in a fault's statistics, as in "the majority (n1 n2 n3)"."""
    nodes, name = format_nodes(side["nodes"]) or "no node", side["side"]
    text = _SIDES[name].format(nodes=nodes) if name in _SIDES else f"{name} ({nodes})"
    return f"{text} with {format_nodes(side['down'])} stopped by a fault" if "down" in side else text


def format_fault_name(fault: Mapping[str, Any]) -> str:
    """Return the fault's kind and target, such as "partition leader"."""
    if "clocks" in fault:
        return f"{fault['fault']} ({describe_fault_effect((), fault)})"
    return f"{fault['fault']} {fault['target']}" if "target" in fault else str(fault["fault"])


def format_leaders(leaders: Sequence[tuple[float, str | None]]) -> str:
    """Format the changes of leader during a fault, as in "n3 led, n1 after 1.3 s".

    `leaders` has (seconds since the fault began, leader) pairs. Return "" if it is empty.
    """
    if not leaders:
        return ""
    (_, first), *later = leaders
    shown = "".join(f", {node or 'no leader'} after {format_duration(at)}" for at, node in later[:3])
    more = f", and {pluralize(len(later) - 3, 'more change')}" if len(later) > 3 else ""
    return (f"{first} led" if first else "no leader seen") + shown + more


def describe_fault_effect(nodes: Sequence[str], value: Any) -> str:
    """Describe what a fault did, given its `FaultRecord` or the value of its completion event.

    The text names the links that were cut or degraded, the clocks that were skewed, or the nodes that were
    hit.
    """
    record = value if isinstance(value, FaultRecord) else decode_record("", value)
    return record.describe_effect(nodes) or ("" if record.raw is None else format_value(record.raw))


def add_availability(promise: str, test: TestRecord) -> str:
    """Return a run's promise about the data, followed by that of availability if the user has made one."""
    available = test.roles.available
    return f"{promise} {available}" if available and available.adds_faults and available.parts else promise
