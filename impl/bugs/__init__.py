"""Known bugs that can be planted in proconsul, each by replacing a core, the state machine or the I/O layer.

Each bug is a small override, which shows exactly what is broken. The agent itself imports none of them
(`tests/test_tidy.py`). "Bug N" at the start of a bug's docstring identifies it in `tests/support/mutants`.
tests/support/mutants/catalogue.py has the options with which a sweep finds each bug.
Most bugs that it omits need a rare situation, or are invisible to clients. The unit tests of Raft and gossip
find those. `pytest harness/ --nemesis=kill:leader --bug=WaitsForEveryVoter` finds that bug on real processes.

A bug that sets `skips_shell_invariants` runs without `impl.simulation.shell`, which would stop the run before
any damage is done. Such a bug tests a history checker or a core's invariants, and stored scenarios record
that failure. `skips_invariants` names single ones, which would hide the failure of an earlier release.

    python -m splitbrain.impl.bugs                   lists them
    python -m splitbrain.impl.bugs NAME agent ...    runs an agent with the bug NAME
"""

from __future__ import annotations

import re
from functools import cache, partial
from typing import Any

from splitbrain.impl.bugs import (
    coordination,
    features,
    federation,
    gossip,
    membership,
    raft,
    regressions,
    shell,
    state,
)
from splitbrain.impl.gossip import Gossip
from splitbrain.impl.program import AgentFactory
from splitbrain.impl.raft import Raft
from splitbrain.impl.server.agent import Agent
from splitbrain.impl.server.driver import Driver
from splitbrain.impl.state import StateMachine

MODULES = (raft, gossip, state, shell, coordination, federation, features, membership, regressions)

_PARTS: dict[type, str] = {Raft: "raft", Gossip: "gossip", StateMachine: "state", Driver: "driver"}
"""Maps each replaceable class to its keyword argument of `Agent`."""


@cache
def list_bugs() -> dict[str, Any]:
    """Return the class of each bug, by name."""
    return {
        name: part
        for module in MODULES
        for name, part in vars(module).items()
        if isinstance(part, type)
        and part.__module__ == module.__name__
        and issubclass(part, (Agent, *_PARTS))
        and not name.startswith("_")
    }


def describe_bug(bug_class: type) -> str:
    """Return the description of the bug class `bug_class`: the first paragraph of its docstring, without the
    prefix "Bug N."."""
    words = " ".join((bug_class.__doc__ or "").split("\n\n")[0].split())
    return re.sub(r"^Bug [0-9]+\. ", "", words)


def make_agent_factory(name: str) -> AgentFactory:
    """Return a factory of agents that have the bug `name`. Raises KeyError if there is no such bug."""
    part = list_bugs()[name]
    if issubclass(part, Agent):
        return partial(part)
    parameter = next(_PARTS[kind] for kind in _PARTS if issubclass(part, kind))
    return partial(Agent, **{parameter: part})
