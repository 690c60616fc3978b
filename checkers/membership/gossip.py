"""Checks gossip membership: each agent's view of which members are alive, have failed or have left.

Verifies
    these properties in each pool, from samples of the agents' views (`_membership`), faults and departures:
    - *separation*: no view lists an agent from outside the pool, such as a client agent in the WAN pool;
    - *completeness*: no running agent sees a member as alive that has been unreachable for longer than
      `detect` (killed, paused, departed, or cut off in both directions). Seeing it alive again after seeing
      it gone is a *resurrection*;
    - *accuracy*: running agents that have been fully connected for longer than `converge` do not see each
      other as failed;
    - *convergence*: within `converge` of the last heal or rejoin, all agents see all agents as alive. The
      verdict is unknown if some agent's view was not sampled after that heal, or only long after the bound;
    - *agreement*: among agents that have been fully connected for `converge`, none sees a member as failed
      more than `converge` after another saw that it left;
    - *leaving*: within `converge` of a graceful leave, the agents that were connected to the member see it as
      left rather than failed;
    - *incarnation*, if views report it: unless either agent restarts, one never sees the other's incarnation
      decrease. Within `remember`, it never sees the other alive in an incarnation in which it was dead
      (*resurrection*).

Does not verify
    views while the faults are unknown, or while a component is disturbed by a crash, a pause or a partial
    cut. False suspicions and their refutation are then part of the protocol. `rumours` checks the spread of
    events, and `coordinates` checks coordinates. "suspect" counts as alive. "missing" is compatible with
    "failed" and "left", because dead members are eventually removed.

Algorithm and source
    Interval arithmetic over the faults. Completeness and accuracy are from A. Das, I. Gupta, A. Motivala,
    "SWIM", DSN 2002, section 2, with time bounds derived from the protocol's parameters. Incarnations are
    from its section 4.2, and leaving is from Serf (serf.go, `handleNodeLeave`).

Complexity
    O(samples x nodes x changes) at worst. Views are indexed by observer and time.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from dataclasses import dataclass, field

from splitbrain.checkers.membership._convergence import measure_convergence
from splitbrain.checkers.membership._gossip_verdict import EVIDENCE_MAX as EVIDENCE_MAX
from splitbrain.checkers.membership._gossip_verdict import PoolFindings, build_verdict, format_limit
from splitbrain.checkers.membership._membership import (
    SEEN_ALIVE,
    GracefulLeave,
    MembershipHistory,
    MembershipView,
    StablePeriod,
)
from splitbrain.checkers.membership.pools import WAN_MEMBERS, GossipPool
from splitbrain.harness.faults.timeline import find_last_heal_time_ns
from splitbrain.harness.history import History
from splitbrain.harness.verdict import Verdict


@dataclass(frozen=True, slots=True)
class Gossip:
    """Checks that each agent's list of members matches which agents are really alive, failed or gone.

    The time limits are in seconds, and follow from the parameters of the gossip protocol.
    """

    detect: float
    """The time within which every running agent must stop seeing an unreachable agent as alive."""
    converge: float
    """The time within which fully connected agents must see each other as alive."""
    formula: str = ""
    """An explanation of how the bounds were derived, for the verdict's details."""
    nodes: Sequence[str] = ()
    """All agents. By default, every node whose view was sampled."""
    remember: float = 0.0
    """How long an agent keeps a dead member's incarnation (memberlist's GossipToTheDeadTime). 0: not
    checked."""
    pools: Sequence[GossipPool] = field(default=(), kw_only=True)
    """The pools to check, each with its own members and bounds. By default, all agents form one pool."""

    @property
    def name(self) -> str:
        return "gossip"

    def check(self, history: History) -> Verdict:
        if not self.pools and WAN_MEMBERS in history.fs:
            summary = (
                "The history has several gossip pools, and does not say which agents belong to each: "
                "check the run's directory, without --model."
            )
            return Verdict(checker=self.name, valid="unknown", summary=summary)
        pools = self.pools or [GossipPool(self.nodes, self.detect, self.converge, self.formula)]
        agents = {node for pool in pools for node in pool.nodes}
        return build_verdict(self.name, history, [self._check_pool(history, pool, agents) for pool in pools])

    def _check_pool(self, history: History, pool: GossipPool, agents: Set[str]) -> PoolFindings:
        membership = MembershipHistory.from_history(history, pool.nodes, pool.function)
        found = PoolFindings(pool, membership)
        if not membership.samples:
            found.doubts.append(pool.locate("No agent's view was ever sampled"))
            return found
        self._check_separation(membership, agents - set(pool.nodes), found)
        for stretch, component in membership.find_fully_connected_periods():
            self._check_connected_members_appear_alive(membership, stretch, component, found)
            self._check_left_status_agreement(membership, stretch, component, found)
        for observer in membership.nodes:
            for stretch, target in membership.find_unreachable_intervals(observer):
                self._check_failure_detected(membership, stretch, observer, target, found)
            self._check_incarnations(membership, observer, found)
        for departure in membership.departures:
            self._check_graceful_leave(membership, departure, found)
        reasons = measure_convergence(found, find_last_heal_time_ns(history))
        found.doubts += [f"{pool.locate('Convergence cannot be judged')}: {one}" for one in reasons]
        return found

    # --- The rules -----------------------------------------------------------------------------------------

    def _check_separation(
        self, membership: MembershipHistory, outsiders: Set[str], findings: PoolFindings
    ) -> None:
        """Check that no view lists one of `outsiders`, the agents that belong only to other pools."""
        allowed = "servers" if findings.pool.kind == "WAN" else "the agents of that datacenter"
        unreported = set(outsiders)
        for sample in membership.samples:
            for target in sorted(unreported.intersection(sample.view)):
                unreported.remove(target)
                text = (
                    f"{sample.observer} listed {target} at {_format_sample_time(sample)}, "
                    f"although only {allowed} may be members"
                )
                findings.add_violation("separation", text, sample.events, sample.observer, target)

    def _check_connected_members_appear_alive(
        self,
        membership: MembershipHistory,
        period: StablePeriod,
        component: frozenset[str],
        findings: PoolFindings,
    ) -> None:
        """Check that agents see each other as alive once they have all been connected for `converge`
        seconds."""
        for observer in sorted(component):
            reported: set[str] = set()
            for sample in membership.find_views(
                observer, period.begin_ns + _to_nanoseconds(findings.pool.converge), period.end_ns
            ):
                findings.accurate += 1
                for target in sorted(component):
                    status = sample.get_status(target)
                    if status in SEEN_ALIVE or target in reported:
                        continue
                    reported.add(target)
                    who = f"{len(component)} agents, including both," if len(component) > 2 else "The two"
                    lasted = _format_seconds(sample.begin_ns - period.begin_ns)
                    findings.add_violation(
                        "accuracy",
                        f"{observer} saw {target} {status} at {_format_sample_time(sample)}, "
                        f"although {target} was running. "
                        f"{who} had been connected without a fault for {lasted}, "
                        f"since {_format_seconds(period.begin_ns)} {format_limit(findings.pool.converge)}",
                        sample.events,
                        observer,
                        target,
                    )

    def _check_failure_detected(
        self,
        membership: MembershipHistory,
        period: StablePeriod,
        observer: str,
        target: str,
        findings: PoolFindings,
    ) -> None:
        """Check that `observer` detects the failure of `target`.

        Once `target` has been unreachable for `detect` seconds, `observer` must no longer list it as alive.
        """
        due = period.begin_ns + _to_nanoseconds(findings.pool.detect)
        detected: MembershipView | None = None
        for sample in membership.find_views(observer, *period):
            status = sample.get_status(target)
            if status not in SEEN_ALIVE and detected is None:
                detected = sample
                findings.detections.append((sample.end_ns - period.begin_ns) / 1e9)
            if sample.begin_ns < due:
                continue
            findings.complete += 1
            if status not in SEEN_ALIVE:
                continue
            since = (
                f"although nothing had passed between them since {_format_seconds(period.begin_ns)}, "
                f"{(sample.begin_ns - period.begin_ns) / 1e9:.1f} s before "
                f"{format_limit(findings.pool.detect)}"
            )
            if detected is None:
                text = f"{observer} still saw {target} {status} at {_format_sample_time(sample)}, {since}"
                findings.add_violation("completeness", text, sample.events, observer, target)
            else:
                text = (
                    f"{observer} saw {target} {status} at {_format_sample_time(sample)}, "
                    f"{since}, and it had been seen "
                    f"{detected.get_status(target)} at {_format_sample_time(detected)}"
                )
                findings.add_violation(
                    "resurrection", text, [*detected.events, *sample.events], observer, target
                )
            return

    def _check_left_status_agreement(
        self,
        membership: MembershipHistory,
        period: StablePeriod,
        component: frozenset[str],
        findings: PoolFindings,
    ) -> None:
        """Check that connected agents agree that a member has left.

        Once one agent in `component` lists a member outside it as "left", no agent in `component` may still
        list that member as "failed" `converge` seconds later. Views from the first `converge` seconds of the
        period are ignored.
        """
        # An earlier view may be outdated, for example if it dates from the other side of a partition.
        settled_ns = period.begin_ns + _to_nanoseconds(findings.pool.converge)
        outside = sorted(set(membership.nodes) - component)
        left: dict[str, MembershipView] = {}
        views = (view for observer in sorted(component) for view in membership.find_views(observer, *period))
        for sample in sorted(views, key=lambda view: view.begin_ns):
            for name in outside:
                known = left.get(name)
                if known is None or known.end_ns + _to_nanoseconds(findings.pool.converge) > sample.begin_ns:
                    if sample.begin_ns >= settled_ns and sample.get_status(name) == "left":
                        left.setdefault(name, sample)
                    continue
                findings.agreed += 1
                if sample.get_status(name) == "failed":
                    del left[name]  # report it only once
                    findings.add_violation(
                        "agreement",
                        f"{sample.observer} saw {name} failed at "
                        f"{_format_sample_time(sample)}, although {known.observer} "
                        f"saw it left at {_format_sample_time(known)}, and the two had been "
                        "connected without a fault since "
                        f"{_format_seconds(period.begin_ns)}",
                        [*known.events, *sample.events],
                        sample.observer,
                        name,
                    )

    def _check_graceful_leave(
        self, membership: MembershipHistory, departure: GracefulLeave, findings: PoolFindings
    ) -> None:
        """Check that a member which left gracefully is not listed as "failed".

        Only the agents that were connected to the member while it left are checked. They get `converge`
        seconds to learn of the leave.
        """
        if departure.left_ns is None:
            return
        since = departure.left_ns + _to_nanoseconds(findings.pool.converge)
        for observer in sorted(membership.find_witnesses_of_leave(departure)):
            for sample in membership.find_views(observer, since, departure.back_ns):
                if not membership.was_running_throughout(observer, departure.leaving_ns, sample.end_ns):
                    break
                findings.left += 1
                if sample.get_status(departure.node) == "failed":
                    findings.add_violation(
                        "leaving",
                        f"{observer} saw {departure.node} failed at "
                        f"{_format_sample_time(sample)}, although it had left "
                        f"gracefully by {_format_seconds(departure.left_ns)}, and could reach that observer",
                        [*departure.events, *sample.events],
                        observer,
                        departure.node,
                    )
                    break

    def _check_incarnations(
        self, membership: MembershipHistory, observer: str, findings: PoolFindings
    ) -> None:
        """Check the incarnation numbers in the successive member lists of `observer`.

        A member's number must never decrease. A dead member may become alive again only with a greater
        number.
        """
        last: dict[str, MembershipView] = {}
        alive: dict[str, MembershipView] = {}
        for sample in membership.find_views(observer, 0, membership.end_ns):
            for target, incarnation in sample.incarnations.items():
                findings.incarnations += 1
                before = last.get(target)
                apart = before is not None and before.events[1] < sample.events[0]
                if (
                    before is not None
                    and apart
                    and membership.has_no_restart_between((observer, target), before, sample)
                ):
                    known, status = before.incarnations[target], sample.get_status(target)
                    fell = incarnation < known
                    seen = alive.get(target)  # the last view in which the target was alive
                    again = (
                        incarnation == known
                        and status in SEEN_ALIVE
                        and before.get_status(target) not in SEEN_ALIVE
                        and seen is not None
                        and sample.end_ns < seen.begin_ns + _to_nanoseconds(self.remember)
                    )
                    if fell or again:
                        findings.add_violation(
                            "incarnation" if fell else "resurrection",
                            f"{observer} saw {target} {status} in incarnation {incarnation} at "
                            f"{_format_sample_time(sample)}, after it had seen it "
                            f"{before.get_status(target)} in incarnation "
                            f"{known} at {_format_sample_time(before)}, and neither had died in between",
                            [*before.events, *sample.events],
                            observer,
                            target,
                        )
                last[target] = sample
                if sample.get_status(target) in SEEN_ALIVE:
                    alive[target] = sample


def _to_nanoseconds(seconds: float) -> int:
    return int(seconds * 1e9)


def _format_sample_time(sample: MembershipView) -> str:
    return _format_seconds(sample.begin_ns)


def _format_seconds(ns: int) -> str:
    return f"{ns / 1e9:.3f} s"
