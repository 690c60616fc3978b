"""Known results of a system: published weaknesses that a run should show, and promises that it should
confirm.

Each adapter lists its known results as `KNOWN`, and `splitbrain survey` runs them all.

A run of the survey can fail for a reason that it was not meant to test. These cases are known:

- Consul's replicas differ, and a log has "rejecting vote request since node is not in configuration".
  Autopilot removed a server during a partition, and the leader did not add it back. The adapter's short
  timeouts make this likelier.
- Consul's followers find no leader after a change of membership (docs/found/consul-server-lookup.md).
- Any `register` run of NATS 2.9.10 can be invalid (https://github.com/nats-io/nats-server/issues/4320).
- A stream of NATS 2.9.10 has no leader after a partition, and a log has "has NO quorum, stalled". A report
  against NATS 2.9 describes the same (https://github.com/nats-io/nats-server/issues/3943).
- Patroni, RabbitMQ and NATS can miss their recovery bounds on a loaded machine.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:  # clients import adapters on hosts that have only the standard library
    from splitbrain.harness.records.run import Results


@dataclass(frozen=True, slots=True)
class KnownResult:
    """A published or documented test result for a system, with the options of a run that reproduces it."""

    sentence: str
    run: str
    """Command line options, without `--system`."""
    expected: Literal["valid", "allowed", "invalid"]
    """The expected outcome. Every run must be `valid`; for the other two, one matching run is enough."""
    source: str
    """A URL, or the title of a page in the system's documentation."""
    shown: str = ""
    """A text that the evidence must contain. Prefer `keys`, because messages may be reworded."""
    short: bool = False
    """Whether the run is quick and reliable enough for every change."""
    keys: tuple[str, ...] = ()
    """Keys or kinds of failure, such as "lost-write", of which the run must show one."""

    def matches(self, results: Results) -> bool:
        """Return whether a run has the outcome `expected` and the text `shown`.

        `harness.store.signatures.shows_known_result` also compares the keys.
        """
        texts = [results.summary, *(one.summary for verdict in results.verdicts for one in verdict.evidence)]
        return results.outcome == self.expected and any(self.shown.lower() in one.lower() for one in texts)
