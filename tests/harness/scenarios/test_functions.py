"""A scenario with an operation that its built-in workload lacks is broken input."""

import re
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from splitbrain import workloads
from splitbrain.harness.assembly import find_workload
from splitbrain.harness.cli import main
from splitbrain.harness.scenarios.functions import list_functions
from splitbrain.harness.scenarios.scenario import Scenario, read, write
from splitbrain.harness.scenarios.script import Invocation


@pytest.mark.parametrize("command", ["replay", "shrink"])
def test_a_misspelt_operation_is_refused(command, tmp_path, capsys):
    operations = [Invocation(0, 0, "write", "k", 1), Invocation(0, 0, "raed", "k")]
    write(Scenario(workload="register", time_limit=1, operations=operations), tmp_path / "s.json")
    assert main([command, str(tmp_path / "s.json")]) == 65
    assert "operation 1: no 'raed'; the workload register has read, write, cas" in capsys.readouterr().err


def test_a_custom_workload_may_have_any_operation(tmp_path):
    scenario = Scenario(workload="mine:Work", time_limit=1, operations=[Invocation(0, 0, "anything")])
    write(scenario, tmp_path / "s.json")
    assert read(tmp_path / "s.json") == scenario


def test_a_workload_that_lists_its_functions_has_every_one_in_its_source():
    by_module = defaultdict(set)
    for name in filter(list_functions, workloads.get_workload_class_paths()):
        functions = list_functions(name)
        assert find_workload(name).make_probe_operation().f in functions
        by_module[type(find_workload(name)).__module__].update(functions)
    for module, functions in by_module.items():
        source = Path(sys.modules[module].__file__).read_text()
        assert set(re.findall(r'Operation\("([\w-]+)"', source)) <= functions, module
