"""Sample values of the run options."""

from splitbrain.harness.records.spec import Spec

SAMPLES = {
    "world": {"world": "sim"},
    "system": {"system": "splitbrain.harness.systems.proconsul:Proconsul"},
    "workload": {"workload": "set"},
    "nemesis": {"nemesis": "pause:leader"},
    "interval": {"interval": 1.23456789},
    "fault-duration": {"fault-duration": 0.25},
    "nodes": {"nodes": 7},
    "servers": {"servers": 3},
    "datacenters": {"datacenters": 2},
    "wan-latency": {"wan-latency": 12.5, "datacenters": 2},
    "concurrency": {"concurrency": 3},
    "rate": {"rate": 12.3456789},
    "peak-rate": {"peak-rate": 987.654321},
    "time-limit": {"time-limit": 123.4567891},
    "reads": {"reads": "stale"},
    "agent": {"agent": "python 'my agent.py'"},
    "bug": {"bug": "AppliesNondeterministically"},
    "op-timeout": {"op-timeout": 0.5},
    "setting": {"setting": "raft_trailing_logs=7"},
    "moment": {"moment": "log:a b"},
    "upgrade-to": {"upgrade-to": "raft_trailing_logs=9", "nemesis": "upgrade"},
}
"""For each option that a simulated run takes, a value that is not its default, with the options it needs."""


def spec_of(record):
    return Spec(**{name: getattr(record, name) for name in Spec.__struct_fields__})
