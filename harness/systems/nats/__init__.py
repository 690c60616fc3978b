"""The adapter for NATS JetStream."""

from splitbrain.harness.systems.nats.adapter import Nats as Nats
