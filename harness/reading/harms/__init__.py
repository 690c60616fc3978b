"""Finds harm that leaves the data right: lasting latency, busy loops and leaks. `findings` is the entry."""
