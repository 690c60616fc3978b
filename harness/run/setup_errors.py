"""Finds the nodes' latest errors while a set-up is stuck. A check's error does not say why a worker fails."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import BinaryIO

from splitbrain.harness.log_errors.lines import read_lines
from splitbrain.harness.log_errors.severity import parse_level
from splitbrain.harness.log_errors.traces import find_traces
from splitbrain.harness.systems.described.performer import list_hosts
from splitbrain.harness.worlds import Cluster

_TAIL_BYTES = 32 * 1024


def iter_latest_errors(cluster: Cluster) -> Iterator[str]:
    """Yield a line for each node or service that has logged an error lately. It may have secrets."""
    for host in list_hosts(cluster):
        with suppress(OSError, KeyError), cluster.get_log_path(host).open("rb") as log:
            if error := _find_latest_error(log):
                yield f"{host} logged: {error}"


def _find_latest_error(log: BinaryIO) -> str:
    if log.seek(max(0, log.seek(0, 2) - _TAIL_BYTES)):
        log.readline(_TAIL_BYTES)
    begin = log.tell()
    errors = [trace.message for trace in find_traces(log, begin)] or [
        line.text for line in read_lines(log, begin, 1) if parse_level(line.text)[0] in ("error", "critical")
    ]
    return errors[-1] if errors else ""
