from types import SimpleNamespace

import pytest

from splitbrain import System, workloads
from splitbrain.harness import options, registry
from splitbrain.harness.options import resolve
from splitbrain.harness.registry import LATER_SYSTEM_ATTRIBUTES
from splitbrain.harness.simulation.topologies import list_topologies
from splitbrain.harness.systems import declared
from splitbrain.harness.systems.declared import get_search_space
from splitbrain.harness.systems.memory import Memory
from splitbrain.harness.worlds import DEFAULT_PACKAGES


@pytest.mark.parametrize("own", [{"client": 2379}, {"client": "abc"}, 2379, "a", None, print, ["a", 1]])
def test_an_old_adapters_own_attribute_is_not_a_declaration(own, monkeypatch):
    system = SimpleNamespace(**dict.fromkeys(LATER_SYSTEM_ATTRIBUTES, own))
    monkeypatch.setattr(registry, "create_system", lambda name: system)
    assert declared.get_ports(system) == declared.get_default_workloads(system) == ()
    assert declared.get_search_space(system) == System.search_space
    assert declared.get_leadership(system) == System.leadership
    assert declared.get_log_patterns(system) is None
    assert declared.get_packages(system) == DEFAULT_PACKAGES
    assert declared.get_choices(system, "client") == ()
    assert list_topologies("old:Adapter") == []


def test_declarations_are_read():
    system = SimpleNamespace(ports=[1, 2], packages=(), choices={"mode": ["a"]})
    assert declared.get_ports(system) == (1, 2)
    assert declared.get_packages(system) == ()
    assert declared.get_choices(system, "mode") == ["a"]


@pytest.mark.parametrize(
    "name", sorted(registry.SYSTEMS.keys() - {"maelstrom"})
)  # it runs the user's program
def test_every_built_in_system_accepts_its_defaults(name):
    try:
        system = registry.create_system(name)
    except registry.UnknownName as error:
        pytest.skip(str(error))

    def build_options(*words):
        spec = resolve.build_spec(
            options.parse_options(["--world=netns", f"--system={name}", *words]), "register", "none"
        )
        return spec.build_system_options(spec.nodes)

    assert system.promises(build_options()).keys() & (system.default_workloads or workloads.DEFAULT)
    # A missing program is a problem at every size that a hunt draws. A wrong default is not.
    problem, sizes = system.find_setup_problem(build_options()), get_search_space(system).nodes
    if problem is not None:
        assert {system.find_setup_problem(build_options(f"--nodes={n}")) for n in sizes} == {problem}
        pytest.skip(problem)


class Seven(Memory):
    default_nodes = 7


def test_a_users_adapter_sets_the_default_size():
    given = options.parse_options(["--world=memory", f"--system={__name__}:Seven"])
    assert len(resolve.build_spec(given, "register", "none").nodes) == 7
