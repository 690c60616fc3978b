"""What a broken invariant says about its place in the agent's code."""

import re
from pathlib import Path

import pytest

from splitbrain.impl import simulation
from splitbrain.impl.bugs import list_bugs
from splitbrain.impl.bugs.search import simulate_cluster
from splitbrain.impl.raft import Raft
from splitbrain.impl.raft.types import MILLISECOND_NS
from splitbrain.impl.simulation import changes, watch  # noqa: F401 (it loads every invariant)
from splitbrain.impl.simulation.changes import ChangeLog
from splitbrain.impl.simulation.places import Violation, read_rules
from splitbrain.impl.simulation.raft.settings import SimulationParameters
from splitbrain.impl.simulation.raft.simulation import Simulation


def test_each_reported_invariant_has_a_rule():
    source = "".join(path.read_text() for path in Path(simulation.__file__).parent.rglob("*.py"))
    names = {*re.findall(r'(?:report|Obligation|_record_violation)\(\s*"([A-Z][\w -]+)",', source)}
    assert len(names) > 50
    assert names | changes._STATE_OF_RULES.keys() <= read_rules().keys()


def test_a_rule_is_never_taken_from_what_a_module_does_not_verify():
    assert read_rules()["Liveness"].startswith("once all faults have healed")
    assert "Message Storm" in read_rules()


def test_a_late_violation_leads_back_to_the_line_that_caused_it():
    log = ChangeLog(None)
    core = log.instrument(list_bugs()["AdvancesMatchIndexOnSend"])
    with pytest.raises(Violation) as raised:
        for seed in range(20):
            simulate_cluster(seed, core, ["cut"])
    causes = log.describe_causes(raised.value, raised.value.servers)
    (cause,) = [one for one in causes if "match_index" in one["text"]]
    assert cause["stack"][0]["file"].startswith("impl/bugs/") and "match_index" in cause["stack"][0]["source"]


def test_recording_the_changes_does_not_change_a_run():
    def run(core):
        cluster = Simulation(3, SimulationParameters(servers=3), core=core)
        cluster.run(500 * MILLISECOND_NS)
        return cluster.events, cluster.committed_index

    assert run(ChangeLog(None).instrument(Raft)) == run(Raft)
