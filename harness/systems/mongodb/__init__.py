"""The adapter for MongoDB."""

from splitbrain.harness.systems.mongodb.adapter import MongoDB as MongoDB
