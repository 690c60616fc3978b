"""The adapter for Serf."""

from splitbrain.harness.systems.serf.adapter import Serf as Serf
