"""The examples in the docstrings of the public API run."""

import inspect
import itertools
import re
import sys
import textwrap
from types import ModuleType

import splitbrain
from splitbrain.harness.generator.simulate import perfect
from splitbrain.harness.simulation import scenario


def run_example(owner, namespace):
    """Execute the first indented block of the owner's docstring."""
    block = re.search(r"\n\n((?:    .*\n?|\n)+)", inspect.getdoc(owner))[1]
    exec(textwrap.dedent(block), namespace)


def test_the_generator_example_mixes_reads_and_writes():
    namespace = {"itertools": itertools}
    run_example(splitbrain.generator, namespace)
    assert {op.f for op in perfect(namespace["source"])} == {"read", "write"}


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
