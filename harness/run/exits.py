"""Reports processes that exited although no fault ended them, lost nodes, and errors in the logs.

An exit's problem has the facts by which `harness.reading.judge.restarts` decides whether a restart policy
excuses it.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.faults.kinds import get_fault_kind
from splitbrain.harness.faults.operations import is_fault_start, parse_fault_name
from splitbrain.harness.history import NEMESIS, Op
from splitbrain.harness.log_errors.causes import Cause, find_bugs, find_cause, hash_start_lines, read_start
from splitbrain.harness.reading.judge.restarts import (
    EARLY_START,
    STABLE_SECONDS,
    is_explained,
    is_routine,
    judge_exit,
)
from splitbrain.harness.records.exits import ExitRecord
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.run.disturbances import (
    DependencyTimeline,
    Disturbance,
    find_last_disturbance,
    is_fatal_signal,
)
from splitbrain.harness.run.failed_stops import FailedStops
from splitbrain.harness.run.logged_errors import LogScanner, open_log
from splitbrain.harness.run.planned_exits import add_periods
from splitbrain.harness.run.problems import Problems
from splitbrain.harness.store.upgrade.crash_names import add_former_names
from splitbrain.harness.store.upgrade.failure_names import is_former_crash_name
from splitbrain.harness.support.secrecy import Secrets
from splitbrain.harness.support.secrecy.process import keep_out_of_names
from splitbrain.harness.worlds import Cluster, Exit
from splitbrain.harness.worlds.cluster import ClusterWithSlowRestarts
from splitbrain.harness.worlds.services import RestartPolicy, SupervisingCluster, Supervision

_DEPENDENCY_START_SECONDS = 60.0
"""For how long a dependency that has no `ready` may stay too unready for its caller to start."""
_IN_SET_UP = "while its dependencies were starting"


class _Crash(NamedTuple):
    exit: Exit
    seconds: float | None
    cause: Cause
    since: float
    """The time of the node's previous exit."""
    facts: ExitRecord
    follows_crash: bool = False
    """Whether the disturbance in `facts` is a dependency's crash that fails the run."""
    repeats: int = 0
    """How often the node had already exited by itself since the end of that disturbance."""
    missing: frozenset[str] = frozenset()
    """The nodes behind `ExitRecord.started_without`."""
    missing_at: float = 0.0
    """The last exit at which they were known to be absent."""


class CrashTracker:
    """A record of the nodes' unexpected exits, with the time and the cause of each."""

    def __init__(self, patterns: LogPatterns | None = None, secrets: Secrets | None = None) -> None:
        """No error's name has one of the `secrets`, or depends on one."""
        self.timeline = DependencyTimeline()
        self.recovery_seconds: float | None = None
        """The time in which the system has to recover. A run that ends early has no such limit."""
        self.restless: set[str] = set()
        """The nodes that were still exiting when the run gave up waiting for them."""
        self.services: Mapping[str, str] = {}
        """The `map_services` of the run."""
        self.third_party: frozenset[str] = frozenset()
        """The nodes whose crashes do not fail the run."""
        self.start_lines: Mapping[str, Sequence[int]] = {}
        """For a crash image, the `hash_start_lines` of each node in the recorded run."""
        self.expected_symptom = ""
        """`Test.expected_symptom`."""
        self._starts: dict[str, bytes] = {}
        """The output of each node's start, once the set-up has succeeded. Only a crash has it parsed."""
        self._secrets = secrets
        self._patterns = patterns or LogPatterns()
        self._scanner = LogScanner(self._patterns, secrets)
        self._stops = FailedStops(self._patterns)
        self._exit_times: dict[str, float] = {}
        self._crashes: list[_Crash] = []
        self._permitted: list[Exit] = []
        self._offsets: dict[str, int] = {}
        """Where the output of each node's current process begins in its log."""

    def record_healthy_start(self, cluster: Cluster) -> None:
        """Copy each node's output when the set-up has succeeded, because a node may truncate its log."""
        for node in cluster.nodes:
            with open_log(cluster, node) as log:
                self._starts[node] = read_start(log, self._offsets.get(node, 0))

    def record_event(self, event: Op, cluster: Cluster | None = None) -> None:
        """Record an event of the history. The `cluster` is needed to tell what a node logs during a stop."""
        self.timeline.record_event(event)
        if event.process == NEMESIS and cluster is not None and is_fault_start(event.f):
            self._scanner.mark_fault(cluster, event.time / 1e9)
            kind = get_fault_kind(parse_fault_name(event.f))
            if kind.is_graceful or kind.operator_action:
                self._stops.mark_logs(cluster)

    def record_exit(self, cluster: Cluster, exit_: Exit, seconds: float | None) -> None:
        """Record an exit that happened `seconds` after the first operation."""
        node = exit_.node
        with open_log(cluster, node) as log, keep_out_of_names(self._secrets):
            begin = self._offsets.get(node, 0)
            if not (exit_.expected or exit_.lost):
                usual = self.start_lines.get(node) or hash_start_lines(self._starts.get(node, b""))
                is_sidecar = self._patterns.is_sidecar
                cause = find_cause(log, begin, exit_.status, node, cluster.nodes, is_sidecar, {*usual})
                if is_former_crash_name(self.expected_symptom):
                    error = add_former_names(cause.error, log, begin, exit_.status, cluster.nodes, is_sidecar)
                    cause = cause._replace(error=error)
                facts = ExitRecord(at=seconds or 0.0)
                if get_supervision(cluster, node) is not None and exit_.returncode is not None:
                    is_orderly = not is_fatal_signal(exit_.returncode) and all(
                        self._scanner.find_ignoring_pattern(one, cluster, node)
                        for one in find_bugs(log, begin)
                    )
                    facts = replace(facts, is_covered=will_restart(cluster, node), is_orderly=is_orderly)
                crash = _Crash(exit_, seconds, cause, self._exit_times.get(node, 0.0), facts)
                self._crashes.append(self._add_missing_dependencies(cluster, crash))
            elif not exit_.lost:
                self._stops.record_stop(cluster, exit_, log, begin)
            self._offsets[node] = log.seek(0, 2)
        self._exit_times[node] = seconds or 0.0

    def record_permitted_exit(self, cluster: Cluster, exit_: Exit) -> None:
        """Record an exit that is no crash, such as that of a removed node."""
        self._permitted.append(exit_)
        with open_log(cluster, exit_.node) as log:
            self._offsets[exit_.node] = log.seek(0, 2)

    def get_last_exit_time(self, node: str) -> float:
        """Return when the node's last process ended, for whatever reason."""
        return self._exit_times[node]

    def add_restarts_to_message(self, message: str) -> str:
        """Add the last exit of each restarted node to the message of a failed set-up.

        The end of the log, which that message quotes, may show only a start that has not failed yet.
        """
        headline, *log = message.split("\n")
        return "\n".join([headline, *self.describe_restarts(), *log])

    def describe_restarts(self) -> list[str]:
        """Return a line with the last exit of each node that its policy has restarted."""
        restarted = [one for one in self._crashes if one.facts.is_covered]
        counts = Counter(one.exit.node for one in restarted)
        return [
            f"{node} exited {'once' if counts[node] == 1 else f'{counts[node]} times'} and was restarted: "
            f"{crash.exit.status}{_quote_cause(crash)}"
            for node, crash in {one.exit.node: one for one in restarted}.items()
        ]

    def find_awaited_exits(self, cluster: Cluster) -> dict[str, ExitRecord]:
        """Return the last exit of each node whose exits are all excused so far.

        A node whose dependency has crashed is left out, because it may have to exit for ever. After the crash
        of a third party, however, the run can still pass, so the node has to recover.
        """
        crashes = self._add_disturbances(cluster)
        crashed = {one.exit.node for one in crashes if judge_exit(one.facts) is None}
        last = {one.exit.node: one for one in crashes if one.exit.node not in crashed}
        return {node: one.facts for node, one in last.items() if not one.follows_crash}

    def list_dependencies(self, cluster: Cluster, node: str) -> frozenset[str]:
        """Return the nodes of other services that the node may need in order to start."""
        supervision, services = get_supervision(cluster, node), self.services
        others = frozenset(host for host in services if services[host] != services.get(node))
        return others & supervision.dependencies if supervision else frozenset()

    def find_missing_dependencies(self, cluster: Cluster, node: str) -> frozenset[str]:
        """Return the nodes without which a fault made the node start, if that explains its last crash."""
        return next((one.missing for one in reversed(self._crashes) if one.exit.node == node), frozenset())

    def _add_disturbances(self, cluster: Cluster) -> list[_Crash]:
        """Return the unexpected exits, each with what had happened to the node's dependencies."""
        if not any(one.facts.is_orderly for one in self._crashes):
            return [*self._crashes]
        disturbances, crashes = self.timeline.list_disturbances(), list[_Crash]()
        starting: dict[str, float] = {}
        """The last exit of each node that has kept exiting since the set-up."""
        for crash in self._add_periods(disturbances):
            node, at = crash.exit.node, crash.facts.at
            supervision = get_supervision(cluster, node)
            if crash.facts.is_orderly and supervision is not None and (needed := supervision.dependencies):
                if not at or at - starting.get(node, -math.inf) < STABLE_SECONDS:
                    starting[node] = at
                if last := find_last_disturbance(disturbances, node, needed, at):
                    phrase = f"{'during' if at <= last.end else 'after'} {last.describe_for(node, needed)}"
                    crash = self._add_disturbance(crash, phrase, min(last.end, at), crashes)
                    is_red = last.is_crash and self.third_party.isdisjoint(last.nodes or ())
                    crash = crash._replace(follows_crash=is_red)
                elif starting.get(node) == at:
                    crash = self._add_disturbance(crash, _IN_SET_UP, 0.0, crashes)
            if judge_exit(crash.facts) is None:
                disturbances.append(Disturbance("crash", at, at, frozenset({node}), is_crash=True))
            crashes.append(crash)
        return crashes

    def _add_periods(self, faults: Sequence[Disturbance]) -> list[_Crash]:
        """Return the unexpected exits, with the periods of those that may be planned."""
        crashes, first_fault = [*self._crashes], min((one.begin for one in faults), default=math.inf)
        planned: dict[str, dict[int, ExitRecord]] = {}
        for position, crash in enumerate(crashes):
            if crash.exit.returncode == 0 and crash.facts.is_covered and crash.facts.is_orderly:
                planned.setdefault(crash.exit.node, {})[position] = crash.facts
        for exits in planned.values():
            for position, facts in zip(
                exits, add_periods([*exits.values()], first_fault, self.timeline), strict=True
            ):
                crashes[position] = crashes[position]._replace(facts=facts)
        return crashes

    def _add_missing_dependencies(self, cluster: Cluster, crash: _Crash) -> _Crash:
        node, at, timeline = crash.exit.node, crash.facts.at, self.timeline
        restart, code = timeline.restarts.get(node), crash.exit.returncode
        if restart is None or code is None or is_fatal_signal(code):
            return crash
        own = (one for one in reversed(self._crashes) if one.exit.node == node)
        previous = None if restart.is_by_harness else next(own, crash)
        if previous and not previous.missing:
            return crash
        missing, since = timeline.find_missing_at_start(node, self.list_dependencies(cluster, node), at), at
        may_be_planned = code == 0 and crash.facts.is_covered
        if previous and not (
            missing or may_be_planned
        ):  # only `ready` proves that a dependency's start is over
            since = previous.missing_at
            if at <= min(
                since + _DEPENDENCY_START_SECONDS, timeline.find_first_success(node, restart.started)
            ):
                restarts = timeline.restarts.items()
                missing = previous.missing & {other for other, one in restarts if not one.is_verified}
        names = " and ".join(sorted({self.services[host] for host in missing}))
        return crash._replace(
            facts=replace(crash.facts, started_without=names), missing=missing, missing_at=since
        )

    def _add_disturbance(self, crash: _Crash, phrase: str, end: float, earlier: list[_Crash]) -> _Crash:
        node, at = crash.exit.node, crash.facts.at
        repeats = sum(one.exit.node == node and one.facts.at > end for one in earlier)
        facts = replace(
            crash.facts,
            disturbance=phrase,
            calm_seconds=at - end,
            served_seconds=max(0.0, at - self.timeline.find_first_success(node, max(crash.since, end))),
            recovery_seconds=self.recovery_seconds,
            writes_before=self.timeline.count_writes(crash.since, at) if repeats else 0,
        )
        return crash._replace(facts=facts, repeats=repeats)

    def _complete_facts(self, cluster: Cluster, problems: Problems) -> list[_Crash]:
        """Return the unexpected exits, with what followed the last one of each node."""
        crashes, awaited = self._add_disturbances(cluster), self.find_awaited_exits(cluster)
        for node, position in {one.exit.node: at for at, one in enumerate(crashes)}.items():
            facts = crashes[position].facts
            if node in awaited:
                facts = replace(
                    facts,
                    has_come_back=self._has_come_back(cluster, node, facts, problems),
                    writes_after=self.timeline.count_writes(facts.at, math.inf),
                )
                crashes[position] = crashes[position]._replace(facts=facts)
        return crashes

    def _has_come_back(self, cluster: Cluster, node: str, last: ExitRecord, problems: Problems) -> bool:
        """Return whether the node has recovered from its last exit, or the run ended before it had to."""
        if problems.must_stop():
            return True
        is_failing = any(one.kind == "recovery" and one.node == node for one in problems)
        is_between_processes = last.period is not None and will_restart(cluster, node)
        if is_failing or not (cluster.is_process_running(node) or is_between_processes):
            # If a fault has ended a later process that served, this exit is not the cause.
            return self.timeline.find_first_success(node, last.at) < self._exit_times[node]
        return node not in self.restless

    def report_crashes(self, cluster: Cluster, problems: Problems) -> None:
        """Add a problem for each lost node, each kind of crash, and each other kind of error in the logs."""
        recorded = Counter([*self._permitted, *(one.exit for one in self._crashes)])
        for exit_ in (Counter(cluster.exits) - recorded).elements():
            if exit_.lost:
                message = f"{exit_.node} was {exit_.status}"
                problems.add("injection", message, code="node-lost", node=exit_.node, status=exit_.status)
            elif not exit_.expected:  # it came before the subscription
                self._offsets.pop(exit_.node, None)
                self.record_exit(cluster, exit_, None)
        # A node that exits in the same way after each restart counts as one crash.
        groups: dict[tuple[str, str, str, str | None], list[_Crash]] = {}
        tolerated: dict[str, list[_Crash]] = {}
        crash_names: set[str] = set()
        for crash in self._complete_facts(cluster, problems):
            error, excuse = crash.cause.error, judge_exit(crash.facts)
            key = crash.exit.node, crash.exit.status, error.name, excuse.rule if excuse else None
            groups.setdefault(key, []).append(crash)
            if excuse is None:
                crash_names |= {error.name, crash.cause.trace_name}
            elif excuse.kind == "exemption" and excuse.rule != EARLY_START:
                tolerated.setdefault(crash.exit.node, []).append(crash)
        never_up = {
            node
            for (node, *_, rule), some in groups.items()
            if not rule and some[0].facts.disturbance == _IN_SET_UP
        }
        for node in (node for node in tolerated if node not in never_up):
            _report_tolerated_exits(cluster, tolerated[node], problems)
        for crashes in groups.values():
            _report_crash(cluster, crashes, problems)
        self._scanner.report_errors(cluster, problems, self._stops.list_errors(), crash_names)


def read_start_lines(cluster: Cluster) -> dict[str, list[int]]:
    """Return the `hash_start_lines` of each node that has come through the set-up without an exit."""
    found = {}
    for node in sorted({*cluster.nodes} - {one.node for one in cluster.exits}):
        with open_log(cluster, node) as log:
            found[node] = hash_start_lines(read_start(log, 0))
    return found


def get_supervision(cluster: Cluster, node: str) -> Supervision | None:
    if isinstance(cluster, ClusterWithSlowRestarts):  # pods declare no dependencies
        return Supervision(RestartPolicy("always"), frozenset(cluster.nodes) - {node})
    return cluster.get_supervision(node) if isinstance(cluster, SupervisingCluster) else None


def will_restart(cluster: Cluster, node: str) -> bool:
    """Return whether a policy restarts the node, given that its process has exited."""
    return isinstance(cluster, ClusterWithSlowRestarts) or (
        isinstance(cluster, SupervisingCluster) and cluster.will_restart(node)
    )


def _quote_cause(crash: _Crash) -> str:
    error = crash.cause.error
    name = error.name.removeprefix(f"{crash.exit.status}, ")  # each caller has just said that
    return f"; nodes/{crash.exit.node}/log:{error.line}: {name}" if error.line else ""


def _report_tolerated_exits(cluster: Cluster, crashes: list[_Crash], problems: Problems) -> None:
    first = crashes[0]
    node, reason = first.exit.node, _quote_cause(first)
    times = f"{len(crashes)} times, first " if len(crashes) > 1 else ""
    supervision = get_supervision(cluster, node)
    has_policy = supervision is not None and supervision.policy.condition != "no"
    what = f"Recovery of {node} without its restart policy" if has_policy else f"The first start of {node}"
    why = (
        "by itself, no more often than without faults" if is_routine(first.facts) else first.facts.disturbance
    )
    message = f"{what}: it exited {times}{why} ({first.exit.status}{reason}), and was restarted."
    problems.add("untested", message, first.seconds, code="restarted-by-policy", node=node)


def _advise_on_crash(cluster: Cluster, crash: _Crash) -> str:
    """Return what a restart policy has to do with the crash, as the end of its message."""
    supervision, facts = get_supervision(cluster, crash.exit.node), crash.facts
    if supervision is None or not facts.is_orderly or judge_exit(facts) is not None:
        return ""
    if supervision.policy.condition == "no":
        if not (crash.exit.returncode or crash.since) and supervision.job_remedy:
            return f". If it is meant to run only once, {supervision.job_remedy}"
        remedy = f"if it is meant to be restarted, {supervision.policy_remedy}"
        return f". It exited {facts.disturbance}; {remedy}" if is_explained(facts) else ""
    if not facts.at:  # the set-up has its own message, and a mistake in it is the likelier cause
        return ""
    if facts.disturbance == _IN_SET_UP:
        return ". It has kept exiting since its first start, so check its command and its settings"
    if is_routine(facts):
        return ". It did not recover despite its restart policy"
    if is_explained(facts):
        if facts.is_covered:
            return f". It exited {facts.disturbance}, and did not recover despite its restart policy"
        return f". It exited {facts.disturbance}, but its restart policy does not cover this exit"
    if crash.repeats:
        return (
            f". It exited {crash.repeats + 1} times in the {facts.calm_seconds:.0f} s {facts.disturbance}, "
            "and did not recover despite its restart policy"
        )
    if facts.period is not None:
        return ". It exits more often than before the first fault, so its restart policy does not permit that"
    return ". No dependency was faulted or starting, so its restart policy does not permit that"


def _report_crash(cluster: Cluster, crashes: list[_Crash], problems: Problems) -> None:
    exit_, seconds, cause = crashes[0][:3]
    node, status, error = exit_.node, exit_.status, replace(cause.error, count=len(crashes))
    if cause.is_go_runtime_failure and all(one.exit.was_held for one in crashes):
        message = (
            f"{node} ended with a fatal error of Go's runtime after a goroutine was held. "
            f"The tracer may have caused it, so this proves nothing: {error.title}"
        )
        problems.add("tracer", message, seconds, code="runtime-failed", node=node)
        return
    times = f" {error.count} times" if error.count > 1 else ""
    words = f"{node}| {error.title}" if error.line else "and logged no reason"
    message = f"{node} ended on its own{times}: {status} (log: {cluster.get_log_path(node)}) {words}"
    if advice := _advise_on_crash(cluster, crashes[0]):
        message = message.removesuffix(".") + advice
    problems.add(
        "crash",
        message,
        seconds,
        code="exited",
        node=node,
        status=status,
        detail=cause.last_line,
        error=error,
        exits=tuple(one.facts for one in crashes) if get_supervision(cluster, node) else (),
    )
