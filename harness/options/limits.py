"""Limits on the options, plans and scenarios that describe runs. docs/limits.md lists them."""

from __future__ import annotations

from splitbrain.harness.limits import Limit

NODES = Limit("nodes", "the number of nodes", 1000, "nodes")
CLIENTS = Limit("clients", "the number of clients", 10_000, "clients")
PLAN_SIZE = Limit("plan", "the plan", 1 << 20, "bytes")
PLAN_COMBINATIONS = Limit("combinations", "the product of the lists", 10_000, "combinations in a plan")
SCENARIO_SIZE = Limit("scenario", "the scenario", 256 << 20, "bytes")
SCENARIO_TIME = Limit("time", "the time", 1_000_000_000, "seconds")
"""The sum of several such times still fits into 64 bits as nanoseconds."""
