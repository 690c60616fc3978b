"""The faults and features that a world can declare."""

from __future__ import annotations

from collections.abc import Mapping

GOROUTINE_HOLD = "goroutine hold"
REQUEST_FAULTS = "request faults"
CLIENT_LINKS = "client links"
SILENT_KILL = "silent kill"
NEW_ADDRESS = "new address"
DISK_JOURNAL = "disk journal"
FIXED_HOMES = "fixed homes"
"""Asks `netns` to give each node the same home directory in every run. `DISK_JOURNAL` implies it."""

CAPABILITIES: Mapping[str, str] = {
    "commands": "run commands on a node, and processes with children",
    "clients": "run clients that open their own sockets inside the cluster's network",
    "users": "run a node's processes as another user than root",
    "kill": "SIGKILL a node's process",
    "stop": "stop a node's process gracefully, which every world with `kill` can",
    "pause": "SIGSTOP and SIGCONT a node's process",
    "cut": "drop all packets from one node to another, per direction",
    "power": "cut a node's power",
    SILENT_KILL: "kill a node without closing its connections",
    NEW_ADDRESS: "give a node a new address, which needs --world=netns or --compose",
    "crash point": "cut a node's power at an exact step of writing a certain record",
    "flush trap": "cut a node's power at an exact step of its next flush",
    "loss": "lose some packets from one node to another, per direction",
    "duplication": "duplicate some packets",
    "delay": "delay some or all packets",
    "jitter": "delay packets by varying times, without reordering them",
    "corruption": "corrupt some packets",
    "bandwidth": "limit the rate of a link",
    "protocols": "restrict a fault to UDP or to TCP",
    "message order": "hold the messages on a link, and release them in another order",
    "resets": "reset established connections between nodes",
    "little processor": "limit a node's processor time",
    "little memory": "limit a node's memory",
    "few descriptors": "limit a node's file descriptors",
    "clock offset": "set a node's wall clock off",
    "clock drift": "make a node's wall clock run fast or slow",
    "clock strobe": "make a node's wall clock jump back and forth, many times a second",
    "clock reading": "read the time as a node's process sees it",
    "clock rate": "make a node's monotonic clock and timers run fast or slow",
    "slow disk": "slow a node's disk down",
    "stalled disk": "hold all flushes of a node's disk",
    "full disk": "fill a node's disk up",
    "failing disk": "make writes to a node's disk fail",
    "read-only disk": "make a node's disk read-only",
    "rotten disk": "change what a node's disk holds",
    "misdirected disk": "write a sector to the wrong place on a node's disk",
    "write trap": "hold, fail or kill at a write to a file",
    "sync trap": "hold, fail or kill at a sync of a file",
    "rename trap": "hold, fail or kill at a rename of a file",
    GOROUTINE_HOLD: "hold a goroutine, which needs --world=netns on x86-64",
    DISK_JOURNAL: "record the changes to a node's disk, which needs --world=netns and /dev/fuse",
    REQUEST_FAULTS: "hit a single request, which needs --world=netns or docker",
    CLIENT_LINKS: "give the test's clients links of their own, which needs --world=netns or sim",
}
"""Every capability that a world can declare, with its description."""
