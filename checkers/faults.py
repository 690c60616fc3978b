"""Checks that the faults tested something, and reports the clients' progress and the leaders during each.

Verifies
    - that at least one fault of every requested kind took effect;
    - that each fault of a replay fired (`harness.faults.replayed`);
    - that no maintenance operation always failed, unless other faults explain that;
    - that some partition dropped a packet of the system, if there was no other fault and the world counts;
    - that the moment which faults waited for occurred at least once;
    - that some client was served during some fault, if the faults left a majority of the servers connected
      for long enough. The unlike services of an application have no majority. A request to a host that is
      no node, such as a proxy, counts for the majority.
    Otherwise the verdict is `unknown`: the run is evidence neither for nor against the system. The summary
    also reports if no fault that hit the leader caused a failover, the partitions that dropped nothing, and
    the services that were spared.

Does not verify
    any promise, or that a majority serves during every fault: a system may give up availability. The details
    show what the clients on each side did during each fault.

Algorithm and source
    The counts come from `checkers.service_account`. A majority counts only while it is fully
    connected, has no link to other nodes, and no fault with unknown victims is active. So progress in a
    majorities ring or on a lossy network does not affect the verdict.

Complexity
    O(operations + faults x operations during faults).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from splitbrain.checkers._common import describe
from splitbrain.checkers._common.absences import Absence, has_hit_leader
from splitbrain.checkers._common.operator_actions import describe_unperformed_actions, list_failing_actions
from splitbrain.checkers.majority_service import find_idle_majority, find_missing_takeover
from splitbrain.checkers.service_account import SUCCESS, Attempts, get_service_account
from splitbrain.harness.faults.kinds import (
    ClockRecord,
    FaultId,
    PartitionRecord,
    RequestRecord,
    get_fault_kind,
)
from splitbrain.harness.faults.kinds.links import DROPPED, UNUSED_CLIENT_LINKS
from splitbrain.harness.faults.kinds.record import PLANNED_FAULT, decode_leniently
from splitbrain.harness.faults.members import find_members_at, list_all_members
from splitbrain.harness.faults.operations import AWAIT_MOMENT, list_fault_operations
from splitbrain.harness.faults.replayed import MISSED_FAULT, get_replayed_name, list_missed_faults
from splitbrain.harness.faults.timeline import (
    OPTIONAL,
    ClusterFaultState,
    Fault,
    collect_fault_names,
    find_unsurvivable_fault_times,
    list_cluster_fault_states,
    list_effective_faults,
    list_injected_faults,
    merge_fault_intervals,
)
from splitbrain.harness.history import History
from splitbrain.harness.history.standard_functions import list_stored_values
from splitbrain.harness.support.terminal import pluralize
from splitbrain.harness.verdict import (
    FINDINGS,
    OVERTIME,
    SAFETY_ONLY_FROM,
    TAKEOVER_WAIT,
    TESTED,
    UNTESTED,
    Evidence,
    Verdict,
)

FAULTS_MAX = 200
"""The maximum number of faults that the details list individually."""

_NAMES_MAX = 10
"""The maximum number of a plan's faults that one remark of the summary names."""

_DURATION_SHARE_MIN = 0.9
"""The minimum share of its planned duration that a fault lasts. It starts a little after it is invoked."""


@dataclass(frozen=True, slots=True)
class FaultEffectiveness:
    """Checks that the requested faults took effect and that clients were served during them."""

    asked: Sequence[frozenset[str]] = ()
    """The requested kinds of faults. At least one kind in each set must take effect."""
    servers: Sequence[str] = ()
    """The nodes of which a majority can make progress without the rest."""
    nodes: Sequence[str] = ()
    """All nodes."""
    datacenters: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The nodes of each datacenter, if there are several."""
    seconds: float = 4.0
    """How long a fault must last before the unaffected nodes are expected to make progress during it."""
    time_limit: float = 0.0
    """The planned duration of the run in seconds. Missing faults do not count against a run that ended
    earlier."""
    safety_only: bool = False
    """Whether the run has faults that no system has to survive. The verdict then says when they began."""
    needs_traffic: bool = True
    """Whether a partition must drop a packet. False if working without messages is a correct solution."""
    requests_to: Sequence[str] = ()
    """The hosts that get the requests, if the nodes are unlike services. Those have no majority."""
    has_via: bool = False
    """Whether all requests go to the service that a system file names, so that more clients do not help."""
    origin: str = ""
    """Where `seconds` comes from, if the user can change it."""
    expects_failover: bool = True
    """False if the user's own promise says which nodes may be away, and for how long."""
    has_system_file: bool = True
    services: Sequence[Sequence[str]] = ()
    """The replicas of each service."""
    without_data: frozenset[str] = frozenset()
    """The nodes of the datacenters that have no data of the workload."""
    is_mixture: bool = False
    """Whether the user has asked for all faults. Those on files need no effect on nodes that write none."""

    @property
    def name(self) -> str:
        return "faults"

    @property
    def _requested(self) -> list[frozenset[str]]:
        """The entries of `asked` that are not those of a replay."""
        return [entry for entry in self.asked if get_replayed_name(entry) is None]

    def check(self, history: History) -> Verdict:
        done = list_injected_faults(history)
        effective = list_effective_faults(history)
        clients = get_service_account(history).attempts
        states = {state.begin_ns: state for state in list_cluster_fault_states(history)}
        accounts = [
            self._with_members_at(history, fault)._summarize_fault(fault, history, states)
            for fault in effective[:FAULTS_MAX]
        ]
        details: dict[str, Any] = {"faults": accounts} if accounts else {}
        if len(effective) > FAULTS_MAX:
            details["faults not told"] = len(effective) - FAULTS_MAX
        if len(done) > len(effective):
            details["faults without effect"] = len(done) - len(effective)
        if forced := _describe_forced_stop(done):
            details[FINDINGS] = {"A graceful stop needed SIGKILL": forced}
        if self.safety_only and (times := find_unsurvivable_fault_times(history)):
            details[SAFETY_ONLY_FROM] = times
        if missed := list_missed_faults(self.asked, done, needs_traffic=self.needs_traffic):
            shown = missed[:_NAMES_MAX]
            return self._build_inadequate_test_verdict(
                f"Never fired: {', '.join(shown)}. So the replay does not show that its failure is gone."
                + (explain_ineffective_faults(done) or " Adapt its faults to the system as it is now."),
                details,
                *(
                    Evidence(kind=describe.slugify(MISSED_FAULT), summary=f"The fault {name} never fired.")
                    for name in shown
                ),
            )
        kinds = collect_fault_names(effective) - _list_kinds_that_missed_all_data(done)
        diskless = _list_kinds_without_files(done) - kinds if self.is_mixture else set()
        missing = [" or ".join(sorted(asked)) for asked in self._requested if not asked & (kinds | diskless)]
        cut_short = not len(history) or int(history.time[-1]) < self.time_limit * 1e9
        if (moment := _find_unfired_fault_trigger(history, done)) is not None and not cut_short:
            return self._build_inadequate_test_verdict(
                f"The moment never came: {moment}. No fault was tested at that moment. Compare it with the "
                "nodes' logs, or raise --time-limit.",
                details,
            )
        if missing and not cut_short:
            more = f" and none of {len(missing) - _NAMES_MAX:,} more" * (len(missing) > _NAMES_MAX)
            names = [f"fault of the plan's entry “{one}”" if " #" in one else one for one in missing]
            return self._build_inadequate_test_verdict(
                f"No {' and no '.join(names[:_NAMES_MAX])}{more} took effect, so the system was not "
                "tested under every requested fault." + explain_ineffective_faults(done),
                details,
            )
        if self._requested and (failing := list_failing_actions(done, self.seconds)):
            return self._build_inadequate_test_verdict(
                f"Each attempt at {' and '.join(failing)} failed, also without another fault. Repair the "
                f"operation, or name only the others in --nemesis. {describe_unperformed_actions(done)}",
                details,
            )
        if not effective:
            summary = "The run was ended before the first fault." if missing else "There was no fault."
            return Verdict(checker=self.name, valid="valid", summary=summary, details=details)
        idle = [fault for fault in effective if _count_dropped(fault) == 0]
        spared = _describe_spared_services(effective)
        is_client_idle = all(fault.record.hits_only_client for fault in idle)
        needs_traffic = self.needs_traffic or is_client_idle  # no system works without its clients' messages
        if len(idle) == len(effective) and self._requested and needs_traffic and not cut_short:
            if is_client_idle:
                return self._build_inadequate_test_verdict(
                    f"No partition dropped a packet, so no fault was tested. {UNUSED_CLIENT_LINKS}", details
                )
            advice = spared or "If they talk only rarely, raise --rate or --fault-duration."
            return self._build_inadequate_test_verdict(
                "No partition dropped a packet: the separated nodes sent each other nothing, so no fault was "
                f"tested. {advice} Otherwise choose another fault, such as --nemesis=kill.",
                details,
            )
        during = [clients.measure(begin_ns, end_ns) for begin_ns, end_ns in merge_fault_intervals(effective)]
        begun, served = sum(one.attempts for one in during), sum(one.successes for one in during)
        if vain := self._find_missing_takeover(history, effective):
            details[TAKEOVER_WAIT] = round(vain.period.seconds, 3)
        if not served and (unserved := self._find_idle_majority(history)) is not None:
            advice = (
                " Raise --concurrency, so that each node has a client."
                if unserved.kind == "majority-unasked"
                else " If a failover takes longer, raise `failover` in the system file. If the system has "
                "none, write `without = []` under [available]."
            )
            if not self.has_system_file and unserved.kind != "majority-unasked":
                advice = ""
            elif self.has_via or self._list_proxies(history, clients):
                advice = " If the nodes are unlike services, name those that get requests in `requests_to`."
            return self._build_inadequate_test_verdict(
                "No operation succeeded during the faults, although a majority of the servers was connected: "
                f"the system was not tested under faults.{advice}",
                details,
                unserved,
            )
        over_ns = max(fault.end_ns for fault in effective)
        tried = len(clients.between(0, over_ns))  # some workloads send requests only after the faults
        successes_ns = clients.ended_ns[clients.result == SUCCESS]
        if tried and len(successes_ns) and (first_ns := successes_ns.min()) > over_ns:
            return self._build_inadequate_test_verdict(
                f"The first operation succeeded at {first_ns / 1e9:.1f} s, and the last fault was over at "
                f"{over_ns / 1e9:.1f} s: the system had nothing yet that a fault could take from it.",
                details,
            )
        if (moment := _describe_faults_injected_without_trigger(effective)) is not None:
            details["moment"] = moment
        faults_ = pluralize(len(effective), "fault")
        summary = f"{faults_}. During faults, {served:,} of {pluralize(begun, 'operation')} succeeded."
        if 0 < self.time_limit < over_ns / 1e9 - 1:
            details[OVERTIME] = (
                f"The faults needed {over_ns / 1e9:.0f} s, so the run went past its time limit."
            )
        if acting := Counter(one.effect_name for one in effective if _count_dropped(one) != 0):
            listed = ", ".join(f"{kind} ({count:,})" for kind, count in acting.items())
            details[TESTED] = f"Faults that took effect: {listed}."
        failover = (
            None
            if cut_short or not self.expects_failover
            else self._describe_missing_failover(history, effective)
        )
        if vain and (served or self.requests_to) and self.expects_failover and not (failover or cut_short):
            failover = (
                f"No failover was seen while {vain.describe()}: after {vain.period.seconds:.1f} s, the rest "
                "did not yet serve as before."
            )
        notes = [failover, _describe_unverified_faults(effective), describe_unperformed_actions(done)]
        notes += [_describe_traffic_without_errors(done), self._describe_faults_without_data(effective)]
        # No operation can begin during an image's crash.
        cut_short |= any(get_fault_kind(name).follows_run for name in acting)
        is_client_hit = all(fault.record.client_links for fault in effective)
        may_fail_over = len(self.servers) > 2 and self.expects_failover
        if not (begun or cut_short):
            notes.append("No operation began during a fault.")
        elif not (served or cut_short or self.requests_to or is_client_hit) and may_fail_over:
            notes.append(
                "No operation succeeded during the faults, and none of them left a majority connected for "
                f"the {self.seconds:g} s that a failover may take{f' ({self.origin})' * bool(self.origin)}."
            )
        if idle:
            cuts = sum(fault.kind_definition.cuts for fault in effective)
            which = "The partition" if cuts == 1 else f"{len(idle):,} of {cuts:,} partitions"
            ends = "the client and the nodes" if is_client_idle else "the separated nodes"
            notes.append(f"{which} dropped no packet: {ends} sent each other nothing.")
        optional = {one for names in self.asked for one in names - kinds if one.startswith(OPTIONAL)}
        if unused := sorted(optional | diskless):
            notes.append(f"Never took effect: {', '.join(unused)}.")
        notes += [
            spared,
            *_abridge(_describe_late_starts(done)),
            *_abridge(_describe_missed_durations(history)),
        ]
        if self.safety_only:
            notes.append("Only safety was checked: the nodes that were hit may exit, and need not recover.")
        if untested := " ".join(filter(None, notes)):
            details[UNTESTED] = untested
            summary += f" {untested}"
        return Verdict(checker=self.name, valid="valid", summary=summary, details=details)

    def _describe_missing_failover(self, history: History, effective: Sequence[Fault]) -> str | None:
        """Return a warning if faults separated the leader from a majority, and no failover was seen."""
        aimed = [
            (fault, others) for fault in effective if (others := self._find_leader_candidates(history, fault))
        ]
        if not aimed or any(_has_failed_over(history, fault, others) for fault, others in aimed):
            return None
        if not any(fault.leaders or fault.record.lookups for fault in effective):
            return None  # the history's release did not record leaders
        longest = max(fault.end_ns - fault.begin_ns for fault, _ in aimed) / 1e9
        which = (
            "the fault that hit the leader" if len(aimed) == 1 else f"{len(aimed)} faults that hit the leader"
        )
        return (
            f"No failover was seen during {which}, in up to {longest:.1f} s, so none was tested. The other "
            "nodes served no write, and named no new leader when they were asked."
        )

    def _describe_faults_without_data(self, effective: Sequence[Fault]) -> str | None:
        """Return a warning if a fault hit a node of a datacenter without data, or a link inside of one."""
        groups = [group for fault in effective for group in (*zip(fault.nodes), *(fault.record.cut or ()))]
        empty = [
            name
            for name, nodes in self.datacenters.items()
            if self.without_data.issuperset(nodes) and any(map({*nodes}.issuperset, groups))
        ]
        if not empty:
            return None
        return (
            f"A failover in {' or '.join(empty)}: the workload keeps no data there, so the faults put none "
            "at stake. --workload=cross-dc has data in every datacenter."
        )

    def _find_missing_takeover(self, history: History, effective: Sequence[Fault]) -> Absence | None:
        def is_replaceable(absence: Absence) -> bool:
            if self.requests_to:
                return any(absence.away < set(replicas) for replicas in self.services)
            return absence.state.is_majority(absence.rest, self.servers)

        if any(
            _has_failed_over(history, fault, self._find_leader_candidates(history, fault))
            for fault in effective
        ):
            return None
        return find_missing_takeover(history, self.nodes, is_replaceable)

    def _find_leader_candidates(self, history: History, fault: Fault) -> frozenset[str]:
        """Return the nodes among which a new leader can be elected while this fault isolates the old one.

        The set is empty if the fault did not hit the leader, or leaves no majority connected.
        """
        record = fault.record
        if not fault.kind_definition.isolates_nodes:
            return frozenset()
        members = find_members_at(history, self.nodes, fault.begin_ns)
        left = replace(members, cut=frozenset(record.cut or ()), dead=fault.nodes)
        groups = () if self.requests_to else left.find_connected_components(self.nodes)
        largest = next((group for group in groups if left.is_majority(group, self.servers)), frozenset())
        if not has_hit_leader(fault, frozenset(left.list_voters(self.nodes)) - largest):
            return frozenset()
        # Only the first datacenter is asked for its leader. Of two servers, either may be the one cut off.
        return frozenset() if largest.issuperset(left.list_voters(self.servers)) else largest

    def _build_inadequate_test_verdict(
        self, summary: str, details: dict[str, Any], *evidence: Evidence
    ) -> Verdict:
        return Verdict(
            checker=self.name,
            valid="unknown",
            outcome="test",
            summary=summary,
            evidence=list(evidence),
            details=details,
        )

    # --- Reports on individual faults

    def _summarize_fault(
        self, fault: Fault, history: History, states: Mapping[int, ClusterFaultState]
    ) -> dict[str, Any]:
        """Summarize one fault for the verdict's details.

        The summary has the fault's time, and the leaders during the fault. For each group of nodes, such as
        the majority and the minority, it counts the operations that began and that succeeded.
        `states[t]` is the cluster's state from time t, in nanoseconds, until the next change.
        """
        record, dropped = fault.record, _count_dropped(fault)
        target = record.describe_target()
        if target is not None and record.note is not None:  # the fault hit other nodes than its target
            target += f" ({record.note})"
        if self.requests_to and (hit := "+".join(sorted(fault.nodes))) and target != hit:
            target = f"{target} ({hit})" if target else hit
        during = [state for at, state in states.items() if fault.begin_ns <= at < fault.end_ns]
        stopped = {node for state in during for node in state.dead | state.paused}
        # Faults that start together have no state between them.
        first = next(iter(during), None) if fault.key is not None else states.get(fault.begin_ns)
        sides = []
        meanwhile = get_service_account(history).attempts.between(fault.begin_ns, fault.end_ns)
        # The clients only connect if a script in `load` sends all requests.
        are_connection_probes = "probe" in history.fs and "connection" in history.keys
        groups = [*self._group_nodes_by_fault_effect(fault, first or ClusterFaultState(0, 0))]
        proxied = next((name for name, _ in groups if name == "spared"), groups[0][0])
        for name, nodes in groups:
            hosts = [*nodes, *self._list_proxies(history, meanwhile)] if name == proxied else nodes
            count = meanwhile.on_nodes(hosts).measure(fault.begin_ns, fault.end_ns)
            side = {"side": name, "nodes": list(nodes), "begun": count.attempts, "ok": count.successes}
            if are_connection_probes:
                side["side"] = "connection probes" if name == "requests" else f"{name}, connection probes"
            if count.first_success is not None:
                side["first ok"] = count.first_success
            if name in ("majority", "no majority", "spared") and stopped.intersection(nodes):
                side["down"] = sorted(stopped.intersection(nodes))
            sides.append(side)
        return {
            "fault": fault.kind,
            **({"target": target} if target is not None else {}),
            **({"clocks": record.raw["clocks"]} if isinstance(record, ClockRecord) and record.clocks else {}),
            **({DROPPED: dropped} if dropped is not None else {}),
            "at": round(fault.begin_ns / 1e9, 3),
            "seconds": round((fault.end_ns - fault.begin_ns) / 1e9, 3),
            "sides": sides,
            "leaders": [[round((at - fault.begin_ns) / 1e9, 3), node] for at, node in fault.leaders],
        }

    def _group_nodes_by_fault_effect(
        self, fault: Fault, state: ClusterFaultState
    ) -> Iterator[tuple[str, Sequence[str]]]:
        """Yield (label, nodes) for each group into which the fault divides the cluster.

        A partition gives groups such as "majority" and "minority". The other cuts of the `state` at its start
        count too, and dead or paused nodes do not count towards a majority. A fault that cuts no links gives
        the groups "hit" and "spared".
        """
        if self.requests_to:
            yield "requests", self.requests_to
            return
        if fault.record.hits_only_client:
            ends = {end for link in fault.record.client_links for end in link}
            yield "hit", [node for node in self.nodes if node in ends]
            if others := [node for node in self.nodes if node not in ends]:
                yield "spared", others
            return
        if fault.record.cut is not None:
            down = state.dead | state.paused
            divided = ClusterFaultState(0, 0, cut=state.cut.union(fault.record.cut), dead=down)
            groups = list(divided.find_connected_components(self.nodes))
            if len(groups) == 1 and not down:
                yield "still connected", self.nodes
                return
            if len(groups) > 1 and (apart := self._label_groups_by_datacenter(groups, down)):
                yield from apart
                return
            larger = [group for group in groups if self._is_majority(group)]
            in_majority = frozenset[str]().union(*larger)
            if larger:
                yield "majority", [node for node in self.nodes if node in in_majority]
            yield (
                "minority" if larger else "no majority",
                [node for node in self.nodes if node not in in_majority],
            )
            return
        hit = fault.record.touched_nodes
        yield "hit", [node for node in self.nodes if node in hit]
        if spared := [node for node in self.nodes if node not in hit]:
            yield "spared", spared

    def _label_groups_by_datacenter(
        self, groups: Sequence[frozenset[str]], down: frozenset[str]
    ) -> list[tuple[str, Sequence[str]]]:
        """Return each group of nodes with a label that names its datacenters.

        Return an empty list unless every group consists of whole datacenters, less the nodes `down`.
        """
        found: list[tuple[str, Sequence[str]]] = []
        for group in groups:
            whole = [name for name, nodes in self.datacenters.items() if not group.isdisjoint(nodes)]
            nodes = [node for name in whole for node in self.datacenters[name]]
            if {*nodes} - down != group:
                return []
            found.append((" ".join(whole), nodes))
        return sorted(found)

    def _with_members_at(self, history: History, fault: Fault) -> FaultEffectiveness:
        """Return the checker whose nodes are those that may have been members when the fault began."""
        state = find_members_at(history, self.nodes, fault.begin_ns)
        if state.members is None:
            return self
        voters = state.list_voters(self.nodes)
        return replace(self, nodes=voters, servers=voters)

    def _list_proxies(self, history: History, clients: Attempts) -> list[str]:
        """Return the hosts that got requests for the nodes. No fault separates them from any node."""
        nodes = list_all_members(history, self.nodes)
        return [host for host in clients.nodes if host and host not in nodes] if self.nodes else []

    def _is_majority(self, nodes: frozenset[str]) -> bool:
        return not self.requests_to and 2 * sum(node in nodes for node in self.servers) > len(self.servers)

    def _find_idle_majority(self, history: History) -> Evidence | None:
        if self.requests_to or not self.expects_failover:
            return None
        found = find_idle_majority(history, self.nodes, self.servers, _DURATION_SHARE_MIN * self.seconds)
        return found if found and (self._requested or found.kind != "majority-unasked") else None


def _abridge(sentences: Sequence[str]) -> Sequence[str]:
    more = len(sentences) - _NAMES_MAX
    return [*sentences[:_NAMES_MAX], f"So did {more:,} more."] if more > 0 else sentences


def _list_kinds_that_missed_all_data(done: Sequence[Fault]) -> set[str]:
    """Return the kinds that found a store's disk unwritten, and otherwise hit only stateless services."""
    missed = {one.kind for one in done if one.record.has_acted and not one.record.has_taken_effect}
    return missed - {one.kind for one in done if one.nodes and not one.record.has_only_unwritten_disks}


def _count_dropped(fault: Fault) -> int | None:
    return fault.record.dropped if isinstance(fault.record, PartitionRecord) else None


def _has_failed_over(history: History, fault: Fault, candidates: frozenset[str]) -> bool:
    """Return whether a new leader was named during the fault, or the `candidates` served a write."""
    named = {node for _, node in fault.leaders if node is not None}
    if len(named) > 1 or not named.isdisjoint(candidates):
        return True
    # On a busy machine, the polls may miss a leader that the clients have used.
    attempts = get_service_account(history).attempts.between(fault.begin_ns, fault.end_ns)
    attempts = attempts.on_nodes(candidates)
    served = attempts.take((attempts.result == SUCCESS) & (attempts.ended_ns <= fault.end_ns))
    invocations = history.operations.invoke[served.row].tolist()
    return any(list_stored_values(history.ops[index]) for index in invocations)


def _describe_forced_stop(faults: Sequence[Fault]) -> str | None:
    for fault in faults:
        if nodes := fault.record.forcibly_stopped_nodes:
            return (
                f"{', '.join(sorted(nodes))} did not exit within the grace period of the stop signal, and "
                f"got SIGKILL. The fault {fault.kind} therefore counts as a crash."
            )
    return None


def _describe_spared_services(effective: Sequence[Fault]) -> str | None:
    for fault in effective:
        if (spared := fault.record.spared_services) is not None:
            return (
                f"These services and the links to them got no faults: {', '.join(spared)}. "
                "Add them to --services, or to `services` in the system file."
            )
    return None


def _list_kinds_without_files(done: Sequence[Fault]) -> set[str]:
    """Return the kinds that found only unwritten disks, apart from a power cut that has missed data."""
    kinds = {fault.kind for fault in done if fault.record.has_only_unwritten_disks}
    return kinds - _list_kinds_that_missed_all_data(done)


def explain_ineffective_faults(done: Sequence[Fault]) -> str:
    """Return advice on why the injected faults had no effect, or "" if the reason is unknown."""
    missed = [fault.record for fault in done if not fault.record.has_taken_effect]
    sentences = []
    if unwritten := sorted({node for record in missed for node in record.unwritten or ()}):
        sentences.append(
            f"Nothing was ever written to the disk of {', '.join(unwritten)}. Keep the system's files in "
            "its working directory, `{data}` (in an adapter: `cluster.get_home_directory(node)/data`), "
            "or leave that fault out if the system has no files."
        )
    sentences += [
        own.explain_misses([fault.record for fault in done if type(fault.record) is own])
        for own in dict.fromkeys(record.__class__ for record in missed)
    ]
    return "".join(f" {one}" for one in (*sentences, describe_unperformed_actions(done)) if one)


class _Watch(msgspec.Struct):
    """The completion of an operation that waited for a moment."""

    awaited: str | None = None
    waiting: dict[str, str] | None = None
    """By label, the moments of the planned faults for which none came."""
    planned_fault: str = msgspec.field(default="", name=PLANNED_FAULT)


def _find_unfired_fault_trigger(history: History, done: Sequence[Fault]) -> str | None:
    """Return the name of the cluster event that the faults waited for, if that event never occurred.

    `nemesis.moments` defines these trigger events, and `done` lists the injected faults. Return None if no
    fault waited for a trigger, or if each trigger fired at least once.
    """
    records = [fault.record for fault in done if fault.record.moment is not None]
    watches = [
        decode_leniently(end.value, _Watch)
        for begun, end in history.nemesis
        if begun.f == AWAIT_MOMENT and end is not None
    ]
    on_time = {record.planned_fault for record in records if not record.missed}
    for watch in watches:
        for label, awaited in (watch.waiting or {}).items():
            if label not in on_time and not label.startswith(OPTIONAL):
                return f"{awaited}, for {label}"
    if on_time:
        return None
    moments = [(record.planned_fault or "", record.moment) for record in records]
    moments += [(watch.planned_fault, watch.awaited) for watch in watches if watch.waiting is None]
    return next((moment for label, moment in moments if not label.startswith(OPTIONAL)), None)


def _describe_faults_injected_without_trigger(effective: Sequence[Fault]) -> str | None:
    """Return a sentence that counts the faults which were injected although their trigger never fired.

    Return None if there were no such faults.
    """
    records = [fault.record for fault in effective if fault.record.moment is not None]
    missed = [record for record in records if record.missed]
    if not missed:
        return None
    return f"{len(missed)} of {len(records)} faults came without their trigger: {missed[0].moment}."


def _describe_late_starts(done: Sequence[Fault]) -> list[str]:
    """Return a sentence for each fault of a plan that started late, with its longest delay."""
    delays: dict[str, float] = {}
    for fault in done:
        if fault.record.start_delay:
            label = fault.record.planned_fault or fault.kind
            delays[label] = max(delays.get(label, 0.0), fault.record.start_delay)
    return [f"The fault {label} started {delay:.1f} s later than planned." for label, delay in delays.items()]


def _describe_missed_durations(history: History) -> list[str]:
    """Return a sentence for each fault of a plan that never lasted about as long as planned."""
    lengths: dict[tuple[str, float], list[float]] = {}
    stops_ns: dict[FaultId, int] = {}
    for operation in reversed(list_fault_operations(history)):
        fault, planned = operation.fault, operation.record.planned_seconds
        if operation.is_stop:
            stops_ns[fault] = operation.begun.time
            continue
        ends_ns = [stops_ns[stop] for stop in (fault, FaultId(fault.kind)) if stop in stops_ns]
        if operation.completed and ends_ns and planned is not None:
            seconds = (min(ends_ns) - operation.completed.time) / 1e9
            lengths.setdefault((str(operation.record.planned_fault), planned), []).append(seconds)
    return [
        f"The fault {label} lasted {max(seen):.1f} s, and not {planned:g} s as planned: "
        + ("raise --time-limit." if max(seen) < planned else "another fault held up its end.")
        for (label, planned), seen in lengths.items()
        if not any(0.8 * planned - 0.1 <= seconds <= 1.25 * planned + 1 for seconds in seen)
    ]


def _describe_traffic_without_errors(done: Sequence[Fault]) -> str | None:
    records = [fault.record for fault in done if isinstance(fault.record, RequestRecord)]
    gaps = [*dict.fromkeys(gap for record in records for gap in record.list_gaps())]
    return f"Some requests got no error responses: {'; '.join(gaps[:_NAMES_MAX])}." if gaps else None


def _describe_unverified_faults(effective: Sequence[Fault]) -> str | None:
    """Return a sentence that counts the faults whose effect could not be verified, or None if there are none.

    `harness.run.audit` does the verification during the run.
    """
    reasons = [gap for fault in effective if (gap := fault.record.verification_gap)]
    return f"{len(reasons)} of the faults were not verified: {reasons[0]}." if reasons else None
