"""A user's class with an attribute of the wrong type is refused when it is loaded."""

import re
import sys
from types import ModuleType

import pytest

from splitbrain import Nemesis, System, Workload, workloads
from splitbrain.harness import registry
from splitbrain.harness.assembly import find_workload
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.registry import UnknownName
from splitbrain.harness.support.attribute_types import find_type_error
from splitbrain.harness.systems.memory import Memory
from splitbrain.harness.worlds import World
from splitbrain.nemesis.custom import load_user_nemesis_factory
from splitbrain.workloads.register import Register
from tests.support.commands import PYTEST, SPLITBRAIN, run


class Fault(Nemesis):
    async def start(self, cluster, nodes): ...

    async def stop(self, cluster, nodes): ...


LOADERS = {
    Memory: registry.create_system,
    Register: find_workload,
    Fault: load_user_nemesis_factory,
}


@pytest.fixture
def load(monkeypatch):
    def load(base, **members):
        monkeypatch.setitem(sys.modules, "own", module := ModuleType("own"))
        module.Own = type("Own", (base,), members)
        return LOADERS[base]("own:Own")

    return load


@pytest.mark.parametrize(
    ("base", "name", "value", "message"),
    [
        (Memory, "ports", 8080, "`ports` must be a list of int, not 8080"),
        (Memory, "ports", ["80"], "`ports` must be a list of int, not ['80']"),
        (Memory, "ports", {80: "client"}, "`ports` must be a list of int"),
        (Memory, "ports", lambda self: [80], "`ports` must be a list of int, not a method"),
        (Memory, "ports", property(lambda self: 80), "`ports` must be a list of int, not 80"),
        (Memory, "settings", "size", "`settings` must be a list of str, or None, not 'size'"),
        (Memory, "default_nodes", "3", "`default_nodes` must be int, or None, not '3'"),
        (Memory, "choices", {"mode": "a"}, "`choices` must be a dict from str to a list of str"),
        (Memory, "search_space", {"fault": ["crash"]}, "`search_space` must be SearchSpace"),
        (Memory, "failing_findings", ["leaks"], "failing_findings: 'leaks' is no kind of finding"),
        (Register, "detects", ["lost writes"], "`detects` must be a list of 'lost write' or 'stale read'"),
        (Register, "profile", "staging", "`profile` must be WorkloadProfile, not 'staging'"),
        (Register, "rate", "100", "`rate` must be float, not '100'"),
        (Fault, "targets", "leader", "`targets` must be a list of str, not 'leader'"),
        (Fault, "acts_like", "kill", "`acts_like` must be a list of str, or None, not 'kill'"),
    ],
)
def test_a_wrong_attribute_is_refused(load, base, name, value, message):
    with pytest.raises((UnknownName, NemesisError), match=re.escape(f"'own:Own': {message}")):
        load(base, **{name: value})


def test_operations_are_checked_only_in_an_adapter_that_performs_maintenance(load):
    assert load(Memory, operations=7).operations == 7
    with pytest.raises(UnknownName, match="`operations` must be a list of str, not 'compact'"):
        load(Memory, operations="compact", perform_maintenance_operation=lambda *_: None)


@pytest.mark.parametrize(
    ("base", "name", "value"),
    [
        (Memory, "ports", range(80, 83)),
        (Memory, "packages", ["redis"]),
        (Memory, "shrinking_operations", {"remove"}),
        (Memory, "topologies", [[1, 3, 0]]),
        (Register, "rate", 50),
        (Register, "models", ["linearizable"]),
    ],
)
def test_a_similar_type_is_accepted(load, base, name, value):
    assert getattr(load(base, **{name: value}), name) == value


def test_a_property_and_an_attribute_of_the_instance_count(load):
    members = {
        "ports": property(lambda self: [80]),
        "__init__": lambda self: setattr(self, "default_nodes", 7),
    }
    assert load(Memory, **members).ports == [80]
    assert registry.get_default_nodes("own:Own") == 7


def test_an_adapters_own_methods_are_left_alone(load):
    adapter = load(Memory, files=lambda self, node: [f"{node}.conf"], leader=lambda self: "n1")
    assert (adapter.files("n1"), adapter.leader()) == (["n1.conf"], "n1")
    assert type(adapter).get_data_file_patterns is Memory.get_data_file_patterns
    assert type(adapter).fetch_leader_node is Memory.fetch_leader_node


def test_the_built_in_classes_have_the_types_that_their_subclasses_need():
    made = [(registry.create_system(name), System) for name in registry.SYSTEMS]
    made += [(registry.create_world(name), World) for name in registry.WORLDS]
    made += [(find_workload(name), Workload) for name in workloads.get_workload_class_paths()]
    assert {one.name: error for one, protocol in made if (error := find_type_error(one, protocol))} == {}


@pytest.mark.parametrize(
    "command",
    [
        [*SPLITBRAIN, "test"],
        pytest.param([*SPLITBRAIN, "hunt"], marks=pytest.mark.nightly),
        pytest.param([*PYTEST, "-p", "splitbrain.harness.plugin", "test_own.py"], marks=pytest.mark.nightly),
    ],
    ids=["test", "hunt", "scripted"],
)
def test_a_command_names_the_class_the_attribute_and_the_type(tmp_path, command):
    (tmp_path / "own.py").write_text(
        "from splitbrain.harness.systems.memory import Memory\nclass Store(Memory):\n    ports = 8080\n"
    )
    (tmp_path / "test_own.py").write_text("def test_nothing(splitbrain_cluster): ...")
    done = run([*command, "--system=own:Store"], tmp_path)
    text = done.stdout + done.stderr
    assert done.returncode and "system 'own:Store': `ports` must be a list of int, not 8080" in text, text
    assert "Traceback" not in text and "INTERNALERROR" not in text, text


def test_a_tuple_needs_all_its_items(load):
    assert load(Memory, topologies=[[1, 3, 0]]).topologies == [[1, 3, 0]]
    with pytest.raises(UnknownName, match=re.escape("`topologies` must be a list of (int, int, int)")):
        load(Memory, topologies=[(1, 3)])
