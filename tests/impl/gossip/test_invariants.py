"""The observers of gossip's promises see each of them broken, and nothing wrong under faults."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from splitbrain.impl.gossip import LAN, Gossip, Member, MemberChanged, UserEvent, formulas
from splitbrain.impl.gossip.config import SECOND
from splitbrain.impl.gossip.effects import Change
from splitbrain.impl.gossip.suspicion import Suspicion
from splitbrain.impl.gossip.table import Node
from splitbrain.impl.gossip.wire import DEAD, LEFT
from splitbrain.impl.simulation.gossip.invariants import GossipInvariants, PropertyViolated
from splitbrain.impl.simulation.gossip.pool import Pool

ADDRESS = ("10.0.0.2", 7946)


@pytest.fixture
def core() -> Gossip:
    return Gossip("n1", ("10.0.0.1", 7946), {}, LAN, Random(1), 0)


@pytest.fixture
def invariants(core: Gossip) -> GossipInvariants:
    """n1 is watched, and has seen n2 join, whose incarnation has been 3 at most."""
    invariants = GossipInvariants()
    invariants.record_start(core)
    other = Gossip("n2", ADDRESS, {}, LAN, Random(2), 0)
    other._me.incarnation = 3
    invariants.record_start(other)
    invariants.check_core_state(core, [change("joined")])
    return invariants


def change(
    what: Change,
    incarnation: int = 1,
    *,
    seconds: int = 0,
    name: str = "n2",
    address: tuple[str, int] = ADDRESS,
) -> MemberChanged:
    status = "failed" if what == "failed" else "left" if what == "left" else "alive"
    suspect = what == "suspected"
    member = Member(name, address, {}, status, suspect, incarnation, (1, 5, 2, 2, 5, 5), seconds * SECOND)  # type: ignore[arg-type]
    return MemberChanged(what, member)


@pytest.mark.parametrize(
    ("changes", "name"),
    [
        ([change("suspected", 2), change("cleared", 2)], "Alive Overrides Only When Newer"),
        ([change("failed", 2), change("joined", 2)], "Alive Overrides Only When Newer"),
        ([change("left", 1), change("joined", 1)], "Alive Overrides Only When Newer"),
        ([change("updated", 2), change("suspected", 1)], "Monotonic Belief"),
        ([change("failed", 2), change("joined", 1)], "Monotonic Belief"),
        ([change("suspected", 4)], "No Invented Incarnation"),
        ([change("joined", 2)], "Sane Changes"),
        ([change("cleared", 2)], "Sane Changes"),
        ([change("left"), change("failed")], "Sane Changes"),
        ([change("failed", name="n3")], "Sane Changes"),
        ([change("joined", name="n1"), change("failed", name="n1")], "Sane Changes"),
    ],
)
def test_a_change_that_must_not_be_is_seen(
    core: Gossip, invariants: GossipInvariants, changes: list[MemberChanged], name: str
) -> None:
    with pytest.raises(PropertyViolated) as caught:
        invariants.check_core_state(core, changes)
    assert caught.value.name == name
    assert caught.value.observer == "n1"
    assert caught.value.member == changes[-1].member.name
    assert invariants.violation is caught.value


@pytest.mark.parametrize(
    "changes",
    [
        [change("suspected", 1), change("cleared", 2), change("suspected", 2), change("failed", 2)],
        [change("failed", 1), change("joined", 2)],
        [change("failed", 3), change("joined", 1, seconds=31)],
        [change("failed", 1), change("left", 1)],
        [change("left", 3), change("joined", 1, address=("10.9.9.9", 7946))],
        [change("failed", 3), change("reaped", 3), change("joined", 1)],
    ],
    ids=[
        "refuted, then failed",
        "back",
        "forgotten, then back",
        "forced to leave",
        "moved",
        "reaped, then back",
    ],
)
def test_a_change_that_may_be_is_no_violation(
    core: Gossip, invariants: GossipInvariants, changes: list[MemberChanged]
) -> None:
    invariants.check_core_state(core, changes)
    assert invariants.violation is None


@pytest.mark.parametrize(
    ("state", "seconds", "is_forgotten"), [(DEAD, 31, True), (DEAD, 29, False), (LEFT, 31, False)]
)
def test_a_member_that_died_while_it_left_is_forgotten_like_a_failed_one(
    core, invariants, state, seconds, is_forgotten
):
    core._table.add(Node("n2", bytes([10, 0, 0, 2]), 7946, ADDRESS, b"", (1, 5, 2, 2, 5, 5), 1, state, 0))
    with suppress(PropertyViolated):
        invariants.check_core_state(core, [change("left"), change("joined", seconds=seconds)])
    assert (invariants.violation is None) == is_forgotten


def test_a_suspicion_lasts_as_long_as_it_was_given_whoever_is_forgotten_meanwhile() -> None:
    shortest = formulas.compute_suspicion_timeout_min_ns(LAN.suspicion_multiplier, 100, LAN.probe_interval_ns)
    expected = formulas.compute_expected_confirmations(LAN.suspicion_multiplier, 100)
    suspicion = Suspicion("n3", expected, shortest, LAN.suspicion_max_timeout_multiplier * shortest, 0)
    trial = SimpleNamespace(suspicion=suspicion, timer=SimpleNamespace(due_ns=suspicion.deadline_ns))
    table = {f"n{number}": SimpleNamespace(changed_ns=0) for number in range(100)}
    core: Any = SimpleNamespace(
        name="n1", config=LAN, now_ns=0, _suspicion_timers={"n2": trial}, _table=table
    )
    invariants = GossipInvariants()
    invariants.check_suspicion_deadline(core, "n2")
    core._table = {"n2": table["n2"], "n3": table["n3"]}
    invariants.check_suspicion_deadline(core, "n2")
    trial.timer.due_ns += 1
    with pytest.raises(PropertyViolated, match="Suspicions End"):
        invariants.check_suspicion_deadline(core, "n2")


def test_an_agents_own_incarnation_does_not_go_back_while_it_runs(
    core: Gossip, invariants: GossipInvariants
) -> None:
    core._me.incarnation = 5
    invariants.check_core_state(core, [])
    core._me.incarnation = 4
    with pytest.raises(PropertyViolated, match="Own Incarnation"):
        invariants.check_core_state(core, [])
    core._me.incarnation = 1
    invariants.record_start(core)
    invariants.check_core_state(core, [])


def unnoticed(pool: Pool, incarnation: int) -> None:
    """n1 comes to know another incarnation of n2, without a word."""
    node = pool.get_core("n1")._table.get("n2")
    assert node is not None
    node.incarnation = incarnation


@pytest.mark.parametrize(
    ("wrong", "name"),
    [
        (lambda pool: unnoticed(pool, 0), "Monotonic Belief"),
        (lambda pool: unnoticed(pool, 7), "No Invented Incarnation"),
    ],
)
def test_a_sweep_sees_what_was_not_told(wrong: Callable[[Pool], None], name: str) -> None:
    invariants = GossipInvariants()
    pool = Pool(1)
    names = pool.start_and_join_agents(3, invariants.instrument_core_class(Gossip))
    for each in names:
        invariants.check_all_member_incarnations(pool.get_core(each))
    wrong(pool)
    with pytest.raises(PropertyViolated, match=name):
        invariants.check_all_member_incarnations(pool.get_core("n1"))


@pytest.mark.parametrize("seed", range(4))
def test_nothing_is_wrong_in_a_pool_under_faults(seed: int) -> None:
    invariants = GossipInvariants()
    core = invariants.instrument_core_class(Gossip)
    pool = Pool(seed)
    names = pool.start_and_join_agents(7, core)
    random = Random(seed)
    for _ in range(8):
        chosen = random.sample(names, 3)
        match random.randrange(4):
            case 0:
                pool.partition(chosen, [name for name in names if name not in chosen])
            case 1:
                pool.cut(chosen, names)
            case 2:
                pool.kill(chosen[0])
            case _:
                pool.loss = 0.3
        pool.run(random.randrange(5, 40) * SECOND)
        pool.heal()
        pool.loss = 0.0
        for name in names:
            if name not in pool.list_live_agents():
                pool.start(name, core=core)
                pool.join(name, next(other for other in names if other != name))
        pool.run(10 * SECOND)
        for name in names:
            invariants.check_all_member_incarnations(pool.get_core(name))
    assert invariants.violation is None
    assert pool.list_member_changes("failed")


def test_a_live_member_on_the_list_of_failed_ones_is_seen(core, invariants):
    core._failed["n2"] = None
    with pytest.raises(PropertyViolated, match="Changes Are Announced"):
        invariants.check_core_state(core, [])


def test_a_repeated_event_is_seen(core, invariants):
    invariants.check_core_state(core, [UserEvent(time, "deploy", b"", False) for time in (1, 2)])
    with pytest.raises(PropertyViolated, match="Events Arrive Once"):
        invariants.check_core_state(core, [UserEvent(1, "deploy", b"", False)])


def test_a_suspicion_timer_of_a_live_member_is_seen(core, invariants):
    core._suspicion_timers["n1"] = None
    with pytest.raises(PropertyViolated, match="Suspicions End"):
        invariants.check_core_state(core, [])
