"""A user's own faults beside the built-in ones, in untrusted scenarios, and with mistakes."""

from dataclasses import replace

import pytest

from splitbrain.harness.cli import main
from splitbrain.harness.faults.plan import NemesisError
from splitbrain.harness.faults.plan_text import parse_plan
from splitbrain.harness.faults.timeline import list_injected_faults
from splitbrain.harness.scenarios.scenario import BrokenScenario, Fault, Scenario, read, simulate, write
from tests.contract.extensions import effects

OWN = effects.__name__
N1 = {"nodes": ["n1"]}


def build(own, *faults):
    return Scenario(
        workload="set", nodes=3, servers=3, time_limit=2, final=False, faults=[*faults], own_kinds=[own]
    )


@pytest.mark.parametrize(("own", "built_in"), [("reboot", "kill"), ("freeze", "pause")])
def test_the_end_of_a_built_in_fault_does_not_free_the_victim_of_an_own_one(own, built_in, monkeypatch):
    kind, states = getattr(effects, own.upper()), []

    async def observe(context, nodes):
        for node in nodes:
            is_down = not context.cluster.is_process_running(node)
            states.append(is_down or await context.cluster.is_paused(node))

    monkeypatch.setattr(effects, own.upper(), replace(kind, heal=observe))
    played = simulate(
        build(
            f"{OWN}:{own.upper()}",
            Fault(0.1, f"start-{own}", N1, "outer"),
            Fault(0.3, f"start-{built_in}", N1, "inner"),
            Fault(0.5, f"stop-{built_in}", None, "inner"),
            Fault(0.9, f"stop-{own}", None, "outer"),
        )
    )
    assert states == [True] and not played.results.problems
    [stop] = (fault.stop.record for fault in list_injected_faults(played.history) if fault.kind == own)
    assert (stop.nodes, stop.acts_like) == (("n1",), (built_in,))


def test_a_kind_that_cuts_must_return_its_links(monkeypatch):
    monkeypatch.setattr(effects, "DEAF", replace(effects.DEAF, inject=effects.thaw))
    results = simulate(build(f"{OWN}:DEAF", Fault(0.1, "start-deaf", N1))).results
    assert results.outcome == "injection failed" and "must return links" in results.summary


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"inject": None}, "needs `inject`"),
        ({"needs": {"cutting"}}, "no capability 'cutting'"),
        ({"name": "renamed"}, "no fault 'start-deaf'"),
    ],
)
def test_a_mistake_in_a_kind_is_named_before_the_run(changes, message, monkeypatch):
    monkeypatch.setattr(effects, "DEAF", replace(effects.DEAF, **changes))
    with pytest.raises(NemesisError, match=message):
        build(f"{OWN}:DEAF", Fault(0.1, "start-deaf", N1)).build_test()


def test_a_kind_that_takes_nodes_refuses_links():
    with pytest.raises(NemesisError, match="use `target`"):
        parse_plan(f"{OWN}:DEAF[between=n1/n2]")


@pytest.mark.parametrize(
    ("own", "node", "message"),
    [("plan.toml", "n1", "module:Class"), ("a:B,c:D", "n1", "module:Class"), ("a:B", "n9", "no node n9")],
)
def test_a_scenario_is_validated_without_its_module(own, node, message, tmp_path):
    write(build(own, Fault(0.1, "start-b", {"nodes": [node]})), tmp_path / "scenario.json")
    with pytest.raises(BrokenScenario, match=message):
        read(tmp_path / "scenario.json")


def test_the_module_beside_a_scenario_is_not_imported_without_trust(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "received.py").write_text("open('imported', 'w').close()")
    write(build("received:Fault", Fault(0.1, "start-fault", N1)), tmp_path / "scenario.json")
    assert main(["replay", "scenario.json"]) != 0
    assert "--trust" in capsys.readouterr().err and not (tmp_path / "imported").exists()
