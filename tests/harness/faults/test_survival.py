import pytest

from splitbrain.harness.faults.kinds import KINDS
from splitbrain.harness.faults.survival import Survival, find_unknown_kind_error


def list_covered(*declared):
    return {kind for kind in KINDS if Survival({"n1": declared}).is_survived("n1", kind)}


@pytest.mark.parametrize(
    ("declared", "also"),
    [
        ("terminate", []),
        ("kill", ["terminate"]),
        ("power", ["crash-point", "silent-kill", "kill", "terminate"]),
        ("crash-point", ["power", "silent-kill", "kill", "terminate"]),
        ("silent-kill", ["kill", "terminate"]),
        ("readdress", ["silent-kill", "kill", "terminate"]),
        ("syscall", ["kill", "terminate"]),
        ("broken-disk", ["disk", "power", "crash-point", "silent-kill", "kill", "terminate"]),
        *((kind, []) for kind in ("partition", "network", "request", "pause", "clock", "disk", "membership")),
    ],
)
def test_a_kind_covers_the_faults_that_do_no_more(declared, also):
    assert list_covered(declared) == {declared, *also, *["crash-images"] * ("kill" in (declared, *also))}


def test_every_kind_covers_itself_and_an_empty_list_covers_nothing():
    assert all(kind in list_covered(kind) for kind in KINDS)
    assert list_covered() == set()


def test_the_variants_of_a_kind_are_covered_unless_they_do_more():
    survival = Survival({"stub": ["request", "pause", "disk"], "api": ["request", "kill"]})
    assert survival.is_survived("stub", "request", {"action": "reset"})
    assert survival.is_survived("stub", "pause", {"held": True})
    assert survival.is_survived("stub", "disk", {"condition": "stalled"})
    assert not survival.is_survived("stub", "disk", {"condition": "rotten"})
    assert survival.list_survivors(["api", "stub"], "request", {"action": "kill-caller"}) == ["api"]


def test_nodes_are_spared_unless_none_survives():
    survival = Survival({"stub": ["request"], "db": ["kill"]})
    assert survival.find_spared_nodes(["api", "db", "stub"], "kill") == {"stub"}
    assert survival.find_spared_nodes(["db", "stub"], "pause") == set()
    assert (
        survival.explain_unsurvived(["db", "stub"], "pause") == "`survives` does not list the fault `pause`"
    )
    assert survival.explain_unsurvived(["db", "stub"], "terminate") is None
    assert survival.is_survived("stub", "my-own-fault")


def test_an_unknown_kind_is_named():
    assert find_unknown_kind_error(["kill", "pause"]) is None
    assert find_unknown_kind_error(["partitions"]).endswith("is no kind of fault; did you mean partition?")
    assert find_unknown_kind_error(["kill:one"]).endswith("did you mean kill?")
