"""The adapter for Patroni."""

from splitbrain.harness.systems.patroni.adapter import Patroni as Patroni
