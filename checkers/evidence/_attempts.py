"""A subject's successes, and the failures that followed them after the last heal."""

from __future__ import annotations

import numpy as np

from splitbrain.checkers._common import recovery
from splitbrain.checkers.evidence._shortfalls import DOWN_CODES, Bounds
from splitbrain.checkers.service_account import SUCCESS, Attempts
from splitbrain.harness.errors import ErrorCode


class Successes:
    """Whether an operation has taken effect again. Unlike for a shortfall, a decline is not enough."""

    def __init__(self, attempts: Attempts, bounds: Bounds) -> None:
        heal_ns, bound_ns, _ = bounds
        attempts = _drop_late_recovery(attempts, bounds)
        positions = np.flatnonzero(attempts.result == SUCCESS)
        last = int(positions.max(initial=-1))
        afterwards = attempts.take(slice(last + 1, None))
        self.successes = len(positions)
        self.success_rate = self.successes / (last + 2)
        """Their share, up to the last of them. It errs low, because it includes the faults."""
        self.last_success_ns = int(attempts.began_ns[last]) if self.successes else -1
        self.next_failure_ns = int(afterwards.ended_ns.min()) if afterwards else 0
        self.has_recovered = self.last_success_ns >= heal_ns
        self.failures = afterwards.between(heal_ns)
        """The last series of failures after the heal, or the first one if the recovery came too late."""
        is_relapse = self.has_recovered and self.failures
        self.failing_since_ns = int(self.failures.began_ns[0]) if is_relapse else heal_ns
        self.late = self.failures.between(self.failing_since_ns + bound_ns)
        timeouts_ns = self.failures.ended_ns[self.failures.has_code(ErrorCode.TIMEOUT)]
        self.has_timed_out_late = bool((timeouts_ns >= heal_ns + bound_ns).any())
        """Whether an attempt was still unanswered after the bound. A workload may retry only then."""

    def has_stopped_working(self) -> bool:
        if not self.successes or len(self.late) < recovery.ATTEMPTS_MIN:
            return False
        is_down = bool(self.failures.has_code(*DOWN_CODES)[-1])
        return is_down or recovery.serves_worse(0, len(self.failures), self.success_rate)

    def has_mostly(self, code: str) -> bool:
        """Return whether most of the failures that count have this code."""
        return (self.late or self.failures).has_mostly(code)


def _drop_late_recovery(attempts: Attempts, bounds: Bounds) -> Attempts:
    """Return the attempts before the first success after the heal if that came too late, or else all."""
    healed = attempts.between(bounds.heal_ns)
    successes_ns = healed.began_ns[healed.result == SUCCESS]
    if not len(successes_ns) or successes_ns[0] < bounds.heal_ns + max(bounds.bound_ns, bounds.limit_ns):
        return attempts
    earlier = attempts.between(0, int(successes_ns[0]))
    until_then = Successes(earlier, bounds)
    return earlier if recovery.serves_worse(0, len(until_then.late), until_then.success_rate) else attempts
