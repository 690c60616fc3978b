"""Finds the parts of a violation that no exempting fault can have caused, although they showed after one.

Rules
-----
1. Under `unless`, a read never shows a value that no client wrote, and replicas still come to agree.
2. If a checker names the writes that were lost, each must lie in a window.
3. A fault takes the newest of the earlier writes, or all of them. If older operations went wrong while newer
   ones did not, it is not the cause. Shards and a power cut can do that too, and so can work that was still
   under way.
4. A violation without a time, such as a node's own assertion, may have preceded the fault. It is in doubt.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.faults.timeline import list_cluster_fault_states, list_injected_faults
from splitbrain.harness.history import History, Op
from splitbrain.harness.history.standard_functions import identify_value, list_stored_values
from splitbrain.harness.reading.judge.losses import list_lost_writes
from splitbrain.harness.reading.judge.outages import SURVIVES
from splitbrain.harness.reading.judge.windows import Terms, Window
from splitbrain.harness.verdict import EXCUSED_BY, Evidence, Excuse, Verdict

_UNWRITTEN_KINDS = frozenset({"unexpected", "phantom", "garbage-read"})
UNTIMED_KINDS = _UNWRITTEN_KINDS | {"duplicated", "duplicate", "lost-update"}
"""The kinds of evidence that a late write cannot explain."""

_NEWER_MIN = 5
_AGE_MIN_NS = 1_000_000_000
"""For rule 3: how many newer operations went right, and how long before the fault the older one ended."""


def find_uncaused(
    history: History, terms: Terms, found: Verdict, windows: Sequence[Window]
) -> Verdict | None:
    """Return the verdict on the part of `found` that none of the windows explains, if there is one."""
    unsurvived = [one for one in windows if one.rule == SURVIVES]
    exempt = [one for one in windows if one.exemption is not None]
    if unsurvived and (older := _find_older_failure(history, terms, found, unsurvived, exempt)):
        return older
    if end := next((one for one in unsurvived if one.permits == "anything"), None):
        if any(one.kind == "failed-assertion" for one in found.evidence):
            return doubt(found, "no-time", f"It is not known whether this came before {end}.")
        return None
    if not exempt:
        return None
    if all(window.loss for window in exempt) and (differing := keep_evidence(found, ["replicas-differ"])):
        return differing
    return find_unwritten_values(history, found) or _find_loss_outside_windows(history, found, exempt)


def find_unwritten_values(history: History, found: Verdict) -> Verdict | None:
    """Return the verdict on reads of values that no client wrote, if there are any."""
    if invented := keep_evidence(found, _UNWRITTEN_KINDS):
        return invented
    evidence = next(_find_reads_of_unwritten_values(history), None)
    return replace(found, summary=evidence.summary, evidence=[evidence]) if evidence else None


def explain_unexcused(history: History, terms: Terms, found: Verdict, unused: Sequence[Window]) -> Verdict:
    """Return a violation that no window covers, with what would tell the judge of a cause."""
    if unused:
        nodes = ", ".join(unused[0].nodes)
        hint = (
            f"The system file does not connect {nodes} to the other services, so {unused[0]} permits "
            "nothing. If they do use each other, name one in the other's `command` or `env`."
        )
        # An application's clients do not notice a missing worker.
        if _find_within_ns(history) is not None and found.outcome == "safety":
            return doubt(found, "unused-service", hint)
        return replace(found, summary=f"{found.summary} {hint}")
    faults = list_injected_faults(history) if terms.unless else []
    for fault in faults:
        if fault.kind not in KINDS and fault.stop and fault.stop.record.acts_like is None:
            hint = f"The fault {fault.kind} ended no node. If `unless` should cover it, set its `acts_like`."
            return replace(found, summary=f"{found.summary} {hint}")
    return found


def doubt(found: Verdict, rule: str, reason: str) -> Verdict:
    """Return the verdict as `unknown`, because a fault may or may not have caused its violation."""
    return replace(
        found, valid="unknown", summary=f"{found.summary} {reason}", excuse=Excuse("doubt", rule, reason)
    )


def keep_doubts(found: Verdict, doubts: Sequence[Evidence]) -> Verdict | None:
    """Return the verdict with these doubts in place of its violations, or None if there are none."""
    summary = " ".join(one.summary for one in doubts)
    return replace(found, valid="unknown", summary=summary, evidence=[*doubts]) if doubts else None


def keep_evidence(found: Verdict, kinds: Collection[str]) -> Verdict | None:
    """Return the verdict with only its evidence of these kinds, or None if it has none."""
    kept = [one for one in found.evidence if (one.kind or str(one.details.get("kind")).lower()) in kinds]
    return replace(found, summary=kept[0].summary, evidence=kept) if kept else None


def has_untimed_evidence(found: Verdict) -> bool:
    return keep_evidence(found, UNTIMED_KINDS) is not None


def names_lost_writes(found: Verdict) -> bool:
    """Return whether rule 2 has compared the verdict's losses with the windows."""
    return bool(found.evidence) and all(map(list_lost_writes, found.evidence))


def _find_loss_outside_windows(history: History, found: Verdict, windows: Sequence[Window]) -> Verdict | None:
    losses = [one.loss for one in windows if one.loss]
    bounds = [one.exemption.window_seconds for one in windows if one.exemption and not one.loss]
    # Damage also destroys synced writes.
    if None in bounds or any(one.kind_definition.damages_disk for one in list_injected_faults(history)):
        return None
    seconds = max(filter(None, bounds), default=0)
    calm = [state for state in list_cluster_fault_states(history) if state.is_fault_free]
    calls = {done.index: (invoke, done) for invoke, done in history.pairs() if done is not None}
    for one in found.evidence:
        for invoke, done in filter(None, map(calls.get, one.details.get("sends") or list_lost_writes(one))):
            had_time = any(state.begin_ns <= done.time < state.end_ns - seconds * 1e9 for state in calm)
            if (had_time or not bounds) and not any(loss.covers(invoke, done) for loss in losses):
                why = f"no fault came in the {seconds:g} s within which it had to be synced"
                summary = (
                    f"{one.summary} The write that was acknowledged at {done.time / 1e9:.3f} s is lost, "
                    f"although {why if bounds else '`unless` does not cover it'}."
                )
                evidence = replace(one, summary=summary, operations=sorted({*one.operations, done.index}))
                details = {**found.details, EXCUSED_BY: ["crowded"]}
                return replace(found, summary=summary, evidence=[evidence], details=details)
    return None


def _find_reads_of_unwritten_values(history: History) -> Iterator[Evidence]:
    """Yield the reads of a register or a queue that return a value which no client has tried to write."""
    invocations = [invoke for invoke, _ in history.pairs()]
    functions = {invoke.f for invoke in invocations}
    if not (functions <= {"read", "write", "cas"} or functions <= {"enqueue", "dequeue"}):
        return
    written = {token for one in invocations for token in list_stored_values(one)}
    written |= {identify_value(one.key, one.value) for one in invocations if one.f == "enqueue"}
    for invoke, done in history.pairs():
        if invoke.f not in ("read", "dequeue") or done is None or done.type != "ok":
            continue
        if done.value is not None and identify_value(invoke.key, done.value) not in written:
            yield Evidence(
                kind="unexpected",
                summary=f"Process {invoke.process} read {done.value!r}, which no client wrote.",
                operations=[invoke.index, done.index],
                key=invoke.key,
                details={"kind": "unexpected"},
            )


def _find_older_failure(
    history: History, terms: Terms, found: Verdict, windows: Sequence[Window], exempt: Sequence[Window]
) -> Verdict | None:
    services = terms.roles.services.values() or [terms.nodes]
    alone = {hosts[0] for hosts in services if len(hosts) == 1}
    for one in windows:
        kind = one.fault.kind_definition
        may_end_shard = (kind.kills or kind.restarts != "never") and not alone.issuperset(one.nodes)
        if kind.loses_unsynced or may_end_shard:
            return None
    window, within_ns = windows[0], _find_within_ns(history)
    if window.permits == "own exits" and within_ns is None:  # the whole verdict counts
        return None
    for evidence in found.evidence:
        if (oldest := _find_overtaken_operation(history, evidence, window.begin_ns, exempt)) is not None:
            reason = (
                f"The operation at {oldest.time / 1e9:.1f} s went wrong, although later ones from before "
                f"{window} did not."
            )
            counted = replace(found, summary=evidence.summary, evidence=[evidence])
            # The clients' own node may hold its data in any way.
            is_backend = {*window.nodes}.isdisjoint(terms.roles.requests_to or terms.nodes)
            if is_backend and within_ns is not None and oldest.time + within_ns < window.begin_ns:
                return replace(counted, summary=f"{evidence.summary} {reason}")
            return doubt(counted, "older-failure", f"{reason} Repeat the run without that fault.")
    return None


def _find_overtaken_operation(
    history: History, evidence: Evidence, fault_ns: int, exempt: Sequence[Window]
) -> Op | None:
    """Return the oldest affected completion that is not exempt, if enough later ones are not affected."""
    affected = {*evidence.details.get("affected", ())}
    calls = ((invoke, done) for invoke, done in history.pairs() if done and done.index in affected)
    oldest = next((call[1] for call in calls if not any(one.may_take(*call) for one in exempt)), None)
    if oldest is None or oldest.time > fault_ns - _AGE_MIN_NS:
        return None
    affected.update(evidence.details.get("inconclusive", ()))  # their loss would not show
    newer = sum(
        invoke.index > oldest.index and done.time < fault_ns and done.index not in affected
        for invoke, done in history.pairs()
        if done and (done.type, done.f, done.key, done.value) == ("ok", oldest.f, oldest.key, invoke.value)
    )
    return oldest if newer >= _NEWER_MIN else None


def _find_within_ns(history: History) -> float | None:
    """Return how long an application's operations may take to have their effects. None for a store."""
    queries = (op.value for op in reversed(history.ops) if op.f == "check" and op.type == "invoke")
    query = next(queries, None) if "check" in history.fs else None
    return query["within"] * 1e9 if isinstance(query, dict) and "within" in query else None
