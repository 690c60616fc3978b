"""The adapter for a key-value store in the harness's own process."""

from splitbrain.harness.systems.memory.adapter import Memory as Memory
