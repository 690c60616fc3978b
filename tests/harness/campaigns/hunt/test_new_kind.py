"""A kind of fault needs only its registration in order to be drawn."""

import subprocess
import sys

from tests.support.commands import ROOT

DRAW = """
from dataclasses import replace
from splitbrain.harness.faults.kinds import KINDS

# The table of named plans reads the kinds when it is imported, so this needs a process of its own.
KINDS["reboot"] = replace(KINDS["terminate"], name="reboot", drawn="always")

from splitbrain.nemesis import node_faults

node_faults._ACTIONS["reboot"] = node_faults._ACTIONS["terminate"]

from splitbrain.harness.campaigns.hunt.session import create_hunt_record
from splitbrain.harness.campaigns.hunt.space import build_trial_space
from tests.support.hunt_trials import draw_trials

space = build_trial_space(["--world=memory", "--system=memory", "--workload=set"])
record = create_hunt_record(space, 60.0, 1, trials_max=2)
for entry in draw_trials(space, record):
    record.entries.append(entry)
    print(entry.state, entry.nemesis)
"""


def test_a_hunt_draws_a_newly_registered_kind():
    lines = subprocess.check_output([sys.executable, "-c", DRAW], text=True, cwd=ROOT).splitlines()
    assert any(line.startswith("planned") and "reboot" in line for line in lines)
