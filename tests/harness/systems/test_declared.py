import pytest

from splitbrain import workloads
from splitbrain.harness import options, registry
from splitbrain.harness.options import resolve
from splitbrain.harness.systems.memory import Memory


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
    problem, sizes = system.find_setup_problem(build_options()), system.search_space.nodes
    if problem is not None:
        assert {system.find_setup_problem(build_options(f"--nodes={n}")) for n in sizes} == {problem}
        pytest.skip(problem)


class Seven(Memory):
    default_nodes = 7


def test_a_users_adapter_sets_the_default_size():
    given = options.parse_options(["--world=memory", f"--system={__name__}:Seven"])
    assert len(resolve.build_spec(given, "register", "none").nodes) == 7
