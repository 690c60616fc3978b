"""Mistakes in a `request` fault are refused before the run."""

from random import Random
from unittest.mock import Mock

import pytest

from splitbrain.harness.faults.kinds import RequestRecord
from splitbrain.harness.records.options import Roles
from splitbrain.harness.worlds.capabilities import CAPABILITIES
from splitbrain.harness.worlds.sim import Sim
from splitbrain.nemesis import FaultTiming, NemesisError, build_package
from splitbrain.nemesis.offers import NemesisOptions
from splitbrain.nemesis.request import RequestNemesis, build_request_offer
from splitbrain.nemesis.values import validate_fault_value


@pytest.mark.parametrize(
    ("plan", "capabilities", "reason"),
    [
        ("request:lose", CAPABILITIES, "there are lose-response, delay"),
        ('request[at="request:GET to cache"]', CAPABILITIES, "'cache' is no node.*n1, n2, client"),
        ('request[at="request:GET| "]', CAPABILITIES, "needs a request's name"),
        ('request:kill-caller[at="request:* from client"]', CAPABILITIES, "cannot be killed"),
        ('kill[at="request:GET"]', CAPABILITIES, "use the kind request"),
        ("request[name=a],request:n1[during=a]", CAPABILITIES, "cannot overlap"),
        ("request:503", CAPABILITIES, "as in request:error:503"),
        ("request:error:500", CAPABILITIES, "there are 503, 429, unblocked"),
        ("request:error", Sim.capabilities, "netns or docker"),
        ("request", Sim.capabilities, "netns or docker"),
    ],
)
def test_a_wrong_plan_is_refused(plan, capabilities, reason):
    timing = FaultTiming(60, nodes=("n1", "n2"))
    with pytest.raises(NemesisError, match=reason):
        build_package(plan, capabilities=frozenset(capabilities), nodes=2, timing=timing, seed=1)


@pytest.mark.parametrize("plan", ["request:lose", "request:lose[every=3]", "kill:node-9[every=3]"])
def test_an_application_is_offered_each_service_once_and_no_leader(plan):
    roles = Roles({"api": ("api",), "db": ("db",)}, has_majority=False)
    timing = FaultTiming(60, nodes=("api", "db"), roles=roles)
    with pytest.raises(NemesisError, match=r"one, all, .*the services api, db$") as caught:
        build_package(plan, capabilities=frozenset(CAPABILITIES), nodes=2, timing=timing, seed=1)
    assert str(caught.value).count("api") == 1
    assert "leader" not in str(caught.value)


def test_a_script_with_an_unknown_action_is_refused():
    value = {"nodes": ["n1"], "action": "drop", "place": "GET"}
    assert "no action 'drop'" in validate_fault_value("start-request", value, ["n1"])


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"errors": ["500"]}, "no error '500'"),
        ({"round_seconds": 0}, "round_seconds"),
        ({"action": "reset", "errors": ["503"]}, "only the action error"),
    ],
)
def test_a_script_with_wrong_errors_is_refused(fields, reason):
    value = {"nodes": ["n1"], "action": "error", "place": "*"}
    assert not validate_fault_value("start-request", value, ["n1"])
    assert reason in validate_fault_value("start-request", value | fields, ["n1"])


def test_a_plain_request_keeps_the_actions_of_its_seed(monkeypatch):
    monkeypatch.setattr("splitbrain.nemesis.request.RequestNemesis", nemesis := Mock(wraps=RequestNemesis))
    build_request_offer(NemesisOptions(2, frozenset(), nodes=("n1", "n2")), Random(1))
    released = Random(1).sample(["lose-response", "delay", "reset", "kill-caller"], 4)
    assert nemesis.call_args.args[0] == released


UNCALLED = "no other node or client library called {}, and splitbrain's own requests get no errors"


def test_a_target_that_only_the_harness_calls_is_named_beside_one_that_sent_errors():
    start = {"nodes": ["api", "db"], "action": "error", "place": "*"}
    record = RequestRecord.decode({**start, "fired": {"db": {"after": 0.1}}, "called": ["db"]})
    assert record.list_gaps() == [UNCALLED.format("api")]


@pytest.mark.parametrize(
    ("stop", "reason"),
    [
        (
            {"other_protocols": {"db": [5432]}},
            "splitbrain can fake errors only in plain HTTP/1 or Redis traffic, and db uses TLS or another "
            "protocol on port 5432",
        ),
        ({"called": ["db"]}, "no request to db could get OOM"),
        ({}, UNCALLED.format("db")),
    ],
)
def test_errors_that_missed_are_not_tested(stop, reason):
    start = {"nodes": ["db"], "action": "error", "place": "*", "errors": ["OOM"]}
    record = RequestRecord.decode({**start, "fired": {}, **stop})
    assert RequestRecord.explain_misses([record]) == f"Error responses were not tested: {reason}."
