"""The names of `nemesis.process`, which are spread over one module for each nemesis."""

from splitbrain.nemesis.kill import KillNemesis as Kill
from splitbrain.nemesis.kill import kill
from splitbrain.nemesis.kill import restart_nodes as start_again
from splitbrain.nemesis.pause import PauseNemesis as Pause
from splitbrain.nemesis.pause import pause
from splitbrain.nemesis.power import PowerCutNemesis as Power
from splitbrain.nemesis.power import power

ADVICE = "has moved to splitbrain.nemesis.kill, splitbrain.nemesis.pause and splitbrain.nemesis.power"

__all__ = ("Kill", "Pause", "Power", "kill", "pause", "power", "start_again")
