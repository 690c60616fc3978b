"""The adapter for Consul."""

from splitbrain.harness.systems.consul.adapter import Consul as Consul
