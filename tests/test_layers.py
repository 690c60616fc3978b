"""The source has no import cycle, and only records cross from running a system to reading its results.

Imports inside functions count. So do those under `TYPE_CHECKING`, except in the simulator, whose loop,
processes and network refer to each other's types.
"""

import re

import pytest

from splitbrain.harness.registry import SYSTEMS
from tests.support.imports import ROOT, SOURCE, Import, all_imports, find_cycles, siblings

# A file belongs to the wing of its longest prefix. A name without a leading slash is in harness/.
WINGS = {
    "commands": """
        test_promises.py conftest.py plugin.py standalone.py cli suite scripted campaigns execution
        simulation crash_images scenarios
    """,
    "running": """
        options runner.py assembly.py trust run registry.py test.py terms.py portable.py spec_paths.py
        checker_assembly.py run_metadata.py run_view.py recheck.py stored_test.py first_format.py
        workload_profile.py active_faults.py spares.py roster.py systems generator worlds workers
        /nemesis /workloads
    """,
    "reading": "reading /checkers",
    "records": """
        store records faults history log_errors support file_patterns.py errors.py limits.py verdict.py
        __init__.py
    """,
    "proconsul": "/impl",
}
MAY_IMPORT = {
    "commands": {"commands", "running", "reading", "records"},
    "running": {"running", "records"},
    "reading": {"reading", "records"},
    "records": {"records"},
    "proconsul": {"proconsul"},
}
# A workload chooses its checkers, and the loop gives the history to them, the judge and the findings.
CALLED_BY_RUNS = ("checkers/", "harness/reading/judge/", "harness/reading/harms/")
WING_OF = {
    name[1:] if name.startswith("/") else f"harness/{name}": wing
    for wing, names in WINGS.items()
    for name in names.split()
}

# Each line may import only from the lines below it.
LAYERS = {
    "harness/campaigns/": """
        hunt
        keeping
        night
        shrinking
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
        fast_loop.py seccomp.py
        attempts.py capabilities.py catalogue.py endpoints.py services.py errors.py guarded.py instants.py
        client_side.py linux.py losses.py outside_hosts.py resources.py shapes.py signals.py skew.py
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
    return {prefix + name: height for height, line in enumerate(lines) for name in line.split()}


def find_wing(path):
    return WING_OF[max((name for name in WING_OF if f"{path}/".startswith(f"{name}/")), key=len)]


def crosses_wings(found):
    source, target = find_wing(found.source), find_wing(found.target)
    is_called_by_run = source == "running" and found.target.startswith(CALLED_BY_RUNS)
    return target not in MAY_IMPORT[source] and not is_called_by_run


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


def test_only_records_cross_between_the_wings():
    assert not [str(found) for found in all_imports() if crosses_wings(found)]


@pytest.mark.parametrize(
    ("source", "target"),
    [
        ("harness/reading/report/issue.py", "harness/registry.py"),
        ("harness/reading/index/view.py", "harness/campaigns/night/plan.py"),
        ("harness/store/run_directory.py", "harness/systems/system.py"),
        ("checkers/catalogue.py", "workloads/register.py"),
        ("harness/reading/judge/judgement.py", "harness/worlds/cluster.py"),
        ("harness/run/loop.py", "harness/reading/report/issue.py"),
    ],
)
def test_an_import_across_the_wings_is_found(source, target):
    assert crosses_wings(Import(source, 1, target, False))


def test_the_trust_rules_import_no_adapter():
    adapters = tuple(f"harness/systems/{name.replace('-', '_')}/" for name in [*SYSTEMS, "consul_api"])
    found = [one for one in all_imports() if one.source.startswith("harness/trust/")]
    assert not [str(one) for one in found if one.target.startswith(adapters)]


def test_no_nemesis_draws_times():
    nemeses = {one.source for one in all_imports() if one.target == "nemesis/factory.py"}
    nemeses.remove("nemesis/selection.py")  # it passes their targets to the builder
    times = ("nemesis/schedule.py", "nemesis/sequence_times.py", "nemesis/drawing.py", "nemesis/tracks.py")
    assert "nemesis/partition.py" in nemeses
    assert not [str(one) for one in all_imports() if one.source in nemeses and one.target in times]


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


def test_a_cycle_is_found_between_directories_although_no_files_form_one():
    there = Import("impl/a/one.py", 1, "impl/b/two.py", False)
    back = Import("impl/b/three.py", 1, "impl/a/four.py", False)
    assert find_cycles([there]) == []
    (cycle,) = find_cycles([there, back])
    assert sorted(cycle) == [[there], [back]]


def read_tree_of_manual():
    """Return the wing of each directory and file in the architecture's trees, in their order."""
    text = (ROOT / "docs" / "architecture.md").read_text().partition("## The tree")[2]
    listed = {}
    for title, tree in re.findall(r"### (\w+)\n.*?```text\n(.*?)```", text, re.DOTALL):
        parents = []
        for indent, name in re.findall(r"^( *)([\w./]+)", tree, re.MULTILINE):
            parents[len(indent) // 2 :] = [name.rstrip("/")]
            listed["/".join(parents)] = title.lower()
    return listed


def test_the_tree_in_the_manual_shows_the_wings():
    listed = {name: wing for name, wing in read_tree_of_manual().items() if name.split("/")[0] in SOURCE}
    del listed["harness"]
    assert listed == {name: find_wing(name) for name in listed}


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
    listed = [name for name in read_tree_of_manual() if name in height]
    assert listed
    assert listed == sorted(listed, key=height.get, reverse=True)
