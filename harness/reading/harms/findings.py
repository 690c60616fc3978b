"""Adds the findings about harm that leaves the data right to a run's results.

Rules
-----
1. They come from the history and samples.json alone, so `splitbrain check` finds the same.
2. They are stored in the verdict "harm", which only a run with something to report has.
3. A finding fails the run only if the system asks for that, and was built for the faults before it.
4. A third-party service's finding fails no run. The verdict names those nodes, because `splitbrain check` has
   no adapter to ask. Any other failing finding is in doubt if it began after such a service had failed.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.service_account import get_service_account
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.history import History, Op
from splitbrain.harness.reading.harms.busy_loops import find_busy_loops
from splitbrain.harness.reading.harms.leaks import find_leaks
from splitbrain.harness.reading.harms.rises import Harm
from splitbrain.harness.reading.harms.slowdowns import SlowdownSearch
from splitbrain.harness.reading.judge.causes import doubt
from splitbrain.harness.reading.judge.judgement import amend_results
from splitbrain.harness.reading.judge.outages import ExemptOutages
from splitbrain.harness.reading.judge.third_party import list_failures
from splitbrain.harness.reading.judge.timed_checks import CHECK_TIMEOUT, run_checker_with_timeout
from splitbrain.harness.records.finding_rules import BUSY_LOOP, FORCED_STOP, LATENCY, LEAK
from splitbrain.harness.store import ProblemRecord, Results, read_results, samples
from splitbrain.harness.store.coverage import collect_findings
from splitbrain.harness.store.signatures import THIRD_PARTY
from splitbrain.harness.verdict import FINDINGS, UNTESTED, Evidence, Verdict

_FORCED_STOP_TITLE = "A graceful stop needed SIGKILL"
"""The finding of `checkers.faults`, which needs no samples."""
_THIRD_PARTY = "third party"


@dataclass(frozen=True)
class HarmContext:
    """What the findings need to know of a run, besides its history and samples."""

    speed: float
    safety_only: bool
    third_party: Sequence[str]
    is_meant_to_block: Callable[[Op], bool]


def add_harms(results: Results, history: History, context: HarmContext, directory: Path) -> Results:
    """Return the results with the findings of the run in `directory`. Raises OSError and StoreError."""
    record = samples.read(directory)
    if record is None or not len(history):
        return results
    third_party = context.third_party or _read_third_party_nodes(directory)
    checker = _HarmChecker(context, record, results, third_party)
    verdict = run_checker_with_timeout(checker, history, CHECK_TIMEOUT)
    if FORCED_STOP in record.ignore:
        results = replace(results, verdicts=[*map(_drop_forced_stop, results.verdicts)])
    if verdict.valid == "valid" and not verdict.details:
        return results
    return amend_results(results, [verdict], note=verdict.details.get(UNTESTED, ""))


def _read_third_party_nodes(directory: Path) -> Sequence[str]:
    with suppress(FileNotFoundError):
        own = (one for one in read_results(directory).verdicts if one.checker == _HarmChecker.name)
        return [node for verdict in own for node in verdict.details.get(_THIRD_PARTY, ())]
    return ()


def iter_sampled_harms(
    history: History, context: HarmContext, record: samples.SampleRecord
) -> Iterator[Harm]:
    """Yield the lasting latencies, busy loops and leaks. The run need not have ended."""
    if not list_injected_faults(history):
        return
    account = get_service_account(history)
    services = {node: _name_service(node) for node in record.nodes}
    yield from SlowdownSearch(history, record, context.speed).find_harms(context.is_meant_to_block)
    yield from find_busy_loops(account, record, services, context.speed)
    yield from find_leaks(account.periods, record, services)


@dataclass
class _HarmChecker:
    """The checker that runs after all others, because it needs their `results`."""

    context: HarmContext
    record: samples.SampleRecord
    results: Results
    third_party: Sequence[str] = ()
    name: str = "harm"

    def check(self, history: History) -> Verdict:
        harms = [harm for harm in self._find_harms(history) if harm.kind not in self.record.ignore]
        failing = _keep_first_of_each_title([harm for harm in harms if self._is_failure(harm)])
        harms = _keep_first_of_each_title([*failing, *harms])
        details: dict[str, Any] = {}
        if harms:
            details[FINDINGS] = {harm.title: harm.sentence for harm in harms}
        if harms and self.third_party:
            details[_THIRD_PARTY] = [*self.third_party]
        if note := self._describe_unmeasured(history):
            details[UNTESTED] = note
        titles = "; ".join(harm.title for harm in harms) or "none"
        verdict = Verdict(
            checker=self.name,
            valid="invalid" if failing else "valid",
            summary=failing[0].sentence if failing else f"Findings, which do not fail the run: {titles}.",
            evidence=[
                Evidence(kind=harm.kind, summary=harm.sentence, details={"node": harm.node, "at": harm.at})
                for harm in failing
            ],
            details=details,
        )
        failed_at = min((one.at or 0.0 for one in list_failures(self.results.problems)), default=math.inf)
        if failing and all(harm.at >= failed_at for harm in failing):
            return doubt(verdict, THIRD_PARTY, "A third-party service had failed, so this proves nothing.")
        return verdict

    def _find_harms(self, history: History) -> Iterator[Harm]:
        yield from iter_sampled_harms(history, self.context, self.record)
        sentence = collect_findings(self.results.verdicts).get(_FORCED_STOP_TITLE, f"{_FORCED_STOP_TITLE}.")
        for fault in list_injected_faults(history) if FORCED_STOP in self.record.fail else ():
            for node in sorted(fault.record.forcibly_stopped_nodes):
                began_ns = fault.begin_ns if fault.start is None else fault.start.begun.time
                # The SIGKILL counts as a crash, which must not excuse the stop itself.
                yield Harm(FORCED_STOP, _FORCED_STOP_TITLE, sentence, began_ns / 1e9 - 0.001, node)

    def _is_failure(self, harm: Harm) -> bool:
        exempt = ExemptOutages.from_verdicts(self.results.verdicts, self.context.safety_only)
        outage = ProblemRecord(kind="recovery", message="", code=harm.kind, at=harm.at, node=harm.node)
        is_own = harm.node not in self.third_party
        return is_own and harm.kind in self.record.fail and exempt.excuse_problem(outage) is None

    def _describe_unmeasured(self, history: History) -> str:
        """Return a sentence on the kinds that should fail the run, but that it could not have shown."""
        if get_service_account(history).periods[0].seconds < 0.5 * self.context.speed:
            unmeasured, why = {LATENCY, BUSY_LOOP}, "the first fault came too early for a comparison"
        else:
            unmeasured, why = set(), ""
        if not self.record.nodes:
            unmeasured, why = unmeasured | {BUSY_LOOP, LEAK}, "these nodes' processes cannot be sampled"
        kinds = ", ".join(kind for kind in self.record.fail if kind in unmeasured)
        return f"The run could not look for some findings ({kinds}): {why}." if kinds else ""


def _name_service(node: str) -> str:
    """Return what a node has in common with its replicas, as "api" for "api-2"."""
    return re.sub(r"^n\d+$|-?\d+$", "", node) or "a node"


def _keep_first_of_each_title(harms: Sequence[Harm]) -> list[Harm]:
    first: dict[str, Harm] = {}
    for harm in harms:
        first.setdefault(harm.title, harm)
    return [*first.values()]


def _drop_forced_stop(verdict: Verdict) -> Verdict:
    findings = collect_findings([verdict])
    if findings.pop(_FORCED_STOP_TITLE, None) is None:
        return verdict
    return replace(verdict, details={**verdict.details, FINDINGS: findings})
