"""Lifeguard's dynamic suspicion timeout, which shrinks as other members confirm the suspicion.

Source: Lifeguard section IV.B; memberlist suspicion.go.
"""

from __future__ import annotations

from . import formulas


class Suspicion:
    """The timeout after which a suspected member is declared dead.

    The timeout starts at `max_ns`, and gets shorter each time another member confirms the suspicion. It
    reaches `min_ns` after `expected` confirmations.
    """

    def __init__(self, accuser: str, expected: int, min_ns: int, max_ns: int, now_ns: int) -> None:
        self._accusers = {accuser: None}
        self._expected = expected
        self._min_ns = min_ns
        self._max_ns = max_ns
        self._start_ns = now_ns
        self.confirmations = 0

    @property
    def deadline_ns(self) -> int:
        """When the suspect is to be declared dead. May lie in the past after a confirmation."""
        return self._start_ns + formulas.compute_suspicion_timeout_ns(
            self.confirmations, self._expected, self._min_ns, self._max_ns
        )

    def add_confirmation(self, accuser: str) -> bool:
        """Record that `accuser` also suspects the member, and return whether that counted as a confirmation.

        It does not count if this accuser is already known, or if all expected confirmations have arrived.
        """
        if self.confirmations >= self._expected or accuser in self._accusers:
            return False
        self._accusers[accuser] = None
        self.confirmations += 1
        return True
