"""Builds the checkers of a live or stored run: those of its workload, and those that all runs share.

Slow imports are deferred until they are needed.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from splitbrain.harness.run_view import RunView, as_workload_argument, find_long_fault_seconds
from splitbrain.harness.workload_profile import get_profile

if TYPE_CHECKING:
    from splitbrain.harness.history import History
    from splitbrain.harness.systems import Options, Promise
    from splitbrain.harness.test import Checker


def build_checkers(test: RunView, history: History | None = None) -> list[Checker]:
    """Return the workload's checkers, plus the checkers that all runs share, such as replica convergence.

    Only the `history` shows whether a client's `read_local` has let the run compare the replicas.
    """
    return _add_common_checkers(test, test.workload.checkers(as_workload_argument(test)), history)


def build_in_process_checkers(test: RunView, history: History | None = None) -> list[Checker]:
    """Return the test's checkers, set up to run in this process. Subprocesses are too slow for many short
    runs."""
    from splitbrain.checkers.isolation import Isolation

    return _add_common_checkers(
        test,
        [
            one.as_in_process_checker() if isinstance(one, Isolation) else one
            for one in test.workload.checkers(as_workload_argument(test))
        ],
        history,
    )


def _add_common_checkers(
    test: RunView, workload_checkers: Sequence[Checker], history: History | None = None
) -> list[Checker]:
    """Return `workload_checkers`, plus the checkers that all runs share, such as fault coverage.

    The workload's checkers are wrapped so that only an anomaly that breaks the system's promise fails the
    run.
    """
    from splitbrain import workloads
    from splitbrain.checkers.assertions import Assertions
    from splitbrain.checkers.convergence import advise_on_lag
    from splitbrain.checkers.cutoff import Cutoff
    from splitbrain.checkers.evidence.checker import EvidenceForPass
    from splitbrain.checkers.evidence.foreign_values import NoForeignValues
    from splitbrain.checkers.evidence.writes import SomeWriteSucceeds
    from splitbrain.checkers.faults import FaultEffectiveness
    from splitbrain.checkers.replicas import Replicas, has_comparison
    from splitbrain.checkers.script import ScriptOutcome
    from splitbrain.checkers.total_availability import TotalAvailability
    from splitbrain.harness.errors import ErrorCode
    from splitbrain.harness.faults.operations import SCRIPT
    from splitbrain.harness.reading.judge.doubts import TimingSensitiveChecker
    from splitbrain.harness.reading.judge.exemptions import SurvivedFaults, apply_terms
    from splitbrain.harness.reading.judge.own_functions import apply_terms_to_own_functions
    from splitbrain.harness.reading.judge.windows import Terms
    from splitbrain.harness.run.convergence import Converging
    from splitbrain.harness.run.requirements import list_requirements
    from splitbrain.harness.terms import build_terms

    roles = test.options.roles
    declared = test.declared
    judging = test.judging
    survival = Terms(test.nodes, roles)
    own: list[Checker] = [apply_terms(Assertions(), survival)] if test.options.assertions else []
    # The assertions of a scripted test are the user's own, and were written for its faults.
    own += [ScriptOutcome()] if test.plan_text == SCRIPT else []
    survived = [SurvivedFaults(survival)] if roles.survives else []
    if test.workload.is_idle:
        return [*own, *survived]
    terms = build_terms(test.promise, test)
    faults = FaultEffectiveness(
        asked=tuple(map(frozenset, judging.asked)),
        servers=test.nodes[: test.options.servers],
        nodes=test.nodes,
        requests_to=() if roles.has_majority and roles.has_replicas else test.options.client_nodes,
        is_mixture=test.plan_text == "all",
        has_via=bool(roles.requests_to),
        expects_failover=roles.available is None or not roles.available.adds_faults,
        has_system_file="recovery" in declared.origins,
        datacenters={
            test.options.get_datacenter_of(one.nodes[0]): one.nodes
            for one in (test.options.split_by_datacenter() if test.options.datacenters > 1 else ())
        },
        without_data=_list_nodes_without_data(test),
        seconds=declared.fault_seconds,
        origin=declared.origins.get("failover", ""),
        time_limit=test.min_main_seconds,
        services=tuple(roles.services.values()),
        safety_only=judging.safety_only,
        # A totally available node needs no peer.
        needs_traffic=not declared.works_without_messages
        and not (test.promise and test.promise.totally_available),
    )
    compared = declared.is_replicated and judging.final
    acts_like = get_profile(test.workload).acts_like
    judges: list[Checker] = [
        apply_terms_to_own_functions(checker, terms, acts_like) for checker in workload_checkers
    ]
    if test.options.speed != 1 and _may_serve_stale_reads(test.promise, test.options):
        judges = [TimingSensitiveChecker(one) for one in judges]
    if compared or (history is not None and has_comparison(history)):
        # Replicas must converge even if the system does not give the workload's promise.
        judges.append(apply_terms(Replicas(), replace(terms, given=True)))
    if test.promise is not None and test.promise.totally_available:
        available = TotalAvailability(excused=(ErrorCode.NOT_SENT, ErrorCode.MISMATCH, ErrorCode.UNSUPPORTED))
        ending = [one for one in terms.unless if not one.only_loses_writes]
        restricted = apply_terms(available, replace(terms, unless=ending))
        judges.append(restricted if test.options.speed == 1 else TimingSensitiveChecker(restricted))
    if test.promise is not None and test.promise.cutoff_seconds is not None:
        judges.append(apply_terms(Cutoff(test.promise.cutoff_seconds, test.nodes), survival))
    judges += [apply_terms(checker, survival) for checker in _list_availability_checkers(test)]
    may_lag = isinstance(test.workload, Converging) and not test.requires_fresh_reads
    service = apply_terms(_build_service_checker(test), survival)
    requirements = list_requirements(test)
    is_built_in = test.workload.name in workloads.get_workload_class_paths()
    evidence = EvidenceForPass(
        [*requirements, NoForeignValues(), SomeWriteSucceeds(requirements, acts_like, is_built_in)],
        declared.recovery_seconds,
        time_limit_min=_compute_min_time_limit(test),
        is_advisory=not judging.collects_evidence,
        is_required=judging.evidence,
        recovery_origin=declared.origins.get("recovery", ""),
        recovery_limit_seconds=declared.recovery_limit_seconds or 0.0,
        lag_advice=advise_on_lag(test.workload.name) if may_lag else "",
        safety_only=judging.safety_only,
    )
    return [*judges, *own, faults, apply_terms(evidence, survival), service, *survived]


def _compute_min_time_limit(test: RunView) -> float:
    """Return the time limit that the workload's long faults need, or 0 if it has none."""
    if not (seconds := find_long_fault_seconds(test)):
        return 0.0
    from splitbrain.nemesis.schedule import compute_min_time_limit

    return compute_min_time_limit(seconds)


def _build_service_checker(test: RunView) -> Checker:
    from splitbrain.checkers.evidence.operations import OperationsRecover
    from splitbrain.checkers.service import ServiceOverTime
    from splitbrain.harness.reading.judge.doubts import RESTART_PATIENCE_SECONDS
    from splitbrain.harness.run.requirements import list_requirements

    declared = test.declared
    judging = test.judging
    restart_seconds = test.min_main_seconds + RESTART_PATIENCE_SECONDS
    return ServiceOverTime(
        declared.recovery_seconds,
        [one for one in list_requirements(test) if isinstance(one, OperationsRecover)],
        recovery_origin=declared.origins.get("recovery", ""),
        recovery_limit_seconds=declared.recovery_limit_seconds or 0.0,
        time_limit=test.min_main_seconds,
        client_restart_seconds=restart_seconds if test.options.client else None,
        is_advisory=not judging.collects_evidence,
        is_required=judging.evidence,
    )


def _list_availability_checkers(test: RunView) -> list[Checker]:
    """Return the checkers of the service during faults, if the system declares anything about that."""
    from splitbrain.checkers.majority_service import MajorityService
    from splitbrain.checkers.outage_bounds import BoundedOutages
    from splitbrain.checkers.promised_service import PromisedService

    roles = test.options.roles
    if roles.available is not None:
        # A node that an earlier fault has hit gets as long as the recovery itself would wait for it.
        recovery_seconds, _ = test.declared.find_longest_recovery()
        promise, options = roles.available, test.options
        empty = _list_nodes_without_data(test)
        service = [PromisedService(promise, options, recovery_seconds, empty)] if promise.without else []
        timeout = test.operation_timeout
        return [
            *service,
            *(BoundedOutages(promise, one, options, recovery_seconds, timeout) for one in promise.bounds),
        ]
    if roles.failover_seconds is not None and roles.has_majority and roles.has_replicas:
        return [MajorityService(roles.failover_seconds, test.nodes)]
    return []


def _list_nodes_without_data(test: RunView) -> frozenset[str]:
    """Return the nodes of the datacenters in which the workload keeps nothing."""
    if test.options.datacenters == 1 or not get_profile(test.workload).stays_in_first_datacenter:
        return frozenset()
    return frozenset(test.nodes).difference(test.options.split_by_datacenter()[0].nodes)


def _may_serve_stale_reads(promise: Promise | None, options: Options) -> bool:
    """Return whether the system is allowed to serve stale reads, given its promise and the run's options.

    Checkers need to know, because a write that a stale read misses can look like a lost write.
    """
    if promise is None:
        return False
    return promise.staleness is not None or (
        options.reads != "consistent" and not promise.forbids_stale_reads
    )
