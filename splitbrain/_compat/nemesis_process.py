"""The names of `nemesis.process`, which are spread over one module for each nemesis."""

from splitbrain.nemesis.kill import Kill, kill
from splitbrain.nemesis.kill import restart_nodes as start_again
from splitbrain.nemesis.pause import Pause, pause
from splitbrain.nemesis.power import Power, power

ADVICE = "has moved to splitbrain.nemesis.kill, splitbrain.nemesis.pause and splitbrain.nemesis.power"

__all__ = ("Kill", "Pause", "Power", "kill", "pause", "power", "start_again")
