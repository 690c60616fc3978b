"""The adapter for ZooKeeper."""

from splitbrain.harness.systems.zookeeper.adapter import ZooKeeper as ZooKeeper
