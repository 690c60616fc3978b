"""The log lines of widely used Raft libraries. Reports look for them in the logs of every system."""

from __future__ import annotations

import re

from splitbrain.harness.records.log_patterns import LogPatterns

CONSUL_STYLE = LogPatterns(
    role=re.compile(r"entering ([\w-]+) state: term (\d+)"),
    started=re.compile(r"agent \S+ of datacenter \S+ started: server, id (\S+)"),
    vote=re.compile(r"votes for (\S+): term (\d+)"),
    leader=re.compile(r"leader is (\S+): term (\d+)"),
    member=re.compile(r"member (\S+) (joined|suspected|cleared|failed|left)\b"),
)
ETCD_STYLE = LogPatterns(role=re.compile(r"\bbecame ([\w-]+) at term (\d+)"))

COMMON_PATTERNS = (CONSUL_STYLE, ETCD_STYLE)
