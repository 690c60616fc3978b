"""A system that cannot transfer its leadership gets no hand-over."""

from random import Random

import pytest

from splitbrain import Proconsul
from splitbrain.harness import assembly
from splitbrain.harness.campaigns.hunt.experience import TrialStatistics
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_text import format_plan
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.nemesis import FaultTiming, build_package
from splitbrain.nemesis.membership import build_membership_offer, list_membership_limits
from splitbrain.nemesis.offers import NemesisOptions
from splitbrain.nemesis.sampler import PlanSampler


class KeepsItsLeader(Proconsul):
    can_transfer_leadership = False


BOTH = pytest.mark.parametrize(("system", "is_drawn"), [(Proconsul, True), (KeepsItsLeader, False)])


def list_capabilities(system):
    return frozenset({"membership", *list_membership_limits(system())})


@BOTH
def test_a_hunt_draws_a_hand_over_only_if_it_can_work(system, is_drawn):
    space = build_trial_space([f"--system={__name__}:{system.__name__}", "--world=sim", "--nodes=3"])
    faults = space.build_fault_space(space.nodes[0], space.given, TrialStatistics())
    sampler = PlanSampler(faults, Random(0))
    plans = " ".join(format_plan(sampler.draw_named("operations").plan) for _ in range(200))
    assert "membership:replace" in plans
    assert ("hand-over" in plans) == is_drawn


@BOTH
def test_plain_membership_draws_a_hand_over_only_if_it_can_work(system, is_drawn):
    offer = build_membership_offer(NemesisOptions(3, list_capabilities(system)), Random(0))
    changes = {change for _, change in offer.targets.values}
    assert changes == {"replace", "restart", *["hand-over"] * is_drawn}


@pytest.mark.parametrize("plan", ["membership:hand-over", "membership:hand-over[every=2s]"])
def test_a_hand_over_that_cannot_work_is_refused(plan):
    with pytest.raises(NemesisError, match="membership: the system cannot hand its leadership over"):
        build_package(
            plan, capabilities=list_capabilities(KeepsItsLeader), nodes=3, timing=FaultTiming(30), seed=1
        )


def test_a_run_that_names_a_hand_over_is_refused_before_it_starts():
    options = parse_run_options([f"--system={__name__}:KeepsItsLeader", "--world=sim", "--nodes=3"])
    with pytest.raises(NemesisError, match="cannot hand its leadership over"):
        assembly.build_test(resolve.build_test_record(options, "register", "membership:hand-over"))
