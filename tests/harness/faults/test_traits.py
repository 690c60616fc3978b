"""General code asks a `FaultKind` for its traits, and compares no fault's name."""

import ast

import pytest

from splitbrain.harness.faults import kinds
from tests.support.imports import ROOT

NAMES = {prefix + name for name in kinds.KINDS for prefix in ("", "start-", "stop-")}
CONSTANTS = {
    name
    for name, value in (vars(kinds) | vars(kinds.catalogue)).items()
    if isinstance(value, kinds.FaultKind)
}

SPECIFIC = {
    "it injects or builds certain kinds": (
        "harness/crash_images/",
        "harness/faults/plan_rules.py:check_images",
        "harness/store/upgrade/silent_kills.py:are_silent_kills",
        *(f"nemesis/{name}.py" for name in ("clock", "crash_point", "disk", "goroutine", "maintenance")),
        *(f"nemesis/{name}.py" for name in ("membership", "network", "partition", "pause", "request")),
        *("nemesis/upgrade.py", "nemesis/startup.py", "nemesis/catalogue.py"),
    ),
    "it plans faults of certain kinds": (
        *(f"harness/campaigns/hunt/{name}.py" for name in ("durability", "images", "places")),
        *(f"harness/campaigns/hunt/space.py:{name}" for name in ("list_operations", "build_fault_space")),
        "harness/campaigns/hunt/space.py:build_trial_space",
        "harness/campaigns/shrinking/variants.py:_iter_variants_with_kill_at_syscall",
        *(f"nemesis/sampler.py:{name}" for name in ("add_skew_by_chance", "_draw_faults", "_draw_fault")),
        "harness/suite/main_job.py:has_only_partitions",
        *("nemesis/named_plans.py", "nemesis/swarm.py", "nemesis/selection.py:build_package"),
    ),
    "the word names something else, such as a message, a plan or a checker": (
        *(
            "harness/worlds/",
            "harness/systems/",
            "harness/reading/harms/leaks.py",
            "checkers/elle/_clocks.py",
        ),
        "harness/campaigns/hunt/experience.py:count_tries",
        "harness/campaigns/night/context.py",
        "harness/campaigns/night/trial.py",
    ),
    "a history records the effects of a user's fault as the names of similar kinds": (
        "nemesis/custom.py:_record_effects",
    ),
}
"""The directories, files and functions that may compare names, by reason."""


def names_fault(node):
    match node:
        case ast.Constant(value):
            return value in NAMES
        case ast.Name(name):
            return name in CONSTANTS
        case ast.Attribute(owner, name):
            return name in CONSTANTS or (name.endswith("name") and names_fault(owner))
        case ast.Tuple(items) | ast.List(items) | ast.Set(items):
            return any(map(names_fault, items))
    return False


def compares_names(node):
    if isinstance(node, ast.MatchValue):
        return names_fault(node.value)
    # Some capabilities have the name of the fault that needs them.
    return (
        isinstance(node, ast.Compare)
        and any(map(names_fault, (node.left, *node.comparators)))
        and not ast.unparse(node).endswith((".needs", "capabilities"))
    )


def find_comparisons(node, function=""):
    """Yield the function and the line of each comparison with a fault's name."""
    if compares_names(node):
        yield function, node.lineno
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        function = function or node.name
    for child in ast.iter_child_nodes(node):
        yield from find_comparisons(child, function)


def test_general_code_compares_no_name_of_a_fault():
    found = [
        f"{path.relative_to(ROOT)}:{function}:{line}"
        for top in ("harness", "nemesis", "checkers", "workloads")
        for path in (ROOT / top).rglob("*.py")
        for function, line in find_comparisons(ast.parse(path.read_text()))
    ]
    allowed = tuple(one if one.endswith("/") else f"{one}:" for some in SPECIFIC.values() for one in some)
    general = [one for one in found if not one.startswith(allowed)]
    assert not general, "ask the FaultKind for a trait instead:\n" + "\n".join(general)
    assert not [one for one in allowed if not any(place.startswith(one) for place in found)]


@pytest.mark.parametrize(
    ("code", "count"),
    [
        ("fault.kind == 'kill'", 1),
        ("step.f != kinds.POWER.start_operation_name", 1),
        ("kind in (CLOCK, DISK)", 1),
        ("match op.f:\n  case 'stop-pause': pass", 1),
        ("'kill' in world.capabilities", 0),
        ("get_fault_kind(name).kills", 0),
    ],
)
def test_comparisons_are_recognized(code, count):
    assert len([*find_comparisons(ast.parse(code))]) == count
