"""Makes the last recovery outlast the calm that preceded earlier relapses, so that a series of them shows."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field

from splitbrain.checkers._common.recovery import ATTEMPTS_MIN
from splitbrain.checkers.evidence._relapses import GAP_FACTOR, OUTAGES_MIN
from splitbrain.checkers.evidence._shortfalls import SILENCE_SECONDS_MIN
from splitbrain.checkers.evidence._subjects import Subject

_CALM_NS_MAX = 10_000_000_000
"""An outage after a longer calm is taken for a single incident, such as a stall of the machine."""
_REPEATED_CALM_NS_MAX = 30_000_000_000
"""The same if the recovery has already had a relapse."""
_RELAPSES_MIN = 2 * OUTAGES_MIN
"""The checker counts two relapses as one outage if the answers between them did not make up for the first."""


@dataclass(slots=True)
class _Service:
    served_since_ns: int | None = None
    """When the answers began, or None during an outage."""
    errors_ns: list[int] = field(default_factory=list)
    """The times of the errors since the last answer."""
    relapses_ns: list[int] = field(default_factory=list)
    first_ns: int = 0
    """When the recovery's first attempt ended."""

    def is_silent(self) -> bool:
        errors_ns = self.errors_ns
        return len(errors_ns) >= ATTEMPTS_MIN and errors_ns[-1] - errors_ns[0] >= SILENCE_SECONDS_MIN * 1e9


class RelapseWatch:
    """The outages that began without a fault, and how long each subject had served before them."""

    def __init__(self) -> None:
        self._services: dict[Subject, _Service] = defaultdict(_Service)
        self._calms_ns: dict[Subject, int] = defaultdict(int)
        self._now_ns = self._until_ns = 0

    def begin_recovery(self) -> None:
        self._services.clear()
        self._until_ns = 0

    def record(self, subject: Subject, at_ns: int, *, is_answer: bool) -> None:
        service, self._now_ns = self._services[subject], at_ns
        service.first_ns = service.first_ns or at_ns
        if is_answer:
            service.errors_ns.clear()
            if service.served_since_ns is None:
                service.served_since_ns = at_ns
                self._until_ns = max(self._until_ns, at_ns + round(GAP_FACTOR * self._calms_ns[subject]))
        elif service.served_since_ns is not None:
            service.errors_ns.append(at_ns)
            if service.is_silent():
                calm_ns = service.errors_ns[0] - service.served_since_ns
                if calm_ns <= (_REPEATED_CALM_NS_MAX if service.relapses_ns else _CALM_NS_MAX):
                    self._calms_ns[subject] = max(self._calms_ns[subject], calm_ns)
                service.relapses_ns.append(at_ns)
                service.served_since_ns = None

    def is_waiting(self) -> bool:
        """Return whether the next outage of a series may still come."""
        return self._now_ns < self._until_ns

    def has_series(self, bound_ns: int, deadline_ns: int) -> bool:
        """Return whether the relapses are enough for a verdict, and have outlasted the deadline."""
        services = self._services.values()
        lates = ([at for at in one.relapses_ns if at > one.first_ns + bound_ns] for one in services)
        return any(
            len(late) >= _RELAPSES_MIN and late[-1] > max(deadline_ns, late[0] + bound_ns) for late in lates
        )
