"""A gossip pool under a random schedule of faults and operations, with every invariant checked.

Verifies, once the faults have healed
-------------------------------------
- Convergence: all running members see each other as alive, and none sees a stopped member as alive.
- Events Reach Everyone: the members that never restarted have all delivered the same user events.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from functools import partial
from random import Random

from splitbrain.impl.gossip import LAN, Gossip, UserEvent
from splitbrain.impl.gossip.config import SECOND
from splitbrain.impl.simulation.gossip.invariants import GossipInvariants, PropertyViolated
from splitbrain.impl.simulation.gossip.pool import Pool

_CONFIG = replace(
    LAN,
    push_pull_interval_ns=5 * SECOND,
    reconnect_interval_ns=3 * SECOND,
    stream_timeout_ns=2 * SECOND,
    gossip_to_the_dead_ns=10 * SECOND,
)
"""The slow timers are shortened, so that a short run has many exchanges and reconnects."""
_STEPS = ("partition", "one-way", "loss", "pause", "kill", "leave", "restart", "event", "tags")
_STEPS_OF_KINDS = {
    "cut": ("partition", "one-way"),
    "crash": ("kill", "leave", "restart"),
    "pause": ("pause",),
}
_SETTLE_NS = 600 * SECOND
"""Many times the protocol's bounds, because only a pool that is stuck may fail."""


def simulate_pool(seed: int, core: type[Gossip] = Gossip, kinds: Collection[str] = ()) -> None:
    """Run the schedule of `seed` on a pool of `core` objects. Raises PropertyViolated.

    With `kinds`, the faults are only those among "cut", "crash" and "pause".
    """
    random, invariants = Random(f"{seed} swarm"), GossipInvariants()
    core, pool = invariants.instrument_core_class(core), Pool(seed, _CONFIG)
    names = pool.start_and_join_agents(random.choice((2, 3, 4, 5, 7)), core)
    steady, steps = {*names}, random.sample(_STEPS, random.randint(2, len(_STEPS)))
    if kinds:
        faults = [step for kind in sorted(kinds) for step in _STEPS_OF_KINDS[kind]]
        steps = [*faults, *(step for step in steps if step in ("loss", "event", "tags"))]
    for _ in range(6):
        for step in random.choices(steps, k=2):
            _perform_step(pool, step, names, random, core)
            steady.intersection_update(pool.list_live_agents())
        pool.run(random.choice((1, 3, 10, 30)) * SECOND)
        for name in pool.list_live_agents():
            pool.resume(name)
            invariants.check_all_member_incarnations(pool.get_core(name))
        if random.random() < 0.7:
            pool.heal()
            pool.loss = 0.0
    pool.heal()
    pool.loss = 0.0
    live = pool.list_live_agents()
    for name in sorted({*live} - steady):  # its first join may have failed, and an agent would retry
        pool.join(name, names[0])

    def has_converged() -> bool:
        stopped = (pool.get_member_status(one, name) for one in live for name in names if name not in live)
        return pool.is_membership_converged() and "alive" not in stopped

    def have_same_events() -> bool:
        events = [one for one in pool.happened if isinstance(one.effect, UserEvent)]
        return len({frozenset(one.effect for one in events if one.node == name) for name in steady}) == 1

    for rule, holds in (("Convergence", has_converged), ("Events Reach Everyone", have_same_events)):
        deadline_ns = pool.now_ns + _SETTLE_NS
        while not holds():
            if pool.now_ns >= deadline_ns:
                text = f"not reached {_SETTLE_NS // SECOND} s after the heal\n{pool.describe_member_views()}"
                raise PropertyViolated(rule, text, observer="", member="", expected=True, found=False)
            pool.run(SECOND)


def _perform_step(pool: Pool, step: str, names: list[str], random: Random, core: type[Gossip]) -> None:
    """Apply one of `_STEPS` to some members. The first member never stops, so the others can join it."""
    chosen, live = random.sample(names, random.randint(1, len(names) - 1)), pool.list_live_agents()
    if step == "partition":
        pool.partition(chosen, [name for name in names if name not in chosen])
    elif step == "one-way":
        pool.cut(chosen, names)
    elif step == "loss":
        pool.loss = random.choice((0.1, 0.4))
    for name in chosen:
        if name not in live:
            if step == "restart":
                pool.start(name, core=core)
                pool.join(name, names[0])
            continue
        pool.resume(name)
        if step == "pause":
            pool.pause(name)
        elif step == "event":
            pool.deliver_input(name, partial(_send_event, random))
        elif step == "tags":
            pool.deliver_input(name, lambda agent, now_ns: agent.set_tags({"at": str(now_ns)}, now_ns))
        elif step in ("kill", "leave") and name != names[0]:
            if step == "leave":
                pool.deliver_input(name, lambda agent, now_ns: agent.leave(now_ns))
                pool.run(random.randrange(3 * SECOND))
            pool.kill(name)


def _send_event(random: Random, agent: Gossip, now_ns: int) -> None:
    agent.send_user_event(random.choice("ab"), random.randbytes(random.choice((0, 4))), False, now_ns)
