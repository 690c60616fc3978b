"""The adapter for Redis with Sentinel."""

from splitbrain.harness.systems.redis.adapter import Redis as Redis
