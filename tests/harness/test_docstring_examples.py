"""The examples in the docstrings of the public API run."""

import ast
import asyncio
import inspect
import itertools
import re
import sys
import textwrap
from contextlib import suppress
from types import ModuleType
from unittest.mock import AsyncMock, create_autospec

import pytest

import splitbrain
from splitbrain.checkers.linearizability.linearizable import Linearizable
from splitbrain.checkers.linearizability.models import Model
from splitbrain.harness.history import History, Op
from splitbrain.harness.scenarios import scenario
from splitbrain.harness.systems.support.http import HttpResponse
from tests.docs import generate_api
from tests.support.simulated_systems import simulate_successes


def run_example(owner, namespace):
    """Execute the first indented block of the owner's docstring."""
    block = re.search(r"\n\n((?:    .*\n?|\n)+)", inspect.getdoc(owner))[1]
    exec(textwrap.dedent(block), namespace)


def test_the_generator_example_mixes_reads_and_writes():
    namespace = {"itertools": itertools}
    run_example(splitbrain.generator, namespace)
    assert {op.f for op in simulate_successes(namespace["source"])} == {"read", "write"}


def test_the_scenario_example_is_valid():
    namespace = dict(vars(scenario))
    run_example(scenario.Scenario, namespace)
    assert namespace["scenario"].nemesis == "kill"


def test_the_client_checker_and_workload_examples_work_together(monkeypatch):
    module = ModuleType("my_module")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    vars(module).update({name: getattr(splitbrain, name) for name in splitbrain.__all__})
    for owner in (splitbrain.Client, splitbrain.Checker, splitbrain.Workload):
        run_example(owner, vars(module))
    operations = [scenario.Invocation(0.1, 0, "read", "x"), scenario.Invocation(0.2, 0, "write", "x", -1)]
    operations.append(scenario.Invocation(0.5, 0, "read", "x"))
    played = scenario.simulate(
        scenario.Scenario(workload="my_module:Reads", time_limit=1.0, operations=operations)
    )
    assert played.failure == "invalid: non-negative"


def test_the_history_example_prints_its_write(capsys):
    run_example(History, {"History": History, "Op": Op})
    assert capsys.readouterr().out == "write ok\n"


def test_the_op_example_is_one_read_of_7():
    events = []
    run_example(Op, {"Op": lambda **fields: events.append(Op(**fields))})
    [(invocation, completion)] = History(events).pairs()
    assert (invocation.f, completion.value) == ("read", 7)


@pytest.mark.parametrize(("ticket", "valid"), [(1, "valid"), (2, "invalid")])
def test_the_model_example_accepts_only_1_as_the_first_ticket(monkeypatch, ticket, valid):
    module = ModuleType("tickets")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    run_example(Model, vars(module))
    history = History(
        [
            Op(index=0, time=0, type="invoke", process=0, f="next"),
            Op(index=1, time=5, type="ok", process=0, f="next", value=ticket),
        ]
    )
    assert Linearizable("tickets:Ticket").check(history).valid == valid


def test_every_example_of_the_api_reference_runs():
    """A fragment gets stand-ins with the real signatures. `test_pytest_guide` runs the scripted examples."""
    examples = {}
    for block in re.findall(r"^```text\n(.*?)^```", generate_api.render(), re.M | re.S):
        with suppress(SyntaxError):  # a table
            examples[block] = compile(block, "example", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    assert len(examples) >= 27
    namespace = {name: getattr(splitbrain, name) for name in splitbrain.__all__}
    client = create_autospec(splitbrain.HttpClient)
    client.return_value.request.return_value = create_autospec(HttpResponse, instance=True, status=200)
    cluster = create_autospec(splitbrain.Cluster, instance=True)
    namespace |= {"itertools": itertools, "HttpClient": client, "cluster": cluster, "self": AsyncMock()}
    namespace |= {"node": "n1", "key": "x", "value": 1, "__name__": __name__}
    for block in sorted(examples, key=lambda one: "(ModelWorkload)" in one):  # it uses another example
        if "start_cluster" not in block and (awaited := eval(examples[block], namespace)):
            asyncio.run(awaited)
    cluster.start.assert_awaited_once()
    client.return_value.close.assert_awaited_once()
