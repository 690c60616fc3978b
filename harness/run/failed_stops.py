"""Recognizes a process that failed while the harness was stopping it.

Many correct programs exit with a nonzero status on SIGTERM, or log an error then. So a stop has failed only
in these cases:

1. A signal such as SIGSEGV ended the process.
2. It logged a fatal error, and exited with a failure's status. With a stack, any status will do.
3. It logged an error and exited with a failure's status, although another stop of the node ended with 0.

A failure's status is any but 0 and those of SIGTERM and SIGINT.
"""

from __future__ import annotations

from typing import BinaryIO

from msgspec.structs import replace

from splitbrain.harness.log_errors.causes import find_cause, name_plain_cause
from splitbrain.harness.log_errors.lines import read_raw_lines
from splitbrain.harness.log_errors.record import LoggedError
from splitbrain.harness.records.log_patterns import LogPatterns
from splitbrain.harness.run.logged_errors import FailedStop, open_log
from splitbrain.harness.worlds import Cluster, Exit
from splitbrain.harness.worlds.signals import LinuxSignal


def _list_returncodes(*signals: str) -> frozenset[int]:
    """Return the codes of a process that one of the signals ended, and those of a shell above it."""
    numbers = [LinuxSignal[f"SIG{name}"] for name in signals]
    return frozenset(code for number in numbers for code in (-number, 128 + number))


_BUG_CODES = _list_returncodes("ABRT", "FPE", "ILL", "SEGV", "TRAP")
_STOP_CODES = _list_returncodes("INT", "TERM") | {0}
_KILL_CODES = _list_returncodes("KILL")


class FailedStops:
    """The failures of a run's stops, except for those that the search of the logs finds anyway."""

    def __init__(self, patterns: LogPatterns) -> None:
        self._patterns = patterns
        self._offsets: dict[str, int] = {}
        self._failed: list[FailedStop] = []
        self._suspect: list[FailedStop] = []
        self._clean: set[str] = set()
        """The nodes that have once stopped with the status 0."""

    def mark_logs(self, cluster: Cluster) -> None:
        """Note that a stop may follow, of which the output so far is no part."""
        for node in cluster.nodes:
            with open_log(cluster, node) as log:
                self._offsets[node] = log.seek(0, 2)

    def record_stop(self, cluster: Cluster, exit_: Exit, log: BinaryIO, begin: int) -> None:
        """Examine an expected exit of the process that wrote the log from the offset `begin` on."""
        node, code = exit_.node, exit_.returncode
        if code is None or code in _KILL_CODES or exit_.was_held:
            return
        if code == 0:
            self._clean.add(node)
        if code not in _BUG_CODES:
            begin = max(begin, self._offsets.get(node, 0))
        # After a signal from outside, `find_cause` would take no line for the cause.
        status = f"exit status {128 - code}" if code < 0 and code in _STOP_CODES else exit_.status
        cause = find_cause(log, begin, status, node, cluster.nodes, self._patterns.is_sidecar)
        if cause.is_finding:
            return
        error, has_failed = _describe_stop(cause.error, exit_.status), code not in _STOP_CODES
        names = [error.name]
        if self._patterns.ignore:
            plain = name_plain_cause(log, begin, status, cluster.nodes, self._patterns.is_sidecar)
            names.append(f"{plain}, while stopping")
        if code in _BUG_CODES:
            line = error.line or max((number for number, _ in read_raw_lines(log)), default=1)
            self._failed.append(FailedStop(replace(error, kind="signal", line=line), names))
        elif cause.severity == "fatal" and (has_failed or error.frame):
            self._failed.append(FailedStop(error, names))
        elif cause.severity == "error" and has_failed:
            self._suspect.append(FailedStop(error, names))

    def list_errors(self) -> list[FailedStop]:
        return [*self._failed, *(one for one in self._suspect if one.error.node in self._clean)]


def _describe_stop(error: LoggedError, status: str) -> LoggedError:
    return replace(
        error,
        name=f"{error.name}, while stopping",
        message=f"{status} while stopping: {error.message}" if error.line else f"{status} while stopping",
    )
