"""What a leader changes next in the configuration, case by case."""

from __future__ import annotations

from dataclasses import replace

import pytest

from splitbrain.impl.features.cluster import AutopilotConfig
from splitbrain.impl.raft import AddVoter, Configuration, ConfigurationChange, RemoveServer, Server
from splitbrain.impl.server.reconciling import (
    NonVoterHealth,
    NonVoterStabilityTracker,
    ServerHealthView,
    choose_configuration_change,
)

SECOND_NS = 1_000_000_000


def members(voters: str, others: str = "") -> Configuration:
    """By ids of one letter."""
    return Configuration(tuple(Server(one, f"at {one}", one in voters) for one in voters + others))


def known(alive: str, heard: str | None = None, **others: str) -> ServerHealthView:
    heard = alive if heard is None else heard
    sets = {"alive": alive, "heard": heard, "answering": heard, **others}
    return ServerHealthView(**{name: frozenset(ids) for name, ids in sets.items()})


@pytest.mark.parametrize(
    ("configuration", "state", "change"),
    [
        pytest.param(members("abc"), known("abc"), None, id="all is well"),
        pytest.param(members("abc"), known("ab"), None, id="who failed may come back"),
        pytest.param(members("abcde"), known("abc"), None, id="so may two"),
        pytest.param(members("abcd"), known("abc"), RemoveServer("d"), id="the dead that were replaced go"),
        pytest.param(members("abcd"), known("ab", "abcd"), None, id="whom Raft hears is not dead"),
        pytest.param(members("ab"), known("a"), None, id="one is no majority of two"),
        pytest.param(members("abc", "d"), known("abcd", steady="d"), AddVoter("d", "at d"), id="promoted"),
        pytest.param(members("abc", "d"), known("abcd"), None, id="not yet"),
        pytest.param(members("abc", "d"), known("abc"), RemoveServer("d"), id="a newcomer that died"),
        pytest.param(members("abc"), known("ab", gone="c"), RemoveServer("c"), id="who left is out"),
        pytest.param(members("abc"), known("abc", gone="c"), None, id="who came back is not"),
        pytest.param(
            members("abc"), known("a", "ab", gone="b"), RemoveServer("c"), id="the dead before who leaves"
        ),
        pytest.param(
            members("abc"), known("a", "abc", gone="b", failed="c"), None, id="a death that Raft knows not of"
        ),
        pytest.param(
            members("abc"),
            known("a", "abc", answering="ab", gone="b"),
            None,
            id="a new leader does not count on who has never answered it",
        ),
        pytest.param(members("a"), known("", "a", gone="a"), None, id="the last one stays"),
    ],
)
def test_the_next_change(
    configuration: Configuration, state: ServerHealthView, change: ConfigurationChange | None
) -> None:
    assert choose_configuration_change(configuration, state, remove_dead_servers=True, voters_min=0) == change


def test_the_dead_stay_if_the_operator_wants_them_or_so_many_voters() -> None:
    four = members("abcd")
    assert choose_configuration_change(four, known("abc"), remove_dead_servers=False, voters_min=0) is None
    assert choose_configuration_change(four, known("abc"), remove_dead_servers=True, voters_min=4) is None


HEALTHY = NonVoterHealth(id="d", alive=True, missing=0, silent_ns=0)
RULES = AutopilotConfig(max_trailing_logs=250, server_stabilization_ns=10 * SECOND_NS)


@pytest.mark.parametrize(
    "ill", [{"alive": False}, {"missing": None}, {"missing": 251}, {"silent_ns": SECOND_NS}], ids=str
)
def test_a_newcomer_votes_once_it_has_been_healthy_for_long_enough(ill: dict[str, int | None]) -> None:
    probation = NonVoterStabilityTracker(0, 0)

    def passes(newcomer: NonVoterHealth, second: int) -> bool:
        return bool(probation.update_promotable_servers([newcomer], RULES, second * SECOND_NS))

    assert not passes(replace(HEALTHY, **ill), 20)  # type: ignore[arg-type]
    assert not passes(HEALTHY, 21)
    assert not passes(replace(HEALTHY, **ill), 30)  # type: ignore[arg-type]
    assert not passes(HEALTHY, 31)
    assert not passes(HEALTHY, 40)
    assert passes(HEALTHY, 41)


def test_a_new_leader_takes_who_is_healthy_now() -> None:
    """Else a young cluster had to wait."""
    assert NonVoterStabilityTracker(0, 0).update_promotable_servers([HEALTHY], RULES, SECOND_NS) == {"d"}
    assert not NonVoterStabilityTracker(0, 0).update_promotable_servers(
        [replace(HEALTHY, missing=251)], RULES, SECOND_NS
    )
