"""The adapter for proconsul, the reference system."""

from splitbrain.harness.systems.proconsul.adapter import Proconsul as Proconsul
