"""Measures what the clients saw of a run's faults, for a cell of the checklist. It decides no outcome.

Rules
-----
1. A request is *disturbed* if it got an error, was slow (`checkers.service_account`), or was declined
   although its operation had never been. The errors that an operation also had before do not count.
2. Clients of a dead node always see errors. If other nodes get requests too, only those count.
3. The time until the service was back is the one that the checker "service" has stored.
4. An operation that begins only after the heal, such as a recovery probe, counts only with its errors.
5. Faults that do not overlap are separate *turns*, each with its own victims. The worst one counts.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import get_args

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from splitbrain.checkers._invariant.stalls import STALL
from splitbrain.checkers.service_account import DECLINE, DOUBTED, ERROR, NEVER_NS, UNSENT, Attempts
from splitbrain.checkers.service_record import read_periods, select_requests
from splitbrain.harness.errors import ErrorCode
from splitbrain.harness.faults.kinds.processes import PowerRecord
from splitbrain.harness.faults.kinds.traps import RequestRecord
from splitbrain.harness.faults.timeline import Fault, list_effective_faults, list_injected_faults
from splitbrain.harness.history import History
from splitbrain.harness.reading.judge.exercise import is_idle, list_victims
from splitbrain.harness.reading.report.outages import ATTEMPTS_MIN
from splitbrain.harness.records.failure_kinds import NOT_RECOVERED
from splitbrain.harness.store import Results
from splitbrain.harness.store.failures import Failure, list_all_failures
from splitbrain.harness.store.impact import Damage, Disruption, Impact, Symptom
from splitbrain.harness.store.setup_record import SetupRecord
from splitbrain.harness.store.signatures import list_allowed_keys, list_keys, list_red_failures

_ERRORS, _HUNG, _SLOW, _DECLINED, _SERVED = range(5)
"""The states of a request. The first four are in the order of `Symptom`."""
_EXCESS_FACTOR = 3
"""By what factor a share of errors must exceed that before the faults."""
_MOST = 0.8
_AFTERMATH_SECONDS = 5.0
"""For how long after the recovery a disturbed request is still put down to the fault."""


def measure_impact(history: History, results: Results, project: SetupRecord | None = None) -> Impact:
    """Return the impact of a run's faults. `project` is the set-up of a run on Compose."""
    damage = tuple(_list_damage(history, results))
    faults = [fault for fault in list_effective_faults(history) if not is_idle(fault)]
    if not faults:
        return Impact(damage=damage, miss=_explain_miss(history))
    requests = select_requests(history)
    requests = requests.take(~requests.has_code(*UNSENT))
    later = requests.between(max(fault.end_ns for fault in faults))
    is_answered = not later or bool(later.is_answered().any())
    has_outage = any(failure.key == NOT_RECOVERED for failure in list_all_failures(results))
    firsts = [one for at, one in enumerate(faults) if all(old.end_ns < one.begin_ns for old in faults[:at])]
    exits = (problem.node for problem in results.tolerated if any(ended.at for ended in problem.exits))
    unsupervised = (node for first in firsts if project for node in _list_unsupervised(first, project))
    return replace(
        max(_measure_turns(faults, firsts, requests, results), key=_rank_harm),
        has_returned=is_answered and not has_outage,
        damage=damage,
        restarted=tuple(sorted({*filter(None, exits)})),
        unsupervised=tuple(sorted({*unsupervised})),
    )


def _measure_turns(
    faults: Sequence[Fault], firsts: Sequence[Fault], sent: Attempts, results: Results
) -> Iterator[Impact]:
    """Yield what the clients saw of the turn that each of `firsts` begins."""
    recoveries = [period for period in read_periods(results.verdicts) if period.kind == "recovery"]
    begins_ns = [first.start.begun.time if first.start else first.begin_ns for first in firsts]
    heal_ns = 0
    for first, begin_ns, next_ns in zip(firsts, begins_ns, [*begins_ns[1:], NEVER_NS], strict=True):
        previous_ns, heal_ns = heal_ns, max(fault.end_ns for fault in faults if fault.begin_ns < next_ns)
        back_seconds = next((one.recovered for one in reversed(recoveries) if one.at < next_ns / 1e9), None)
        usual = sent.of_operations(sent.between(0, heal_ns).group_by_operation())
        requests = sent.take(np.isin(sent.row, usual.row) | (sent.result == ERROR))
        asked = requests.between(0, heal_ns).group_by_node().keys()
        if others := asked - {*list_victims(first)}:
            requests = requests.on_nodes(others)
        baseline = requests.take(requests.ended_ns < begins_ns[0])
        during = requests.take(requests.ended_ns >= begin_ns).between(previous_ns, heal_ns)
        end_ns = min(next_ns, heal_ns + round(((back_seconds or 0.0) + _AFTERMATH_SECONDS) * 1e9))
        after = requests.take(requests.ended_ns <= next_ns).between(heal_ns, end_ns)
        yield Impact(
            fault_seconds=round((first.end_ns - first.begin_ns) / 1e9, 1),
            requests=len(during),
            is_via_others=0 < len(others) < len(asked),
            during=_find_disruption(during, baseline, heal_ns),
            after=_find_disruption(after, baseline, end_ns),
            back_seconds=back_seconds,
        )


def _rank_harm(turn: Impact) -> tuple[float, int, int]:
    """Rank a turn by the length of its outage, and then by the number of disturbed requests."""
    back_seconds = turn.back_seconds or 0.0
    limits = (turn.during, turn.fault_seconds + back_seconds), (turn.after, back_seconds)
    outages = [(one.seconds, limit) for one, limit in limits if one and not one.is_partial]
    seconds = sum(limit if measured is None else measured for measured, limit in outages)
    return seconds, sum(one.requests for one, _ in limits if one), turn.requests


def _explain_miss(history: History) -> str:
    for fault in list_injected_faults(history):
        if is_idle(fault):
            return "it exchanged no packet with the other services"
        if isinstance(fault.record, RequestRecord):
            return fault.record.untested_reason
        if isinstance(fault.record, PowerRecord) and fault.record.has_missed_data:
            return 'it wrote no file in `{data}`; keep its data there, or declare `unless = "crash"`'
    return ""


def _classify(requests: Attempts, baseline: Attempts, end_ns: int) -> NDArray[np.int8]:
    """Return the state of each request."""
    states = np.full(len(requests), _SERVED, np.int8)
    is_slow = requests.is_slow() | requests.has_code(ErrorCode.TIMEOUT)
    is_error = (requests.result == ERROR) | requests.has_code(*DOUBTED)
    is_decline = requests.result == DECLINE
    for code in np.unique(requests.operation):
        is_own = requests.operation == code
        before = baseline.take(baseline.operation == code)
        if len(before) >= ATTEMPTS_MIN and DECLINE not in before.result and is_decline[is_own].mean() > _MOST:
            states[is_own & is_decline] = _DECLINED
        states[is_own & is_slow & ~is_error] = _SLOW
        usual_share = np.count_nonzero(before.result == ERROR) / max(len(before), 1)
        if is_error[is_own].mean() > min(_EXCESS_FACTOR * usual_share, (1 + usual_share) / 2):
            states[is_own & is_error] = np.where(is_slow[is_own & is_error], _HUNG, _ERRORS)
    states[(states == _SLOW) & (requests.ended_ns >= end_ns)] = _HUNG
    return states


def _find_disruption(requests: Attempts, baseline: Attempts, end_ns: int) -> Disruption | None:
    states = _classify(requests, baseline, end_ns)
    is_disturbed = states != _SERVED
    disturbed = requests.take(is_disturbed)
    if not disturbed:
        return None
    first_ns, last_ns = int(disturbed.began_ns[0]), int(disturbed.began_ns[-1])
    operations = disturbed.group_by_operation().keys()
    meanwhile = requests.between(first_ns, last_ns + 1)
    alike = meanwhile.of_operations(operations)
    served = requests.of_operations(operations).between(last_ns + 1)
    answers_ns = served.ended_ns[served.ended_ns < end_ns]
    # Between sporadic errors there are answers too, so only a longer series shows their end.
    has_ended = len(answers_ns) >= ATTEMPTS_MIN * len(alike) / len(disturbed)
    return Disruption(
        symptom=get_args(Symptom)[np.bincount(states[is_disturbed]).argmax()],
        requests=len(disturbed),
        operations=tuple(operations) if len(meanwhile) - len(alike) >= ATTEMPTS_MIN else (),
        is_partial=len(disturbed) < _MOST * len(alike),
        seconds=round((int(answers_ns.min()) - first_ns) / 1e9, 1) if has_ended else None,
    )


def _list_damage(history: History, results: Results) -> Iterator[Damage]:
    failures = list_all_failures(results, history)
    for key in list_keys(results) if list_red_failures(results) else list_allowed_keys(results):
        yield _measure_damage(key, [failure for failure in failures if failure.key == key])


def _measure_damage(key: str, failures: Sequence[Failure]) -> Damage:
    details = [failure.evidence.details for failure in failures if failure.evidence]
    lists = (found.get("affected") for found in details)  # a user's checker may have other data there
    affected = {str(event) for events in lists if isinstance(events, list) for event in events}
    return Damage(
        key=key,
        count=len(affected),
        nodes=tuple(sorted({node for failure in failures for node in failure.nodes})),
        is_stall=any(STALL in found for found in details),
    )


def _list_unsupervised(fault: Fault, project: SetupRecord) -> list[str]:
    """Return the crashed nodes without a restart policy. An operator follows up a stop or a move."""
    kind = fault.kind_definition
    if not kind.kills or kind.is_graceful or kind.changes_addresses:
        return []
    return sorted(node for node in fault.nodes & project.nodes.keys() if project.nodes[node].restart == "no")
