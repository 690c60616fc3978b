"""The source has no import cycle, and its directories import only downward.

Imports inside functions count. So do those under `TYPE_CHECKING`, except in the simulator, whose loop,
processes and network refer to each other's types.
"""

import re

import pytest

from splitbrain.harness.registry import SYSTEMS
from tests.support.imports import ROOT, SOURCE, Import, all_imports, find_cycles, siblings

# Each line may import only from the lines below it. A name without a directory is in `prefix`.
LAYERS = {
    "harness/": """
        conftest.py test_promises.py
        cli plugin.py standalone.py
        suite
        scripted
        campaigns
        execution simulation
        crash_images
        scenarios
        options runner.py
        assembly.py results.py
        report run trust
        /nemesis /workloads
        registry.py test.py
        /checkers
        kept
        confirmation.py judge
        store
        systems
        faults
        generator worlds
        __init__.py history
        log_errors file_patterns.py workers workload_profile.py
        attribute_types.py secrecy text_files.py
        durations.py errors.py kernels limits.py remedies.py terminal.py verdict.py waiting.py /impl
    """,
    "harness/campaigns/": """
        hunt
        keeping
        night
        index shrinking
        __init__.py
    """,
    "harness/worlds/": """
        kubernetes
        docker netns ssh
        real
        node
        conformance disk goroutines memory.py sim
        __init__.py clocks links
        base_cluster.py world.py
        cluster.py
        fast_loop.py file_calls.py seccomp.py
        attempts.py capabilities.py catalogue.py endpoints.py services.py errors.py guarded.py instants.py
        linux.py losses.py node_logs.py outside_hosts.py resources.py shapes.py signals.py skew.py
        syscall_numbers.py
    """,
    "impl/": """
        bugs
        __main__.py
        commands
        program.py
        dns simulation
        server settings
        features
        http
        telemetry
        config.py requests.py
        real_ports.py records.py sizes.py
        acl gossip net state storage watches
        __init__.py formats ports.py raft tls version.py
    """,
}


def heights(prefix):
    lines = reversed(LAYERS[prefix].strip().splitlines())
    return {
        name[1:] if name.startswith("/") else prefix + name: height
        for height, line in enumerate(lines)
        for name in line.split()
    }


def checked_imports():
    return [
        found
        for found in all_imports()
        if not (
            found.is_type_only and all(name.startswith("harness/worlds/sim/") for name in siblings(found))
        )
    ]


def test_no_files_or_directories_import_each_other():
    cycles = find_cycles(checked_imports())
    assert not cycles, "\n\n".join("\n".join(str(step[0]) for step in cycle) for cycle in cycles)


@pytest.mark.parametrize("prefix", LAYERS)
def test_layers_import_only_downward(prefix):
    height = heights(prefix)
    entries = {
        prefix + path.name
        for path in (ROOT / prefix).iterdir()
        if path.suffix == ".py" or any(path.glob("*.py"))
    }
    assert entries == {name for name in height if name.startswith(prefix)}
    upward = []
    for found in checked_imports():
        source, target = siblings(found)
        if source in height and height[source] <= height[target]:
            upward.append(str(found))
    assert not upward, "\n".join(upward)


def test_the_index_depends_on_the_store_and_not_on_how_runs_are_made():
    makers = tuple(
        f"harness/{name}" for name in ("execution", "simulation", "scenarios", "options", "runner")
    )
    found = [one for one in all_imports() if one.source.startswith("harness/campaigns/index/")]
    assert not [str(one) for one in found if one.target.startswith(makers)]


def test_a_cycle_is_found_between_directories_although_no_files_form_one():
    there = Import("impl/a/one.py", 1, "impl/b/two.py", False)
    back = Import("impl/b/three.py", 1, "impl/a/four.py", False)
    assert find_cycles([there]) == []
    (cycle,) = find_cycles([there, back])
    assert sorted(cycle) == [[there], [back]]


def read_tree_of_manual():
    """Return the paths of the directories and files in the architecture's tree, in its order."""
    tree = (ROOT / "docs" / "architecture.md").read_text().partition("```text\n")[2].partition("```")[0]
    listed, parents = [], []
    for indent, name in re.findall(r"^( *)([\w.]+)", tree, re.MULTILINE):
        parents[len(indent) // 2 :] = [name]
        listed.append("/".join(parents))
    return listed


def test_the_tree_in_the_manual_lists_every_directory():
    listed = {name for name in read_tree_of_manual() if not name.endswith(".py")}
    listed.remove("harness/systems/NAME")
    listed |= {f"harness/systems/{name.replace('-', '_')}" for name in SYSTEMS}
    packages = {
        path.parent.relative_to(ROOT).as_posix()
        for top in SOURCE
        for path in (ROOT / top).rglob("__init__.py")
    }
    assert {name for name in listed if name.split("/")[0] in SOURCE} == packages


def test_the_tree_in_the_manual_lists_every_module_beside_the_directories_of_the_harness():
    modules = {f"harness/{path.name}" for path in (ROOT / "harness").glob("[!_]*.py")}
    assert modules == {name for name in read_tree_of_manual() if re.fullmatch(r"harness/\w+\.py", name)}


@pytest.mark.parametrize("prefix", LAYERS)
def test_the_tree_in_the_manual_has_the_order_of_the_layers(prefix):
    height = heights(prefix)
    listed = [name for name in read_tree_of_manual() if name in height and name.startswith(prefix)]
    assert listed
    assert listed == sorted(listed, key=height.get, reverse=True)


def test_large_init_files_only_export():
    texts = {path: path.read_text() for top in SOURCE for path in (ROOT / top).rglob("__init__.py")}
    with_logic = [
        path.relative_to(ROOT).as_posix()
        for path, text in texts.items()
        if text.count("\n") > 110 and re.search("^(class|def|async def) ", text, re.MULTILINE)
    ]
    assert not with_logic


def test_reports_and_trust_rules_import_no_adapter():
    adapters = tuple(f"harness/systems/{name.replace('-', '_')}/" for name in [*SYSTEMS, "consul_api"])
    general = ("harness/report/", "harness/trust/", "harness/campaigns/index/", "harness/store/")
    assert not [
        str(one)
        for one in all_imports()
        if one.source.startswith(general) and one.target.startswith(adapters)
    ]
