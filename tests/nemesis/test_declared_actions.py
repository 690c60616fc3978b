"""A fault counts only if the action that the user declared was performed."""

import msgspec
import pytest

from splitbrain import Proconsul, Refused
from splitbrain.harness import assembly
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.options import parse_run_options, resolve
from splitbrain.harness.systems.memory import Memory
from splitbrain.harness.verdict import UNTESTED
from tests.support.stored_runs import run_record

PERFORMED = []


class RemovePeer(Memory):
    operations = ("remove-peer",)

    async def perform_maintenance_operation(self, cluster, options, node, operation):
        if operation == "vacuum":
            raise Refused("the table is locked")
        PERFORMED.append(operation)


class OnlyShrinks(RemovePeer):
    shrinking_operations = ("remove-peer",)


class AlsoShrinks(OnlyShrinks):
    operations = ("remove-peer", "compaction")


class NeverVacuums(RemovePeer):
    operations = ("vacuum", "compaction")


class NoOperations(RemovePeer):
    operations = ()


class Stubborn(Proconsul):
    """A system that keeps its leader, and cannot spare a server."""

    async def remove_and_wipe_node(self, cluster, options, node):
        PERFORMED.append("replace")

    async def are_all_servers_members(self, cluster, options):
        return False

    async def try_leadership_transfer(self, cluster, options, node):
        return False


def build_record(system, nemesis, *words):
    words += ("--world=sim" if system == "Stubborn" else "--world=memory",)
    options = parse_run_options(
        [f"--system={__name__}:{system}", "--nodes=3", "--rate=10", "--seed=1", *words]
    )
    return resolve.build_test_record(options, "register", nemesis), resolve.build_world(options)


@pytest.fixture
def run(tmp_path):
    PERFORMED.clear()

    def run(system, nemesis):
        record, world = build_record(system, nemesis, "--time-limit=2", "--interval=0.2")
        return run_record(record, world, tmp_path)[1]

    return run


@pytest.mark.parametrize(
    ("system", "operation"),
    [("RemovePeer", "remove-peer"), ("OnlyShrinks", "remove-peer"), ("AlsoShrinks", "compaction")],
)
def test_only_declared_operations_are_performed(run, system, operation):
    assert run(system, "maintenance").outcome == "valid"
    assert set(PERFORMED) == {operation}


def test_an_adapter_without_operations_is_refused():
    with pytest.raises(NemesisError, match="cannot perform maintenance operations"):
        assembly.build_test(build_record("NoOperations", "maintenance")[0])
    assert "maintenance" in assembly.build_test(build_record("NoOperations", "all")[0]).nemesis.skipped


def test_an_operation_that_is_always_refused_is_reported(run):
    results = run("NeverVacuums", "maintenance")
    [verdict] = [one for one in results.verdicts if one.checker == "faults"]
    assert results.outcome == "valid"
    assert "Never performed: maintenance:vacuum (the table is locked)." in verdict.details[UNTESTED]


@pytest.mark.parametrize("change", ["hand-over", "replace"])
def test_a_named_change_that_never_happened_gives_no_pass(run, change):
    results = run("Stubborn", f"membership:{change}")
    assert results.outcome == "unknown" and not PERFORMED
    assert f"Never performed: membership:{change} (" in results.summary


def test_a_restart_counts_if_no_change_was_named(run):
    assert run("Stubborn", "membership:leader").outcome == "valid"


def test_an_upgrade_of_nodes_that_restart_unchanged_is_refused():
    record, _ = build_record("RemovePeer", "upgrade", "--upgrade-to=fault=none")
    assert assembly.build_test(record).nemesis.kinds == {"upgrade"}
    with pytest.raises(NemesisError, match="restart with their old program"):
        assembly.build_test(msgspec.structs.replace(record, adopted=True, compose="compose.yaml"))
