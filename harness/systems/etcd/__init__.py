"""The adapter for etcd."""

from splitbrain.harness.systems.etcd.adapter import Etcd as Etcd
