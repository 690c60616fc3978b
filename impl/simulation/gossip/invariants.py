"""Checks of the gossip invariants that span all agents of one pool, made while the agents run.

Verifies
--------
- Own Incarnation: a member's own incarnation never decreases while it runs.
- Monotonic Belief: the incarnation that an agent knows for a member never decreases while it knows the
  member.
- No Invented Incarnation: no agent knows an incarnation that the member itself never had (SWIM section 4.2:
  only the member increments it).
- Alive Overrides Only When Newer: a suspect, failed or left member becomes alive again only at a higher
  incarnation (SWIM section 4.2), unless it was forgotten meanwhile or has moved to another address.
- Sane Changes: a present member does not join, only a suspect is cleared, and a member that left does not
  fail. No running agent considers itself failed.
- Changes Are Announced: the members that an agent will reap as failed or left are those that it last
  reported as such.
- Events Arrive Once: a running agent never delivers a user event twice.
- Probes in Turn: an agent probes every live member within 2n-1 of its probes, where n is the largest pool
  size that it has known (SWIM section 4.3).
- Suspicions End: a suspicion's timeout counts from its start, and is no longer than its confirmations allow
  (Lifeguard section IV.B). Only a suspect has such a timeout.

Does not verify
---------------
- That failures are detected, or that only failed members are accused. Both depend on timing, and
  `checkers.membership.gossip` checks them.
- Other implementations and forged messages. For members that were not started here, only Monotonic Belief and
  the rules for changes apply.

Use
---
    invariants = GossipInvariants()
    core = invariants.instrument_core_class(Gossip)(name, address, tags, config, random, now_ns)

The class that `instrument_core_class` returns reports its state at every `take_effects`. To report manually
instead:

    invariants.record_start(core)                    an agent started or restarted
    invariants.check_core_state(core, effects)       its core handled an input and returned these effects
    invariants.check_all_member_incarnations(core)   optional, at any time: check its whole member list

Each call may raise PropertyViolated, which names the invariant, the observer and the member. The core's
caller might catch that exception with its other errors, so the first one is also stored in `violation`.

Cost
----
Every observation costs a comparison for each member that is not alive, and O(1) for each MemberChanged,
probe and accusation. Some changes have no effect to observe, such as a higher incarnation of a suspect.
`check_all_member_incarnations` finds those too, in O(members). Memory is O(agents × members).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

from splitbrain.impl.gossip import formulas
from splitbrain.impl.gossip.effects import Address, Effect, Member, MemberChanged, UserEvent
from splitbrain.impl.gossip.serf import Gossip
from splitbrain.impl.gossip.suspicion import Suspicion
from splitbrain.impl.gossip.wire import DEAD, SUSPECT, Suspect
from splitbrain.impl.simulation.places import Violation

Core = TypeVar("Core", bound=Gossip)


class PropertyViolated(Violation):
    """A violation of a gossip invariant in `observer`'s view of `member`.

    `expected` is the value known earlier, and `found` is the value that contradicts it.
    """

    def __init__(
        self, name: str, text: str, *, observer: str, member: str, expected: object, found: object
    ) -> None:
        super().__init__(name, text)
        self.observer = observer
        self.member = member
        self.expected = expected
        self.found = found


@dataclass(slots=True, eq=False)
class _ReportedMemberState:
    """The last state that an agent reported for a member."""

    status: str
    """A `Member.status` value, or "suspect"."""
    incarnation: int
    address: Address
    changed_ns: int
    is_dead: bool
    """Whether memberlist has it as dead. Serf reports such a member as left if it knows of an intent."""


@dataclass(slots=True, eq=False)
class _ProbeHistory:
    """A record of how many probes an agent has sent since it started, and of when it last probed each
    member."""

    count: int = 0
    members_max: int = 0
    """The largest number of members that the agent has known, including itself."""
    last: dict[str, int] = field(default_factory=dict)
    """For each member, the value of `count` when it was last probed, or when it joined."""


class GossipInvariants:
    """A checker of the gossip invariants for the agents of one pool."""

    def __init__(self) -> None:
        self.violation: PropertyViolated | None = None
        self._own: dict[str, int] = {}
        """Each agent's current incarnation."""
        self._highest: dict[str, int] = {}
        """Each agent's highest incarnation across restarts."""
        self._beliefs: dict[str, dict[str, _ReportedMemberState]] = {}
        """The last reported member states, by observer and then by member."""
        self._probes: dict[str, _ProbeHistory] = {}
        self._events: dict[str, set[UserEvent]] = {}
        self._suspicions: dict[tuple[str, str], tuple[Suspicion, int]] = {}
        """For each (observer, suspect), the suspicion and the pool size when it began."""

    def instrument_core_class(self, core: type[Core]) -> type[Core]:
        """Return a subclass of `core` that reports to this checker."""
        return cast(
            type[Core], type(core.__name__, (InvariantCheckingGossipMixin, core), {"_invariants": self})
        )

    def record_start(self, core: Gossip) -> None:
        """Record that an agent has started with an empty member list."""
        self._own[core.name] = core.incarnation
        self._highest[core.name] = max(self._highest.get(core.name, 0), core.incarnation)
        self._beliefs[core.name] = {}
        self._probes[core.name] = _ProbeHistory()
        self._events[core.name] = set()

    def check_core_state(self, core: Gossip, effects: Sequence[Effect]) -> None:
        """Check an agent's incarnation and the member changes in its `effects`."""
        if core.incarnation != self._own[core.name]:
            self._check_and_record_own_incarnation(core)
        beliefs = self._beliefs[core.name]
        for effect in effects:
            if isinstance(effect, MemberChanged):
                self._check_and_record_member_change(core, beliefs, effect)
            elif isinstance(effect, UserEvent):
                if effect in self._events[core.name]:
                    raise self._record_violation(
                        "Events Arrive Once", "delivered again", core.name, effect.name
                    )
                self._events[core.name].add(effect)
        self._check_member_lists(core, beliefs)

    def _check_member_lists(self, core: Gossip, beliefs: dict[str, _ReportedMemberState]) -> None:
        for name in core._suspicion_timers:
            if (node := core._table.get(name)) is not None and node.state is not SUSPECT:
                raise self._record_violation("Suspicions End", "its timer outlives it", core.name, name)
        for status, names in ("failed", core._failed), ("left", core._left):
            for name in names:
                if name in beliefs and (reported := beliefs[name].status) != status:
                    text = f"will reap it as {status}, but last reported it as {reported}"
                    raise self._record_violation("Changes Are Announced", text, core.name, name)

    def check_probe_fairness(self, core: Gossip, name: str) -> None:
        """Record that the agent `core` has started to probe the member `name`, and check that probes go round
        robin (the invariant "Probes in Turn").

        With n members, an agent must probe each member at least once in every 2n − 1 probes.
        """
        probes = self._probes[core.name]
        probes.count += 1
        probes.members_max = max(probes.members_max, len(core._table))
        turns = probes.count - probes.last.get(name, probes.count)
        probes.last[name] = probes.count
        allowed = 2 * probes.members_max - 1
        if turns > allowed:
            raise self._record_violation(
                "Probes in Turn", "left out for long", core.name, name, allowed, turns
            )

    def check_suspicion_deadline(self, core: Gossip, name: str) -> None:
        """Check that the agent `core` will declare the suspect `name` dead in time (the invariant "Suspicions
        End").

        Lifeguard's formula gives the time limit from the number of confirmations so far. Call this after the
        agent has handled a suspect update.
        """
        pending, node = core._suspicion_timers.get(name), core._table.get(name)
        if pending is None or node is None:
            return
        suspicion, config = pending.suspicion, core.config
        known, members = self._suspicions.get((core.name, name), (None, 0))
        if known is not suspicion:  # The timeout depends on the pool size when the suspicion began.
            members = len(core._table)
            self._suspicions[core.name, name] = suspicion, members
        shortest = formulas.compute_suspicion_timeout_min_ns(
            config.suspicion_multiplier, members, config.probe_interval_ns
        )
        longest = config.suspicion_max_timeout_multiplier * shortest
        expected = formulas.compute_expected_confirmations(config.suspicion_multiplier, members)
        allowed = node.changed_ns + formulas.compute_suspicion_timeout_ns(
            suspicion.confirmations, expected, shortest, longest
        )
        if pending.timer.due_ns > max(allowed, core.now_ns):
            raise self._record_violation(
                "Suspicions End",
                f"{suspicion.confirmations} others have confirmed it, and it has longer than that",
                core.name,
                name,
                allowed,
                pending.timer.due_ns,
            )

    def check_all_member_incarnations(self, core: Gossip) -> None:
        """Check the incarnation number that the agent `core` has recorded for each member.

        The number must not have decreased, and must not exceed the highest one that the member itself has
        used.
        """
        beliefs = self._beliefs[core.name]
        for member in core.list_members():
            belief = beliefs.get(member.name)
            if belief is not None and not self._may_have_forgotten_member(core, belief, core.now_ns):
                self._check_incarnation_not_decreased(core, belief, member)
                belief.incarnation = member.incarnation
            self._check_incarnation_not_invented(core, member)

    # ---- Changes

    def _check_and_record_own_incarnation(self, core: Gossip) -> None:
        name, own = core.name, core.incarnation
        if own < self._own[name]:
            raise self._record_violation("Own Incarnation", "went back", name, name, self._own[name], own)
        self._own[name] = own
        self._highest[name] = max(self._highest[name], own)

    def _check_and_record_member_change(
        self, core: Gossip, reported_states: dict[str, _ReportedMemberState], effect: MemberChanged
    ) -> None:
        member, change = effect.member, effect.change
        before = reported_states.get(member.name)
        if change == "reaped":
            reported_states.pop(member.name, None)
            return
        self._check_incarnation_not_invented(core, member)
        if before is not None:
            self._check_member_change(core, before, effect)
        elif change != "joined":
            raise self._record_violation(
                "Sane Changes", f"{change} without having joined", core.name, member.name
            )
        if change == "failed" and member.name == core.name:
            raise self._record_violation(
                "Sane Changes", "believes that it has failed itself", core.name, member.name
            )
        if change == "joined":
            probes = self._probes[core.name]
            probes.last[member.name] = probes.count
        status = "suspect" if member.suspect and member.status == "alive" else member.status
        node = core._table.get(member.name)
        is_dead = status == "failed" or (status == "left" and (node is None or node.state is DEAD))
        reported_states[member.name] = _ReportedMemberState(
            status, member.incarnation, member.address, member.changed_ns, is_dead
        )

    def _check_member_change(self, core: Gossip, before: _ReportedMemberState, effect: MemberChanged) -> None:
        member, change = effect.member, effect.change
        known = before.status
        gone = known in ("failed", "left")
        sane = {
            "joined": gone,
            "updated": not gone,
            "suspected": not gone,
            "cleared": known == "suspect" or member.status == "leaving",
            "failed": not gone,
            "left": known != "left",
        }[change]
        if not sane:
            raise self._record_violation("Sane Changes", f"{change}, though {known}", core.name, member.name)
        if gone and change == "joined" and self._may_have_forgotten_member(core, before, member.changed_ns):
            return
        self._check_incarnation_not_decreased(core, before, member)
        moved = member.address != before.address
        if change in ("joined", "cleared") and not moved and member.incarnation <= before.incarnation:
            raise self._record_violation(
                "Alive Overrides Only When Newer",
                f"{change} at incarnation {member.incarnation}, though {known} at {before.incarnation}",
                core.name,
                member.name,
                before.incarnation,
                member.incarnation,
            )

    def _may_have_forgotten_member(self, core: Gossip, reported: _ReportedMemberState, now_ns: int) -> bool:
        """Return whether the agent `core` may have dropped its record of a member that failed or left.

        That is possible once the member has had that status for longer than the agent keeps such records. The
        agent would then accept any incarnation for it. `reported` is the state that the agent last reported
        for the member.
        """
        if reported.is_dead:
            return now_ns - reported.changed_ns > core.config.gossip_to_the_dead_ns
        return reported.status == "left" and now_ns - reported.changed_ns > core.config.tombstone_timeout_ns

    def _check_incarnation_not_decreased(
        self, core: Gossip, before: _ReportedMemberState, member: Member
    ) -> None:
        if member.incarnation < before.incarnation and member.address == before.address:
            raise self._record_violation(
                "Monotonic Belief",
                f"knew incarnation {before.incarnation} and now knows {member.incarnation}",
                core.name,
                member.name,
                before.incarnation,
                member.incarnation,
            )

    def _check_incarnation_not_invented(self, core: Gossip, member: Member) -> None:
        highest = self._highest.get(member.name)
        if highest is not None and member.incarnation > highest:
            raise self._record_violation(
                "No Invented Incarnation",
                f"knows incarnation {member.incarnation}, and its highest ever was {highest}",
                core.name,
                member.name,
                highest,
                member.incarnation,
            )

    def _record_violation(
        self,
        name: str,
        text: str,
        observer: str,
        member: str,
        expected: object = None,
        found: object = None,
    ) -> PropertyViolated:
        violation = PropertyViolated(
            name,
            f"{observer} of {member}: {text}",
            observer=observer,
            member=member,
            expected=expected,
            found=found,
        )
        self.violation = self.violation or violation
        return violation


class InvariantCheckingGossipMixin(Gossip):
    """A mixin that makes a `Gossip` instance report its probes, suspicions and effects to the checker
    `GossipInvariants`."""

    _invariants: GossipInvariants

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._invariants.record_start(self)

    def _start_probe(self) -> None:
        before = self._probe
        super()._start_probe()
        if self._probe is not None and self._probe is not before:
            self._invariants.check_probe_fairness(self, self._probe.target.name)

    def _handle_suspect_update(self, update: Suspect) -> None:
        super()._handle_suspect_update(update)
        self._invariants.check_suspicion_deadline(self, update.node)

    def take_effects(self) -> list[Effect]:
        effects = super().take_effects()
        self._invariants.check_core_state(self, effects)
        return effects
