"""The adapter for Redis Cluster."""

from splitbrain.harness.systems.redis_cluster.adapter import RedisCluster as RedisCluster
