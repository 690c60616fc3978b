"""The earlier names of proconsul's injected bugs work wherever a bug is named, but are not listed."""

from importlib import import_module
from pathlib import Path

import msgspec
import pytest

from splitbrain._compat.moved import NEW_BUG_NAMES
from splitbrain.harness.cli import main
from splitbrain.harness.simulation import scenario
from splitbrain.harness.systems import get_unknown_bug_error
from splitbrain.harness.systems.consul import Consul
from splitbrain.harness.systems.proconsul import Proconsul
from splitbrain.impl import bugs
from splitbrain.impl.bugs.__main__ import list_bugs_or_run_agent


@pytest.mark.filterwarnings(r"ignore:splitbrain\.:DeprecationWarning")
def test_each_earlier_name_selects_and_imports_the_renamed_class():
    for old, new in NEW_BUG_NAMES.items():
        bug_class = bugs.list_bugs()[new]
        assert bugs.find_bug_class(old) is bug_class
        assert getattr(import_module(bug_class.__module__), old) is bug_class


def test_the_listing_has_only_present_names(capsys):
    assert main(["bugs"]) == 0
    words = set(capsys.readouterr().out.replace(":", " ").split())
    assert words >= set(NEW_BUG_NAMES.values())
    assert not words & NEW_BUG_NAMES.keys()


def test_only_proconsul_accepts_an_earlier_name():
    assert get_unknown_bug_error(Proconsul(), "GoesByTheWall") is None
    assert get_unknown_bug_error(Consul(), "GoesByTheWall") == "there are none to be put into consul"


def test_the_agent_command_accepts_an_earlier_name(capsys):
    assert list_bugs_or_run_agent(["GoesByTheWall", "version"]) == 0
    assert "no bug" not in capsys.readouterr().err


def test_a_stored_scenario_runs_the_bug_with_the_earlier_name(tmp_path):
    found = Path(__file__).parents[1] / "support" / "mutants" / "found" / "SkipsLogFreshness.json"
    path = tmp_path / "scenario.json"
    scenario.write(msgspec.structs.replace(scenario.read(found), bug="AppliesByChance"), path)
    stored = scenario.read(path)
    renamed = msgspec.structs.replace(stored, bug="AppliesNondeterministically")
    assert stored.bug == "AppliesByChance"
    assert scenario.simulate(stored).history.ops == scenario.simulate(renamed).history.ops
